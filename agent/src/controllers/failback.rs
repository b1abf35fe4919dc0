//! Moves the VIPs back to a preferred director according to `fleet.failback`. Runs on the holder.
//!
//! [`lvsmesh_core::failback`] makes the decisions. This module queries the preferred directors, compares connection
//! tables, starts the handover, and publishes what the next failback is waiting for.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use lvsmesh_core::failback::{
    self as core, Machine, Observation, POLL_INTERVAL, Sample, Until, Verdict, Waiting,
};
use lvsmesh_core::kernel_planner;
use lvsmesh_core::model::{Failback, Member};
use lvsmesh_core::plan::SyncRole;
use lvsmesh_core::state::State;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_kernel::ipvs::{Connections, Ipvs};
use lvsmesh_kernel::{KernelError, chain};
use lvsmesh_proto::internal::status::FailbackCondition;
use lvsmesh_proto::internal::v1::{CompareRequest, CompareResponse, SelfResponse};
use lvsmesh_proto::v1::FailbackStatus;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

use super::vip_handover::Handover;
use super::vip_handover::{self, Trigger};
use crate::fleet::handle::FleetHandle;
use crate::lease::Tenure;
use crate::transport::channels::one_line;

const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum time between comparisons of two nodes' IPVS connection tables, because each reads both tables in full.
const COMPARE_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout of a comparison request. A node with millions of connections needs a second or two to read them.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs until `shutdown` is cancelled.
pub async fn run(handover: Handover, shutdown: CancellationToken) {
    shutdown.run_until_cancelled(run_controller(&handover)).await;
    handover.failback.set_status(None);
}

async fn run_controller(handover: &Handover) {
    let mut manual_failovers = handover.failback.subscribe_manual_failovers();
    let mut tenure = handover.fleet.lease.tenure.clone();
    let mut ticks = interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut controller = FailbackController::default();
    let mut handled_count = 0;
    loop {
        tokio::select! {
            biased;
            changed = manual_failovers.changed() => if changed.is_err() { return },
            changed = tenure.changed() => if changed.is_err() { return },
            _ = ticks.tick() => {}
        }
        // Handle manual failovers first, because one may have started the tenure that the next step evaluates.
        let count = *manual_failovers.borrow_and_update();
        if count > handled_count {
            handled_count = count;
            controller.state_machine.announce_manual_move(raw_now());
        }
        controller.evaluate_failback(handover).await;
    }
}

#[derive(Debug, Default)]
struct FailbackController {
    state_machine: Machine,
    /// Time, peer and result of the last comparison of connections.
    last_comparison: Option<(Instant, Member, Result<(), String>)>,
}

impl FailbackController {
    async fn evaluate_failback(&mut self, handover: &Handover) {
        // Without a quorum the VIPs cannot be moved, and observations from that time must not count towards a failback.
        let is_unleased = handover.fleet.lease.outlook.borrow().unleased.is_some();
        let tenure = Some(*handover.fleet.lease.tenure.borrow()).filter(|_| !is_unleased);
        let Some(Tenure::Holding { epoch }) = tenure else {
            self.state_machine.released();
            self.last_comparison = None;
            handover.failback.set_status(None);
            return;
        };
        let state = handover.fleet.raft.state.borrow().state.clone();
        let policy = state.document().fleet.failback;
        let preferred: Vec<Member> = match policy {
            Failback::Never => vec![],
            Failback::Delayed(_) | Failback::Immediate => {
                kernel_planner::preferred_directors(&state, handover.fleet.identity.id)
                    .into_iter()
                    .cloned()
                    .collect()
            }
        };
        let commit = handover.fleet.raft.status.borrow().commit;
        let responses = join_all(
            preferred
                .iter()
                .map(|member| vip_handover::query_eligible_status(&handover.fleet, member)),
        )
        .await;
        let queried: Vec<Candidate> = preferred
            .into_iter()
            .zip(responses)
            .map(|(member, eligible_status)| Candidate { member, eligible_status })
            .collect();
        let observations: Vec<Observation> = queried
            .iter()
            .map(|queried| queried.to_failback_observation(&handover.fleet))
            .collect();
        let has_connection_sync = state.document().fleet.ipvs.sync.is_some();
        let now = raw_now();
        let verdict =
            self.state_machine.decide(now, policy, epoch, &observations, has_connection_sync);
        let find_candidate = |id| queried.iter().find(|queried| queried.member.id == id);
        let verdict = match verdict {
            Verdict::Move(to) | Verdict::Compare(to) => {
                match find_candidate(to)
                    .map(|queried| queried.lag_reason(&handover.fleet, &state, commit))
                {
                    Some(Some(reason)) => Verdict::Wait(Waiting { to, until: Until::Fit(reason) }),
                    Some(None) | None => verdict,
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
                handover.failback.set_status(status);
            }
            Verdict::Stay | Verdict::Compare(_) => handover.failback.set_status(None),
        }
    }

    async fn fail_back_to(&mut self, handover: &Handover, to: &Member) {
        let name = &to.name;
        tracing::info!(to = name, "starting failback to the preferred director");
        let moving = FailbackStatus {
            to: name.clone(),
            waits_for: FailbackCondition::MoveFinished.name().into(),
            ..Default::default()
        };
        handover.failback.set_status(Some(moving));
        match vip_handover::move_vips(
            handover,
            name,
            Instant::now() + HANDOVER_TIMEOUT,
            Trigger::Failback,
        )
        .await
        {
            Ok(moved) => {
                tracing::info!(to = name, epoch = moved.epoch, "failback complete");
                self.state_machine.record_move(to.id, raw_now());
            }
            Err(error) => {
                tracing::warn!(to = name, error = chain(&error), "failback failed");
                self.state_machine.record_failure(to.id, raw_now());
            }
        }
        handover.failback.set_status(None);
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
        let outcome = check_connections_synced(fleet, peer).await;
        self.last_comparison = Some((Instant::now(), peer.clone(), outcome.clone()));
        outcome
    }
}

/// A preferred director, and its status or the reason why it cannot hold.
struct Candidate {
    member: Member,
    eligible_status: Result<SelfResponse, String>,
}

impl Candidate {
    fn to_failback_observation(&self, fleet: &FleetHandle) -> Observation {
        Observation {
            node: self.member.id,
            run: self.eligible_status.as_ref().map_or(0, |response| response.incarnation),
            fit: self
                .eligible_status
                .as_ref()
                .map_err(Clone::clone)
                .and_then(|response| vip_handover::check_failback_target(fleet, response)),
        }
    }

    /// Returns why the director lags too much for a handover right now. Lag does not restart its failback delay,
    /// because every change of the desired state causes a brief lag.
    fn lag_reason(&self, fleet: &FleetHandle, state: &State, commit: u64) -> Option<String> {
        let matched = fleet.raft.status.borrow().matched.get(&self.member.id).copied();
        if matched.is_none_or(|matched| matched < commit) {
            return Some(format!("its Raft log has not caught up to entry {commit}"));
        }
        let revision = state.revision();
        let node_status =
            self.eligible_status.as_ref().ok().and_then(|response| response.status.as_ref());
        let converged = node_status
            .is_some_and(|node_status| node_status.converged && node_status.revision >= revision);
        (!converged).then(|| format!("it has not applied revision {revision} to its kernel"))
    }
}

/// Checks that `director` has this node's IPVS connections, so that a handover breaks none.
async fn check_connections_synced(fleet: &FleetHandle, director: &Member) -> Result<(), String> {
    let digests = tokio::task::spawn_blocking(sample_established_connections)
        .await
        .map_err(|error| error.to_string())?
        .map_err(|error| format!("cannot read the holder's connections: {}", chain(&error)))?;
    let sample_len = digests.len();
    let mut peer = fleet.channels.peer_client(director);
    let response = match timeout(COMPARE_TIMEOUT, peer.compare(CompareRequest { digests })).await {
        Ok(Ok(response)) => response.into_inner(),
        Ok(Err(status)) => {
            return Err(format!(
                "cannot check whether IPVS connections are synced to it: {}",
                one_line(&status)
            ));
        }
        Err(_) => return Err("cannot compare its connections: request timed out".to_owned()),
    };
    if !response.receiving {
        return Err("its IPVS sync daemon is not running".to_owned());
    }
    core::check_sync_ratio(usize::try_from(response.known).unwrap_or(usize::MAX), sample_len)
}

/// Returns the digests of a sample of the established connections, which a failover would break. Blocking.
fn sample_established_connections() -> Result<Vec<u64>, KernelError> {
    let mut sample = Sample::default();
    for connection in Connections::open()? {
        let connection = connection?;
        if connection.state == "ESTABLISHED" {
            let (client, address) = (connection.client, connection.virtual_address);
            sample.insert(core::digest(&connection.protocol, client, address));
        }
    }
    Ok(sample.digests())
}

/// Handles a `Compare` request: counts how many of the given connections this node's IPVS has.
///
/// # Errors
///
/// If the kernel has no IPVS, or the query fails.
pub(crate) async fn handle_compare_request(
    digests: BTreeSet<u64>,
) -> Result<CompareResponse, KernelError> {
    let daemons = Ipvs::open().await?.daemons().await?;
    let receiving = daemons.iter().any(|daemon| daemon.role == SyncRole::Backup);
    let known = tokio::task::spawn_blocking(move || count_connections_in_local_ipvs(digests)).await;
    let known = known.unwrap_or_else(|error| {
        tracing::error!(%error, "comparing connections panicked");
        Ok(0)
    })?;
    Ok(CompareResponse { known: u32::try_from(known).unwrap_or(u32::MAX), receiving })
}

fn count_connections_in_local_ipvs(mut digests: BTreeSet<u64>) -> Result<usize, KernelError> {
    let requested_count = digests.len();
    for connection in Connections::open()? {
        let connection = connection?;
        let (client, address) = (connection.client, connection.virtual_address);
        digests.remove(&core::digest(&connection.protocol, client, address));
    }
    Ok(requested_count - digests.len())
}

/// Builds the failback status that `lvsctl status` shows for a wait condition.
fn waiting_status(to: &str, until: &Until) -> FailbackStatus {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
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
