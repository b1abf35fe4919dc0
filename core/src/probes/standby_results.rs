//! Compares a standby's health results with the replicated state. A difference suggests that the standby or the leader
//! is cut off from the real servers.
//!
//! The input is the standby's probes, from [`ProbeScheduler::for_standby`]. The output is a [`HealthView`] of the
//! differences that the leader has had time to detect.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use super::scheduler::{Disagreement, ProbeScheduler};
use crate::command::Command;
use crate::health::Unhealthy;
use crate::time::Mono;

/// How one director's health checks differ from the leader's. A real server in several pools counts once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthView {
    /// Number of real servers that this director probes.
    pub probed: usize,
    /// Real servers that are up in the replicated state but down for this director.
    pub missed: Differing,
    /// Real servers that are down in the replicated state but up for this director.
    pub reached: Differing,
}

/// Summary of the real servers for which a director's results differ from the leader's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Differing {
    pub count: usize,
    /// The first such server and its failure reason, as in `192.0.2.3:80: refused`. Empty if `count` is 0.
    pub first: String,
}

/// Tracks since when each real server's local result has differed from the leader's.
#[derive(Debug, Default)]
pub struct HealthViewTracker(BTreeMap<(String, SocketAddr), Mono>);

impl HealthViewTracker {
    /// Updates the tracker, and returns the differences that have lasted long enough for the leader to detect the same
    /// change.
    pub fn update(&mut self, scheduler: &ProbeScheduler, now: Mono) -> HealthView {
        let mut previous = std::mem::take(&mut self.0);
        for (pool, address, _) in scheduler.disagreements() {
            let key = (pool.to_owned(), address);
            let since = previous.remove(&key).unwrap_or(now);
            self.0.insert(key, since);
        }
        self.view_of_pools(scheduler, now, |_| true)
    }

    /// Returns the lasting differences in the pools that `includes` accepts.
    pub(super) fn view_of_pools(
        &self,
        scheduler: &ProbeScheduler,
        now: Mono,
        includes: impl Fn(&str) -> bool,
    ) -> HealthView {
        let (mut missed, mut reached) = (BTreeMap::new(), BTreeMap::new());
        for (pool, address, disagreement) in scheduler.disagreements() {
            if !includes(pool) || !self.is_disagreement_persistent(scheduler, pool, address, now) {
                continue;
            }
            match disagreement {
                Disagreement::UpLocally { replicated_fault } => {
                    reached.entry(address).or_insert(replicated_fault)
                }
                Disagreement::DownLocally { local_fault } => {
                    missed.entry(address).or_insert(local_fault)
                }
            };
        }
        let summarize = |servers: BTreeMap<SocketAddr, &Unhealthy>| Differing {
            count: servers.len(),
            first: servers
                .first_key_value()
                .map_or_default(|(address, reason)| format!("{address}: {reason}")),
        };
        let servers = scheduler.servers.keys().filter(|(pool, _)| includes(pool));
        let probed = servers.map(|(_, address)| address).collect::<BTreeSet<_>>().len();
        HealthView { probed, missed: summarize(missed), reached: summarize(reached) }
    }

    /// Whether the real server's result has differed for longer than the leader needs to detect a change.
    pub(super) fn is_disagreement_persistent(
        &self,
        scheduler: &ProbeScheduler,
        pool: &str,
        address: SocketAddr,
        now: Mono,
    ) -> bool {
        let since = self.0.get(&(pool.to_owned(), address));
        since.is_some_and(|since| now.since(*since) >= scheduler.max_leader_detection_lag(pool))
    }
}

impl HealthView {
    /// Removes the differences that the holder's uncommitted health changes explain, because the log does not have
    /// those changes yet.
    pub fn subtract_uncommitted_changes(&mut self, uncommitted: &[Command]) {
        let changes = uncommitted.iter().flat_map(|command| {
            if let Command::Health(changes) = command { changes.as_slice() } else { &[] }
        });
        let changes: BTreeSet<(SocketAddr, bool)> =
            changes.map(|change| (change.real_server, change.fault.is_some())).collect();
        for (_, down) in changes {
            let differing = if down { &mut self.missed } else { &mut self.reached };
            differing.count = differing.count.saturating_sub(1);
        }
    }

    /// Describes the differences in one line whose subject is the director. Returns `None` if there are none.
    #[must_use]
    pub fn describe(&self) -> Option<String> {
        let Self { probed, missed, reached } = self;
        let describe_part = |differing: &Differing, verb: &str, others: &str| {
            let Differing { count, first } = differing;
            (*count > 0).then(|| {
                format!("{verb} {count} of {probed} real servers that {others}, such as {first}")
            })
        };
        let missed = describe_part(missed, "does not reach", "another director reaches");
        let reached = describe_part(reached, "reaches", "the leader does not reach");
        let parts: Vec<String> = missed.into_iter().chain(reached).collect();
        (!parts.is_empty()).then(|| parts.join("; "))
    }

    /// Whether half or more of the real servers are down for this director but up in the replicated state.
    #[must_use]
    pub const fn is_cut_off(&self) -> bool {
        self.missed.count > 0 && self.missed.count * 2 >= self.probed
    }

    /// Whether the leader is cut off from at least half of the real servers, and this director reaches more of them.
    #[must_use]
    pub const fn finds_leader_cut_off(&self) -> bool {
        self.reached.count > self.missed.count && self.reached.count * 2 >= self.probed
    }
}
