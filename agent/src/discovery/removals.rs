//! Ends the drains of the real servers that a change has removed from a pool's list. Only the leader does that, so
//! without a quorum they stay with weight 0.

use std::collections::BTreeSet;

use lvsmesh_core::command::Command;
use lvsmesh_core::discovery::RemovalTimers;
use lvsmesh_core::time::{Mono, nanos};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::PROPOSAL_RETRY_DELAY;
use super::real_server_connections::IpvsTracker;
use crate::fleet::changes::leader_task::{self, Proposer};
use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::connection_count::pools_missing_idle_connections;
use crate::raft::Applied;

/// Runs while this node is the leader, until `shutdown` is cancelled.
pub(crate) async fn run(fleet: FleetHandle, shutdown: CancellationToken) {
    leader_task::run_while_leader(fleet.raft.clone(), shutdown, |raft, state| {
        end_drains(&fleet, raft, state)
    })
    .await;
}

/// Returns when the state channel closes.
async fn end_drains(
    fleet: &FleetHandle,
    proposer: impl Proposer,
    mut applied: watch::Receiver<Applied>,
) {
    let started_at = Instant::now();
    let clock = || Mono(nanos(started_at.elapsed()));
    let mut timers = RemovalTimers::default();
    let mut tracker = IpvsTracker::new(fleet.clone());
    while applied.wait_for(|it| it.state.removals().next().is_some()).await.is_ok() {
        let state = applied.borrow().state.clone();
        // Read before the counters, so that those are never older than the minimum drain time.
        let now = clock();
        let uncounted = pools_missing_idle_connections(fleet).await;
        let draining = state.removals().map(|it| it.pool.as_str());
        let counted: BTreeSet<&str> = draining.filter(|it| !uncounted.contains(*it)).collect();
        let in_use = if counted.is_empty() { None } else { tracker.servers_in_use(&counted).await };
        let (ended, next_check) = timers.evaluate(&state, &counted, in_use.as_ref(), now);
        if ended.is_empty() {
            sleep(next_check.unwrap_or(now).remaining(clock())).await;
            continue;
        }
        let count = ended.len();
        match proposer.propose(Command::EndRemovals(ended)).await {
            Ok(()) => tracing::info!(count, "removed real servers have drained"),
            Err(error) => tracing::debug!(%error, "cannot commit the end of a drain, retrying"),
        }
        // This also gives the new state time to be published.
        sleep(PROPOSAL_RETRY_DELAY).await;
    }
}
