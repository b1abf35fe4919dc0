//! Gives real servers that are back their weight step by step, on the leader.
//!
//! *In*: the state. *Out*: [`Command::Shares`]. [`lvsmesh_core::health_probes::SlowStart`] says when.

use std::time::Duration;

use lvsmesh_core::command::Command;
use lvsmesh_core::health_probes::SlowStart;
use lvsmesh_core::time::{Mono, nanos};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::fleet::leader_task::{self, Proposer};
use crate::fleet::served_state::ServedState;
use crate::raft::Applied;

/// Runs while this node leads or holds, until `shutdown` is cancelled.
pub async fn run(serving: ServedState, shutdown: CancellationToken) {
    leader_task::run_while(ServedState::runs_health_checks, serving, shutdown, lead).await;
}

async fn lead<P: Proposer>(proposer: P, mut state: watch::Receiver<Applied>) {
    let (origin, mut easing) = (Instant::now(), SlowStart::default());
    let now = || Mono(nanos(origin.elapsed()));
    state.mark_changed();
    loop {
        let due = easing.deadline().map(|due| origin + Duration::from_nanos(due.0));
        tokio::select! {
            biased;
            changed = state.changed() => {
                if changed.is_err() {
                    return;
                }
                easing.update(&state.borrow_and_update().state, now());
            }
            () = sleep_until(due.unwrap_or(origin)), if due.is_some() => {
                if let Err(error) = proposer.propose(Command::Shares(easing.take_due_steps(now()))).await {
                    tracing::debug!(%error, "cannot commit a slow start step, retrying");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
