//! Where a director that does not lead finds something else of real servers than the fleet knows: it may be cut off from them, or the leader may.
//!
//! *In*: probes of its own, of [`ProbeScheduler::sparse`]. *Out*: an [`HealthView`], once the leader has had the time to find the same.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use super::scheduler::ProbeScheduler;
use crate::command::Command;
use crate::health::Unhealthy;
use crate::time::Mono;

/// How one director's health checks differ from the leader's. A real server in several pools counts once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthView {
    /// Those that it probes.
    pub probed: usize,
    /// Those that are up for the fleet, and not for this director.
    pub missed: Differing,
    /// Those that are down for the fleet, and up for this director.
    pub reached: Differing,
}

/// Real servers of which a director finds something else.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Differing {
    /// How many.
    pub count: usize,
    /// The first of them, and why it is down: `192.0.2.3:80: refused`; empty if there is none.
    pub first: String,
}

/// Since when each result has differed from the leader's.
#[derive(Debug, Default)]
pub struct HealthViewTracker(BTreeMap<(String, SocketAddr), Mono>);

impl HealthViewTracker {
    /// What differs now, and has for so long that the leader must have noticed if it were so for it, too.
    pub fn look(&mut self, rounds: &ProbeScheduler, now: Mono) -> HealthView {
        let mut before = std::mem::take(&mut self.0);
        let (mut missed, mut reached) = (BTreeMap::new(), BTreeMap::new());
        for (pool, at, found) in rounds.differing() {
            let key = (pool.to_owned(), at);
            let since = before.remove(&key).unwrap_or(now);
            self.0.insert(key, since);
            if !self.has_lasted(rounds, pool, at, now) {
                continue;
            }
            match found {
                Ok(known) => reached.entry(at).or_insert(known),
                Err(fault) => missed.entry(at).or_insert(fault),
            };
        }
        let differing = |of: BTreeMap<SocketAddr, &Unhealthy>| Differing {
            count: of.len(),
            first: of
                .first_key_value()
                .map_or_else(String::new, |(at, why)| format!("{at}: {why}")),
        };
        let probed = rounds.real_servers().collect::<BTreeSet<SocketAddr>>().len();
        HealthView { probed, missed: differing(missed), reached: differing(reached) }
    }

    /// Whether that real server has differed for so long.
    pub(super) fn has_lasted(
        &self,
        rounds: &ProbeScheduler,
        pool: &str,
        at: SocketAddr,
        now: Mono,
    ) -> bool {
        let since = self.0.get(&(pool.to_owned(), at));
        since.is_some_and(|since| now.since(*since) >= rounds.patience(pool))
    }
}

impl HealthView {
    /// Compares with the holder's results instead of the log's, which lacks these commands of the holder.
    pub fn discount(&mut self, uncommitted: &[Command]) {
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

    /// What differs, in one line about that director; nothing if it finds what the fleet knows.
    #[must_use]
    pub fn told(&self) -> Option<String> {
        let Self { probed, missed, reached } = self;
        let part = |differing: &Differing, verb: &str, others: &str| {
            let Differing { count, first } = differing;
            (*count > 0).then(|| {
                format!("{verb} {count} of {probed} real servers that {others}, such as {first}")
            })
        };
        let missed = part(missed, "does not reach", "another director reaches");
        let reached = part(reached, "reaches", "the leader does not reach");
        let parts: Vec<String> = missed.into_iter().chain(reached).collect();
        (!parts.is_empty()).then(|| parts.join("; "))
    }

    /// Whether the director that has it is cut off from half of the real servers or more that others reach.
    #[must_use]
    pub const fn is_cut_off(&self) -> bool {
        self.missed.count > 0 && self.missed.count * 2 >= self.probed
    }

    /// Whether the leader is cut off from half of the real servers or more, and the director that has this opinion is better off.
    #[must_use]
    pub const fn finds_leader_cut_off(&self) -> bool {
        self.reached.count > self.missed.count && self.reached.count * 2 >= self.probed
    }
}
