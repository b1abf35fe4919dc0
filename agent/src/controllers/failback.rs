//! Moves the VIPs back to a preferred director, as `fleet.failback` says. Runs on the holder.
//!
//! *In*: the tenure, the applied state, and the status of the preferred directors. *Out*: planned moves, and what the next one waits for.
//! [`lvsmesh_core::failback`] decides; this file asks the directors, compares connections and starts the move.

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
use lvsmesh_proto::internal::v1::{CompareRequest, CompareResponse, SelfResponse};
use lvsmesh_proto::v1::FailbackStatus;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

use super::vip_handover::Handover;
use super::vip_handover::{self, Trigger};
use crate::fleet::handle::FleetHandle;
use crate::lease::Tenure;
use crate::transport::channels::one_line;

/// A move that takes longer has failed.
const MOVE: Duration = Duration::from_secs(10);
/// Between two comparisons: each reads every connection of two nodes.
const COMPARE: Duration = Duration::from_secs(5);
/// A node with millions of connections needs a second or two to read them.
const COMPARISON: Duration = Duration::from_secs(20);

/// Runs until `shutdown` is cancelled.
pub async fn run(handover: Handover, shutdown: CancellationToken) {
    shutdown.run_until_cancelled(watch_over(&handover)).await;
    handover.failback.show(None);
}

async fn watch_over(handover: &Handover) {
    let mut wishes = handover.failback.wishes();
    let mut tenure = handover.fleet.lease.tenure.clone();
    let mut looks = interval(POLL_INTERVAL);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut guide = FailbackController::default();
    let mut heard = 0;
    loop {
        tokio::select! {
            biased;
            changed = wishes.changed() => if changed.is_err() { return },
            changed = tenure.changed() => if changed.is_err() { return },
            _ = looks.tick() => {}
        }
        // First, because the wish may be about the tenure that is looked at next.
        let wished = *wishes.borrow_and_update();
        if wished > heard {
            heard = wished;
            guide.machine.announce_manual_move(raw_now());
        }
        guide.turn(handover).await;
    }
}

/// State that is kept between two evaluations.
#[derive(Debug, Default)]
struct FailbackController {
    machine: Machine,
    /// When connections were last compared, with whom, and the outcome.
    compared: Option<(Instant, Member, Result<(), String>)>,
}

impl FailbackController {
    async fn turn(&mut self, handover: &Handover) {
        // Without a quorum nothing can be moved, and what is seen meanwhile must not count towards a move.
        let unleased = handover.fleet.lease.outlook.borrow().unleased.is_some();
        let tenure = Some(*handover.fleet.lease.tenure.borrow()).filter(|_| !unleased);
        let Some(Tenure::Holding { epoch }) = tenure else {
            self.machine.released();
            self.compared = None;
            handover.failback.show(None);
            return;
        };
        let state = handover.fleet.raft.state.borrow().state.clone();
        let policy = state.document().fleet.failback;
        let preferred: Vec<Member> = match policy {
            // Nobody needs to be asked.
            Failback::Never => vec![],
            Failback::Delayed(_) | Failback::Immediate => {
                kernel_planner::preferred(&state, handover.fleet.identity.id)
                    .into_iter()
                    .cloned()
                    .collect()
            }
        };
        let commit = handover.fleet.raft.status.borrow().commit;
        let answers =
            join_all(preferred.iter().map(|member| vip_handover::fit(&handover.fleet, member)))
                .await;
        let seen: Vec<Seen> = preferred
            .into_iter()
            .zip(answers)
            .map(|(member, answer)| Seen { member, answer })
            .collect();
        let sights: Vec<Observation> =
            seen.iter().map(|seen| seen.sight(&handover.fleet)).collect();
        let synchronised = state.document().fleet.ipvs.sync.is_some();
        let now = raw_now();
        let verdict = self.machine.decide(now, policy, epoch, &sights, synchronised);
        let of = |id| seen.iter().find(|seen| seen.member.id == id);
        let verdict = match verdict {
            Verdict::Move(to) | Verdict::Compare(to) => {
                match of(to).map(|seen| seen.behind(&handover.fleet, &state, commit)) {
                    Some(Some(reason)) => Verdict::Wait(Waiting { to, until: Until::Fit(reason) }),
                    Some(None) | None => verdict,
                }
            }
            Verdict::Stay | Verdict::Wait(_) => verdict,
        };
        let verdict = match verdict {
            Verdict::Compare(to) => match of(to) {
                Some(seen) => {
                    let outcome = self.compare(&handover.fleet, &seen.member).await;
                    self.machine.on_sync_checked(to, outcome)
                }
                None => Verdict::Stay,
            },
            Verdict::Stay | Verdict::Wait(_) | Verdict::Move(_) => verdict,
        };
        match verdict {
            Verdict::Move(to) => {
                if let Some(seen) = of(to) {
                    self.give(handover, &seen.member).await;
                }
            }
            Verdict::Wait(waiting) => {
                let status = of(waiting.to).map(|seen| status(&seen.member.name, &waiting.until));
                handover.failback.show(status);
            }
            Verdict::Stay | Verdict::Compare(_) => handover.failback.show(None),
        }
    }

    async fn give(&mut self, handover: &Handover, to: &Member) {
        let name = &to.name;
        tracing::info!(to = name, "starting failback to the preferred director");
        let moving =
            FailbackStatus { to: name.clone(), waits_for: "move".into(), ..Default::default() };
        handover.failback.show(Some(moving));
        match vip_handover::to(handover, name, Instant::now() + MOVE, Trigger::Failback).await {
            Ok(moved) => {
                tracing::info!(to = name, epoch = moved.epoch, "failback complete");
                self.machine.record_move(to.id, raw_now());
            }
            Err(error) => {
                tracing::warn!(to = name, error = chain(&error), "failback failed");
                self.machine.record_failure(to.id, raw_now());
            }
        }
        handover.failback.show(None);
    }

    /// Compares connections, or returns the outcome of a moment ago.
    async fn compare(&mut self, fleet: &FleetHandle, with: &Member) -> Result<(), String> {
        if let Some((at, member, outcome)) = &self.compared
            && member.id == with.id
            && at.elapsed() < COMPARE
        {
            return outcome.clone();
        }
        let outcome = knows(fleet, with).await;
        self.compared = Some((Instant::now(), with.clone(), outcome.clone()));
        outcome
    }
}

/// A preferred director, and its status or the reason why it cannot hold.
struct Seen {
    member: Member,
    answer: Result<SelfResponse, String>,
}

impl Seen {
    fn sight(&self, fleet: &FleetHandle) -> Observation {
        Observation {
            node: self.member.id,
            run: self.answer.as_ref().map_or(0, |answer| answer.incarnation),
            fit: self
                .answer
                .as_ref()
                .map_err(Clone::clone)
                .and_then(|answer| vip_handover::sound(fleet, answer)),
        }
    }

    /// What it lacks for a move at this moment. That does not restart its waiting time: each change of the desired state makes it lag for a moment.
    fn behind(&self, fleet: &FleetHandle, state: &State, commit: u64) -> Option<String> {
        let matched = fleet.raft.status.borrow().matched.get(&self.member.id).copied();
        if matched.is_none_or(|matched| matched < commit) {
            return Some(format!("its Raft log has not caught up to entry {commit}"));
        }
        let revision = state.revision();
        let said = self.answer.as_ref().ok().and_then(|answer| answer.status.as_ref());
        let converged = said.is_some_and(|said| said.converged && said.revision >= revision);
        (!converged).then(|| format!("it has not applied revision {revision} to its kernel"))
    }
}

/// Whether that director has this node's connections, so that a move breaks none.
async fn knows(fleet: &FleetHandle, with: &Member) -> Result<(), String> {
    let digests = tokio::task::spawn_blocking(established)
        .await
        .map_err(|error| error.to_string())?
        .map_err(|error| format!("cannot read the holder's connections: {}", chain(&error)))?;
    let asked = digests.len();
    let mut peer = fleet.channels.peer_client(with);
    let answer = match timeout(COMPARISON, peer.compare(CompareRequest { digests })).await {
        Ok(Ok(answer)) => answer.into_inner(),
        Ok(Err(status)) => {
            return Err(format!(
                "cannot check whether IPVS connections are synced to it: {}",
                one_line(&status)
            ));
        }
        Err(_) => return Err("cannot compare its connections: request timed out".to_owned()),
    };
    if !answer.receiving {
        return Err("its IPVS sync daemon is not running".to_owned());
    }
    core::check_sync_ratio(usize::try_from(answer.known).unwrap_or(usize::MAX), asked)
}

/// A sample of the connections that a failover would break. Blocks.
fn established() -> Result<Vec<u64>, KernelError> {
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

/// How many of these connections this node's IPVS knows.
///
/// # Errors
///
/// If the kernel has no IPVS, or does not say.
pub(crate) async fn compare(digests: BTreeSet<u64>) -> Result<CompareResponse, KernelError> {
    let daemons = Ipvs::open().await?.daemons().await?;
    let receiving = daemons.iter().any(|daemon| daemon.role == SyncRole::Backup);
    let known = tokio::task::spawn_blocking(move || known(digests)).await;
    let known = known.unwrap_or_else(|error| {
        tracing::error!(%error, "comparing connections panicked");
        Ok(0)
    })?;
    Ok(CompareResponse { known: u32::try_from(known).unwrap_or(u32::MAX), receiving })
}

fn known(mut digests: BTreeSet<u64>) -> Result<usize, KernelError> {
    let asked = digests.len();
    for connection in Connections::open()? {
        let connection = connection?;
        let (client, address) = (connection.client, connection.virtual_address);
        digests.remove(&core::digest(&connection.protocol, client, address));
    }
    Ok(asked - digests.len())
}

/// What is waited for, as `lvsctl status` shows it.
fn status(to: &str, until: &Until) -> FailbackStatus {
    let millis = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    let (word, remaining_ms, reason) = match until {
        Until::Fit(reason) => ("fit", 0, reason.as_str()),
        Until::Proven(left) => ("time", millis(*left), ""),
        Until::Synchronised(reason) => ("connections", 0, reason.as_str()),
        Until::Operator => ("operator", 0, ""),
        Until::Pause(left) => ("pause", millis(*left), ""),
    };
    FailbackStatus {
        to: to.to_owned(),
        waits_for: word.to_owned(),
        remaining_ms,
        reason: reason.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_waited_for_has_a_word_and_what_belongs_to_it() {
        let secs = Duration::from_secs;
        #[rustfmt::skip]
        let cases = [
            (Until::Fit("no carrier".into()),           ("fit", 0, "no carrier")),
            (Until::Proven(secs(42)),                   ("time", 42_000, "")),
            (Until::Synchronised("3 of 9".into()),      ("connections", 0, "3 of 9")),
            (Until::Operator,                           ("operator", 0, "")),
            (Until::Pause(secs(10)),                    ("pause", 10_000, "")),
        ];
        for (until, (word, remaining_ms, reason)) in cases {
            let said = status("lvs-1", &until);
            let expected = FailbackStatus {
                to: "lvs-1".into(),
                waits_for: word.into(),
                remaining_ms,
                reason: reason.into(),
            };
            assert_eq!(said, expected, "{until:?}");
        }
    }
}
