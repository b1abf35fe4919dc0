//! `Status` and `Watch`: collects every node's status, and sends a new status whenever it differs, with the revisions that a client has not seen.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, stream};
use lvsmesh_core::state::State;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1::{Revision, StatusResponse};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Request, Status};

use super::{cast_out, discount_outdated, fleet_status};
use crate::fleet::call_error::CallError;
use crate::fleet::drains_and_overrides::served;
use crate::fleet::handle::FleetHandle;
use crate::raft::Applied;
use crate::tls::fingerprint::{Fingerprint, fingerprint_of};
use crate::tls::peer_identity::{Caller, PeerKind, has_expired};

/// How often the status is looked up for the clients of `Watch`.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// The status now.
pub(crate) async fn look(fleet: &FleetHandle) -> StatusResponse {
    let asked_in = fleet.applied();
    let answers = fleet.statuses().await;
    let raft = fleet.raft.status.borrow().clone();
    let state = served(fleet.applied(), &answers);
    let mut status = fleet_status(&state, &raft, &answers, &fleet.identity.name);
    discount_outdated(&mut status, &asked_in, &state);
    status.trial = standing(&state, unix_ms());
    if let Some(non_member) = fleet.membership.non_member() {
        cast_out(&mut status, &fleet.identity, &non_member);
    }
    status
}

/// The last status that was looked up for a client of `Watch`. All of them see the same one, so that the nodes are asked no more often however many watch.
#[derive(Clone, Debug, Default)]
pub(crate) struct StatusCache(Arc<Mutex<Option<(Instant, StatusResponse)>>>);

impl StatusCache {
    /// The last one, or a new one if that is as old as the interval. Whoever comes while it is looked up waits for it.
    pub(crate) async fn show(&self, fleet: &FleetHandle) -> StatusResponse {
        let mut last = self.0.lock().await;
        if let Some((taken, status)) = &*last
            && taken.elapsed() < WATCH_INTERVAL
        {
            return status.clone();
        }
        let status = look(fleet).await;
        *last = Some((Instant::now(), status.clone()));
        status
    }
}

/// The status now, and again whenever it differs; with every revision after that one, if the client names one.
pub(crate) fn watch(
    fleet: FleetHandle,
    picture: StatusCache,
    after: Option<u64>,
) -> impl Stream<Item = Result<StatusResponse, Status>> {
    let now = Instant::now();
    // A client that comes from another agent may know more than this one has applied yet.
    let until = now + fleet.timeouts.leader;
    let watcher = Watcher { fleet, picture, told: None, next: now, after, until };
    stream::unfold(Some(watcher), async |watcher| watcher?.next().await)
}

/// Ends when the caller may no longer ask, which nobody looks at again while a stream goes on.
pub(crate) fn withdrawn<T>(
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
    let removed = removed(caller, key, fleet.raft.state.clone());
    async move {
        tokio::select! {
            () = removed => {}
            () = expired => {}
        }
    }
}

/// Returns when the caller's node is no member any more, or the fleet has withdrawn the operator's certificate with that key; for any other caller, never.
async fn removed(
    caller: Option<Caller>,
    key: Option<Fingerprint>,
    mut state: watch::Receiver<Applied>,
) {
    if let Some(Caller::Certified(peer)) = caller {
        // A node that rejoins under its name gets another ID.
        let id = state.borrow().state.member_by_name(&peer.name).map(|member| member.id);
        let is_gone = |now: &Applied| match peer.kind {
            PeerKind::Node => id.and_then(|id| now.state.member(id)).is_none(),
            PeerKind::Operator(_) => {
                let known = key.and_then(|key| now.state.operators().of_key(&key));
                !now.state.join_tokens().are_unused() && known.is_none()
            }
        };
        if state.wait_for(is_gone).await.is_ok() {
            return;
        }
    }
    std::future::pending::<()>().await;
}

/// A client of `Watch`. The status is looked up only while the client reads, so a slow one skips some.
struct Watcher {
    fleet: FleetHandle,
    picture: StatusCache,
    told: Option<StatusResponse>,
    next: Instant,
    /// The last revision that the client knows, if it wants to know them all.
    after: Option<u64>,
    /// So long that one may be unknown here.
    until: Instant,
}

impl Watcher {
    /// The next status, and who waits for the one after it; nobody after an error.
    async fn next(mut self) -> Option<(Result<StatusResponse, Status>, Option<Self>)> {
        loop {
            sleep_until(self.next).await;
            self.next = Instant::now() + WATCH_INTERVAL;
            let mut status = self.picture.show(&self.fleet).await;
            if let Some(after) = self.after {
                if after > status.revision && Instant::now() < self.until {
                    continue;
                }
                match since(&self.fleet.applied(), after, status.revision) {
                    Ok(revisions) => status.revisions = revisions,
                    Err(error) => return Some((Err(error.into()), None)),
                }
                self.after = Some(status.revision);
            }
            let telling = telling(&status);
            if self.told.as_ref() != Some(&telling) {
                self.told = Some(telling);
                return Some((Ok(status), Some(self)));
            }
        }
    }
}

/// The revisions after one that a client knows, up to that of the status that it is told.
fn since(state: &State, after: u64, to: u64) -> Result<Vec<Revision>, CallError> {
    let mut kept = state.history().summaries().peekable();
    let oldest = kept.peek().map_or(0, |oldest| oldest.revision);
    if after > to || (after < to && after + 1 < oldest) {
        let revision = if after > to { after } else { after + 1 };
        return Err(CallError::UnknownRevision { revision, current: to, oldest });
    }
    Ok(kept.filter(|it| (after + 1..=to).contains(&it.revision)).map(Into::into).collect())
}

/// The status without what changes all the time, such as the remaining lease: a client of `Watch` is told when this differs.
pub(crate) fn telling(status: &StatusResponse) -> StatusResponse {
    let mut telling = status.clone();
    // They come with a new `revision`.
    telling.revisions.clear();
    if let Some(trial) = &mut telling.trial {
        trial.left_ms = 0;
        // Each time that it is counted it may differ a little.
        trial.end_unix_ms = 0;
    }
    for vip in &mut telling.vips {
        vip.lease_remaining_ms = 0;
        vip.routed
            .iter_mut()
            .flat_map(|it| &mut it.directors)
            .for_each(|it| it.packets_per_second = 0);
        if let Some(failback) = &mut vip.failback {
            failback.remaining_ms = 0;
        }
    }
    telling
}

/// What is on trial, at that moment by the wall clock.
pub(crate) fn standing(state: &State, now_ms: u64) -> Option<lvsmesh_proto::v1::Trial> {
    let trial = state.pending_change()?;
    Some(lvsmesh_proto::v1::Trial {
        revision: state.revision(),
        back_to: trial.back_to,
        author: trial.author.clone(),
        // The clocks of two machines may differ.
        left_ms: trial.end_ms().saturating_sub(now_ms).min(trial.left_ms),
        end_unix_ms: trial.end_ms(),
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
    fn a_client_that_was_away_misses_no_revision_or_is_told_to_begin_anew() {
        let mut fleet = TestFleet::new();
        let mut make = |count: u32| {
            for _ in 0..count {
                let mut document = (**fleet.state.document()).clone();
                let least = &mut document.pools[0].min_healthy;
                *least = 1 - *least;
                fleet.apply(document);
            }
            fleet.state.clone()
        };
        let state = make(9);
        let numbers = |state: &State, after, to| -> Result<Vec<u64>, String> {
            let revisions = since(state, after, to).map_err(|error| error.to_string())?;
            Ok(revisions.iter().map(|revision| revision.revision).collect())
        };
        assert_eq!(numbers(&state, 7, 10), Ok(vec![8, 9, 10]));
        assert_eq!(numbers(&state, 0, 3), Ok(vec![1, 2, 3]));
        assert_eq!(numbers(&state, 10, 10), Ok(vec![]));
        let unknown = "revision 11 is not in the history: the current one is 10, the oldest 1";
        assert_eq!(numbers(&state, 11, 10), Err(unknown.to_owned()));

        let state = make(195);
        assert_eq!(numbers(&state, 5, 205).map(|all| all.len()), Ok(200));
        let gone = "revision 5 is not in the history: the current one is 205, the oldest 6";
        assert_eq!(numbers(&state, 4, 205), Err(gone.to_owned()));
    }

    #[tokio::test]
    async fn a_removed_nodes_watch_ends_and_no_other() {
        let mut fleet = TestFleet::new();
        let (sender, state) = watch::channel(fleet.applied());
        let caller = |kind, name: &str| {
            Some(Caller::Certified(Peer { fleet: "blue".into(), kind, name: name.into() }))
        };
        let watches = || {
            [
                caller(PeerKind::Node, "web-1"),
                caller(PeerKind::Node, "lvs-1"),
                caller(PeerKind::Operator(OperatorRole::Admin), "web-1"),
                None,
            ]
            .map(|caller| removed(caller, None, state.clone()).now_or_never().is_some())
        };
        assert_eq!(watches(), [false; 4]);
        fleet.run(Command::Remove { name: "web-1".into(), vacates: false });
        sender.send_replace(fleet.applied());
        assert_eq!(watches(), [true, false, false, false]);

        // In a fleet that makes certificates itself, an operator's is one of them.
        let mut doors = JoinTokens::default();
        doors.keep(LVS_1, [7; 32]);
        let operator = Operator {
            name: "ada".into(),
            role: OperatorRole::Viewer,
            key: [5; 32],
            end_ms: 9,
            author: String::new(),
            outgoing: false,
            ahead_by: None,
        };
        fleet.state = fleet.state.clone().with_join_tokens(doors);
        fleet.run(Command::AddOperator { operator, unix_ms: 0 });
        sender.send_replace(fleet.applied());
        let ada = || {
            let ada = caller(PeerKind::Operator(OperatorRole::Viewer), "ada");
            removed(ada, Some([5; 32]), state.clone()).now_or_never().is_some()
        };
        assert!(!ada());
        fleet.run(Command::RevokeOperator { which: "ada".into() });
        sender.send_replace(fleet.applied());
        assert!(ada());
    }
}
