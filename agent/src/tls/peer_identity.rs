//! The peer's identity, from its certificate. Its permissions are in `api/access/authorization.rs`.

use std::fmt;

use lvsmesh_core::fleet::peer_identity::NodeCertificate;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::pki::operators::OperatorRole;
use lvsmesh_core::pki::pool_scope::PoolScope;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::fingerprint::fingerprint_of;

/// The DNS name in every node's certificate. It is constant because nodes are reached by address, and addresses change.
/// The name only marks an lvsmesh agent. The CA identifies the fleet.
pub(crate) const SERVER_NAME: &str = "lvsmesh";

/// Prefix of the URI with an operator's role. The URI is separate so that releases without roles ignore it and still
/// read the name.
const ROLE_URI_PREFIX: &str = "lvsmesh:role/";
/// Prefix of the URI with a node's ID.
pub(crate) const NODE_ID_URI_PREFIX: &str = "lvsmesh:id/";

const LVSMESH_URI_SCHEME: &str = "lvsmesh:";

/// The identity in a certificate: the URI `spiffe://FLEET/node/NAME` or `spiffe://FLEET/operator/NAME`. An operator
/// certificate may also have the URI `lvsmesh:role/ROLE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub fleet: String,
    pub kind: PeerKind,
    /// The operator's name, or the node's name as in `agent.toml`.
    pub name: String,
}

/// The kind of a certificate's owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerKind {
    /// A machine's agent.
    Node,
    /// A user or program that manages the fleet. A certificate without a role grants the viewer role.
    Operator(OperatorRole),
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            PeerKind::Node => "node",
            PeerKind::Operator(_) => "operator",
        };
        write!(f, "{kind}/{}", self.name)
    }
}

/// The caller's identity. Stored in the extensions of every request that reaches a handler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    /// Authenticated by a client certificate.
    Certified(Peer),
    /// A local user on the Unix socket of the node with this name.
    Local(String),
    /// TLS is enabled, and the caller presented no certificate.
    Stranger,
    /// TLS is disabled.
    Unverified,
}

impl Caller {
    /// Whether the caller may act on behalf of another caller, as agents do when they forward writes to the leader.
    #[must_use]
    pub(crate) fn speaks_for_others(&self) -> bool {
        match self {
            Self::Certified(peer) => peer.kind == PeerKind::Node,
            Self::Local(_) | Self::Stranger => false,
            Self::Unverified => true,
        }
    }
}

/// The authorization result of an accepted call. Stored in the request's extensions next to the [`Caller`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Grant {
    /// Role of the original caller, even if the call was forwarded.
    pub role: OperatorRole,
    /// If set, the name of the only node that the call may affect, because the role lacks fleet-wide access.
    pub only: Option<String>,
    /// Set for a team's login, whose `role` is `Viewer`: the pools whose real servers it may change.
    pub pools: Option<PoolScope>,
}

impl Grant {
    pub(crate) const fn of_role(role: OperatorRole) -> Self {
        Self { role, only: None, pools: None }
    }
}

/// Why a certificate has no valid identity.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    #[error("cannot parse the certificate: {reason}")]
    Unreadable { reason: String },
    /// A certificate must have exactly one SPIFFE URI, because several would be ambiguous.
    #[error(
        "the certificate has {found} URIs of the form spiffe://FLEET/node/NAME; exactly one is needed"
    )]
    Names { found: usize },
    #[error(
        "the certificate's URI `{uri}` is not of the form spiffe://FLEET/node/NAME or spiffe://FLEET/operator/NAME"
    )]
    Form { uri: String },
    /// An unknown role is rejected, because permissions must not be guessed.
    #[error(
        "the certificate's URI `{uri}` has an invalid role: expected one of {}",
        valid_role_uris()
    )]
    Role { uri: String },
    #[error("the certificate names {found} roles; one is allowed")]
    Roles { found: usize },
}

fn valid_role_uris() -> String {
    OperatorRole::ALL.map(|role| format!("{ROLE_URI_PREFIX}{role}")).join(", ")
}

/// Returns the certificate URI that grants `role`.
#[must_use]
pub(crate) fn role_uri(role: OperatorRole) -> String {
    format!("{ROLE_URI_PREFIX}{role}")
}

impl Peer {
    /// Parses the identity from a certificate. Does not verify the certificate, which is the job of the TLS handshake.
    ///
    /// # Errors
    ///
    /// If the certificate cannot be parsed, does not have exactly one valid SPIFFE URI, or has an invalid role.
    pub(crate) fn from_der(der: &[u8]) -> Result<Self, PeerError> {
        let names = subject_alt_names(der)?;
        let uris = |predicate: fn(&str) -> bool| {
            let uris = names.iter().filter_map(|name| match name {
                San::Uri(uri) => Some(uri.as_str()),
                San::Dns(_) => None,
            });
            uris.filter(|uri| predicate(uri)).collect::<Vec<_>>()
        };
        let peer = match uris(|uri| uri.starts_with("spiffe://")).as_slice() {
            [uri] => {
                Self::from_uri(uri).ok_or_else(|| PeerError::Form { uri: (*uri).to_owned() })?
            }
            several => return Err(PeerError::Names { found: several.len() }),
        };
        let kind = match (peer.kind, uris(has_lvsmesh_scheme).as_slice()) {
            (PeerKind::Node, _) => PeerKind::Node,
            (viewer @ PeerKind::Operator(_), []) => viewer,
            (PeerKind::Operator(_), [uri]) => {
                let role = uri.strip_prefix(ROLE_URI_PREFIX).and_then(OperatorRole::named);
                PeerKind::Operator(role.ok_or_else(|| PeerError::Role { uri: (*uri).to_owned() })?)
            }
            (PeerKind::Operator(_), several) => {
                return Err(PeerError::Roles { found: several.len() });
            }
        };
        Ok(Self { kind, ..peer })
    }

    fn from_uri(uri: &str) -> Option<Self> {
        let mut parts = uri.strip_prefix("spiffe://")?.split('/');
        let (fleet, kind, name) = (parts.next()?, parts.next()?, parts.next()?);
        let kind = match kind {
            "node" => PeerKind::Node,
            "operator" => PeerKind::Operator(OperatorRole::Viewer),
            _ => return None,
        };
        let is_valid = parts.next().is_none() && !fleet.is_empty() && !name.is_empty();
        is_valid.then(|| Self { fleet: fleet.to_owned(), kind, name: name.to_owned() })
    }
}

/// Extracts the name, key fingerprint and node ID from a node's certificate.
pub(crate) fn node_certificate(peer: &Peer, der: &[u8]) -> NodeCertificate {
    let node = subject_alt_names(der).unwrap_or_default().iter().find_map(|name| match name {
        San::Uri(uri) => uri.strip_prefix(NODE_ID_URI_PREFIX)?.parse().ok().map(NodeId),
        San::Dns(_) => None,
    });
    NodeCertificate { name: peer.name.clone(), key: fingerprint_of(der).unwrap_or_default(), node }
}

/// Whether an operator's valid certificate has a role URI.
pub(crate) fn names_role(der: &[u8]) -> bool {
    let is_role = |name: &San| matches!(name, San::Uri(uri) if has_lvsmesh_scheme(uri));
    subject_alt_names(der).is_ok_and(|names| names.iter().any(is_role))
}

/// Whether the certificate has expired at `unix_ms`.
pub(crate) fn has_expired(der: &[u8], unix_ms: u64) -> bool {
    let not_after =
        X509Certificate::from_der(der).map_or(0, |(_, it)| it.validity().not_after.timestamp());
    i128::from(unix_ms / 1000) > i128::from(not_after)
}

/// Whether the URI has the `lvsmesh:` scheme, in any case. A misspelt role URI must be rejected rather than ignored,
/// so that its owner does not silently get another role.
fn has_lvsmesh_scheme(uri: &str) -> bool {
    uri.get(..LVSMESH_URI_SCHEME.len())
        .is_some_and(|scheme| scheme.eq_ignore_ascii_case(LVSMESH_URI_SCHEME))
}

/// A subject alternative name of a type that lvsmesh uses.
pub(crate) enum San {
    Uri(String),
    Dns(String),
}

pub(crate) fn subject_alt_names(der: &[u8]) -> Result<Vec<San>, PeerError> {
    let unreadable = |reason: String| PeerError::Unreadable { reason };
    let (_, certificate) =
        X509Certificate::from_der(der).map_err(|error| unreadable(error.to_string()))?;
    let extension =
        certificate.subject_alternative_name().map_err(|error| unreadable(error.to_string()))?;
    Ok(extension
        .iter()
        .flat_map(|extension| &extension.value.general_names)
        .filter_map(|name| {
            if let GeneralName::URI(uri) = name {
                return Some(San::Uri((*uri).to_owned()));
            }
            if let GeneralName::DNSName(dns) = name {
                return Some(San::Dns((*dns).to_owned()));
            }
            None
        })
        .collect())
}
