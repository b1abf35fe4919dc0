//! Why a call to the fleet cannot be answered as asked. Every such error becomes a gRPC status here and nowhere else.
//!
//! A status has a code, one line for the operator, details for programs, and the trailers that `control.proto` promises: a hint, a reason, the faults of a document,
//! the revisions that came in between.

mod details;
mod status;

use lvsmesh_core::command::{Outcome, Rejection};
use lvsmesh_core::peer_identity::Mismatch;
use lvsmesh_core::pki::join_tokens::TokenRefusal;
use lvsmesh_core::pki::operators::OperatorRole;
use lvsmesh_proto::v1;
use tonic::{Code, Status};

use super::removal_detection::NonMember;
use crate::tls::peer_identity::{Peer, PeerError};
use crate::transport::trailers::{
    NO_LOG, NO_MEMBER, NO_QUORUM, NOT_LEADER, TOKEN, UNCONFIRMED, UNCONFIRMED_YET, WRONG_NODE,
};

/// Why a call cannot be answered as asked.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// No RPC has that path.
    #[error("unknown gRPC method {path}")]
    NoSuchCall {
        /// As it came.
        path: String,
    },
    /// The caller showed no certificate.
    #[error("a client certificate is required")]
    NoCertificate,
    /// The caller's certificate names nobody.
    #[error("the client certificate has no valid SPIFFE URI")]
    Nobody(#[source] PeerError),
    /// The caller is of another fleet.
    #[error("{peer} belongs to fleet `{}`, but this agent belongs to fleet `{fleet}`", peer.fleet)]
    OtherFleet {
        /// This fleet.
        fleet: String,
        peer: Peer,
    },
    /// The caller's role is not enough.
    #[error("{peer} may not call {path}: this method requires a node certificate")]
    Denied { path: String, peer: Peer },
    /// The caller's node is not in the fleet.
    #[error("{peer} is not a fleet member")]
    Stranger { peer: Peer },
    /// The calling agent failed the identity checks, or meant another node.
    #[error(transparent)]
    Unidentified(#[from] Mismatch),
    /// A real server did what only a director or the leader may do.
    #[error("a real server may not {action}")]
    NotDirector { action: String },
    /// A connection or TLS session has outlived its certificate.
    #[error("the certificate of {peer} has expired")]
    Expired { peer: Peer },
    /// A node asks for what only an operator may.
    #[error("{peer} is not authorized: this operation is restricted to operators")]
    NoOperator { peer: Peer },
    /// Whoever calls may not do that much.
    #[error("{who} has the role {role}, but this operation requires the role {needed}")]
    Role {
        /// `operator/ada`.
        who: String,
        role: OperatorRole,
        /// The least that will do.
        needed: OperatorRole,
        /// How to get it.
        hint: String,
    },
    /// A machine that asks for itself means another one.
    #[error("node `{node}` may change only its own real servers, and {what} is not one of them")]
    NotOwn { node: String, what: String },
    /// A drain or a removal would leave a routed VIP group without a director.
    #[error("{name} is the last director of VIP group {group} that is not drained")]
    LastDirector { name: String, group: String },
    /// The holder has no successor that could serve.
    #[error("removing {name} would cause an outage: {reason}")]
    Indispensable { name: String, reason: String },
    /// A machine that asks for itself would undo what an operator did.
    #[error("{what} was {drain}")]
    DrainedByOthers {
        what: String,
        /// `drained by operator/ann: new disk`.
        drain: String,
    },
    /// The fleet's certificates come from files, or it has none.
    #[error("this fleet does not use the built-in CA, so it has no join tokens")]
    NoAuthority,
    /// As above, for whoever wants another authority.
    #[error("this fleet does not use the built-in CA, so lvsmesh cannot rotate its CA")]
    NotItsOwn,
    /// This node does not have that key of lease datagrams.
    #[error("this node does not have lease key {id}")]
    NoLeaseKey { id: u32 },
    /// The same, of operators.
    #[error(
        "this fleet does not use the built-in CA, so lvsmesh cannot issue operator certificates"
    )]
    NoOperators,
    /// The certificate of an operator is not on record.
    #[error("the certificate of {peer} was revoked")]
    Withdrawn { peer: Peer },
    /// This node does not have the key that signs.
    #[error("this node does not have the fleet's CA key")]
    NoAuthorityKey,
    /// A machine asks to join as those do whose certificates come from files.
    #[error("a join token is required: this fleet uses the built-in CA")]
    NeedsToken,
    /// No member has that id and that key.
    #[error("node {id} is not a fleet member, or its TLS key is not the one registered for it")]
    UnknownKey { id: u64 },
    /// Only directors get the authority's key.
    #[error(
        "{peer} is not a director of this fleet, or its TLS key is not the one registered for it"
    )]
    NotEntrusted { peer: Peer },
    /// Somebody may be guessing.
    #[error("too many invalid tokens from {source_address}")]
    TooManyTries {
        source_address: std::net::IpAddr,
        /// For how long no other try is heard.
        seconds: u64,
    },
    /// Another machine runs under that name.
    #[error("node `{name}` is already running at {address}")]
    NameTaken { name: String, address: std::net::SocketAddr },
    /// A field of the request is not what it must be.
    #[error("{field}: {reason}")]
    Field {
        /// Its path in the request.
        field: &'static str,
        /// With the value and the limit.
        reason: String,
    },
    /// The document is wrong.
    #[error("the document has {} {}", .0.faults.len(), if .0.faults.len() == 1 { "error" } else { "errors" })]
    Document(v1::Faults),
    /// The command was committed, and every node refused it: nothing changed.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// There is nothing to confirm.
    #[error("no change is awaiting confirmation")]
    NoTrial,
    /// No majority of voters can be reached, or it has not elected a leader in time.
    #[error("no quorum: no leader was found within {waited_ms} ms")]
    NoQuorum {
        /// For how long one was looked for.
        waited_ms: u128,
    },
    /// The call was passed on to this agent as to the leader, which it is not.
    #[error("this agent is not the leader")]
    NotLeader,
    /// The change was proposed, and then the leader or its majority was lost.
    #[error("the change was proposed but not committed in time; it may or may not take effect")]
    Unconfirmed {
        /// There is a leader with a majority now.
        quorum: bool,
    },
    /// The agent is stopping.
    #[error("the agent is stopping")]
    Stopping,
    /// No such member.
    #[error("node `{name}` not found")]
    UnknownNode { name: String },
    /// No such real server.
    #[error("real server {what} is not in any pool")]
    UnknownRealServer { what: String },
    /// No such service.
    #[error("node `{node}` has no IPVS service {service}")]
    UnknownService { service: String, node: String },
    /// The document has no such service, or the service no such real server.
    #[error("{what}")]
    NotThere {
        what: String,
        /// Names that there are.
        hint: String,
    },
    /// No such revision.
    #[error(
        "revision {revision} is not in the history: the current one is {current}, the oldest {oldest}"
    )]
    UnknownRevision {
        revision: u64,
        /// The current one; 0 before the first document.
        current: u64,
        /// The oldest one kept.
        oldest: u64,
    },
    /// No token has that id.
    #[error("join token `{id}` not found")]
    UnknownToken { id: String },
    /// A node cannot take the VIPs.
    #[error("node `{name}` cannot hold the VIPs: {reason}")]
    Unfit { name: String, reason: String },
    /// Without this node, the voters that can be heard are no majority.
    #[error("removing node `{name}` would lose quorum; unreachable voters: {silent}")]
    Needed {
        /// The node that was to go.
        name: String,
        /// Voters, by name.
        silent: String,
    },
    /// The document uses a word that a node's version does not know.
    #[error("{path}: `{word}` cannot be used because node `{node}` may not support it: {reason}")]
    TooNew {
        /// Where it stands.
        path: String,
        word: String,
        node: String,
        /// Its version, or why that is not known.
        reason: String,
    },
    /// A machine that wants to join cannot read the fleet's log.
    #[error(
        "the version of `{node}` is too old for this fleet: it has feature level {level}, and level {needed} is required"
    )]
    Outdated { node: String, level: u32, needed: u32 },
    /// No other director could take the VIPs.
    #[error("no other director can hold the VIPs: {reason}")]
    NobodyFit {
        /// Each with why not.
        reason: String,
    },
    /// The VIPs are not where they were to go.
    #[error("the VIPs did not move to `{to}` within {waited_ms} ms; {holder}")]
    NotMoved {
        to: String,
        /// How long was waited.
        waited_ms: u128,
        /// Who holds them.
        holder: String,
    },
    /// Another node does not answer.
    #[error("node `{name}` at {address} is unreachable: {reason}")]
    Unreachable {
        name: String,
        address: std::net::SocketAddr,
        /// In the transport's words.
        reason: String,
    },
    /// The kernel has no IPVS.
    #[error("node `{name}` has no IPVS table: {reason}")]
    NoIpvs {
        name: String,
        reason: String,
        /// What its kernel needs.
        hint: Option<String>,
    },
    /// No page is served: by that node, or by any that answers.
    #[error("the web UI is not enabled on {}", name.as_ref().map_or_else(|| "any reachable node".to_owned(), |name| format!("node `{name}`")))]
    NoPage { name: Option<String> },
    /// A step failed that should not be able to.
    #[error("cannot {doing}: {reason}")]
    Internal { doing: &'static str, reason: String },
    /// The caller, or this agent's own machine, is not a member of the fleet.
    #[error("{0}")]
    NoMember(NonMember),
    /// This agent's log failed: it takes no part in the fleet.
    #[error("this node is not taking part in the fleet: {fault}")]
    NoLog { fault: String },
    /// Another agent's refusal, passed on as it came.
    #[error("{}", .0.message())]
    Remote(Box<Status>),
}

impl CallError {
    /// An outcome that the command cannot have.
    pub(crate) fn unexpected(outcome: &Outcome) -> Self {
        Self::Internal { doing: "read the outcome", reason: format!("{outcome:?}") }
    }

    fn code(&self) -> Code {
        match self {
            Self::NoSuchCall { .. } => Code::Unimplemented,
            Self::NoCertificate | Self::Nobody(_) => Code::Unauthenticated,
            Self::OtherFleet { .. }
            | Self::Denied { .. }
            | Self::Stranger { .. }
            | Self::Unidentified(_)
            | Self::NotDirector { .. }
            | Self::Expired { .. }
            | Self::NoOperator { .. }
            | Self::Role { .. }
            | Self::Withdrawn { .. }
            | Self::NotOwn { .. }
            | Self::DrainedByOthers { .. }
            | Self::UnknownKey { .. }
            | Self::NotEntrusted { .. }
            | Self::NeedsToken
            | Self::Rejected(Rejection::Token(_)) => Code::PermissionDenied,
            Self::TooManyTries { .. }
            | Self::Rejected(Rejection::TooManyTokens | Rejection::TooManyOperators) => {
                Code::ResourceExhausted
            }
            Self::NameTaken { .. } => Code::AlreadyExists,
            Self::Field { .. }
            | Self::Document(_)
            | Self::Rejected(Rejection::OtherFleet { .. }) => Code::InvalidArgument,
            Self::Rejected(Rejection::Stale { .. }) => Code::Aborted,
            Self::UnknownNode { .. }
            | Self::UnknownRealServer { .. }
            | Self::UnknownService { .. }
            | Self::NotThere { .. }
            | Self::UnknownRevision { .. }
            | Self::UnknownToken { .. }
            | Self::NoTrial
            | Self::Rejected(
                Rejection::UnknownNode { .. }
                | Rejection::UnknownOperator { .. }
                | Rejection::NotOnTrial { .. },
            ) => Code::NotFound,
            Self::Unfit { .. }
            | Self::Needed { .. }
            | Self::LastDirector { .. }
            | Self::Indispensable { .. }
            | Self::TooNew { .. }
            | Self::Outdated { .. }
            | Self::NobodyFit { .. }
            | Self::NoIpvs { .. }
            | Self::NoPage { .. }
            | Self::NoMember(_)
            | Self::NoAuthority
            | Self::NotItsOwn
            | Self::NoLeaseKey { .. }
            | Self::NoOperators
            | Self::NoAuthorityKey
            | Self::Rejected(Rejection::LastVoter { .. }) => Code::FailedPrecondition,
            Self::NoQuorum { .. }
            | Self::NotLeader
            | Self::Unconfirmed { .. }
            | Self::Stopping
            | Self::NoLog { .. }
            | Self::Unreachable { .. } => Code::Unavailable,
            Self::NotMoved { .. } => Code::DeadlineExceeded,
            Self::Internal { .. } => Code::Internal,
            Self::Remote(status) => status.code(),
        }
    }

    /// What the operator can do about it, where we know.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::NoCertificate => Some("use a client certificate signed by the fleet's CA".to_owned()),
            Self::Nobody(_) => Some("issue the client certificate with the URI spiffe://FLEET/operator/NAME; to restrict it, add a role URI such as lvsmesh:role/viewer".to_owned()),
            Self::Document(_) => Some("fix the document; nothing was changed".to_owned()),
            Self::Rejected(Rejection::Stale { .. }) => Some(
                "run `lvsctl get` and redo the edit on the current revision; `lvsctl history` shows who changed what".to_owned(),
            ),
            Self::Rejected(Rejection::LastVoter { .. }) => {
                Some("add another node before removing this one".to_owned())
            }
            Self::NoQuorum { .. } => Some(
                "`lvsctl status` shows which nodes are reachable; the fleet is read-only until a majority of voters \
                 is back. If one node of a pair is dead, run `lvsctl node remove NODE --force` on the other; \
                 a larger fleet needs `lvs-agent recover force-new-fleet`".to_owned(),
            ),
            Self::Unconfirmed { .. } => Some("`lvsctl history` shows whether it was committed".to_owned()),
            Self::NotLeader | Self::Stopping => Some("try again".to_owned()),
            Self::UnknownNode { .. } | Self::Rejected(Rejection::UnknownNode { .. }) => {
                Some("`lvsctl node list` lists the nodes".to_owned())
            }
            Self::UnknownRealServer { .. } => {
                Some("`lvsctl status` lists the real servers, and `lvsctl node list` the nodes".to_owned())
            }
            Self::UnknownService { .. } => {
                Some("`lvsctl ipvs list` shows the services of a node".to_owned())
            }
            Self::NoTrial | Self::Rejected(Rejection::NotOnTrial { .. }) => Some(
                "`lvsctl events` shows whether it was confirmed or rolled back".to_owned(),
            ),
            Self::UnknownRevision { .. } => {
                Some("`lvsctl history` lists the available revisions".to_owned())
            }
            Self::UnknownToken { .. } => Some(
                "`lvsctl token list` lists the join tokens; a token is deleted a week after it expires".to_owned(),
            ),
            Self::NotMoved { .. } | Self::Unfit { .. } | Self::NobodyFit { .. } => {
                Some("`lvsctl status` shows the warnings of each node".to_owned())
            }
            Self::TooNew { .. } => Some(
                "upgrade lvs-agent on every node first, see `lvsctl upgrade status`; `lvsctl node remove` removes a node that is permanently gone".to_owned(),
            ),
            Self::Outdated { .. } => Some("install the same version as on the fleet's nodes; `lvsctl version` shows it".to_owned()),
            Self::LastDirector { .. } => Some("first undrain another director, add one to the group, or delete the group; nothing was changed".to_owned()),
            Self::Indispensable { .. } => Some("repair the standby, or use --force; nothing was changed".to_owned()),
            Self::Needed { .. } => Some(
                "restart the agents of the unreachable voters, remove their nodes first, or add other nodes; nothing was changed".to_owned(),
            ),
            Self::Unreachable { .. } => {
                Some("check that its agent is running and that its gRPC port is reachable".to_owned())
            }
            Self::NoSuchCall { .. } => Some("the client and the agent have different versions; `lvsctl version` shows both".to_owned()),
            Self::NoOperator { .. } => Some(
                "use an operator certificate; if the fleet uses the built-in CA, also connect to a director, not a real server".to_owned(),
            ),
            Self::NoAuthority => Some(
                "join with a certificate signed by the fleet's CA: set [tls] in agent.toml".to_owned(),
            ),
            Self::NotItsOwn => Some(
                "add the new CA to each node's tls.ca, replace the certificates, then remove the old CA; `lvsctl ca status` shows the progress".to_owned(),
            ),
            Self::NoPage { .. } => Some(
                "set `listen.page = \"0.0.0.0:7403\"` in a node's agent.toml, and restart its agent".to_owned(),
            ),
            Self::NoOperators => Some(
                "issue operator certificates with your own CA, with the URIs spiffe://FLEET/operator/NAME and lvsmesh:role/ROLE".to_owned(),
            ),
            Self::Withdrawn { .. } => Some(
                "create another certificate with `lvsctl operator create`, as root on a director; if this certificate was just created, try again in a moment".to_owned(),
            ),
            Self::Rejected(Rejection::UnknownOperator { .. } | Rejection::TooManyOperators) => {
                Some("`lvsctl operator list` lists the operator certificates; `lvsctl operator revoke` revokes one".to_owned())
            }
            Self::Rejected(Rejection::Token(
                TokenRefusal::Secret { .. } | TokenRefusal::Unknown { .. },
            )) => Some(
                "check the token for typos, or create a new one with `lvsctl token create`, as root on a director".to_owned(),
            ),
            Self::NeedsToken | Self::Rejected(Rejection::Token(_)) => Some(
                "`lvsctl token create`, as root on a director, prints a join command with a new token".to_owned(),
            ),
            Self::UnknownKey { .. } => Some(
                "on that node, stop the agent, run `lvs-agent leave`, and join again with a token from `lvsctl token create`".to_owned(),
            ),
            Self::TooManyTries { seconds, .. } => Some(format!("try again in {seconds} s")),
            Self::NameTaken { .. } => Some(
                "give this machine another name: --name, or `name` in its agent.toml".to_owned(),
            ),
            Self::Rejected(Rejection::TooManyTokens) => {
                Some("revoke an unused token with `lvsctl token revoke`".to_owned())
            }
            Self::NotOwn { .. } | Self::DrainedByOthers { .. } => Some(
                "run it as root on a director, or with an operator's certificate".to_owned(),
            ),
            Self::Role { hint, .. } => {
                Some(format!("{hint}; `lvsctl auth can-i --list` shows your permissions"))
            }
            Self::Stranger { .. } => Some(
                "it was removed, or has not joined yet: run `lvs-agent join` on that machine".to_owned(),
            ),
            Self::Expired { .. } => Some("renew it; with the built-in CA, repeat `lvsctl operator create`".to_owned()),
            Self::OtherFleet { .. }
            | Self::Denied { .. }
            | Self::Unidentified(_)
            | Self::NotDirector { .. }
            | Self::NoAuthorityKey
            | Self::NoLeaseKey { .. }
            | Self::NotEntrusted { .. }
            | Self::Field { .. }
            | Self::Rejected(Rejection::OtherFleet { .. })
            | Self::Internal { .. }
            | Self::Remote(_) => None,
            Self::NotThere { hint, .. } => Some(hint.clone()),
            Self::NoIpvs { hint, .. } => hint.clone(),
            Self::NoMember(non_member) => Some(non_member.hint().to_owned()),
            Self::NoLog { .. } => Some(
                "use --endpoint to connect to another agent, and check this node's disk; its agent recovers automatically".to_owned(),
            ),
        }
    }

    fn reason(&self) -> Option<&'static str> {
        match self {
            Self::NoQuorum { .. } => Some(NO_QUORUM),
            // Not `NO_QUORUM`, which promises that nothing happened.
            Self::Unconfirmed { quorum: false } => Some(UNCONFIRMED),
            Self::Unconfirmed { quorum: true } => Some(UNCONFIRMED_YET),
            Self::NotLeader => Some(NOT_LEADER),
            Self::Unidentified(Mismatch::OtherFleet | Mismatch::OtherNode { .. }) => {
                Some(WRONG_NODE)
            }
            Self::NoMember(_) | Self::Unidentified(_) => Some(NO_MEMBER),
            Self::NoLog { .. } => Some(NO_LOG),
            Self::Rejected(Rejection::Token(_)) => Some(TOKEN),
            Self::NoSuchCall { .. }
            | Self::NotDirector { .. }
            | Self::Expired { .. }
            | Self::NoAuthority
            | Self::NotItsOwn
            | Self::NoLeaseKey { .. }
            | Self::NoOperators
            | Self::Withdrawn { .. }
            | Self::NoAuthorityKey
            | Self::NeedsToken
            | Self::UnknownKey { .. }
            | Self::NotEntrusted { .. }
            | Self::TooManyTries { .. }
            | Self::NameTaken { .. }
            | Self::NoCertificate
            | Self::Nobody(_)
            | Self::OtherFleet { .. }
            | Self::Denied { .. }
            | Self::Stranger { .. }
            | Self::NoOperator { .. }
            | Self::Role { .. }
            | Self::NotOwn { .. }
            | Self::DrainedByOthers { .. }
            | Self::Field { .. }
            | Self::Document(_)
            | Self::Rejected(_)
            | Self::NoTrial
            | Self::Stopping
            | Self::UnknownNode { .. }
            | Self::UnknownRealServer { .. }
            | Self::UnknownService { .. }
            | Self::NotThere { .. }
            | Self::UnknownRevision { .. }
            | Self::UnknownToken { .. }
            | Self::Unfit { .. }
            | Self::Needed { .. }
            | Self::LastDirector { .. }
            | Self::Indispensable { .. }
            | Self::TooNew { .. }
            | Self::Outdated { .. }
            | Self::NobodyFit { .. }
            | Self::NotMoved { .. }
            | Self::Unreachable { .. }
            | Self::NoIpvs { .. }
            | Self::NoPage { .. }
            | Self::Internal { .. }
            | Self::Remote(_) => None,
        }
    }
}
