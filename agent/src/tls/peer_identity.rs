//! The peer's identity, from its certificate. Its permissions are in `api/authorization.rs`.

use std::fmt;

use lvsmesh_core::model::NodeId;
use lvsmesh_core::peer_identity::NodeCertificate;
use lvsmesh_core::pki::operators::OperatorRole;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::fingerprint::fingerprint_of;

/// The DNS name in every node's certificate. Nodes are reached by address, and addresses change; this says only "an agent of lvsmesh", and the
/// fleet's own certificate authority says of which fleet.
pub const SERVER_NAME: &str = "lvsmesh";

/// Before the role of an operator, in a URI of its own: versions that know no roles pass it over and still read the name.
const ROLE: &str = "lvsmesh:role/";
/// Before a node's ID, in a URI of its own, which earlier releases ignore.
pub(crate) const NODE_ID: &str = "lvsmesh:id/";

/// What begins a URI that is meant for lvsmesh.
const OURS: &str = "lvsmesh:";

/// What a certificate says its owner is: the URI `spiffe://FLEET/node/NAME` or `spiffe://FLEET/operator/NAME`. An operator's may have another one,
/// `lvsmesh:role/ROLE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub fleet: String,
    /// Node or operator.
    pub kind: PeerKind,
    /// Its name: a node's as in `agent.toml`.
    pub name: String,
}

/// The kinds of owners that certificates have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerKind {
    /// A machine's agent.
    Node,
    /// A person or a program that runs the fleet, and may do that much: everything, if the certificate names no role.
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

/// Who calls; among the extensions of every request that reaches a handler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// The certificate says so.
    Certified(Peer),
    /// Whoever runs the machine of the node with that name, over the socket there.
    Local(String),
    /// Certificates are on, and the caller has shown none.
    Stranger,
    /// Certificates are off.
    Unverified,
}

impl Caller {
    /// Whether the caller may say on whose behalf it calls: agents pass writes on to the leader.
    #[must_use]
    pub fn speaks_for_others(&self) -> bool {
        match self {
            Self::Certified(peer) => peer.kind == PeerKind::Node,
            Self::Local(_) | Self::Stranger => false,
            Self::Unverified => true,
        }
    }
}

/// What was found of a call that was let in; among the extensions of its request, beside the [`Caller`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// Of whoever asked first, whether the call came straight here or was passed on.
    pub role: OperatorRole,
    /// The role is not enough for the fleet, and the call is good for what belongs to that node alone.
    pub only: Option<String>,
}

/// Why a certificate names nobody.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// It is no X.509 certificate.
    #[error("cannot parse the certificate: {reason}")]
    Unreadable {
        /// In the parser's words.
        reason: String,
    },
    /// It must name its owner exactly once; with two names nobody could tell which one counts.
    #[error(
        "the certificate has {found} URIs of the form spiffe://FLEET/node/NAME; exactly one is needed"
    )]
    Names {
        /// How many it has.
        found: usize,
    },
    /// The URI has another form.
    #[error(
        "the certificate's URI `{uri}` is not of the form spiffe://FLEET/node/NAME or spiffe://FLEET/operator/NAME"
    )]
    Form { uri: String },
    /// What it may do is not for guessing.
    #[error("the certificate's URI `{uri}` has an invalid role: expected one of {}", roles())]
    Role { uri: String },
    /// It may have one role.
    #[error("the certificate names {found} roles; one is allowed")]
    Roles { found: usize },
}

fn roles() -> String {
    OperatorRole::ALL.map(|role| format!("{ROLE}{role}")).join(", ")
}

/// The URI by which a certificate says what its owner may do.
#[must_use]
pub fn role_uri(role: OperatorRole) -> String {
    format!("{ROLE}{role}")
}

impl Peer {
    /// Reads the name out of a certificate. Whether the certificate can be trusted is decided by the TLS handshake, before.
    ///
    /// # Errors
    ///
    /// If it is no certificate, or does not name its owner exactly once in the form above, or names a role that there is not.
    pub fn from_der(der: &[u8]) -> Result<Self, PeerError> {
        let names = names(der)?;
        let uris = |wanted: fn(&str) -> bool| {
            let uris = names.iter().filter_map(|name| match name {
                San::Uri(uri) => Some(uri.as_str()),
                San::Dns(_) => None,
            });
            uris.filter(|uri| wanted(uri)).collect::<Vec<_>>()
        };
        let peer = match uris(|uri| uri.starts_with("spiffe://")).as_slice() {
            [uri] => {
                Self::from_uri(uri).ok_or_else(|| PeerError::Form { uri: (*uri).to_owned() })?
            }
            several => return Err(PeerError::Names { found: several.len() }),
        };
        let kind = match (peer.kind, uris(is_ours).as_slice()) {
            (PeerKind::Node, _) => PeerKind::Node,
            (whole @ PeerKind::Operator(_), []) => whole,
            (PeerKind::Operator(_), [uri]) => {
                let role = uri.strip_prefix(ROLE).and_then(OperatorRole::named);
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
            // As every certificate that was made before there were roles.
            "operator" => PeerKind::Operator(OperatorRole::Admin),
            _ => return None,
        };
        let complete = parts.next().is_none() && !fleet.is_empty() && !name.is_empty();
        complete.then(|| Self { fleet: fleet.to_owned(), kind, name: name.to_owned() })
    }
}

/// What identifies the node that `der` was issued to.
pub(crate) fn node_certificate(peer: &Peer, der: &[u8]) -> NodeCertificate {
    let node = names(der).unwrap_or_default().iter().find_map(|name| match name {
        San::Uri(uri) => uri.strip_prefix(NODE_ID)?.parse().ok().map(NodeId),
        San::Dns(_) => None,
    });
    NodeCertificate { name: peer.name.clone(), key: fingerprint_of(der).unwrap_or_default(), node }
}

/// Whether the certificate has expired by that time, in milliseconds since 1970.
pub(crate) fn has_expired(der: &[u8], unix_ms: u64) -> bool {
    let last =
        X509Certificate::from_der(der).map_or(0, |(_, it)| it.validity().not_after.timestamp());
    i128::from(unix_ms / 1000) > i128::from(last)
}

/// Whether the URI is meant to say a role. One that is misspelt is refused, and not passed over: without a role, its owner could do everything.
fn is_ours(uri: &str) -> bool {
    uri.get(..OURS.len()).is_some_and(|scheme| scheme.eq_ignore_ascii_case(OURS))
}

/// The alternative names that matter here.
pub(crate) enum San {
    Uri(String),
    Dns(String),
}

pub(crate) fn names(der: &[u8]) -> Result<Vec<San>, PeerError> {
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
