//! Checks real servers, on the leader, or on a holder without one. How each kind of check probes is in `health/probe.rs`.
//!
//! *In*: the pools that ask for checks, and the results of probes. *Out*: [`Command::Health`] with the real servers that went up or down, and
//! [`Command::Ratings`] with weights that checks give.
//! [`lvsmesh_core::probing`] says whom to probe when, and what a result means.

mod checks;
mod command;
mod connect;
mod pending_results;
mod probe;
pub mod probe_server;
mod remote_probe;
mod running_probes;
pub(crate) mod saved_failures;
mod second_opinion;
pub mod slow_start;
mod source_address;
pub mod standby_probing;
mod tcp_probe;
mod tcp_self_connect;
#[cfg(test)]
mod tests;
pub mod track;

use std::time::Duration;

use lvsmesh_core::command::{Command, DynamicWeight};
use lvsmesh_core::health_probes::{Change, ProbeScheduler};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::fleet::leader_task::{self, Proposer};
use crate::fleet::local_service_health::CheckProgress;
use crate::fleet::served_state::ServedState;
use crate::raft::Applied;
pub use checks::CheckResources;
use checks::Checks;
pub use command::AllowedPrograms;
use pending_results::Progress;
use running_probes::InFlight;

// Paths of earlier releases.
#[doc(hidden)]
pub use {crate::health::probe_server as agent, crate::health::standby_probing as opinion};

/// Changes are gathered for this long: real servers of one machine fail together.
const GATHER: Duration = Duration::from_millis(20);

/// Between two updates of the progress, each of which looks at every check.
const SHOW: Duration = Duration::from_millis(250);

/// After a proposal that was not accepted.
const AGAIN: Duration = Duration::from_millis(500);

/// Probes the pools that ask for it while this node leads, holds or is detached from the log, and proposes what changed, until `shutdown` is cancelled. `progress` says
/// which checks have no result.
pub async fn run(
    serving: ServedState,
    means: CheckResources,
    progress: watch::Sender<CheckProgress>,
    shutdown: CancellationToken,
) {
    leader_task::run_while(ServedState::runs_health_checks, serving, shutdown, |serving, state| {
        let (means, progress) = (&means, &progress);
        async move {
            loop {
                let rounds = ProbeScheduler::with_max_in_flight(means.most());
                let mut checks = Checks::new(means.clone(), rounds);
                checks.progress = Progress::shown_in(progress.clone());
                checks.decides = true;
                // What it found while it was detached had no second opinion.
                let attached = async {
                    serving.wait_until(ServedState::is_detached, true).await;
                    serving.wait_until(ServedState::is_detached, false).await;
                };
                tokio::select! {
                    biased;
                    () = attached => {}
                    () = lead(serving.clone(), state.clone(), checks, means.most()) => return,
                }
            }
        }
    })
    .await;
}

/// A new leader knows what is replicated and nothing else: until a probe decides, that stands. At most `most` probes are under way; others that are due wait.
/// Returns when the state will never change again.
async fn lead<P: Proposer>(
    proposer: P,
    mut state: watch::Receiver<Applied>,
    mut checks: Checks,
    most: usize,
) {
    let mut probes = InFlight::new(most);
    let mut proposals = JoinSet::new();
    let (mut flush_at, mut show_at) = (Instant::now(), Instant::now());
    state.mark_changed();
    loop {
        let had_news = checks.has_news();
        let flush = had_news && proposals.is_empty();
        tokio::select! {
            biased;
            changed = state.changed() => {
                if changed.is_err() {
                    return;
                }
                checks.update(&state.borrow_and_update().state);
                flush_at = flush_at.max(Instant::now());
            }
            Some(proposed) = proposals.join_next() => match proposed {
                Ok(Ok(())) => flush_at = Instant::now() + GATHER,
                Ok(Err((error, sent))) => {
                    tracing::debug!(%error, "cannot commit health check results, retrying");
                    checks.rounds.requeue_changes(sent);
                    flush_at = Instant::now() + AGAIN;
                }
                Err(error) => tracing::error!(%error, "a Raft proposal task panicked"),
            },
            () = sleep_until(flush_at), if flush => {
                let changes = checks.rounds.take_pending_changes();
                let ratings: Vec<DynamicWeight> = std::mem::take(&mut checks.ratings).into_values().collect();
                let proposer = proposer.clone();
                proposals.spawn(async move {
                    // First, so that a real server comes back with its new weight. If this fails, the next probe says it again.
                    if !ratings.is_empty() && let Err(error) = proposer.propose(Command::Ratings(ratings)).await {
                        return Err((error, changes));
                    }
                    if changes.is_empty() {
                        return Ok(());
                    }
                    let sent = changes.clone();
                    proposer.propose(Command::Health(changes)).await.map_err(|error| (error, sent))
                });
            }
            () = sleep_until(show_at), if checks.progress.is_stale() => {
                checks.progress.show(&checks.rounds);
                show_at = Instant::now() + SHOW;
            }
            changes = probes.step(&mut checks) => {
                if !had_news && checks.has_news() {
                    flush_at = flush_at.max(Instant::now() + GATHER);
                }
                for Change { pool, real_server, fault } in changes {
                    match fault {
                        None => tracing::info!(%pool, %real_server, "real server is up"),
                        Some(fault) => tracing::warn!(%pool, %real_server, %fault, "real server is down"),
                    }
                }
            }
        }
    }
}

// Names of earlier releases.
#[doc(hidden)]
pub use {AllowedPrograms as Allowed, CheckResources as Means};
