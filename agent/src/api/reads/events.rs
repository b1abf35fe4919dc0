//! `ListEvents` and `WatchEvents`: reads the event log from this node's state.

use std::time::{Duration, Instant};

use futures_util::{Stream, stream};
use lvsmesh_core::events::Event;
use lvsmesh_core::state::State;
use lvsmesh_proto::v1;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Status;

use crate::fleet::calls::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::raft::{Applied, RaftStatus};

pub(crate) fn list_events(
    fleet: &FleetHandle,
    state: &State,
    request: v1::ListEventsRequest,
) -> v1::ListEventsResponse {
    let all = state.events().all();
    let limit = match request.limit {
        0 => usize::MAX,
        limit => usize::try_from(limit).unwrap_or(usize::MAX),
    };
    let skipped = all.len().saturating_sub(limit);
    let mut events: Vec<v1::Event> = all.skip(skipped).map(Into::into).collect();
    if request.include_uncommitted {
        events.extend(fleet.uncommitted_events().iter().map(v1::Event::from));
    }
    v1::ListEventsResponse { events, stale: false }
}

/// Streams the events after the requested event number. Fails if this node has no leader, because it could then miss
/// events.
pub(crate) fn watch_events(
    fleet: &FleetHandle,
    request: v1::WatchEventsRequest,
) -> impl Stream<Item = Result<v1::WatchEventsResponse, Status>> + use<> {
    let watcher = Watcher {
        fleet: fleet.clone(),
        changes: match request.include_uncommitted {
            true => fleet.serving.subscribe(),
            false => fleet.raft.state.clone(),
        },
        status: fleet.raft.status.clone(),
        last_event_number: request.after,
        sent_uncommitted: request.include_uncommitted.then(Vec::new),
    };
    stream::unfold(Some(watcher), async |watcher| watcher?.next_batch().await)
}

struct Watcher {
    fleet: FleetHandle,
    /// Changes whenever there may be new events.
    changes: watch::Receiver<Applied>,
    status: watch::Receiver<RaftStatus>,
    last_event_number: u64,
    /// The uncommitted events that the client already has; `None` if it did not ask for them.
    sent_uncommitted: Option<Vec<Event>>,
}

impl Watcher {
    /// Returns the next batch of events and the watcher for the following one, or `None` when the agent stops.
    async fn next_batch(
        mut self,
    ) -> Option<(Result<v1::WatchEventsResponse, Status>, Option<Self>)> {
        loop {
            self.changes.mark_unchanged();
            let events = self.take_new_events();
            if !events.is_empty() {
                return Some((Ok(v1::WatchEventsResponse { events }), Some(self)));
            }
            let started = Instant::now();
            tokio::select! {
                changed = self.changes.changed() => changed.ok()?,
                () = wait_for_leader_loss(&mut self.status, self.fleet.timeouts.leader) => {
                    let waited_ms = started.elapsed().as_millis();
                    return Some((Err(CallError::NoQuorum { waited_ms }.into()), None));
                }
            }
        }
    }

    fn take_new_events(&mut self) -> Vec<v1::Event> {
        let state = self.fleet.applied_state();
        let mut events: Vec<v1::Event> =
            state.events().after(self.last_event_number).map(Into::into).collect();
        if let Some(last) = events.last() {
            self.last_event_number = last.number;
        }
        if let Some(sent) = &mut self.sent_uncommitted {
            let current = self.fleet.uncommitted_events();
            events.extend(current.iter().filter(|it| !sent.contains(it)).map(v1::Event::from));
            *sent = current;
        }
        events
    }
}

/// Returns once there has been no leader for `leader_timeout`.
async fn wait_for_leader_loss(status: &mut watch::Receiver<RaftStatus>, leader_timeout: Duration) {
    loop {
        if status.wait_for(|status| !status.has_working_leader()).await.is_err() {
            // Raft has stopped, so the agent is stopping, which ends the stream.
            return std::future::pending().await;
        }
        if timeout(leader_timeout, status.wait_for(RaftStatus::has_working_leader)).await.is_err() {
            return;
        }
    }
}
