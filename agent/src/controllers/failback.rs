//! Moves the VIPs back to a preferred director according to `fleet.failback`. Runs on the holder of each failover set.
//!
//! [`lvsmesh_core::failover::failback`] makes the decisions. This module queries the preferred directors, compares
//! connection tables, starts the handover, and publishes what the next failback is waiting for.

mod candidates;
pub(crate) mod synced_connections;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::failover::failback::{
    Machine, Observation, POLL_INTERVAL, Until, Verdict, Waiting,
};
use lvsmesh_core::model::{Member, NodeId, SetName};
use lvsmesh_core::state::State;
use lvsmesh_core::time::Mono;
use lvsmesh_core::time::millis;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_proto::internal::status::{CopyState, FailbackCondition};
use lvsmesh_proto::v1::FailbackStatus;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use self::candidates::Candidate;
use self::synced_connections::check_connections_synced;
use super::vip_handover::Handover;
use super::vip_handover::{self, Trigger};
use crate::fleet::handle::FleetHandle;

const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum time between comparisons of two nodes' IPVS connection tables.
const COMPARE_INTERVAL: Duration = Duration::from_secs(5);

/// Runs until `shutdown` is cancelled.
pub(crate) async fn run(handover: Handover, shutdown: CancellationToken) {
    shutdown.run_until_cancelled(poll_while_holding(&handover)).await;
    handover.failback.clear_statuses();
}

/// Runs until the lease thread exits.
async fn poll_while_holding(handover: &Handover) {
    let (mut lease, mut controllers) = (handover.fleet.lease.clone(), BTreeMap::new());
    let mut manual_moves = handover.failback.subscribe_manual_moves();
    let mut ticks = interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            Ok(()) = manual_moves.changed() => {}
            is_running = lease.tenure_changed() => if !is_running { return },
            _ = ticks.tick() => {}
        }
        let mut held = lease.held_epochs();
        // Without a quorum the default set cannot be moved, and observations from that time must not count.
        if lease.status.borrow().unleased.is_some() {
            held.remove(&SetName::DEFAULT);
        }
        let manual_moves = manual_moves.borrow_and_update().clone();
        poll(handover, &mut controllers, &held, &manual_moves).await;
    }
}

/// Evaluates the sets in `held`, which has their epochs. They share one status query of each preferred director.
async fn poll(
    handover: &Handover,
    controllers: &mut BTreeMap<SetName, FailbackController>,
    held: &BTreeMap<SetName, u64>,
    manual_moves: &BTreeMap<SetName, Mono>,
) {
    let state = handover.fleet.applied_state();
    // A controller outlives its tenures, because its backoff does.
    controllers.retain(|set, controller| {
        // A whole tenure may have ended during a slow poll.
        if std::mem::replace(&mut controller.epoch, held.get(set).copied()) != controller.epoch {
            controller.released(handover);
        }
        set.is_default()
            || held.contains_key(set)
            || state.document().groups_in(set).next().is_some()
    });
    for set in held.keys().chain(manual_moves.keys()) {
        let new = || FailbackController {
            set: set.clone(),
            epoch: held.get(set).copied(),
            ..FailbackController::default()
        };
        controllers.entry(set.clone()).or_insert_with(new).handle_manual_move(manual_moves);
    }
    let mut candidates = candidates::query(handover, &state, held.keys().cloned().collect()).await;
    let evaluations: Vec<_> = controllers
        .iter_mut()
        .filter_map(|(set, controller)| {
            Some(controller.evaluate(handover, &state, controller.epoch?, candidates.remove(set)?))
        })
        .collect();
    join_all(evaluations).await;
}

/// How long a failback waits for a copy of the connections that has not begun, or has failed.
const COPY_PATIENCE: Duration = Duration::from_secs(10);

/// The failback state of one failover set.
#[derive(Debug, Default)]
struct FailbackController {
    set: SetName,
    /// The tenure at the last poll.
    epoch: Option<u64>,
    state_machine: Machine,
    /// The time of the last manual move that the state machine knows of.
    manual_move_at: Option<Mono>,
    /// Time, peer and result of the last comparison of connections.
    last_comparison: Option<(Instant, Member, Result<(), String>)>,
    /// Since when a failback has waited for a director to which no copy is making progress.
    incomplete_since: Option<Instant>,
}

impl FailbackController {
    /// Call it between reading a tenure and evaluating it, because a manual move may have started that tenure.
    fn handle_manual_move(&mut self, manual_moves: &BTreeMap<SetName, Mono>) {
        if let Some(&at) = manual_moves.get(&self.set)
            && self.manual_move_at.replace(at) != Some(at)
        {
            self.state_machine.announce_manual_move(at);
        }
    }

    fn released(&mut self, handover: &Handover) {
        self.state_machine.released();
        self.last_comparison = None;
        self.incomplete_since = None;
        handover.failback.set_status(&self.set, None);
    }

    /// Processes one poll by the holder, and fails back if that is due.
    async fn evaluate(
        &mut self,
        handover: &Handover,
        state: &State,
        epoch: u64,
        candidates: Vec<Candidate>,
    ) {
        let observations: Vec<Observation> =
            candidates.iter().map(|it| it.observation.clone()).collect();
        let settings = &state.document().fleet;
        let has_connection_sync = settings.ipvs.sync.is_some();
        let verdict = self.state_machine.decide(
            raw_now(),
            settings.failback,
            epoch,
            &observations,
            has_connection_sync,
        );
        let find_candidate = |id| candidates.iter().find(|it| it.member.id == id);
        let verdict = match verdict {
            Verdict::Move(to) | Verdict::Compare(to) => {
                let lag_reason = find_candidate(to).and_then(|it| it.lag_reason.clone());
                match lag_reason.or_else(|| self.copy_lag_reason(&handover.fleet, to)) {
                    Some(reason) => Verdict::Wait(Waiting { to, until: Until::Fit(reason) }),
                    None => verdict,
                }
            }
            Verdict::Stay | Verdict::Wait(_) => verdict,
        };
        let verdict = match verdict {
            Verdict::Compare(to) => match find_candidate(to) {
                Some(queried) => {
                    let outcome = self.compare_connections(&handover.fleet, &queried.member).await;
                    self.state_machine.on_sync_checked(to, outcome)
                }
                None => Verdict::Stay,
            },
            Verdict::Stay | Verdict::Wait(_) | Verdict::Move(_) => verdict,
        };
        match verdict {
            Verdict::Move(to) => {
                if let Some(queried) = find_candidate(to) {
                    self.fail_back_to(handover, &queried.member).await;
                }
            }
            Verdict::Wait(waiting) => {
                let status = find_candidate(waiting.to)
                    .map(|queried| waiting_status(&queried.member.name, &waiting.until));
                handover.failback.set_status(&self.set, status);
            }
            Verdict::Stay | Verdict::Compare(_) => handover.failback.set_status(&self.set, None),
        }
    }

    /// Returns a reason to wait while the director `to` gets the connections. A copy that fails does not hold the
    /// failback up for long.
    fn copy_lag_reason(&mut self, fleet: &FleetHandle, to: NodeId) -> Option<String> {
        let waits = match fleet.connections.state_of(to) {
            Some(CopyState::Copying) => true,
            Some(CopyState::Incomplete) => {
                self.incomplete_since.get_or_insert_with(Instant::now).elapsed() < COPY_PATIENCE
            }
            Some(CopyState::Complete | CopyState::Unavailable) | None => {
                self.incomplete_since = None;
                false
            }
        };
        waits.then(|| "it is still receiving the open connections".to_owned())
    }

    async fn fail_back_to(&mut self, handover: &Handover, to: &Member) {
        let moving = FailbackStatus {
            to: to.name.clone(),
            waits_for: FailbackCondition::MoveFinished.name().into(),
            ..Default::default()
        };
        handover.failback.set_status(&self.set, Some(moving));
        let has_moved = if self.set.is_default() {
            fail_back_default_set(handover, &to.name).await
        } else {
            let reason = Trigger::Failback.reason(&to.name);
            handover.fleet.hand_over_connections(&self.set, to.id).await;
            handover.fleet.move_set(&self.set, to.id, reason).await.is_ok()
        };
        if has_moved {
            self.state_machine.record_move(to.id, raw_now());
        } else {
            self.state_machine.record_failure(to.id, raw_now());
        }
        handover.failback.set_status(&self.set, None);
    }

    /// Checks that `peer` has this node's connections. Reuses a result that is newer than [`COMPARE_INTERVAL`].
    async fn compare_connections(
        &mut self,
        fleet: &FleetHandle,
        peer: &Member,
    ) -> Result<(), String> {
        if let Some((compared_at, member, outcome)) = &self.last_comparison
            && member.id == peer.id
            && compared_at.elapsed() < COMPARE_INTERVAL
        {
            return outcome.clone();
        }
        let outcome = check_connections_synced(fleet, &self.set, peer).await;
        self.last_comparison = Some((Instant::now(), peer.clone(), outcome.clone()));
        outcome
    }
}

/// Returns whether the VIPs have moved.
async fn fail_back_default_set(handover: &Handover, name: &str) -> bool {
    tracing::info!(to = name, "starting failback to the preferred director");
    let deadline = Instant::now() + HANDOVER_TIMEOUT;
    let result = vip_handover::move_vips(handover, name, deadline, Trigger::Failback).await;
    match &result {
        Ok(moved) => tracing::info!(to = name, epoch = moved.epoch, "failback complete"),
        Err(error) => tracing::warn!(to = name, error = chain(error), "failback failed"),
    }
    result.is_ok()
}

/// Builds the failback status that `lvsctl status` shows for a wait condition.
fn waiting_status(to: &str, until: &Until) -> FailbackStatus {
    let (waits_for, remaining_ms, reason) = match until {
        Until::Fit(reason) => (FailbackCondition::Eligible, 0, reason.as_str()),
        Until::Proven(remaining) => (FailbackCondition::DelayElapsed, millis(*remaining), ""),
        Until::Synchronised(reason) => (FailbackCondition::ConnectionsSynced, 0, reason.as_str()),
        Until::Operator => (FailbackCondition::OperatorResumes, 0, ""),
        Until::Pause(remaining) => (FailbackCondition::BackoffElapsed, millis(*remaining), ""),
    };
    FailbackStatus {
        to: to.to_owned(),
        waits_for: waits_for.name().to_owned(),
        remaining_ms,
        reason: reason.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_failback_wait_condition_maps_to_its_status_fields() {
        let secs = Duration::from_secs;
        #[rustfmt::skip]
        let cases = [
            (Until::Fit("no carrier".into()),           ("fit", 0, "no carrier")),
            (Until::Proven(secs(42)),                   ("time", 42_000, "")),
            (Until::Synchronised("3 of 9".into()),      ("connections", 0, "3 of 9")),
            (Until::Operator,                           ("operator", 0, "")),
            (Until::Pause(secs(10)),                    ("pause", 10_000, "")),
        ];
        for (until, (keyword, remaining_ms, reason)) in cases {
            let actual = waiting_status("lvs-1", &until);
            let expected = FailbackStatus {
                to: "lvs-1".into(),
                waits_for: keyword.into(),
                remaining_ms,
                reason: reason.into(),
            };
            assert_eq!(actual, expected, "{until:?}");
        }
    }
}
