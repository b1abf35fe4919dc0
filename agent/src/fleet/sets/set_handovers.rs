//! The reasons for planned moves of named failover sets, and the traces of all planned moves.
//!
//! Only a set's holder knows why it hands over, but another node may record the event, by which time the holder may
//! have stopped. The holder therefore tells every voter beforehand. The move does not wait for that.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use lvsmesh_core::model::{NodeId, SetName};
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::v1::{AnnounceRequest, HandoverNotice};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::fleet::handle::FleetHandle;
use crate::telemetry::propagate;

/// Maximum time between a notice and the move whose event uses its reason.
const NOTICE_LIFETIME: Duration = Duration::from_secs(30);

#[derive(Clone, Debug)]
struct Notice {
    to: NodeId,
    reason: String,
    traceparent: String,
    noted_at: Instant,
    /// Whether this node is the holder, and has not told the voters yet.
    is_unsent: bool,
}

/// The latest announced handover of each named set. Clones share the notices.
#[derive(Clone, Debug, Default)]
pub(crate) struct SetHandovers(watch::Sender<BTreeMap<SetName, Notice>>);

impl SetHandovers {
    fn insert(&self, set: SetName, to: NodeId, reason: String, is_unsent: bool) {
        let traceparent = if is_unsent { propagate::current_traceparent() } else { String::new() };
        let notice = Notice { to, reason, traceparent, noted_at: Instant::now(), is_unsent };
        self.0.send_modify(|notices| {
            notices.insert(set, notice);
        });
    }

    /// Returns the announced reason for the move of `set` to node `to`.
    pub(crate) fn reason(&self, set: &SetName, to: NodeId) -> Option<String> {
        self.0.borrow().get(set).filter(|it| it.to == to).map(|it| it.reason.clone())
    }

    /// Drops the notices that have expired, or whose move `state` has recorded.
    pub(crate) fn forget_finished(&self, state: &State, now: Instant) {
        let reported = state.events().reported_state();
        self.0.send_if_modified(|notices| {
            notices.retain(|set, notice| {
                let successor = state.member(notice.to).map(|member| member.name.as_str());
                now.duration_since(notice.noted_at) < NOTICE_LIFETIME
                    && (notice.is_unsent || reported.current_holder(set) != successor)
            });
            false
        });
    }

    /// Returns the notices that node `from` has yet to send, and marks them as sent.
    fn take_unsent(&self, from: NodeId) -> Vec<HandoverNotice> {
        let mut requests = Vec::new();
        self.0.send_if_modified(|notices| {
            for (set, notice) in notices.iter_mut().filter(|(_, notice)| notice.is_unsent) {
                notice.is_unsent = false;
                let (set, reason) = (set.as_str().to_owned(), notice.reason.clone());
                let traceparent = notice.traceparent.clone();
                requests.push(HandoverNotice {
                    from: from.0,
                    to: notice.to.0,
                    set,
                    reason,
                    traceparent,
                });
            }
            false
        });
        requests
    }
}

impl FleetHandle {
    /// Records why this node is about to hand `set` to node `to`, for the event of that move, and that the move belongs
    /// to the current trace.
    pub(crate) fn record_set_handover(&self, set: &SetName, to: NodeId, reason: String) {
        // The default set's reason travels in the log.
        if self.failover_traces.is_exported || !set.is_default() {
            let traceparent = propagate::current_traceparent();
            self.failover_traces.record_handover(set, self.identity.id, to, traceparent);
            self.set_handovers.insert(set.clone(), to, reason, true);
        }
    }

    /// Replaces the notice of a failed handover, so that a later failover does not use its reason or trace.
    pub(crate) fn withdraw_set_handover(&self, set: &SetName) {
        self.record_set_handover(set, self.identity.id, String::new());
    }

    /// Stores another holder's notice. Ignores a set that the document does not have.
    pub(crate) fn handle_handover_notice(&self, request: HandoverNotice) {
        let (set, from, to) =
            (SetName::new(&request.set), NodeId(request.from), NodeId(request.to));
        let is_named = self.applied_state().document().named_sets().any(|known| *known == set);
        if is_named || set.is_default() {
            self.failover_traces.record_handover(&set, from, to, request.traceparent);
        }
        if is_named {
            self.set_handovers.insert(set, to, request.reason, false);
        }
    }

    /// Sends this node's notices to the other voters. A lost notice only leaves an event without its reason, so there
    /// are no retries. Never returns.
    pub(crate) async fn send_handover_notices(&self) {
        let mut changes = self.set_handovers.0.subscribe();
        // Bounded by the number of moves that start within the timeout.
        let mut calls = JoinSet::new();
        loop {
            for notice in self.set_handovers.take_unsent(self.identity.id) {
                let request =
                    AnnounceRequest { notice: Some(notice), ..AnnounceRequest::default() };
                let (state, voters) =
                    (self.applied_state(), self.raft.status.borrow().voters.clone());
                let others = state.members().filter(|it| it.id != self.identity.id);
                for member in others.filter(|it| voters.contains(&it.id)) {
                    let (mut peer, request) = (self.channels.peer_client(member), request.clone());
                    let limit = self.timeouts.answer;
                    calls.spawn(async move {
                        if !matches!(timeout(limit, peer.announce(request)).await, Ok(Ok(_))) {
                            tracing::debug!("cannot tell a voter the reason for a handover");
                        }
                    });
                }
            }
            tokio::select! {
                _ = changes.changed() => {}
                Some(_) = calls.join_next() => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::command::Command;
    use lvsmesh_core::events::Fact;

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, document_with_named_set};

    #[test]
    fn notice_is_sent_once_and_explains_only_its_own_move() {
        let mut fleet = TestFleet::with_document(document_with_named_set());
        let (handovers, db, now) = (SetHandovers::default(), SetName::new("db"), Instant::now());
        handovers.insert(db.clone(), LVS_2, "drained".into(), true);
        assert_eq!([(); 2].map(|()| handovers.take_unsent(LVS_1).len()), [1, 0]);
        handovers.forget_finished(&fleet.state, now);
        assert_eq!(
            [LVS_1, LVS_2].map(|to| handovers.reason(&db, to)),
            [None, Some("drained".to_owned())]
        );
        handovers.forget_finished(&fleet.state, now + 2 * NOTICE_LIFETIME);
        assert_eq!(handovers.reason(&db, LVS_2), None, "the move has failed");

        handovers.insert(db.clone(), LVS_2, "drained".into(), false);
        let moved = Fact::HoldsSet { set: db.clone(), node: LVS_2, why: String::new() };
        fleet.apply_command(Command::Observed(vec![moved]));
        handovers.forget_finished(&fleet.state, now);
        assert_eq!(handovers.reason(&db, LVS_2), None, "the move is recorded");
    }
}
