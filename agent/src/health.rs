//! Runs the health checks of real servers on the leader, or on the holder if there is no leader.
//!
//! Proposes [`Command::Health`] for real servers that went up or down, [`Command::Suspect`] for suspect ones, and
//! [`Command::DynamicWeights`] for dynamic weights. [`lvsmesh_core::probes`] schedules the probes and evaluates
//! their results. `health/probe.rs` implements each kind of probe.

mod checks;
mod command;
mod connect;
mod conntrack_drops;
mod hinted_probes;
pub(crate) mod hints;
pub(crate) mod last_checks;
pub(crate) mod on_demand;
mod pending_results;
mod probe;
pub(crate) mod probe_server;
mod remote_probe;
mod running_probes;
pub(crate) mod saved_failures;
mod second_opinion;
pub(crate) mod slow_start;
mod source_address;
pub(crate) mod standby_probing;
mod tcp_probe;
mod tcp_self_connect;
#[cfg(test)]
mod tests;
pub(crate) mod track;
pub(crate) mod trying;

use std::time::Duration;

use lvsmesh_core::command::{Command, DynamicWeight, HealthChange};
use lvsmesh_core::probes::{Change, ProbeScheduler};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::fleet::changes::leader_task::{self, Proposer};
use crate::fleet::changes::served_state::{Observer, ServedState, Servers};
use crate::fleet::local::local_service_health::CheckProgress;
use crate::raft::Applied;
pub(crate) use checks::CheckResources;
use checks::Checks;
pub(crate) use command::AllowedPrograms;
use hinted_probes::HintedProbes;
use pending_results::Progress;
use running_probes::InFlight;

/// Health changes within this window are batched, because real servers on one machine fail together.
const BATCH_WINDOW: Duration = Duration::from_millis(20);

/// Minimum time between progress updates, because each one scans every check.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// Delay before a failed proposal is retried.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Runs health checks and proposes the changes while this node is the leader, is the holder or is detached from the
/// log, until `shutdown` is cancelled. Publishes the checks without a result to `progress`.
pub(crate) async fn run(
    served_state: ServedState,
    resources: CheckResources,
    progress: watch::Sender<CheckProgress>,
    shutdown: CancellationToken,
) {
    leader_task::run_while(ServedState::runs_health_checks, served_state, shutdown, |served_state, state| {
        let (resources, progress) = (&resources, &progress);
        async move {
            let (mut rechecks, mut without_retries) = (served_state.rechecks.subscribe(), Servers::new());
            loop {
                let observer = Observer::new(served_state.clone(), rechecks.clone());
                let scheduler = ProbeScheduler::with_max_in_flight(resources.max_in_flight());
                let mut checks = Checks::new(resources.clone(), scheduler);
                checks.progress = Progress::with_sender(progress.clone(), served_state.passing.clone());
                checks.is_authoritative = true;
                checks.sync_with_state(&served_state.state());
                let now = checks.now();
                checks.scheduler.spend_retries(std::mem::take(&mut without_retries), now);
                // Restart the checks after reattaching, because results obtained while detached had no second opinion.
                let reattached = async {
                    served_state.wait_until(ServedState::is_detached, true).await;
                    served_state.wait_until(ServedState::is_detached, false).await;
                };
                tokio::select! {
                    biased;
                    () = reattached => {}
                    Ok(()) = rechecks.changed() => without_retries.clone_from(&rechecks.borrow_and_update()),
                    () = run_checks(observer, state.clone(), checks, resources.max_in_flight()) => return,
                }
            }
        }
    })
    .await;
}

/// Runs at most `max_in_flight` probes at a time and proposes their results. The replicated health applies until a
/// probe decides otherwise. Returns when the state channel closes.
async fn run_checks<P: Proposer>(
    proposer: P,
    mut state: watch::Receiver<Applied>,
    mut checks: Checks,
    max_in_flight: usize,
) {
    let mut probes = InFlight::new(max_in_flight);
    let mut hinted = HintedProbes::new(&checks);
    let mut proposals = JoinSet::new();
    let (mut requests, mut requested_probes) =
        (checks.resources.on_demand.open_queue(), JoinSet::new());
    let mut result_requests = checks.resources.last_checks.open_queue();
    let (mut flush_at, mut publish_at) = (Instant::now(), Instant::now());
    state.mark_changed();
    loop {
        let had_changes = checks.has_pending_changes();
        let can_flush = had_changes && proposals.is_empty();
        tokio::select! {
            biased;
            changed = state.changed() => {
                if changed.is_err() {
                    return;
                }
                checks.sync_with_state(&state.borrow_and_update().state);
                flush_at = flush_at.max(Instant::now());
            }
            Some(proposed) = proposals.join_next() => match proposed {
                Ok(Ok(())) => flush_at = Instant::now() + BATCH_WINDOW,
                Ok(Err((error, sent))) => {
                    tracing::debug!(%error, "cannot commit health check results, retrying");
                    checks.scheduler.requeue_changes(sent);
                    checks.suspects.update(&checks.scheduler);
                    flush_at = Instant::now() + RETRY_DELAY;
                }
                Err(error) => tracing::error!(%error, "a Raft proposal task panicked"),
            },
            () = sleep_until(flush_at), if can_flush => {
                let weights = std::mem::take(&mut checks.pending_weights).into_values().collect();
                let suspects = checks.suspects.take_changes(&checks.scheduler);
                let changes = checks.scheduler.take_pending_changes();
                proposals.spawn(propose_results(proposer.clone(), weights, changes, suspects));
            }
            event = hinted.next_event(checks.suspects_due_at()) => hinted.handle(event, &mut checks),
            Some(_replied) = requested_probes.join_next() => {}
            Some(request) = requests.recv(), if requested_probes.len() < on_demand::MAX_REQUESTS => {
                let state = state.borrow().state.clone();
                requested_probes.spawn(request.prepare(&checks, &state));
            }
            Some(request) = result_requests.recv() => request.answer(&checks),
            () = sleep_until(publish_at), if checks.progress.is_stale() => {
                checks.progress.publish(&checks.scheduler);
                publish_at = Instant::now() + PROGRESS_INTERVAL;
            }
            changes = probes.process_next_event(&mut checks) => {
                if !had_changes && checks.has_pending_changes() {
                    flush_at = flush_at.max(Instant::now() + BATCH_WINDOW);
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

/// Proposes each kind of result that is not empty. An error has the health changes that must be proposed again.
async fn propose_results<P: Proposer>(
    proposer: P,
    weights: Vec<DynamicWeight>,
    changes: Vec<HealthChange>,
    suspects: Vec<HealthChange>,
) -> Result<(), (String, Vec<HealthChange>)> {
    // Propose weights first, so that a real server recovers with its new weight. If this fails, the next probe reports
    // the weight again.
    if !weights.is_empty() {
        let outcome = proposer.propose(Command::DynamicWeights(weights)).await;
        outcome.map_err(|error| (error, changes.clone()))?;
    }
    if !changes.is_empty() {
        let outcome = proposer.propose(Command::Health(changes.clone())).await;
        outcome.map_err(|error| (error, changes))?;
    }
    if !suspects.is_empty() {
        let outcome = proposer.propose(Command::Suspect(suspects.clone())).await;
        outcome.map_err(|error| (error, Vec::new()))?;
    }
    for HealthChange { pool, real_server, fault } in suspects {
        match fault {
            None => tracing::info!(pool, %real_server, "real server is no longer suspect"),
            Some(cause) => tracing::warn!(pool, %real_server, %cause, "real server is suspect"),
        }
    }
    Ok(())
}
