//! Errors of gRPC calls to the fleet. Only this module converts them to a gRPC status.
//!
//! A status has a code, a one-line message, machine-readable details, and the trailers that `control.proto` specifies:
//! a hint, a reason, a document's validation errors, and the conflicting revisions.

mod details;
mod status;

use lvsmesh_core::command::{Outcome, Rejection};
use lvsmesh_core::document::Fault;
use lvsmesh_core::fleet::peer_identity::Mismatch;
use lvsmesh_core::model::Member;
use lvsmesh_core::pki::join_tokens::TokenRefusal;
use lvsmesh_core::pki::operators::OperatorRole;
use lvsmesh_core::state::State;
use lvsmesh_core::version::LEVEL;
use lvsmesh_proto::v1;
use tonic::{Code, Status};

use crate::fleet::membership::removal_detection::NonMember;
use crate::tls::peer_identity::{Peer, PeerError};
use crate::transport::trailers::{
    NO_LOG, NO_MEMBER, NO_QUORUM, NOT_LEADER, OTHER_AUTHOR, TOKEN, UNCONFIRMED, UNCONFIRMED_YET,
    WRONG_NODE,
};

/// Error of a gRPC call.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error("unknown gRPC method {path}")]
    NoSuchCall { path: String },
    #[error("a client certificate is required")]
    NoCertificate,
    /// The client certificate contains no valid identity.
    #[error("the client certificate has no valid SPIFFE URI")]
    NoIdentity(#[source] PeerError),
    /// The caller belongs to another fleet.
    #[error("{peer} belongs to fleet `{}`, but this agent belongs to fleet `{fleet}`", peer.fleet)]
    OtherFleet {
        /// Name of this agent's fleet.
        fleet: String,
        peer: Peer,
    },
    /// The method requires a node certificate, and the caller has none.
    #[error("{peer} may not call {path}: this method requires a node certificate")]
    Denied { path: String, peer: Peer },
    /// The calling node is not a fleet member.
    #[error("{peer} is not a fleet member")]
    Stranger { peer: Peer },
    /// The calling agent failed the identity checks, or addressed another node.
    #[error(transparent)]
    Unidentified(#[from] Mismatch),
    /// A real server attempted an action that is restricted to directors or the leader.
    #[error("a real server may not {action}")]
    NotDirector { action: String },
    /// A connection or TLS session has outlived its certificate.
    #[error("the certificate of {peer} has expired")]
    Expired { peer: Peer },
    /// A node requested an operation that is restricted to operators.
    #[error("{peer} is not authorized: this operation is restricted to operators")]
    NoOperator { peer: Peer },
    /// The caller's role is too low for the operation.
    #[error("{who} has the role {role}, but this operation requires the role {needed}")]
    Role {
        /// The caller's identity, such as `operator/ada`.
        who: String,
        role: OperatorRole,
        /// Minimum role for the operation.
        needed: OperatorRole,
        /// How to obtain the required role.
        hint: String,
    },
    /// A node tried to change a real server that belongs to another machine.
    #[error("node `{node}` may change only its own real servers, and {what} is not one of them")]
    NotOwn { node: String, what: String },
    /// A drain or a removal would leave a routed VIP group without a director.
    #[error("{name} is the last director of VIP group {group} that is not drained")]
    LastDirector { name: String, group: String },
    /// The node to be removed is the holder, and no successor could serve the VIPs.
    #[error("removing {name} would cause an outage: {reason}")]
    Indispensable { name: String, reason: String },
    #[error("{name} cannot be declared down: {reason}")]
    NotDeclaredDown { name: String, reason: String },
    /// A node tried to undo an operator's drain of its real server.
    #[error("{what} was {drain}")]
    DrainedByOthers {
        what: String,
        /// Description of the drain, such as `drained by operator/ann: new disk`.
        drain: String,
    },
    /// An undrain would end only other authors' drains.
    #[error("{what} is {drains}")]
    UndrainNeedsConsent { what: String, drains: String },
    /// A team's login named something outside its pools.
    #[error("{who} may change only the pools {pools}, which do not include {what}")]
    OutOfScope { who: String, pools: String, what: String },
    /// The request would confirm or depend on another change that awaits confirmation.
    #[error("{what}")]
    ChangePending { what: String, hint: String },
    /// Join tokens are unavailable because the fleet uses external certificates, or no TLS.
    #[error("this fleet does not use the built-in CA, so it has no join tokens")]
    NoAuthority,
    /// CA rotation is unavailable because the fleet does not use the built-in CA.
    #[error("this fleet does not use the built-in CA, so lvsmesh cannot rotate its CA")]
    NoBuiltInCa,
    #[error("this node does not have lease key {id}")]
    NoLeaseKey { id: u32 },
    /// Operator certificates cannot be issued because the fleet does not use the built-in CA.
    #[error(
        "this fleet does not use the built-in CA, so lvsmesh cannot issue operator certificates"
    )]
    NoOperators,
    /// The operator's certificate was revoked: the replicated state does not list it.
    #[error("the certificate of {peer} was revoked")]
    Withdrawn { peer: Peer },
    /// This node does not have the CA's signing key.
    #[error("this node does not have the fleet's CA key")]
    NoAuthorityKey,
    /// A machine tried to join without a join token, although the fleet uses the built-in CA.
    #[error("a join token is required: this fleet uses the built-in CA")]
    NeedsToken,
    /// No member has this node ID and the caller's TLS key.
    #[error("node {id} is not a fleet member, or its TLS key is not the one registered for it")]
    UnknownKey { id: u64 },
    /// The source address is rate-limited after too many invalid tokens.
    #[error("too many invalid tokens from {source_address}")]
    TooManyTries {
        source_address: std::net::IpAddr,
        /// Time until the next attempt is accepted.
        seconds: u64,
    },
    #[error("{who} already has {limit} watches on this agent")]
    TooManyWatches { who: String, limit: usize },
    #[error("node `{name}` is already running at {address}")]
    NameTaken { name: String, address: std::net::SocketAddr },
    /// A machine tried to join with the address of another member that is running.
    #[error("{address} is the address of node `{name}`, which is running")]
    AddressTaken { name: String, address: std::net::SocketAddr },
    /// A machine tried to replace a stopped member from another address, without an admin's approval.
    #[error("node `{name}` already exists at another address, {address}")]
    ReplacementRefused { name: String, address: std::net::SocketAddr },
    /// A request field is invalid.
    #[error("{field}: {reason}")]
    Field {
        /// Path of the field in the request.
        field: &'static str,
        /// Why the field is invalid, including the value and the limit.
        reason: String,
    },
    /// The document failed validation. `first` may have fewer than all `count` faults.
    #[error("{}", describe_fault_count(*count))]
    Document { first: v1::Faults, count: usize },
    /// The command was committed, but the state machine rejected it, so nothing changed.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// No change is awaiting confirmation. This is unrelated to VIP groups on trial.
    #[error("no change is awaiting confirmation")]
    NoTrial,
    /// A majority of the voters is unreachable, or has not elected a leader in time.
    #[error("no quorum: no leader was found within {waited_ms} ms")]
    NoQuorum { waited_ms: u128 },
    /// The call was forwarded to this agent, which is not the leader.
    #[error("this agent is not the leader")]
    NotLeader,
    /// The change was proposed, but the leader or its quorum was lost before the commit. The outcome is unknown.
    #[error("the change was proposed but not committed in time; it may or may not take effect")]
    Unconfirmed {
        /// Whether a leader with a quorum exists now.
        quorum: bool,
    },
    #[error("the leader did not finish the preview in time")]
    NoAnswer,
    #[error("the agent is stopping")]
    Stopping,
    #[error("node `{name}` not found")]
    UnknownNode { name: String },
    #[error("real server {what} is not in any pool")]
    UnknownRealServer { what: String },
    #[error("node `{node}` has no IPVS service {service}")]
    UnknownService { service: String, node: String },
    /// The requested object, such as a service or one of its real servers, does not exist.
    #[error("{what}")]
    NotThere {
        what: String,
        /// Hint for the operator, such as a list of the existing names.
        hint: String,
    },
    #[error(
        "revision {revision} is not in the history: the current one is {current}, the oldest {oldest}"
    )]
    UnknownRevision {
        revision: u64,
        /// The current revision, or 0 before the first document.
        current: u64,
        /// The oldest revision in the history.
        oldest: u64,
    },
    #[error("join token `{id}` not found")]
    UnknownToken { id: String },
    /// The node is not eligible to hold the VIPs.
    #[error("node `{name}` cannot hold the VIPs: {reason}")]
    Unfit { name: String, reason: String },
    /// Removing the node would leave the reachable voters without a majority.
    #[error("removing node `{name}` would lose quorum; unreachable voters: {silent}")]
    Needed {
        /// Name of the node to be removed.
        name: String,
        /// Names of the unreachable voters.
        silent: String,
    },
    /// The document uses a key or value that a node's version may not support.
    #[error("{path}: `{word}` cannot be used because node `{node}` may not support it: {reason}")]
    TooNew {
        /// Location of the key or value in the document.
        path: String,
        /// The unsupported key or value.
        word: String,
        node: String,
        /// The node's version, or why it is unknown.
        reason: String,
    },
    /// A joining machine's version is too old to read the fleet's Raft log.
    #[error(
        "the version of `{node}` is too old for this fleet: it has feature level {level}, and level {needed} is required"
    )]
    Outdated { node: String, level: u32, needed: u32 },
    /// The client would send a document without the keys that it does not know.
    #[error("{}; nothing was changed", describe_older_client(*level, *needed, key.as_deref()))]
    OlderClient {
        /// The feature level that the client has declared.
        level: Option<u32>,
        needed: u32,
        /// Location of a key in the current document that the change would drop.
        key: Option<String>,
    },
    /// No other director is eligible to hold the VIPs.
    #[error("no other director can hold the VIPs: {reason}")]
    NoEligibleDirector {
        /// Why each director is ineligible.
        reason: String,
    },
    /// The VIPs did not reach the target of a handover in time.
    #[error("the VIPs did not move to `{to}` within {waited_ms} ms; {holder}")]
    NotMoved {
        to: String,
        waited_ms: u128,
        /// Message that names the current holder.
        holder: String,
    },
    #[error("no reachable director holds failover set {set}")]
    NoSetHolder { set: String },
    /// The holder of a named set did not report the result of a move in time.
    #[error(
        "failover set {set} may or may not have moved: its holder `{holder}` reported no result"
    )]
    SetMoveUnconfirmed { set: String, holder: String },
    #[error("node `{name}` at {address} is unreachable: {reason}")]
    Unreachable {
        name: String,
        address: std::net::SocketAddr,
        /// The transport's error message.
        reason: String,
    },
    /// The node's kernel has no IPVS support.
    #[error("node `{name}` has no IPVS table: {reason}")]
    NoIpvs {
        name: String,
        reason: String,
        /// How to enable IPVS in the node's kernel.
        hint: Option<String>,
    },
    /// The web UI is not enabled on the named node or, without a name, on any reachable node.
    #[error("the web UI is not enabled on {}", name.as_ref().map_or_else(|| "any reachable node".to_owned(), |name| format!("node `{name}`")))]
    NoPage { name: Option<String> },
    #[error("cannot {doing}: {reason}")]
    Internal { doing: &'static str, reason: String },
    /// The caller, or this agent's own machine, is not a member of the fleet.
    #[error("{0}")]
    NoMember(NonMember),
    /// This agent's Raft log has failed, so the node does not participate in the fleet.
    #[error("this node is not taking part in the fleet: {fault}")]
    NoLog { fault: String },
    /// An error status from another agent, forwarded unchanged.
    #[error("{}", .0.message())]
    Remote(Box<Status>),
}

fn describe_fault_count(count: usize) -> String {
    format!("the document has {count} {}", if count == 1 { "error" } else { "errors" })
}

fn describe_older_client(level: Option<u32>, needed: u32, key: Option<&str>) -> String {
    let level = level.map_or("no feature level".to_owned(), |it| format!("feature level {it}"));
    let loss = key.map_or("keys that it does not know".to_owned(), |key| format!("`{key}`"));
    format!("this client declares {level}, and could drop {loss}: level {needed} is required")
}

/// Returns the member that a request names.
pub(crate) fn require_member<'a>(state: &'a State, name: &str) -> Result<&'a Member, CallError> {
    state.member_by_name(name).ok_or_else(|| CallError::UnknownNode { name: name.to_owned() })
}

impl CallError {
    pub(crate) fn invalid_field(field: &'static str, reason: impl Into<String>) -> Self {
        Self::Field { field, reason: reason.into() }
    }

    pub(crate) fn invalid_document(faults: &[Fault]) -> Self {
        Self::Document { first: faults.into(), count: faults.len() }
    }

    /// Returns the internal error for an outcome that the proposed command cannot produce.
    pub(crate) fn unexpected_outcome(outcome: &Outcome) -> Self {
        Self::Internal { doing: "read the outcome", reason: format!("{outcome:?}") }
    }

    /// Converts the error of a step that follows a commit. [`Self::NotLeader`] would claim that nothing has changed.
    pub(crate) fn after_commit(self) -> Self {
        if matches!(self, Self::NotLeader) { Self::Unconfirmed { quorum: true } } else { self }
    }

    pub(super) fn code(&self) -> Code {
        match self {
            Self::NoSuchCall { .. } => Code::Unimplemented,
            Self::NoCertificate | Self::NoIdentity(_) => Code::Unauthenticated,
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
            | Self::OutOfScope { .. }
            | Self::UnknownKey { .. }
            | Self::NeedsToken
            | Self::Rejected(Rejection::Token(_)) => Code::PermissionDenied,
            Self::TooManyTries { .. }
            | Self::TooManyWatches { .. }
            | Self::Rejected(Rejection::TooManyTokens | Rejection::TooManyOperators) => {
                Code::ResourceExhausted
            }
            Self::NameTaken { .. }
            | Self::AddressTaken { .. }
            | Self::ReplacementRefused { .. } => Code::AlreadyExists,
            Self::Field { .. }
            | Self::Document { .. }
            | Self::Rejected(Rejection::OtherFleet { .. }) => Code::InvalidArgument,
            Self::Rejected(Rejection::Stale { .. }) | Self::ChangePending { .. } => Code::Aborted,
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
                | Rejection::NotPending { .. },
            ) => Code::NotFound,
            Self::Unfit { .. }
            | Self::UndrainNeedsConsent { .. }
            | Self::Needed { .. }
            | Self::LastDirector { .. }
            | Self::Indispensable { .. }
            | Self::NotDeclaredDown { .. }
            | Self::TooNew { .. }
            | Self::Outdated { .. }
            | Self::OlderClient { .. }
            | Self::NoEligibleDirector { .. }
            | Self::NoSetHolder { .. }
            | Self::NoIpvs { .. }
            | Self::NoPage { .. }
            | Self::NoMember(_)
            | Self::NoAuthority
            | Self::NoBuiltInCa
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
            Self::NotMoved { .. } | Self::SetMoveUnconfirmed { .. } | Self::NoAnswer => {
                Code::DeadlineExceeded
            }
            Self::Internal { .. } => Code::Internal,
            Self::Remote(status) => status.code(),
        }
    }

    /// Returns a suggested remedy for the operator, if there is one.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Field { field: "vip", .. } => Some(
 "`lvsctl drain --director` moves traffic off a director, and `lvsctl vip take` ends a trial".to_owned(),
 ),
            Self::NoCertificate => Some("use a client certificate signed by the fleet's CA".to_owned()),
            Self::NoIdentity(_) => Some("issue the client certificate with the URI spiffe://FLEET/operator/NAME; for more than reading, add a role URI such as lvsmesh:role/admin".to_owned()),
            Self::Document { .. } => Some("fix the document; nothing was changed".to_owned()),
            Self::TooManyWatches { .. } => Some("close unused watches, or connect to another agent".to_owned()),
            Self::Rejected(Rejection::Stale { .. }) => Some(
                "run `lvsctl get` and redo the edit on the current revision; `lvsctl history` shows who changed what".to_owned(),
            ),
            Self::Rejected(Rejection::LastVoter { .. }) => {
                Some("add another node before removing this one".to_owned())
            }
            Self::NoQuorum { .. } => Some(
                "wait for the nodes that `lvsctl status` shows as unreachable; changes work again when most voters \
                 are back. If one node of a pair is powered off for good or has lost its disk, run \
                 `lvsctl node remove NODE --force` on the other; a larger fleet needs \
                 `lvs-agent recover force-new-fleet`".to_owned(),
            ),
            Self::Unconfirmed { .. } => Some("`lvsctl history` shows whether it was committed".to_owned()),
            Self::NotLeader | Self::Stopping => Some("try again".to_owned()),
            Self::NoAnswer => Some("nothing was changed; try again, with a longer --timeout".to_owned()),
            Self::UnknownNode { .. } | Self::Rejected(Rejection::UnknownNode { .. }) => {
                Some("`lvsctl node list` lists the nodes".to_owned())
            }
            Self::UnknownRealServer { .. } => {
                Some("`lvsctl status` lists the real servers, and `lvsctl node list` the nodes".to_owned())
            }
            Self::UnknownService { .. } => {
                Some("`lvsctl ipvs list` shows the services of a node".to_owned())
            }
            Self::NoTrial | Self::Rejected(Rejection::NotPending { .. }) => Some(
                "`lvsctl events` shows whether it was confirmed or rolled back".to_owned(),
            ),
            Self::UnknownRevision { .. } => {
                Some("`lvsctl history` lists the available revisions".to_owned())
            }
            Self::UnknownToken { .. } => Some(
                "`lvsctl token list` lists the join tokens; a token is deleted a week after it expires".to_owned(),
            ),
            Self::NotMoved { .. } | Self::Unfit { .. } | Self::NoEligibleDirector { .. } => {
                Some("`lvsctl status` shows the warnings of each node".to_owned())
            }
            Self::NoSetHolder { .. } | Self::SetMoveUnconfirmed { .. } => {
                Some("`lvsctl vip status` shows the holder of each VIP group".to_owned())
            }
            Self::TooNew { .. } => Some(
                "upgrade lvs-agent on every node first, see `lvsctl upgrade status`; `lvsctl node remove` removes a node that is permanently gone".to_owned(),
            ),
            Self::Outdated { .. } => Some("install the same version as on the fleet's nodes; `lvsctl version` shows it".to_owned()),
            Self::OlderClient { .. } => Some(format!(
                "upgrade lvsctl; a gRPC client must be built from this release's protos, and send the metadata \
                 `lvsmesh-level: {LEVEL}`"
            )),
            Self::LastDirector { .. } => Some("first undrain another director, add one to the group, or delete the group; nothing was changed".to_owned()),
            Self::NotDeclaredDown { .. } => Some(
                "nothing was changed. `lvsctl status` shows which nodes are running; if one is gone for good, see \
                 docs/recovery.md".to_owned(),
            ),
            Self::Indispensable { .. } => Some(
                "repair the standby, unless its state is intended, or use --force; nothing was changed".to_owned(),
            ),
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
            Self::NoBuiltInCa => Some(
                "add the new CA to each node's tls.ca, replace the certificates, then remove the old CA; `lvsctl ca status` shows the progress".to_owned(),
            ),
            Self::NoPage { .. } => Some(
                "set `page = \"0.0.0.0:7403\"` under an uncommented `[listen]` in a node's agent.toml, \
                 and restart its agent. With IPv6, the address is [::]:7403".to_owned(),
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
            Self::AddressTaken { .. } => Some(
                "give this machine's own address: --address, or `addresses` in its agent.toml".to_owned(),
            ),
            Self::NameTaken { .. } => Some(
                "give this machine another name: --name, or `name` in its agent.toml".to_owned(),
            ),
            Self::ReplacementRefused { name, .. } => Some(format!(
                "give this machine another name; if it is meant to replace that node, run `lvsctl node remove {name}` \
                 on a director, or join with `lvs-agent join --replace`"
            )),
            Self::Rejected(Rejection::TooManyTokens) => {
                Some("revoke an unused token with `lvsctl token revoke`".to_owned())
            }
            Self::NotOwn { .. } | Self::DrainedByOthers { .. } => Some(
                "run it as root on a director, or with an operator's certificate".to_owned(),
            ),
            Self::UndrainNeedsConsent { .. } => {
                Some("to end another author's drain, run `lvsctl undrain --yes`".to_owned())
            }
            Self::OutOfScope { .. } => {
                Some("`lvsctl pool list` shows the real servers of each pool".to_owned())
            }
            Self::ChangePending { hint, .. } => Some(hint.clone()),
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
            // Not `NO_QUORUM`, which guarantees that the request had no effect.
            Self::Unconfirmed { quorum: false } => Some(UNCONFIRMED),
            Self::Unconfirmed { quorum: true } => Some(UNCONFIRMED_YET),
            Self::NotLeader => Some(NOT_LEADER),
            Self::Unidentified(Mismatch::OtherFleet | Mismatch::OtherNode { .. }) => {
                Some(WRONG_NODE)
            }
            Self::NoMember(_) | Self::Unidentified(_) => Some(NO_MEMBER),
            Self::NoLog { .. } => Some(NO_LOG),
            Self::Rejected(Rejection::Token(_)) => Some(TOKEN),
            Self::UndrainNeedsConsent { .. } | Self::ChangePending { .. } => Some(OTHER_AUTHOR),
            Self::NoSuchCall { .. }
            | Self::NotDirector { .. }
            | Self::Expired { .. }
            | Self::NoAuthority
            | Self::NoBuiltInCa
            | Self::NoLeaseKey { .. }
            | Self::NoOperators
            | Self::Withdrawn { .. }
            | Self::NoAuthorityKey
            | Self::NeedsToken
            | Self::UnknownKey { .. }
            | Self::TooManyTries { .. }
            | Self::NameTaken { .. }
            | Self::AddressTaken { .. }
            | Self::ReplacementRefused { .. }
            | Self::NoCertificate
            | Self::NoIdentity(_)
            | Self::OtherFleet { .. }
            | Self::Denied { .. }
            | Self::Stranger { .. }
            | Self::NoOperator { .. }
            | Self::Role { .. }
            | Self::NotOwn { .. }
            | Self::DrainedByOthers { .. }
            | Self::OutOfScope { .. }
            | Self::Field { .. }
            | Self::Document { .. }
            | Self::TooManyWatches { .. }
            | Self::Rejected(_)
            | Self::NoTrial
            | Self::NoAnswer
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
            | Self::NotDeclaredDown { .. }
            | Self::TooNew { .. }
            | Self::Outdated { .. }
            | Self::OlderClient { .. }
            | Self::NoEligibleDirector { .. }
            | Self::NotMoved { .. }
            | Self::NoSetHolder { .. }
            | Self::SetMoveUnconfirmed { .. }
            | Self::Unreachable { .. }
            | Self::NoIpvs { .. }
            | Self::NoPage { .. }
            | Self::Internal { .. }
            | Self::Remote(_) => None,
        }
    }
}
