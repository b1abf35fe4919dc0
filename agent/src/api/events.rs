//! `ListEvents` and `WatchEvents`: what happened to the fleet, as this node's state has it.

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

pub(super) fn list(state: &State, limit: u32) -> v1::ListEventsResponse {
    let all = state.events().all();
    let limit = if limit == 0 { usize::MAX } else { usize::try_from(limit).unwrap_or(usize::MAX) };
    let older = all.len().saturating_sub(limit);
    v1::ListEventsResponse { events: all.skip(older).map(Into::into).collect(), stale: false }
}

/// Every event after the one with that number, as it happens; an error if this node finds no leader, because others may know more.
pub(super) fn watch(
    fleet: &FleetHandle,
    after: u64,
) -> impl Stream<Item = Result<v1::WatchEventsResponse, Status>> + use<> {
    let (state, status) = (fleet.raft.state.clone(), fleet.raft.status.clone());
    let watcher = Watcher { state, status, patience: fleet.timeouts.leader, after };
    stream::unfold(Some(watcher), async |watcher| watcher?.next().await)
}

struct Watcher {
    state: watch::Receiver<Applied>,
    status: watch::Receiver<RaftStatus>,
    /// So long a leader is waited for.
    patience: Duration,
    after: u64,
}

impl Watcher {
    /// The next events, and who waits for those after them; `None` when the agent ends.
    async fn next(mut self) -> Option<(Result<v1::WatchEventsResponse, Status>, Option<Self>)> {
        loop {
            let state = self.state.borrow_and_update().state.clone();
            let events: Vec<v1::Event> = state.events().after(self.after).map(Into::into).collect();
            if let Some(last) = events.last() {
                self.after = last.number;
                return Some((Ok(v1::WatchEventsResponse { events }), Some(self)));
            }
            let started = Instant::now();
            tokio::select! {
                changed = self.state.changed() => changed.ok()?,
                () = alone(&mut self.status, self.patience) => {
                    let waited_ms = started.elapsed().as_millis();
                    return Some((Err(CallError::NoQuorum { waited_ms }.into()), None));
                }
            }
        }
    }
}

/// Returns when no leader was known for so long.
async fn alone(status: &mut watch::Receiver<RaftStatus>, patience: Duration) {
    loop {
        if status.wait_for(|status| !status.has_working_leader()).await.is_err() {
            // Raft has ended, and so does the state.
            return std::future::pending().await;
        }
        if timeout(patience, status.wait_for(RaftStatus::has_working_leader)).await.is_err() {
            return;
        }
    }
}
