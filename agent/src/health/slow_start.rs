//! Raises the weight of recovered real servers step by step, by proposing [`Command::SlowStart`].
//! [`lvsmesh_core::probes::SlowStart`] schedules the steps.

use std::time::Duration;

use lvsmesh_core::command::Command;
use lvsmesh_core::probes::SlowStart;
use lvsmesh_core::time::{Mono, nanos};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::fleet::changes::leader_task::{self, Proposer};
use crate::fleet::changes::served_state::ServedState;
use crate::raft::Applied;

/// Runs slow start while this node is the leader or the holder, until `shutdown` is cancelled.
pub(crate) async fn run(served_state: ServedState, shutdown: CancellationToken) {
    let is_active = ServedState::runs_health_checks;
    leader_task::run_while(is_active, served_state, shutdown, propose_weight_steps).await;
}

async fn propose_weight_steps<P: Proposer>(proposer: P, mut state: watch::Receiver<Applied>) {
    let (started_at, mut slow_start) = (Instant::now(), SlowStart::default());
    let now = || Mono(nanos(started_at.elapsed()));
    state.mark_changed();
    loop {
        let due = slow_start.deadline().map(|due| started_at + Duration::from_nanos(due.0));
        tokio::select! {
            biased;
            changed = state.changed() => {
                if changed.is_err() {
                    return;
                }
                slow_start.update(&state.borrow_and_update().state, now());
            }
            () = sleep_until(due.unwrap_or(started_at)), if due.is_some() => {
                if let Err(error) = proposer.propose(Command::SlowStart(slow_start.take_due_steps(now()))).await {
                    tracing::debug!(%error, "cannot commit a slow start step, retrying");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
