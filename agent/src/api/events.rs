//! `ListEvents` and `WatchEvents`: reads the event log from this node's state.

use std::time::{Duration, Instant};

use futures_util::{Stream, stream};
use lvsmesh_core::state::State;
use lvsmesh_proto::v1;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Status;

use crate::fleet::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::raft::{Applied, RaftStatus};

pub(super) fn list_events(state: &State, limit: u32) -> v1::ListEventsResponse {
    let all = state.events().all();
    let limit = if limit == 0 { usize::MAX } else { usize::try_from(limit).unwrap_or(usize::MAX) };
    let skipped = all.len().saturating_sub(limit);
    v1::ListEventsResponse { events: all.skip(skipped).map(Into::into).collect(), stale: false }
}

/// Streams the events after event number `last_event_number`. Fails if this node has no leader, because it could then
/// miss events.
pub(super) fn watch_events(
    fleet: &FleetHandle,
    last_event_number: u64,
) -> impl Stream<Item = Result<v1::WatchEventsResponse, Status>> + use<> {
    let (state, status) = (fleet.raft.state.clone(), fleet.raft.status.clone());
    let watcher =
        Watcher { state, status, leader_timeout: fleet.timeouts.leader, last_event_number };
    stream::unfold(Some(watcher), async |watcher| watcher?.next_batch().await)
}

struct Watcher {
    state: watch::Receiver<Applied>,
    status: watch::Receiver<RaftStatus>,
    /// Maximum time without a leader before the stream fails.
    leader_timeout: Duration,
    last_event_number: u64,
}

impl Watcher {
    /// Returns the next batch of events and the watcher for the following one, or `None` when the agent stops.
    async fn next_batch(
        mut self,
    ) -> Option<(Result<v1::WatchEventsResponse, Status>, Option<Self>)> {
        loop {
            let state = self.state.borrow_and_update().state.clone();
            let events: Vec<v1::Event> =
                state.events().after(self.last_event_number).map(Into::into).collect();
            if let Some(last) = events.last() {
                self.last_event_number = last.number;
                return Some((Ok(v1::WatchEventsResponse { events }), Some(self)));
            }
            let started = Instant::now();
            tokio::select! {
                changed = self.state.changed() => changed.ok()?,
                () = wait_for_leader_loss(&mut self.status, self.leader_timeout) => {
                    let waited_ms = started.elapsed().as_millis();
                    return Some((Err(CallError::NoQuorum { waited_ms }.into()), None));
                }
            }
        }
    }
}

/// Returns once there has been no leader for `leader_timeout`.
async fn wait_for_leader_loss(status: &mut watch::Receiver<RaftStatus>, leader_timeout: Duration) {
    loop {
        if status.wait_for(|status| !status.has_working_leader()).await.is_err() {
            // Raft has stopped, so the state channel closes too and ends the stream.
            return std::future::pending().await;
        }
        if timeout(leader_timeout, status.wait_for(RaftStatus::has_working_leader)).await.is_err() {
            return;
        }
    }
}
