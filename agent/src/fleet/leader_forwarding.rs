//! Calls that only the leader can answer, made at any agent: writes, and reads that must not be stale.
//!
//! *In*: the call, as it is done here and as it is passed on to another agent. *Out*: its answer; or why there is none, told apart by what the
//! caller may conclude: nothing happened, or nobody knows.

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use http::HeaderMap;
use lvsmesh_core::command::{Command, Outcome};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::pki::operators::OperatorRole;
use lvsmesh_core::version::LEVEL;
use lvsmesh_proto::version;
use tokio::time::Instant;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, ConnectError, Request, Status};

use super::call_error::CallError;
use super::removal_detection::MembershipState;
use super::timeouts::Timeouts;
use crate::raft::{ProposeError, RaftHandle};
use crate::telemetry::propagate;
use crate::tls::peer_identity::{Caller, Grant};
use crate::transport::channels::{Channels, reason};
use crate::transport::trailers;

/// A call without a deadline of its own gets this one.
const PATIENCE: Duration = Duration::from_secs(15);
/// Taken off the caller's deadline, so that our answer arrives before the caller gives up.
const MARGIN: Duration = Duration::from_millis(200);
/// A leader that cannot be reached, or says that it does not lead, is asked again after this, unless Raft's view changes first.
const RETRY: Duration = Duration::from_millis(100);

/// The outcome of a proposal that outlives its caller.
const TIMED_OUT: ProposeError = ProposeError::TimedOut { after: PATIENCE };

/// Marks a call that another agent has passed on. It is answered here or not at all, so that no call travels in circles.
const FORWARDED: &str = "lvsmesh-forwarded";
/// On whose behalf, UTF-8.
const AUTHOR: &str = "lvsmesh-author-bin";
/// What they may do. Versions before roles do not say it.
const ROLE: &str = "lvsmesh-role";
/// From which address they ask.
const FROM: &str = "lvsmesh-from";

/// The way to the leader.
#[derive(Clone, Debug)]
pub struct Leader {
    raft: RaftHandle,
    channels: Channels,
    timeouts: Timeouts,
    membership: MembershipState,
}

/// What the leader has to know about a call besides its message.
#[derive(Clone, Debug)]
pub struct CallContext {
    /// On whose behalf.
    pub author: String,
    /// What they may do.
    pub role: OperatorRole,
    /// From which address they ask; none over an agent's own socket.
    pub from: Option<IpAddr>,
    /// The call is good for what belongs to that node alone.
    pub only: Option<String>,
    /// Another agent passed it on.
    pub forwarded: bool,
    /// Doing it twice does no harm, so it is tried again after a broken connection. Others are reported as unconfirmed.
    pub repeatable: bool,
    /// The feature level of their client.
    pub level: u32,
    /// When the caller gives up.
    pub deadline: Instant,
}

impl CallContext {
    /// Reads it from a call. `unverified` is what the client says of itself, which counts only without certificates.
    #[must_use]
    pub fn from_call<T>(request: &Request<T>, unverified: &str, repeatable: bool) -> Self {
        let (caller, metadata) = (request.extensions().get::<Caller>(), request.metadata());
        let grant = request.extensions().get::<Grant>().cloned();
        let grant = grant.unwrap_or(Grant { role: OperatorRole::Viewer, only: None });
        let speaks_for_others = caller.is_none_or(Caller::speaks_for_others);
        let passed_on = match &grant.only {
            // Nobody else asks there.
            Some(node) => Some(format!("local/{node}")),
            None => author(metadata).filter(|_| speaks_for_others),
        };
        let forwarded = metadata.contains_key(FORWARDED);
        let from = match forwarded && speaks_for_others {
            true => metadata.get(FROM).and_then(|from| from.to_str().ok()?.parse().ok()),
            false => request.remote_addr().map(|address| address.ip()),
        };
        let author = passed_on.unwrap_or_else(|| match caller {
            Some(Caller::Certified(peer)) => peer.to_string(),
            Some(Caller::Local(node)) => format!("local/{node}"),
            Some(Caller::Stranger) => "unknown".to_owned(),
            Some(Caller::Unverified) | None if unverified.is_empty() => {
                "unknown (unverified)".to_owned()
            }
            Some(Caller::Unverified) | None => format!("{unverified} (unverified)"),
        });
        Self {
            author,
            role: grant.role,
            from: from.map(|from: IpAddr| from.to_canonical()),
            only: grant.only,
            forwarded,
            repeatable,
            level: version::declared(metadata),
            deadline: Instant::now() + patience(metadata),
        }
    }

    /// A write of this node's own.
    #[must_use]
    pub fn own(node: &str) -> Self {
        Self {
            author: format!("node/{node}"),
            role: OperatorRole::Viewer,
            from: None,
            only: None,
            forwarded: false,
            repeatable: true,
            level: LEVEL,
            deadline: Instant::now() + PATIENCE,
        }
    }

    /// The request as it goes to the leader: with its author, its trace, and what is left of its deadline.
    #[must_use]
    pub fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(self.deadline.saturating_duration_since(Instant::now()));
        let metadata = request.metadata_mut();
        metadata.insert(FORWARDED, MetadataValue::from_static("1"));
        metadata.insert_bin(AUTHOR, MetadataValue::from_bytes(self.author.as_bytes()));
        metadata.insert(ROLE, MetadataValue::from_static(self.role.name()));
        if let Some(from) = self.from.and_then(|from| from.to_string().parse().ok()) {
            metadata.insert(FROM, from);
        }
        version::declare(metadata, self.level);
        propagate::inject(metadata);
        request
    }
}

/// The caller whose request another agent has forwarded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ForwardedCaller {
    /// As the other agent says.
    pub(crate) author: String,
    /// What they may do: everything, where a version before roles says nothing of them. A role that only a later version knows allows no more than to look.
    pub(crate) role: OperatorRole,
}

impl ForwardedCaller {
    /// `None`: nobody has passed the call on.
    pub(crate) fn of(headers: &HeaderMap) -> Option<Self> {
        let role = match headers.get(ROLE) {
            None => OperatorRole::Admin,
            Some(role) => {
                role.to_str().ok().and_then(OperatorRole::named).unwrap_or(OperatorRole::Viewer)
            }
        };
        let author = author(&MetadataMap::from_headers(headers.clone())).unwrap_or_default();
        headers.contains_key(FORWARDED).then_some(Self { author, role })
    }
}

fn author(metadata: &MetadataMap) -> Option<String> {
    let bytes = metadata.get_bin(AUTHOR)?.to_bytes().ok()?;
    String::from_utf8(bytes.to_vec()).ok()
}

/// How long the caller waits: gRPC's own header (gRPC over HTTP/2, "Timeout"), less a margin.
fn patience(metadata: &MetadataMap) -> Duration {
    let given = metadata.get("grpc-timeout").and_then(|value| timeout(value.to_str().ok()?));
    given.map_or(PATIENCE, |given| given.saturating_sub(MARGIN).max(given / 2))
}

fn timeout(text: &str) -> Option<Duration> {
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
    /// Calls are answered by this node's Raft, or go over these channels.
    #[must_use]
    pub fn new(
        raft: RaftHandle,
        channels: Channels,
        timeouts: Timeouts,
        membership: MembershipState,
    ) -> Self {
        Self { raft, channels, timeouts, membership }
    }

    /// Runs `local` if this node leads a majority, else `remote` at the leader. Tries again while there is no leader, or while the one that this node
    /// knows of cannot be reached or no longer leads.
    ///
    /// # Errors
    ///
    /// [`CallError::NoMember`] if this machine is not a member of the fleet; [`CallError::NoQuorum`] if no leader was found in time; [`CallError::NotLeader`] if the call was passed on to us by mistake;
    /// [`CallError::Unconfirmed`] if the connection broke after the leader may have begun; else what `local` or `remote` says.
    pub async fn call<T, L, R>(
        &self,
        context: &CallContext,
        local: impl Fn() -> L,
        remote: impl Fn(Channels, SocketAddr) -> R,
    ) -> Result<T, CallError>
    where
        L: Future<Output = Result<T, CallError>>,
        R: Future<Output = Result<T, Status>>,
    {
        let started = Instant::now();
        let until = context.deadline.min(started + self.timeouts.leader);
        let mut view = self.raft.status.clone();
        // An earlier attempt may have been made.
        let mut unconfirmed = false;
        let end = |error, unconfirmed| match unconfirmed {
            true => CallError::Unconfirmed { quorum: true },
            false => error,
        };
        loop {
            if let Some(non_member) = self.membership.non_member() {
                return Err(end(CallError::NoMember(non_member), unconfirmed));
            }
            if let Some(fault) = self.raft.fault() {
                return Err(end(CallError::NoLog { fault }, unconfirmed));
            }
            let (leader, leading, backed) = {
                let view = view.borrow_and_update();
                (view.leader, view.leading, view.backed)
            };
            let answer = if leading && !backed {
                // Not even proposed, so that the caller can be told for certain that nothing happened.
                Err(CallError::NotLeader)
            } else if leading {
                let answer = tokio::time::timeout_at(context.deadline, local()).await;
                answer.unwrap_or_else(|_| Err(self.unanswered(TIMED_OUT)))
            } else if context.forwarded {
                return Err(CallError::NotLeader);
            } else if let Some(address) = leader.and_then(|id| self.address(id)) {
                tokio::time::timeout_at(context.deadline, remote(self.channels.clone(), address))
                    .await
                    .unwrap_or_else(|_| Err(Status::cancelled("")))
                    .map_err(refusal)
            } else {
                Err(CallError::NotLeader)
            };
            match answer {
                Err(CallError::NotLeader) if !context.forwarded => {}
                // A call that was passed on is tried again by the agent that passed it on.
                Err(CallError::Unconfirmed { quorum: true })
                    if context.repeatable && !context.forwarded =>
                {
                    unconfirmed = true;
                }
                Ok(_) | Err(_) => return answer,
            }
            let wait = tokio::time::timeout_at(until.min(Instant::now() + RETRY), view.changed());
            if matches!(wait.await, Ok(Err(_))) {
                return Err(end(CallError::Stopping, unconfirmed));
            }
            if Instant::now() >= until {
                let waited_ms = started.elapsed().as_millis();
                return Err(end(CallError::NoQuorum { waited_ms }, unconfirmed));
            }
        }
    }

    /// Proposes a command to this node's Raft, which must lead.
    ///
    /// # Errors
    ///
    /// If it does not lead, ceased to before the command was committed, or every node rejected the command.
    pub async fn propose(&self, command: Command) -> Result<Outcome, CallError> {
        match self.raft.propose(command).await {
            Ok(Outcome::Rejected(rejection)) => Err(CallError::Rejected(rejection)),
            Ok(outcome) => Ok(outcome),
            Err(error) => Err(self.unanswered(error)),
        }
    }

    /// Makes sure that this node leads and has applied everything that was committed before the call. Costs an empty entry of the log.
    ///
    /// # Errors
    ///
    /// As [`Self::propose`].
    pub async fn confirm(&self) -> Result<(), CallError> {
        self.propose(Command::Health(Vec::new())).await.map(drop)
    }

    fn unanswered(&self, error: ProposeError) -> CallError {
        match error {
            // Nothing happened: it is tried again.
            ProposeError::NotLeader { .. }
            | ProposeError::Busy
            | ProposeError::Configuration
            | ProposeError::Disk => CallError::NotLeader,
            ProposeError::NotFinalized { .. } => {
                CallError::Internal { doing: "propose the change", reason: error.to_string() }
            }
            ProposeError::Lost => CallError::Unconfirmed { quorum: true },
            ProposeError::TimedOut { .. } => {
                let status = self.raft.status.borrow();
                CallError::Unconfirmed { quorum: status.settled && status.backed }
            }
            // The raft thread has ended, perhaps after it had sent the entry to others.
            ProposeError::Stopped => CallError::Unconfirmed { quorum: true },
        }
    }

    fn address(&self, id: NodeId) -> Option<SocketAddr> {
        self.raft.state.borrow().state.member(id).map(|member| member.grpc)
    }
}

/// What another agent's refusal means for the caller.
pub(super) fn refusal(status: Status) -> CallError {
    // It no longer leads, or is out of the fleet: it has done nothing, and another node leads or soon will.
    let elsewhere = matches!(
        reason(&status),
        Some(trailers::NOT_LEADER | trailers::NO_MEMBER | trailers::NO_LOG | trailers::WRONG_NODE)
    );
    if elsewhere || is_unconnected(&status) {
        return CallError::NotLeader;
    }
    if reason(&status) == Some(trailers::UNCONFIRMED_YET) {
        return CallError::Unconfirmed { quorum: true };
    }
    // An agent's own refusal carries a hint or a reason. One without either comes from the transport, and the request may have been carried out.
    let made_up = status.metadata().get_bin(trailers::HINT).is_none() && reason(&status).is_none();
    match status.code() {
        Code::Unavailable | Code::Unknown | Code::Cancelled | Code::DeadlineExceeded if made_up => {
            CallError::Unconfirmed { quorum: true }
        }
        Code::Ok
        | Code::Cancelled
        | Code::Unknown
        | Code::InvalidArgument
        | Code::DeadlineExceeded
        | Code::NotFound
        | Code::AlreadyExists
        | Code::PermissionDenied
        | Code::ResourceExhausted
        | Code::FailedPrecondition
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unimplemented
        | Code::Internal
        | Code::Unavailable
        | Code::DataLoss
        | Code::Unauthenticated => CallError::Remote(Box::new(status)),
    }
}

/// The request never left this machine.
fn is_unconnected(status: &Status) -> bool {
    let first = std::error::Error::source(status);
    std::iter::successors(first, |error| error.source()).any(|error| error.is::<ConnectError>())
}

// Names of earlier releases.
#[doc(hidden)]
pub use CallContext as Errand;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::removal_detection::NonMember;
    use crate::tls::peer_identity::{Peer, PeerKind};

    fn certified(kind: PeerKind) -> Caller {
        Caller::Certified(Peer { fleet: "web".into(), kind, name: "ada".into() })
    }

    #[test]
    fn only_those_who_pass_calls_on_may_name_another_author() {
        let (direct, mut passed_on) = (Request::new(()), Request::new(()));
        let metadata = passed_on.metadata_mut();
        metadata.insert(FORWARDED, MetadataValue::from_static("1"));
        metadata.insert(FROM, MetadataValue::from_static("192.0.2.7"));
        metadata.insert_bin(AUTHOR, MetadataValue::from_bytes("operator/eve".as_bytes()));
        let operator = certified(PeerKind::Operator(OperatorRole::Admin));
        let node = certified(PeerKind::Node);
        let local = Caller::Local("lvs-1".into());

        #[rustfmt::skip]
        let cases = [
            // caller               request     says of itself  author
            (&operator,             &direct,    "root@x",       "operator/ada"),
            (&operator,             &passed_on, "root@x",       "operator/ada"),
            (&node,                 &direct,    "",             "node/ada"),
            (&node,                 &passed_on, "",             "operator/eve"),
            (&local,                &direct,    "root@x",       "local/lvs-1"),
            (&local,                &passed_on, "root@x",       "local/lvs-1"),
            (&Caller::Unverified,   &direct,    "root@x",       "root@x (unverified)"),
            (&Caller::Unverified,   &direct,    "",             "unknown (unverified)"),
            (&Caller::Unverified,   &passed_on, "root@x",       "operator/eve"),
        ];
        let ask = |caller: &Caller, request: &Request<()>, unverified: &str, only: Option<&str>| {
            let mut call = Request::new(());
            *call.metadata_mut() = request.metadata().clone();
            let grant = Grant { role: OperatorRole::Operator, only: only.map(str::to_owned) };
            call.extensions_mut().insert(caller.clone());
            call.extensions_mut().insert(grant);
            CallContext::from_call(&call, unverified, false)
        };
        for (caller, request, unverified, author) in cases {
            let context = ask(caller, request, unverified, None);
            assert_eq!(context.author, author, "{caller:?}");
            let believed = context.author == "operator/eve";
            assert_eq!(context.from.is_some(), believed, "{caller:?}");
            let next = context.request(());
            assert_eq!(next.metadata().get(ROLE).unwrap(), "operator");
            assert_eq!(next.metadata().get(FROM).is_some(), believed);
        }
        let own = ask(&node, &passed_on, "", Some("ada"));
        assert_eq!(own.author, "local/ada", "what it does to itself, nobody else has asked for");
    }

    #[test]
    fn who_passes_a_call_on_without_a_role_is_older_than_roles() {
        let headers = |pairs: &[(&'static str, &'static str)]| {
            let pairs = pairs.iter().map(|(name, value)| {
                (http::HeaderName::from_static(name), http::HeaderValue::from_static(value))
            });
            ForwardedCaller::of(&pairs.collect()).map(|behalf| behalf.role)
        };
        assert_eq!(headers(&[(ROLE, "admin")]), None, "nobody has passed it on");
        assert_eq!(headers(&[(FORWARDED, "1")]), Some(OperatorRole::Admin));
        assert_eq!(headers(&[(FORWARDED, "1"), (ROLE, "editor")]), Some(OperatorRole::Editor));
        assert_eq!(headers(&[(FORWARDED, "1"), (ROLE, "boss")]), Some(OperatorRole::Viewer));
    }

    #[test]
    fn the_callers_deadline_is_kept_with_a_margin() {
        #[rustfmt::skip]
        let cases = [
            // header       patience in ms
            (None,          15_000),
            (Some("10S"),    9_800),
            (Some("5000m"),  4_800),
            (Some("1M"),    59_800),
            // A margin of its own size would leave nothing.
            (Some("100m"),      50),
            (Some("S"),     15_000),
            (Some("soon"),  15_000),
        ];
        for (header, expected) in cases {
            let mut metadata = MetadataMap::new();
            if let Some(header) = header {
                metadata.insert("grpc-timeout", header.parse().unwrap());
            }
            assert_eq!(patience(&metadata), Duration::from_millis(expected), "{header:?}");
        }
    }

    #[test]
    fn what_may_have_been_done_is_done_twice_only_if_that_does_no_harm() {
        let broken = || Status::unavailable("connection closed");
        assert!(matches!(refusal(broken()), CallError::Unconfirmed { quorum: true }));
        let unconfirmed = CallError::Unconfirmed { quorum: true };
        assert!(matches!(refusal(unconfirmed.into()), CallError::Unconfirmed { quorum: true }));

        let unconnected =
            || Status::from_error(Box::new(ConnectError(Box::from("connection refused"))));
        assert!(matches!(refusal(unconnected()), CallError::NotLeader));
        assert!(matches!(refusal(CallError::NotLeader.into()), CallError::NotLeader));

        for gone in [
            CallError::NoMember(NonMember::removed(NodeId(1), "web")),
            CallError::NoLog { fault: "disk full".into() },
        ] {
            assert!(matches!(refusal(gone.into()), CallError::NotLeader));
        }

        let said = Status::from(CallError::UnknownNode { name: "x".into() });
        let CallError::Remote(status) = refusal(said) else { panic!("it is the leader's word") };
        assert_eq!(status.code(), Code::NotFound);
    }
}
