//! `Status` and `Watch`: collects every node's status, and streams each change with the revisions that the client has
//! not seen.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, stream};
use lvsmesh_core::model::{NodeId, SetName};
use lvsmesh_core::state::State;
use lvsmesh_kernel::clock::{thread_cpu_time, unix_ms};
use lvsmesh_proto::v1::{Revision, StatusResponse};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Request, Status};

use super::director_states::set_unreachable_times;
use super::{add_non_member_warning, clear_converged_if_outdated, fleet_status_at};
use crate::fleet::calls::call_error::CallError;
use crate::fleet::changes::drains_and_overrides::with_uncommitted_changes;
use crate::fleet::handle::FleetHandle;
use crate::raft::Applied;
use crate::tls::fingerprint::{Fingerprint, fingerprint_of};
use crate::tls::peer_identity::{Caller, PeerKind, has_expired};

/// Interval at which the status is refreshed for `Watch` clients.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// A status that is expensive to build is kept for this multiple of the CPU time that it took, so that watchers of a
/// large fleet use only a small share of a core.
const KEPT_FOR_CPU_TIMES: u32 = 30;

/// The longest time for which a status is kept.
const MAX_STATUS_AGE: Duration = Duration::from_secs(5);

/// Queries the nodes and builds the current fleet status.
pub(crate) async fn current_status(fleet: &FleetHandle) -> StatusResponse {
    query_status(fleet, false).await
}

/// Like [`current_status`], and can also list the real servers of each pool.
pub(crate) async fn query_status(fleet: &FleetHandle, with_pool_servers: bool) -> StatusResponse {
    let before_queries = fleet.applied_state();
    let responses = fleet.collect_statuses().await;
    let raft = fleet.raft.status.borrow().clone();
    let state = with_uncommitted_changes(fleet.applied_state(), &responses);
    let mut status =
        fleet_status_at(&state, &raft, &responses, &fleet.identity.name, Some(unix_ms()));
    clear_converged_if_outdated(&mut status, &before_queries, &state);
    if with_pool_servers {
        super::pools::add_servers(&mut status.pools, &state, &responses);
    }
    // A holder without a quorum records events only in the state that it serves.
    set_unreachable_times(&mut status.nodes, &fleet.serving.state());
    status.trial = change_awaiting_confirmation(&state, unix_ms());
    if let Some(non_member) = fleet.membership.non_member() {
        add_non_member_warning(&mut status, &fleet.identity, &non_member);
    }
    status
}

/// The latest fleet status, shared by all `Watch` clients so that more clients do not cause more queries to the nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct StatusCache(Arc<Mutex<Option<CachedStatus>>>);

#[derive(Clone, Debug)]
pub(crate) struct CachedStatus {
    refreshed_at: Instant,
    lifetime: Duration,
    landmarks: Landmarks,
    pub(crate) status: Arc<StatusResponse>,
    /// The status without its volatile fields. A refresh keeps the allocation if they are equal, so that an idle watch
    /// compares only a pointer and holds no copy.
    pub(crate) stable: Arc<StatusResponse>,
}

/// What no watcher should learn late, however large the fleet is.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Landmarks {
    revision: u64,
    leader: Option<NodeId>,
    holders: Vec<Option<String>>,
}

impl Landmarks {
    fn of(fleet: &FleetHandle) -> Self {
        let state = fleet.serving.state();
        let reported = state.events().reported_state();
        let holder = |set: &SetName| reported.current_holder(set).map(str::to_owned);
        let named = reported.set_holders.keys().map(holder);
        let holders = named.chain([holder(&SetName::DEFAULT)]).collect();
        Self { revision: state.revision(), leader: fleet.raft.status.borrow().leader, holders }
    }
}

impl StatusCache {
    /// Returns the cached status, or refreshes it if it has expired. Concurrent callers wait for the refresh.
    pub(crate) async fn get_or_refresh(&self, fleet: &FleetHandle) -> CachedStatus {
        let mut last = self.0.lock().await;
        let landmarks = Landmarks::of(fleet);
        if let Some(cached) = &*last
            && cached.refreshed_at.elapsed()
                < if cached.landmarks == landmarks { cached.lifetime } else { WATCH_INTERVAL }
        {
            return cached.clone();
        }
        let (status, cpu_time) = with_cpu_time(current_status(fleet)).await;
        let stable = Arc::new(without_volatile_fields(&status));
        let stable = last.take().map(|it| it.stable).filter(|it| *it == stable).unwrap_or(stable);
        let lifetime = (cpu_time * KEPT_FOR_CPU_TIMES).clamp(WATCH_INTERVAL, MAX_STATUS_AGE);
        let (refreshed_at, status) = (Instant::now(), Arc::new(status));
        last.insert(CachedStatus { refreshed_at, lifetime, landmarks, status, stable }).clone()
    }
}

/// Also returns the CPU time of `future`. Unlike the elapsed time, it does not grow on a busy machine.
async fn with_cpu_time<T>(future: impl Future<Output = T>) -> (T, Duration) {
    let (mut future, mut used) = (Box::pin(future), Duration::ZERO);
    let output = std::future::poll_fn(|context| {
        let before = thread_cpu_time();
        let poll = future.as_mut().poll(context);
        used += thread_cpu_time().saturating_sub(before);
        poll
    })
    .await;
    (output, used)
}

/// Streams the status immediately and then on every change. With `after_revision`, also sends every later revision.
pub(crate) fn watch_status(
    fleet: FleetHandle,
    cache: StatusCache,
    after_revision: Option<u64>,
) -> impl Stream<Item = Result<StatusResponse, Status>> {
    let now = Instant::now();
    // A client that reconnects from another agent may have seen revisions that this agent has not applied yet.
    let catch_up_deadline = now + fleet.timeouts.leader;
    let watcher = Watcher {
        fleet,
        cache,
        last_sent: None,
        next_poll_at: now,
        after_revision,
        catch_up_deadline,
    };
    stream::unfold(Some(watcher), async |watcher| watcher?.next_status().await)
}

/// Completes when the caller's access is revoked or its certificate expires. Streams need this because they are
/// authorized only once, at the start.
pub(crate) fn wait_for_access_loss<T>(
    fleet: &FleetHandle,
    request: &Request<T>,
) -> impl Future<Output = ()> + Send + use<T> {
    let caller = request.extensions().get::<Caller>().cloned();
    let certificates = request.peer_certs();
    let leaf = certificates.as_ref().and_then(|chain| chain.first());
    let key = leaf.and_then(|leaf| fingerprint_of(leaf));
    let is_operator =
        matches!(&caller, Some(Caller::Certified(peer)) if peer.kind != PeerKind::Node);
    let expiring = leaf.filter(|_| is_operator).cloned();
    let expired = async move {
        let Some(leaf) = expiring else { return std::future::pending().await };
        // The wall clock can be set at any time.
        while !has_expired(&leaf, unix_ms()) {
            sleep(Duration::from_secs(1)).await;
        }
    };
    let revoked = wait_for_revocation(caller, key, fleet.raft.state.clone());
    async move {
        tokio::select! {
            () = revoked => {}
            () = expired => {}
        }
    }
}

/// Waits until the caller's node is removed from the fleet, or the operator certificate with `key` is revoked. Never
/// returns for any other caller.
async fn wait_for_revocation(
    caller: Option<Caller>,
    key: Option<Fingerprint>,
    mut state: watch::Receiver<Applied>,
) {
    if let Some(Caller::Certified(peer)) = caller {
        // A node that rejoins under its name gets another ID.
        let id = state.borrow().state.member_by_name(&peer.name).map(|member| member.id);
        let is_revoked = |now: &Applied| match peer.kind {
            PeerKind::Node => id.and_then(|id| now.state.member(id)).is_none(),
            PeerKind::Operator(_) => {
                let operator = key.and_then(|key| now.state.operators().of_key(&key));
                !now.state.join_tokens().are_unused() && operator.is_none()
            }
        };
        if state.wait_for(is_revoked).await.is_ok() {
            return;
        }
    }
    std::future::pending::<()>().await;
}

/// State of one `Watch` stream. The status is fetched only while the client reads, so a slow client skips updates.
struct Watcher {
    fleet: FleetHandle,
    cache: StatusCache,
    last_sent: Option<Arc<StatusResponse>>,
    next_poll_at: Instant,
    /// The last revision that the client has, if it wants every revision.
    after_revision: Option<u64>,
    /// Deadline for this node to apply `after_revision`. After it, the revision is reported as unknown.
    catch_up_deadline: Instant,
}

impl Watcher {
    /// Waits for the next changed status. Returns it with the stream's next state, which is `None` after an error.
    async fn next_status(mut self) -> Option<(Result<StatusResponse, Status>, Option<Self>)> {
        loop {
            sleep_until(self.next_poll_at).await;
            self.next_poll_at = Instant::now() + WATCH_INTERVAL;
            let CachedStatus { status, stable, .. } = self.cache.get_or_refresh(&self.fleet).await;
            let mut revisions = Vec::new();
            if let Some(after) = self.after_revision {
                if after > status.revision && Instant::now() < self.catch_up_deadline {
                    continue;
                }
                match revisions_between(&self.fleet.applied_state(), after, status.revision) {
                    Ok(missed) => revisions = missed,
                    Err(error) => return Some((Err(error.into()), None)),
                }
                self.after_revision = Some(status.revision);
            }
            let previous = self.last_sent.replace(Arc::clone(&stable));
            if !previous.is_some_and(|it| Arc::ptr_eq(&it, &stable) || it == stable) {
                let status = StatusResponse { revisions, ..Arc::unwrap_or_clone(status) };
                return Some((Ok(status), Some(self)));
            }
        }
    }
}

/// Returns the revisions after `after`, up to and including `to`.
fn revisions_between(state: &State, after: u64, to: u64) -> Result<Vec<Revision>, CallError> {
    let mut kept = state.history().summaries().peekable();
    let oldest = kept.peek().map_or(0, |oldest| oldest.revision);
    if after > to || (after < to && after + 1 < oldest) {
        let revision = if after > to { after } else { after + 1 };
        return Err(CallError::UnknownRevision { revision, current: to, oldest });
    }
    Ok(kept.filter(|it| (after + 1..=to).contains(&it.revision)).map(Into::into).collect())
}

/// Returns the status without constantly changing fields, such as the remaining lease time. `Watch` sends an update
/// when this value changes.
fn without_volatile_fields(status: &StatusResponse) -> StatusResponse {
    let mut stable = status.clone();
    // New revisions also change the `revision` field.
    stable.revisions.clear();
    if let Some(pending) = &mut stable.trial {
        pending.left_ms = 0;
        // The end time may differ slightly each time it is recomputed.
        pending.end_unix_ms = 0;
    }
    for node in &mut stable.nodes {
        // A stall within the tolerance is scheduling jitter.
        node.stall.take_if(|stall| stall.longest_ms <= stall.tolerance_ms);
    }
    for vip in &mut stable.vips {
        vip.lease_remaining_ms = 0;
        for director in vip.routed.iter_mut().flat_map(|it| &mut it.directors) {
            director.packets_per_second = 0;
        }
        if let Some(failback) = &mut vip.failback {
            failback.remaining_ms = 0;
        }
    }
    stable
}

/// Returns the change that is awaiting confirmation, with its remaining time at wall clock time `now_ms`.
pub(crate) fn change_awaiting_confirmation(
    state: &State,
    now_ms: u64,
) -> Option<lvsmesh_proto::v1::Trial> {
    let pending = state.pending_change()?;
    Some(lvsmesh_proto::v1::Trial {
        revision: state.revision(),
        back_to: pending.back_to,
        author: pending.author.clone(),
        // The clocks of two machines may differ.
        left_ms: pending.end_ms().saturating_sub(now_ms).min(pending.left_ms),
        end_unix_ms: pending.end_ms(),
    })
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use lvsmesh_core::command::Command;
    use lvsmesh_core::pki::join_tokens::JoinTokens;
    use lvsmesh_core::pki::operators::{Operator, OperatorRole};

    use super::*;
    use crate::fixtures::{LVS_1, TestFleet};
    use crate::tls::peer_identity::Peer;

    #[test]
    fn resumed_watch_gets_all_missed_revisions_or_an_error() {
        let mut fleet = TestFleet::new();
        let mut add_revisions = |count: u32| {
            for _ in 0..count {
                let mut document = (**fleet.state.document()).clone();
                let min_healthy = &mut document.pools[0].min_healthy;
                *min_healthy = 1 - *min_healthy;
                fleet.apply_document(document);
            }
            fleet.state.clone()
        };
        let state = add_revisions(9);
        let numbers = |state: &State, after, to| -> Result<Vec<u64>, String> {
            let revisions =
                revisions_between(state, after, to).map_err(|error| error.to_string())?;
            Ok(revisions.iter().map(|revision| revision.revision).collect())
        };
        assert_eq!(numbers(&state, 7, 10), Ok(vec![8, 9, 10]));
        assert_eq!(numbers(&state, 0, 3), Ok(vec![1, 2, 3]));
        assert_eq!(numbers(&state, 10, 10), Ok(vec![]));
        let unknown = "revision 11 is not in the history: the current one is 10, the oldest 1";
        assert_eq!(numbers(&state, 11, 10), Err(unknown.to_owned()));

        let state = add_revisions(195);
        assert_eq!(numbers(&state, 5, 205).map(|all| all.len()), Ok(200));
        let gone = "revision 5 is not in the history: the current one is 205, the oldest 6";
        assert_eq!(numbers(&state, 4, 205), Err(gone.to_owned()));
    }

    #[tokio::test]
    async fn watch_ends_only_for_removed_node_or_revoked_operator() {
        let mut fleet = TestFleet::new();
        let (sender, state) = watch::channel(fleet.applied());
        let caller = |kind, name: &str| {
            Some(Caller::Certified(Peer { fleet: "blue".into(), kind, name: name.into() }))
        };
        let ended_watches = || {
            [
                caller(PeerKind::Node, "web-1"),
                caller(PeerKind::Node, "lvs-1"),
                caller(PeerKind::Operator(OperatorRole::Admin), "web-1"),
                None,
            ]
            .map(|caller| wait_for_revocation(caller, None, state.clone()).now_or_never().is_some())
        };
        assert_eq!(ended_watches(), [false; 4]);
        fleet.apply_command(Command::Remove { name: "web-1".into(), vacates: false });
        sender.send_replace(fleet.applied());
        assert_eq!(ended_watches(), [true, false, false, false]);

        // With the built-in CA, an operator's certificate must be in the replicated state.
        let mut join_tokens = JoinTokens::default();
        join_tokens.record_key(LVS_1, [7; 32]);
        let operator = Operator {
            name: "ada".into(),
            role: OperatorRole::Viewer,
            key: [5; 32],
            end_ms: 9,
            author: String::new(),
            outgoing: false,
            ahead_by: None,
            start_ms: None,
            pools: None,
        };
        fleet.state = fleet.state.clone().with_join_tokens(join_tokens);
        fleet.apply_command(Command::AddOperator { operator, unix_ms: 0 });
        sender.send_replace(fleet.applied());
        let ada = || {
            let ada = caller(PeerKind::Operator(OperatorRole::Viewer), "ada");
            wait_for_revocation(ada, Some([5; 32]), state.clone()).now_or_never().is_some()
        };
        assert!(!ada());
        fleet.apply_command(Command::RevokeOperator { which: "ada".into() });
        sender.send_replace(fleet.applied());
        assert!(ada());
    }
}
