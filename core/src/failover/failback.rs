//! Failback: decides when the VIPs move back to a director that is preferred to the holder.
//!
//! Inputs: the holder's polls of the preferred directors, the results of its moves, and manual moves. Output: whether
//! to move, or what to wait for. The holder decides alone, from observations in its current tenure. Only the backoff
//! after failed failbacks outlives a tenure.
//!
//! A manual move is not undone: until the holder changes, a director is a failback target only after it has been
//! ineligible, has restarted, or has not responded for [`MAX_POLL_GAP`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use crate::lease::wire::fleet_hash;
use crate::model::{Failback, NodeId};
use crate::time::Mono;

/// Nominal interval at which the holder polls the preferred directors.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum time between two polls for a director to count as continuously eligible.
pub(crate) const MAX_POLL_GAP: Duration = Duration::from_secs(5);
/// A failback counts as failed if the VIPs return to the same holder within this time.
pub(crate) const FLAP_WINDOW: Duration = Duration::from_mins(1);
/// Backoff after the first failed failback. Doubles after each further failure.
pub(crate) const FIRST_PAUSE: Duration = Duration::from_secs(10);
/// Maximum backoff after failed failbacks.
pub(crate) const LONGEST_PAUSE: Duration = Duration::from_secs(640);
/// Time after an operator's move is announced within which this node must get the VIPs for the move to count as manual.
pub(crate) const MANUAL_MOVE_TIMEOUT: Duration = Duration::from_secs(20);

/// The result of polling one preferred director.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    pub node: NodeId,
    /// Incarnation of the director's agent, or 0 if it did not respond. A restart interrupts its eligibility.
    pub run: u64,
    /// `Ok` if the director could hold the VIPs now, or the reason why it cannot.
    pub fit: Result<(), String>,
}

/// The next failback action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Keep the VIPs, because failback is off or no director is preferred.
    Stay,
    /// A failback is pending, but a condition is not met yet.
    Wait(Waiting),
    /// Compare connection tables with this director, and report the result to [`Machine::on_sync_checked`].
    Compare(NodeId),
    /// Move the VIPs to this director, and then call [`Machine::record_move`] or [`Machine::record_failure`].
    Move(NodeId),
}

/// A pending failback and the condition that it waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiting {
    /// The target director.
    pub to: NodeId,
    pub until: Until,
}

/// The condition that a pending failback waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Until {
    /// The target is ineligible for this reason.
    Fit(String),
    /// The target must stay eligible for this much longer.
    Proven(Duration),
    /// The target has not synchronized enough of the holder's connections.
    Synchronised(String),
    /// An operator moved the VIPs here while the target was eligible. They stay until the target has been ineligible,
    /// or an operator moves them again.
    Operator,
    /// A failback to the target has failed. It is retried after this backoff.
    Pause(Duration),
}

/// The poll history of one preferred director.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Candidate {
    /// The incarnation in the director's last response, or 0 if there was none.
    agent_incarnation: u64,
    /// Time of the first of the consecutive polls without a response.
    silent_since: Option<Mono>,
    /// Start time and number of the consecutive polls that found the director eligible.
    eligible_streak: Option<(Mono, u32)>,
    polled_at: Mono,
}

impl Candidate {
    /// Returns the history after one more poll, and whether that poll shows that the director was down or ineligible.
    fn after_poll(self, now: Mono, observation: &Observation) -> (Self, bool) {
        let is_known = self.agent_incarnation != 0;
        if observation.run == 0 && observation.fit.is_err() {
            // A busy machine misses single polls. Without a known incarnation, a missed poll may hide a restart.
            let since = self.silent_since.unwrap_or(now);
            let silent =
                Self { silent_since: Some(since), eligible_streak: None, polled_at: now, ..self };
            return (silent, !is_known || now.since(since) >= MAX_POLL_GAP);
        }
        let is_same_run = self.agent_incarnation == observation.run;
        let is_continuous = is_same_run && now.since(self.polled_at) <= MAX_POLL_GAP;
        let (since, polls) = self.eligible_streak.filter(|_| is_continuous).unwrap_or((now, 0));
        let candidate = Self {
            agent_incarnation: observation.run,
            silent_since: None,
            eligible_streak: observation.fit.is_ok().then_some((since, polls.saturating_add(1))),
            polled_at: now,
        };
        (candidate, observation.fit.is_err() || (is_known && !is_same_run))
    }
}

/// Backoff state after failed failbacks to one director.
#[derive(Clone, Debug, PartialEq, Eq)]
struct FailedAttempts {
    backoff: Duration,
    retry_at: Mono,
}

/// The failback state machine of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Machine {
    current_tenure: Option<u64>,
    /// When a manual move to this node was announced, while it was not the holder.
    manual_move_announced_at: Option<Mono>,
    /// Whether an operator requested the current tenure.
    is_manual_tenure: bool,
    /// Preferred directors that were ineligible or restarted after a manual move, which re-enables failback to them.
    reenabled_targets: BTreeSet<NodeId>,
    preferred_directors: BTreeMap<NodeId, Candidate>,
    failed_attempts: BTreeMap<NodeId, FailedAttempts>,
    /// Target and time of the last successful move, kept until it is clear whether the move lasted.
    last_move: Option<(NodeId, Mono)>,
}

impl Machine {
    /// Records that an operator moved, or is about to move, the VIPs to this node, which suspends failback.
    pub fn announce_manual_move(&mut self, now: Mono) {
        match self.current_tenure {
            Some(_) => self.mark_manual_tenure(),
            None => self.manual_move_announced_at = Some(now),
        }
    }

    /// Resets the per-tenure state when this node is not the holder.
    pub fn released(&mut self) {
        self.current_tenure = None;
        self.is_manual_tenure = false;
        self.reenabled_targets.clear();
        self.preferred_directors.clear();
    }

    /// Processes one poll by the holder and returns the next action. `observations` covers the directors that are
    /// preferred to this node, the most preferred first. `sync_enabled` is whether an IPVS sync daemon runs, so that
    /// connections can be compared.
    pub fn decide(
        &mut self,
        now: Mono,
        policy: Failback,
        tenure: u64,
        observations: &[Observation],
        sync_enabled: bool,
    ) -> Verdict {
        if self.current_tenure != Some(tenure) {
            self.begin_tenure(now, tenure);
        }
        self.record_observations(now, observations);
        if policy == Failback::Never {
            return Verdict::Stay;
        }
        // Pick the first eligible director without a backoff. Wait for it even if a less preferred one is ready sooner,
        // so that the VIPs move only once.
        let is_available = |observation: &&Observation| {
            observation.fit.is_ok() && self.remaining_backoff(now, observation.node).is_none()
        };
        let Some(observation) = observations.iter().find(is_available).or(observations.first())
        else {
            return Verdict::Stay;
        };
        let to = observation.node;
        if let Err(reason) = &observation.fit {
            return wait_verdict(to, Until::Fit(reason.clone()));
        }
        if self.is_manual_tenure && !self.reenabled_targets.contains(&to) {
            return wait_verdict(to, Until::Operator);
        }
        if let Some(backoff) = self.remaining_backoff(now, to) {
            return wait_verdict(to, Until::Pause(backoff));
        }
        let streak = self.preferred_directors.get(&to).and_then(|it| it.eligible_streak);
        let (eligible_since, polls) = streak.unwrap_or((now, 1));
        match policy {
            Failback::Never => Verdict::Stay,
            Failback::Immediate if polls < 2 => wait_verdict(to, Until::Proven(POLL_INTERVAL)),
            Failback::Immediate => Verdict::Move(to),
            Failback::Delayed(delay) => {
                let remaining = delay.saturating_sub(now.since(eligible_since));
                if !remaining.is_zero() {
                    wait_verdict(to, Until::Proven(remaining))
                } else if sync_enabled {
                    Verdict::Compare(to)
                } else {
                    Verdict::Move(to)
                }
            }
        }
    }

    /// Returns the next action after a comparison of connection tables. An `Err` gives the reason not to move.
    #[must_use]
    pub fn on_sync_checked(&self, to: NodeId, outcome: Result<(), String>) -> Verdict {
        match outcome {
            Ok(()) => Verdict::Move(to),
            Err(reason) => wait_verdict(to, Until::Synchronised(reason)),
        }
    }

    /// Records that the VIPs were moved to `to`.
    pub fn record_move(&mut self, to: NodeId, now: Mono) {
        self.last_move = Some((to, now));
    }

    /// Records that a failback to `to` failed, and doubles its backoff.
    pub fn record_failure(&mut self, to: NodeId, now: Mono) {
        let backoff = match self.failed_attempts.get(&to) {
            Some(previous) => (previous.backoff * 2).min(LONGEST_PAUSE),
            None => FIRST_PAUSE,
        };
        self.failed_attempts.insert(to, FailedAttempts { backoff, retry_at: now.after(backoff) });
        // Polls from before the failed attempt no longer count.
        self.preferred_directors.remove(&to);
    }

    fn begin_tenure(&mut self, now: Mono, tenure: u64) {
        self.released();
        self.current_tenure = Some(tenure);
        let announced_at = self.manual_move_announced_at.take();
        if announced_at.is_some_and(|at| now.since(at) <= MANUAL_MOVE_TIMEOUT) {
            self.mark_manual_tenure();
        }
        if let Some((to, at)) = self.last_move.take() {
            // An operator who undoes a failback does not make it a failure.
            if now.since(at) <= FLAP_WINDOW && !self.is_manual_tenure {
                self.record_failure(to, now);
            } else if now.since(at) > FLAP_WINDOW {
                self.failed_attempts.remove(&to);
            }
        }
    }

    fn mark_manual_tenure(&mut self) {
        self.is_manual_tenure = true;
        self.reenabled_targets.clear();
    }

    fn record_observations(&mut self, now: Mono, observations: &[Observation]) {
        self.preferred_directors
            .retain(|node, _| observations.iter().any(|observation| observation.node == *node));
        for observation in observations {
            let previous = self.preferred_directors.remove(&observation.node).unwrap_or_default();
            let (candidate, was_down) = previous.after_poll(now, observation);
            if was_down {
                self.reenabled_targets.insert(observation.node);
            }
            self.preferred_directors.insert(observation.node, candidate);
        }
    }

    fn remaining_backoff(&self, now: Mono, node: NodeId) -> Option<Duration> {
        let remaining = self.failed_attempts.get(&node)?.retry_at.remaining(now);
        (!remaining.is_zero()).then_some(remaining)
    }
}

/// Maximum number of connections that two directors compare. Those with the lowest digests are sampled.
pub const SAMPLE: usize = 1024;

/// A sample of the holder's connections, built while the connection table is read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sample(BTreeSet<u64>);

impl Sample {
    /// Adds a connection's digest. Keeping the lowest digests makes the sample independent of order and duplicates, so
    /// directors with the same connections draw the same sample.
    pub fn insert(&mut self, digest: u64) {
        self.0.insert(digest);
        if self.0.len() > SAMPLE {
            self.0.pop_last();
        }
    }

    /// Returns the sampled digests in ascending order.
    #[must_use]
    pub fn digests(&self) -> Vec<u64> {
        self.0.iter().copied().collect()
    }
}

/// Returns the hash that identifies a connection in a comparison. It is the same on every director and in every
/// version.
#[must_use]
pub fn digest(protocol: &str, client: SocketAddr, virtual_address: SocketAddr) -> u64 {
    fleet_hash(&format!("{protocol} {client} {virtual_address}"))
}

/// Checks that a director has at least 95 % of the holder's `sampled` established connections. The sync daemon sends a
/// connection from its third packet on, up to two seconds late, so a few short-lived ones are always missing.
///
/// # Errors
///
/// A message with both counts, if too few connections are synchronized.
pub fn check_sync_ratio(synced: usize, sampled: usize) -> Result<(), String> {
    if synced * 20 >= sampled * 19 {
        return Ok(());
    }
    let total = if sampled == SAMPLE { format!("{sampled} sampled") } else { sampled.to_string() };
    Err(format!("it has synchronized {synced} of {total} established connections, and needs 95 %"))
}

/// Like [`check_sync_ratio`], from each service's number of active connections. A service that the standby lacks does
/// not count: a standby that is also a real server has the connections, but no counters.
///
/// # Errors
///
/// As [`check_sync_ratio`].
pub fn check_sync_counters(
    holder: &BTreeMap<String, u64>,
    standby: &BTreeMap<String, u64>,
) -> Result<(), String> {
    let pairs = holder.iter().filter_map(|(service, own)| Some((*own, *standby.get(service)?)));
    let synced: u64 = pairs.clone().map(|(own, other)| own.min(other)).sum();
    let total: u64 = pairs.map(|(own, _)| own).sum();
    let narrow = |count: u64| usize::try_from(count).unwrap_or_default();
    check_sync_ratio(narrow(synced), narrow(total))
}

/// Whether [`check_sync_counters`] would skip one of the holder's services. Even one without active connections counts:
/// a connection that the holder has taken over is not in its counters while it is idle.
#[must_use]
pub fn lacks_sync_counters(
    holder: &BTreeMap<String, u64>,
    standby: &BTreeMap<String, u64>,
) -> bool {
    holder.keys().any(|service| !standby.contains_key(service))
}

fn wait_verdict(to: NodeId, until: Until) -> Verdict {
    Verdict::Wait(Waiting { to, until })
}

#[cfg(test)]
mod tests;
