//! Forwards calls that only the leader can serve: writes, and reads that must not be stale.
//!
//! The caller supplies a local and a remote implementation of the call. The errors distinguish a call that certainly
//! had no effect from one whose outcome is unknown.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use http::HeaderMap;
use lvsmesh_core::command::{Command, Outcome};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::pki::operators::OperatorRole;
use lvsmesh_core::pki::pool_scope::PoolScope;
use lvsmesh_core::version::LEVEL;
use lvsmesh_proto::version;
use tokio::time::Instant;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, ConnectError, Request, Status};

use super::call_error::CallError;
use super::timeouts::Timeouts;
use crate::fleet::membership::removal_detection::MembershipState;
use crate::raft::{ProposeError, RaftHandle};
use crate::telemetry::propagate;
use crate::tls::peer_identity::{Caller, Grant};
use crate::transport::channels::{Channels, reason};
use crate::transport::trailers;

/// Timeout of a call that has no deadline of its own.
const DEFAULT_CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// Subtracted from the caller's deadline, so that the response arrives before the caller gives up.
const DEADLINE_MARGIN: Duration = Duration::from_millis(200);
/// Delay before retrying a leader that is unreachable or no longer leads. A change of the Raft status ends the delay
/// early.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Error for a proposal that is still pending at the caller's deadline.
const PROPOSAL_TIMED_OUT: ProposeError = ProposeError::TimedOut { after: DEFAULT_CALL_TIMEOUT };

/// Header that marks a call forwarded by another agent. Such a call is never forwarded again, which prevents loops.
const FORWARDED_HEADER: &str = "lvsmesh-forwarded";
/// Header with the original caller's identity, in UTF-8.
const AUTHOR_HEADER: &str = "lvsmesh-author-bin";
/// Header with the original caller's role.
const ROLE_HEADER: &str = "lvsmesh-role";
/// Header with the pools to which the original caller is limited.
const POOLS_HEADER: &str = "lvsmesh-pools";
/// Header with the original caller's IP address.
const SOURCE_ADDRESS_HEADER: &str = "lvsmesh-from";

/// Runs calls on the Raft leader, either locally or by forwarding them.
#[derive(Clone, Debug)]
pub(crate) struct Leader {
    raft: RaftHandle,
    channels: Channels,
    timeouts: Timeouts,
    membership: MembershipState,
}

/// Metadata of a call that the leader needs in addition to the request message.
#[derive(Clone, Debug)]
pub(crate) struct CallContext {
    /// Identity of the original caller.
    pub author: String,
    pub role: OperatorRole,
    /// The caller's IP address, or `None` on the agent's local socket.
    pub from: Option<IpAddr>,
    /// If set, the name of the only node whose objects the call may affect.
    pub only: Option<String>,
    /// If set, the only pools whose real servers the call may affect.
    pub pools: Option<PoolScope>,
    /// Whether another agent forwarded the call.
    pub forwarded: bool,
    /// Whether the call is idempotent, and may therefore be retried after a broken connection. Otherwise a broken
    /// connection is reported as an unknown outcome.
    pub repeatable: bool,
    /// Whether the call changes nothing, like a plan or a dry run, so that its outcome is never unknown.
    pub is_preview: bool,
    /// The feature level that the caller's client has declared.
    pub level: Option<u32>,
    pub deadline: Instant,
}

impl CallContext {
    /// Builds the context of an incoming request. `claimed_author` is the identity that the client reports for itself,
    /// and is used only in a fleet without certificates.
    #[must_use]
    pub(crate) fn from_call<T>(
        request: &Request<T>,
        claimed_author: &str,
        repeatable: bool,
    ) -> Self {
        let (caller, metadata) = (request.extensions().get::<Caller>(), request.metadata());
        let grant = request.extensions().get::<Grant>().cloned();
        let grant = grant.unwrap_or(Grant::of_role(OperatorRole::Viewer));
        let may_delegate = caller.is_none_or(Caller::speaks_for_others);
        let delegated_author = match &grant.only {
            // A call that is restricted to one node always originates on that node.
            Some(node) => Some(format!("local/{node}")),
            None => forwarded_author(metadata).filter(|_| may_delegate),
        };
        let forwarded = metadata.contains_key(FORWARDED_HEADER);
        let from = match forwarded && may_delegate {
            true => metadata
                .get(SOURCE_ADDRESS_HEADER)
                .and_then(|from| from.to_str().ok()?.parse().ok()),
            false => request.remote_addr().map(|address| address.ip()),
        };
        let author = delegated_author.unwrap_or_else(|| match caller {
            Some(Caller::Certified(peer)) => peer.to_string(),
            Some(Caller::Local(node)) => format!("local/{node}"),
            Some(Caller::Stranger) => "unknown".to_owned(),
            Some(Caller::Unverified) | None if claimed_author.is_empty() => {
                "unknown (unverified)".to_owned()
            }
            Some(Caller::Unverified) | None => format!("{claimed_author} (unverified)"),
        });
        Self {
            author,
            role: grant.role,
            from: from.map(|from: IpAddr| from.to_canonical()),
            only: grant.only,
            pools: grant.pools,
            forwarded,
            repeatable,
            is_preview: false,
            level: version::client_level(metadata),
            deadline: Instant::now() + call_timeout(metadata),
        }
    }

    pub(crate) fn for_idempotent_call<T>(request: &Request<T>) -> Self {
        Self::for_idempotent_call_by(request, "")
    }

    pub(crate) fn for_idempotent_call_by<T>(request: &Request<T>, claimed_author: &str) -> Self {
        Self::from_call(request, claimed_author, true)
    }

    pub(crate) fn for_non_idempotent_call<T>(request: &Request<T>) -> Self {
        Self::from_call(request, "", false)
    }

    /// Returns the context for a write that this node makes on its own behalf.
    #[must_use]
    pub(crate) fn for_node(node: &str) -> Self {
        Self {
            author: format!("node/{node}"),
            role: OperatorRole::Viewer,
            from: None,
            only: None,
            pools: None,
            forwarded: false,
            repeatable: true,
            is_preview: false,
            level: Some(LEVEL),
            deadline: Instant::now() + DEFAULT_CALL_TIMEOUT,
        }
    }

    /// Whether the caller may change the real servers of `pool`, as far as its login's scope decides that.
    pub(crate) fn may_change_pool(&self, pool: &str) -> bool {
        self.pools.as_ref().is_none_or(|pools| pools.includes(pool))
    }

    /// Returns the error for a team's call that names `what`.
    pub(crate) fn out_of_scope_error(&self, what: String) -> CallError {
        let pools = self.pools.as_ref().map_or_default(ToString::to_string);
        CallError::OutOfScope { who: self.author.clone(), pools, what }
    }

    /// Returns the error that ends the call. `is_unconfirmed` says whether an earlier attempt got no answer.
    fn final_error(&self, error: CallError, is_unconfirmed: bool) -> CallError {
        let error = if is_unconfirmed { CallError::Unconfirmed { quorum: true } } else { error };
        // The agent that has forwarded a call needs the original error, after which it retries.
        let has_no_effect = self.is_preview && !self.forwarded;
        match has_no_effect && matches!(error, CallError::Unconfirmed { .. }) {
            true => CallError::NoAnswer,
            false => error,
        }
    }

    /// Wraps `message` in a request for the leader, with the author, the trace context and the remaining timeout.
    #[must_use]
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(self.deadline.saturating_duration_since(Instant::now()));
        let metadata = request.metadata_mut();
        metadata.insert(FORWARDED_HEADER, MetadataValue::from_static("1"));
        metadata.insert_bin(AUTHOR_HEADER, MetadataValue::from_bytes(self.author.as_bytes()));
        metadata.insert(ROLE_HEADER, MetadataValue::from_static(self.role.name()));
        if let Some(pools) = self.pools.as_ref().and_then(|pools| pools.to_string().parse().ok()) {
            metadata.insert(POOLS_HEADER, pools);
        }
        if let Some(from) = self.from.and_then(|from| from.to_string().parse().ok()) {
            metadata.insert(SOURCE_ADDRESS_HEADER, from);
        }
        version::set_client_level(metadata, self.level.unwrap_or(LEVEL));
        propagate::inject(metadata);
        request
    }
}

/// The caller whose request another agent has forwarded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ForwardedCaller {
    /// Identity of the caller, as reported by the forwarding agent.
    pub(crate) author: String,
    /// The caller's role. `Viewer` if only a later version knows it.
    pub(crate) role: OperatorRole,
    /// Set for a team's login.
    pub(crate) pools: Option<PoolScope>,
}

impl ForwardedCaller {
    /// Returns `None` if the call was not forwarded. Fails if it was, and names no role.
    pub(crate) fn from_headers(headers: &HeaderMap) -> Result<Option<Self>, CallError> {
        if !headers.contains_key(FORWARDED_HEADER) {
            return Ok(None);
        }
        let missing = || CallError::invalid_field(ROLE_HEADER, "a forwarded call must have it");
        let role = headers.get(ROLE_HEADER).ok_or_else(missing)?;
        let role = role.to_str().ok().and_then(OperatorRole::named).unwrap_or(OperatorRole::Viewer);
        let author =
            forwarded_author(&MetadataMap::from_headers(headers.clone())).unwrap_or_default();
        let parse_pools = |value: &http::HeaderValue| {
            let pools = value.to_str().ok().and_then(|text| text.parse().ok());
            pools.ok_or_else(|| CallError::invalid_field(POOLS_HEADER, "expected pool patterns"))
        };
        let pools = headers.get(POOLS_HEADER).map(parse_pools).transpose()?;
        Ok(Some(Self { author, role, pools }))
    }
}

fn forwarded_author(metadata: &MetadataMap) -> Option<String> {
    let bytes = metadata.get_bin(AUTHOR_HEADER)?.to_bytes().ok()?;
    String::from_utf8(bytes.to_vec()).ok()
}

/// Returns the caller's timeout from the `grpc-timeout` header (gRPC over HTTP/2, "Timeout"), minus a margin.
fn call_timeout(metadata: &MetadataMap) -> Duration {
    let requested =
        metadata.get("grpc-timeout").and_then(|value| parse_grpc_timeout(value.to_str().ok()?));
    requested.map_or(DEFAULT_CALL_TIMEOUT, |requested| {
        requested.saturating_sub(DEADLINE_MARGIN).max(requested / 2)
    })
}

fn parse_grpc_timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let count = digits.parse::<u64>().ok()?;
    match unit {
        "H" => Some(Duration::from_secs(count.checked_mul(3600)?)),
        "M" => Some(Duration::from_secs(count.checked_mul(60)?)),
        "S" => Some(Duration::from_secs(count)),
        "m" => Some(Duration::from_millis(count)),
        "u" => Some(Duration::from_micros(count)),
        "n" => Some(Duration::from_nanos(count)),
        _ => None,
    }
}

impl Leader {
    #[must_use]
    pub(crate) fn new(
        raft: RaftHandle,
        channels: Channels,
        timeouts: Timeouts,
        membership: MembershipState,
    ) -> Self {
        Self { raft, channels, timeouts, membership }
    }

    /// Runs `local` if this node is the leader and has a quorum, and otherwise `remote` against the leader. Retries
    /// while there is no leader, or while the known leader is unreachable or no longer leads.
    ///
    /// # Errors
    ///
    /// - [`CallError::NoMember`] if this machine is not a fleet member.
    /// - [`CallError::NoQuorum`] if no leader was found in time.
    /// - [`CallError::NotLeader`] if the call was forwarded to this node, which is not the leader.
    /// - [`CallError::Unconfirmed`] if the leader may have started the call, and no retry has settled that.
    ///   A preview gets [`CallError::NoAnswer`] instead.
    /// - Otherwise the error of `local` or `remote`.
    pub(crate) async fn call<T, L, R>(
        &self,
        context: &CallContext,
        local: impl Fn() -> L,
        remote: impl Fn(Channels, SocketAddr) -> R,
    ) -> Result<T, CallError>
    where
        L: Future<Output = Result<T, CallError>>,
        R: Future<Output = Result<T, Status>>,
    {
        let started_at = Instant::now();
        let retry_deadline = context.deadline.min(started_at + self.timeouts.leader);
        let mut raft_status = self.raft.status.clone();
        // Whether an earlier attempt may have taken effect.
        let mut unconfirmed = false;
        loop {
            if let Some(non_member) = self.membership.non_member() {
                return Err(context.final_error(CallError::NoMember(non_member), unconfirmed));
            }
            if let Some(fault) = self.raft.fault() {
                return Err(context.final_error(CallError::NoLog { fault }, unconfirmed));
            }
            let (leader, leading, has_quorum) = {
                let raft_status = raft_status.borrow_and_update();
                (raft_status.leader, raft_status.leading, raft_status.backed)
            };
            let result = if leading && !has_quorum {
                // Do not propose without a quorum, so that the error can guarantee that the call had no effect.
                Err(CallError::NotLeader)
            } else if leading {
                let result = tokio::time::timeout_at(context.deadline, local()).await;
                result.unwrap_or_else(|_| Err(self.map_propose_error(PROPOSAL_TIMED_OUT)))
            } else if context.forwarded {
                return Err(CallError::NotLeader);
            } else if let Some(address) = leader.and_then(|id| self.grpc_address(id)) {
                tokio::time::timeout_at(context.deadline, remote(self.channels.clone(), address))
                    .await
                    .unwrap_or_else(|_| Err(Status::cancelled("")))
                    .map_err(map_remote_status)
            } else {
                Err(CallError::NotLeader)
            };
            match result {
                Err(CallError::NotLeader) if !context.forwarded => {}
                // Retrying a forwarded call is left to the agent that forwarded it.
                Err(CallError::Unconfirmed { quorum: true })
                    if context.repeatable && !context.forwarded =>
                {
                    unconfirmed = true;
                }
                // The idempotency cache would have answered for a committed attempt.
                Err(error) if error.code() == Code::Aborted => return Err(error),
                // Any other refusal may be the result of the earlier attempt.
                Err(error) => return Err(context.final_error(error, unconfirmed)),
                Ok(response) => return Ok(response),
            }
            let wait = tokio::time::timeout_at(
                retry_deadline.min(Instant::now() + RETRY_DELAY),
                raft_status.changed(),
            );
            if matches!(wait.await, Ok(Err(_))) {
                return Err(context.final_error(CallError::Stopping, unconfirmed));
            }
            if Instant::now() >= retry_deadline {
                let waited_ms = started_at.elapsed().as_millis();
                return Err(context.final_error(CallError::NoQuorum { waited_ms }, unconfirmed));
            }
        }
    }

    /// Proposes a command to the local Raft node, which must be the leader.
    ///
    /// # Errors
    ///
    /// If this node is not the leader, loses leadership before the commit, or the state machine rejects the command.
    pub(crate) async fn propose(&self, command: Command) -> Result<Outcome, CallError> {
        match self.raft.propose(command).await {
            Ok(Outcome::Rejected(rejection)) => Err(CallError::Rejected(rejection)),
            Ok(outcome) => Ok(outcome),
            Err(error) => Err(self.map_propose_error(error)),
        }
    }

    /// Confirms that this node is the leader and has applied every entry committed before the call. Appends an empty
    /// log entry.
    ///
    /// # Errors
    ///
    /// See [`Self::propose`].
    pub(crate) async fn confirm(&self) -> Result<(), CallError> {
        self.propose(Command::Health(Vec::new())).await.map(drop)
    }

    fn map_propose_error(&self, error: ProposeError) -> CallError {
        match error {
            // The proposal had no effect, so `NotLeader` triggers a retry.
            ProposeError::NotLeader { .. }
            | ProposeError::Busy
            | ProposeError::Configuration
            | ProposeError::Disk => CallError::NotLeader,
            ProposeError::Lost => CallError::Unconfirmed { quorum: true },
            ProposeError::TimedOut { .. } => {
                let status = self.raft.status.borrow();
                CallError::Unconfirmed { quorum: status.settled && status.backed }
            }
            // The Raft thread has exited, possibly after replicating the entry.
            ProposeError::Stopped => CallError::Unconfirmed { quorum: true },
        }
    }

    fn grpc_address(&self, id: NodeId) -> Option<SocketAddr> {
        self.raft.state.borrow().state.member(id).map(|member| member.grpc)
    }
}

/// Converts the error status of a forwarded call to a [`CallError`].
pub(crate) fn map_remote_status(status: Status) -> CallError {
    // The peer is no longer the leader or a member. The call had no effect, and another node leads or soon will.
    let is_wrong_peer = matches!(
        reason(&status),
        Some(trailers::NOT_LEADER | trailers::NO_MEMBER | trailers::NO_LOG | trailers::WRONG_NODE)
    );
    if is_wrong_peer || is_connect_error(&status) {
        return CallError::NotLeader;
    }
    // tonic reports a stream that the peer has reset as `INTERNAL`.
    let was_reset = status.code() == Code::Internal && is_local_failure(&status);
    if was_reset || reason(&status) == Some(trailers::UNCONFIRMED_YET) {
        return CallError::Unconfirmed { quorum: true };
    }
    // An agent's own error has a hint or a reason. A status without either comes from the transport, so the request may
    // have been executed.
    let is_transport_error =
        status.metadata().get_bin(trailers::HINT).is_none() && reason(&status).is_none();
    let may_be_interrupted = matches!(
        status.code(),
        Code::Unavailable | Code::Unknown | Code::Cancelled | Code::DeadlineExceeded
    );
    if is_transport_error && may_be_interrupted {
        return CallError::Unconfirmed { quorum: true };
    }
    CallError::Remote(Box::new(status))
}

/// Converts the error of a forwarded stream. A lost connection becomes `UNAVAILABLE`, on which clients retry.
pub(crate) fn map_stream_status(status: Status) -> Status {
    if is_local_failure(&status) {
        Status::unavailable(format!("lost the connection to the leader: {}", status.message()))
    } else {
        status
    }
}

/// Whether this node's gRPC client created the status. One that a peer has sent has no source.
fn is_local_failure(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
}

/// Whether the connection attempt failed, in which case the request was never sent.
fn is_connect_error(status: &Status) -> bool {
    let first = std::error::Error::source(status);
    std::iter::successors(first, |error| error.source()).any(|error| error.is::<ConnectError>())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::fleet::membership::removal_detection::NonMember;
    use crate::tls::peer_identity::{Peer, PeerKind};

    fn caller_with_certificate(kind: PeerKind) -> Caller {
        Caller::Certified(Peer { fleet: "web".into(), kind, name: "ada".into() })
    }

    #[test]
    fn only_forwarding_agents_may_set_another_author() {
        let (direct, mut forwarded) = (Request::new(()), Request::new(()));
        let metadata = forwarded.metadata_mut();
        metadata.insert(FORWARDED_HEADER, MetadataValue::from_static("1"));
        metadata.insert(SOURCE_ADDRESS_HEADER, MetadataValue::from_static("192.0.2.7"));
        metadata.insert_bin(AUTHOR_HEADER, MetadataValue::from_bytes("operator/eve".as_bytes()));
        let operator = caller_with_certificate(PeerKind::Operator(OperatorRole::Admin));
        let node = caller_with_certificate(PeerKind::Node);
        let local = Caller::Local("lvs-1".into());

        #[rustfmt::skip]
        let cases = [
            // caller               request     claimed author  author
            (&operator,             &direct,    "root@x",       "operator/ada"),
            (&operator,             &forwarded, "root@x",       "operator/ada"),
            (&node,                 &direct,    "",             "node/ada"),
            (&node,                 &forwarded, "",             "operator/eve"),
            (&local,                &direct,    "root@x",       "local/lvs-1"),
            (&local,                &forwarded, "root@x",       "local/lvs-1"),
            (&Caller::Unverified,   &direct,    "root@x",       "root@x (unverified)"),
            (&Caller::Unverified,   &direct,    "",             "unknown (unverified)"),
            (&Caller::Unverified,   &forwarded, "root@x",       "operator/eve"),
        ];
        let build_context = |caller: &Caller,
                             request: &Request<()>,
                             claimed_author: &str,
                             only: Option<&str>| {
            let mut call = Request::new(());
            *call.metadata_mut() = request.metadata().clone();
            let grant =
                Grant { only: only.map(str::to_owned), ..Grant::of_role(OperatorRole::Operator) };
            call.extensions_mut().insert(caller.clone());
            call.extensions_mut().insert(grant);
            CallContext::from_call(&call, claimed_author, false)
        };
        for (caller, request, claimed_author, author) in cases {
            let context = build_context(caller, request, claimed_author, None);
            assert_eq!(context.author, author, "{caller:?}");
            let trusts_headers = context.author == "operator/eve";
            assert_eq!(context.from.is_some(), trusts_headers, "{caller:?}");
            let next = context.request(());
            assert_eq!(next.metadata().get(ROLE_HEADER).unwrap(), "operator");
            assert_eq!(next.metadata().get(SOURCE_ADDRESS_HEADER).is_some(), trusts_headers);
        }
        let own = build_context(&node, &forwarded, "", Some("ada"));
        assert_eq!(own.author, "local/ada", "what it does to itself, nobody else has asked for");
    }

    #[test]
    fn forwarded_call_without_a_role_is_refused_and_an_unknown_role_is_a_viewer() {
        let forwarded_role = |pairs: &[(&'static str, &'static str)]| {
            let pairs = pairs.iter().map(|(name, value)| {
                (http::HeaderName::from_static(name), http::HeaderValue::from_static(value))
            });
            ForwardedCaller::from_headers(&pairs.collect())
                .map(|it| it.map(|it| it.role))
                .map_err(drop)
        };
        assert_eq!(forwarded_role(&[(ROLE_HEADER, "admin")]), Ok(None), "nobody has passed it on");
        assert_eq!(forwarded_role(&[(FORWARDED_HEADER, "1")]), Err(()));
        assert_eq!(
            forwarded_role(&[(FORWARDED_HEADER, "1"), (ROLE_HEADER, "editor")]),
            Ok(Some(OperatorRole::Editor))
        );
        assert_eq!(
            forwarded_role(&[(FORWARDED_HEADER, "1"), (ROLE_HEADER, "boss")]),
            Ok(Some(OperatorRole::Viewer))
        );
    }

    #[test]
    fn unanswered_preview_does_not_claim_that_it_may_take_effect() {
        let change = CallContext::for_node("lvs-1");
        let preview = CallContext { is_preview: true, ..change.clone() };
        let forwarded = CallContext { forwarded: true, ..preview.clone() };
        let timeout = || CallError::Unconfirmed { quorum: true };
        let no_quorum = || CallError::NoQuorum { waited_ms: 1 };
        assert_matches!(preview.final_error(timeout(), false), CallError::NoAnswer);
        assert_matches!(preview.final_error(no_quorum(), true), CallError::NoAnswer);
        assert_matches!(preview.final_error(no_quorum(), false), CallError::NoQuorum { .. });
        assert_matches!(forwarded.final_error(timeout(), false), CallError::Unconfirmed { .. });
        assert_matches!(change.final_error(no_quorum(), true), CallError::Unconfirmed { .. });
    }

    #[test]
    fn call_timeout_is_grpc_timeout_minus_margin() {
        #[rustfmt::skip]
        let cases = [
            // header       timeout in ms
            (None,          15_000),
            (Some("10S"),    9_800),
            (Some("5000m"),  4_800),
            (Some("1M"),    59_800),
            // The margin is at most half of the timeout.
            (Some("100m"),      50),
            (Some("S"),     15_000),
            (Some("soon"),  15_000),
        ];
        for (header, expected) in cases {
            let mut metadata = MetadataMap::new();
            if let Some(header) = header {
                metadata.insert("grpc-timeout", header.parse().unwrap());
            }
            assert_eq!(call_timeout(&metadata), Duration::from_millis(expected), "{header:?}");
        }
    }

    #[test]
    fn lost_leader_is_unavailable_in_calls_and_streams() {
        for code in [Code::Unknown, Code::Internal, Code::Cancelled] {
            let mut lost = Status::new(code, "h2 protocol error");
            assert_eq!(map_stream_status(lost.clone()).code(), code, "the leader's own error");
            lost.set_source(std::sync::Arc::new(std::io::Error::other("connection reset")));
            assert_eq!(map_stream_status(lost.clone()).code(), Code::Unavailable);
            assert_eq!(Status::from(map_remote_status(lost)).code(), Code::Unavailable);
        }
    }

    #[test]
    fn grpc_status_of_forwarded_call_maps_to_matching_call_error() {
        let broken = || Status::unavailable("connection closed");
        assert_matches!(map_remote_status(broken()), CallError::Unconfirmed { quorum: true });
        let unconfirmed = CallError::Unconfirmed { quorum: true };
        assert_matches!(
            map_remote_status(unconfirmed.into()),
            CallError::Unconfirmed { quorum: true }
        );

        let connect_error =
            || Status::from_error(Box::new(ConnectError(Box::from("connection refused"))));
        assert_matches!(map_remote_status(connect_error()), CallError::NotLeader);
        assert_matches!(map_remote_status(CallError::NotLeader.into()), CallError::NotLeader);

        for error in [
            CallError::NoMember(NonMember::removed(NodeId(1), "web")),
            CallError::NoLog { fault: "disk full".into() },
        ] {
            assert_matches!(map_remote_status(error.into()), CallError::NotLeader);
        }

        let leader_status = Status::from(CallError::UnknownNode { name: "x".into() });
        let CallError::Remote(status) = map_remote_status(leader_status) else {
            panic!("it is the leader's word")
        };
        assert_eq!(status.code(), Code::NotFound);
    }
}
