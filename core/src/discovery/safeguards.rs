//! Safeguards that protect a pool from abrupt changes in discovery results.
//!
//! A result with less than half of the pool is held back, removed real servers are drained, and flapping ones are
//! damped. Only the leader keeps this state. A new leader starts from the replicated state, in which a draining real
//! server has weight 0.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use super::merge_discovery_result;
use crate::command::{Discovered, SourceStatus};
use crate::model::{Guard, RealServer, text};
use crate::time::Mono;

/// Minimum drain time, so that weight 0 reaches every kernel and the last new connections show in its counters.
const MIN_DRAIN_TIME: Duration = Duration::from_secs(2);

/// Interval for re-evaluating draining and flapping real servers.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A real server is flapping if it disappears this many times within [`FLAP_WINDOW`] plus [`STABLE_PERIOD`].
const FLAP_THRESHOLD: usize = 3;

/// How long a disappearance is remembered, in addition to [`STABLE_PERIOD`].
const FLAP_WINDOW: Duration = Duration::from_secs(60);

/// How long a flapping real server must be present before it gets new connections.
const STABLE_PERIOD: Duration = Duration::from_secs(30);

/// Filters one pool's discovery results: delays a sudden shrink, drains removed real servers and damps flapping.
#[derive(Clone, Debug)]
pub struct Safeguards {
    settings: Guard,
    /// When the source began to return less than half of the pool.
    below_half_since: Option<Mono>,
    /// Real servers that the source no longer returns, with the time they disappeared.
    draining_since: BTreeMap<SocketAddr, Mono>,
    flap_records: BTreeMap<SocketAddr, FlapRecord>,
}

/// A real server that recently disappeared from the source.
#[derive(Clone, Debug, Default)]
struct FlapRecord {
    /// Oldest first, at most [`FLAP_THRESHOLD`] entries.
    disappeared_at: Vec<Mono>,
    present_since: Option<Mono>,
}

/// A discovery result after the safeguards were applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SafeguardedResult {
    /// The pool's new state, to be replicated if it changed.
    pub discovered: Discovered,
    /// When to re-evaluate the same result, because the outcome may change with time.
    pub again: Option<Mono>,
    /// Flapping real servers, which get no new connections for now.
    pub restless: Vec<SocketAddr>,
}

impl Safeguards {
    #[must_use]
    pub const fn new(settings: Guard) -> Self {
        Self {
            settings,
            below_half_since: None,
            draining_since: BTreeMap::new(),
            flap_records: BTreeMap::new(),
        }
    }

    /// Returns whether any real server is draining. Only then does [`Self::apply`] need connection counts.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        !self.draining_since.is_empty()
    }

    /// Applies the safeguards to a new or repeated discovery result. `last` is the replicated state. `in_use` has the
    /// real servers with open connections, or is `None` if unknown.
    #[must_use]
    pub fn apply(
        &mut self,
        pool: &str,
        result: Result<Vec<RealServer>, String>,
        last: Option<&Discovered>,
        in_use: Option<&BTreeSet<SocketAddr>>,
        now: Mono,
    ) -> SafeguardedResult {
        let previous: Vec<RealServer> =
            last.map(|last| last.real_servers.clone()).unwrap_or_default();
        let mut next = merge_discovery_result(pool, result, last);
        let mut reevaluate_at = None;
        let mut reevaluate_by =
            |at: Mono| reevaluate_at = Some(reevaluate_at.map_or(at, |other: Mono| other.min(at)));
        let mut flapping = Vec::new();
        if next.status == SourceStatus::Synced {
            let listed: BTreeSet<SocketAddr> =
                next.real_servers.iter().map(RealServer::socket_addr).collect();
            // Do not count real servers that are already draining: unlisted, with weight 0.
            let is_active =
                |server: &&RealServer| server.weight > 0 || listed.contains(&server.socket_addr());
            let previous_count = previous.iter().filter(is_active).count();
            if let Some(until) = self.hold_back_until(listed.len(), previous_count, now) {
                reevaluate_by(until);
                next.status = SourceStatus::Stale(format!(
                    "the source returned only {} of {previous_count} real servers; this is accepted if it persists for {}",
                    listed.len(),
                    text::duration(self.settings.hold_back)
                ));
                next.real_servers = previous;
            } else {
                self.record_membership_changes(&previous, &listed, now);
                flapping = self.damp_flapping(&mut next.real_servers, now);
                if !flapping.is_empty() {
                    reevaluate_by(now.after(RECHECK_INTERVAL));
                }
                let gone =
                    previous.into_iter().filter(|server| !listed.contains(&server.socket_addr()));
                next.real_servers.extend(gone.map(|server| RealServer { weight: 0, ..server }));
                next.real_servers.sort_unstable_by_key(RealServer::socket_addr);
            }
        }
        next.real_servers.retain(|server| {
            let at = server.socket_addr();
            let Some(&since) = self.draining_since.get(&at) else { return true };
            let (elapsed, drain_deadline) = (now.since(since), since.after(self.settings.drain));
            let is_idle = in_use.is_some_and(|in_use| !in_use.contains(&at));
            let keep = elapsed < self.settings.drain && !(is_idle && elapsed >= MIN_DRAIN_TIME);
            if keep {
                reevaluate_by(now.after(RECHECK_INTERVAL).min(drain_deadline));
            } else {
                self.draining_since.remove(&at);
            }
            keep
        });
        // A new leader has no drain times until the source responds, so it keeps the replicated list meanwhile.
        let inherited = last.filter(|_| next.status != SourceStatus::Synced);
        let is_unlisted = |address: &SocketAddr| {
            self.draining_since.contains_key(address)
                || inherited.is_some_and(|last| last.unlisted.contains(address))
        };
        next.unlisted =
            next.real_servers.iter().map(RealServer::socket_addr).filter(is_unlisted).collect();
        SafeguardedResult { discovered: next, again: reevaluate_at, restless: flapping }
    }

    /// Returns until when a result is ignored because it lists less than half of the pool, or `None` if it applies now.
    fn hold_back_until(
        &mut self,
        listed_count: usize,
        previous_count: usize,
        now: Mono,
    ) -> Option<Mono> {
        let until = self.below_half_since.unwrap_or(now).after(self.settings.hold_back);
        if 2 * listed_count < previous_count && until > now {
            self.below_half_since.get_or_insert(now);
            return Some(until);
        }
        self.below_half_since = None;
        None
    }

    /// Records which real servers have disappeared or returned.
    fn record_membership_changes(
        &mut self,
        previous: &[RealServer],
        listed: &BTreeSet<SocketAddr>,
        now: Mono,
    ) {
        for address in listed {
            self.draining_since.remove(address);
            if let Some(record) = self.flap_records.get_mut(address) {
                record.present_since.get_or_insert(now);
            }
        }
        for address in
            previous.iter().map(RealServer::socket_addr).filter(|address| !listed.contains(address))
        {
            self.draining_since.entry(address).or_insert_with(|| {
                let record = self.flap_records.entry(address).or_default();
                if record.disappeared_at.len() == FLAP_THRESHOLD {
                    record.disappeared_at.remove(0);
                }
                record.disappeared_at.push(now);
                record.present_since = None;
                now
            });
        }
        self.flap_records.retain(|_, record| {
            record
                .disappeared_at
                .last()
                .is_some_and(|&left| now.since(left) < FLAP_WINDOW + STABLE_PERIOD)
        });
    }

    /// Sets the weight of flapping real servers to 0 and returns their addresses. Does nothing if they are half of the
    /// pool or more.
    fn damp_flapping(&self, servers: &mut [RealServer], now: Mono) -> Vec<SocketAddr> {
        let is_flapping = |server: &&mut RealServer| {
            self.flap_records.get(&server.socket_addr()).is_some_and(|record| {
                let exceeds_threshold = record.disappeared_at.len() == FLAP_THRESHOLD
                    && now.since(record.disappeared_at[0]) < FLAP_WINDOW + STABLE_PERIOD;
                exceeds_threshold
                    && record.present_since.is_none_or(|back| now.since(back) < STABLE_PERIOD)
            })
        };
        let total = servers.len();
        let flapping: Vec<&mut RealServer> = servers.iter_mut().filter(is_flapping).collect();
        if 2 * flapping.len() >= total {
            return Vec::new();
        }
        let suppress = |server: &mut RealServer| {
            server.weight = 0;
            server.socket_addr()
        };
        flapping.into_iter().map(suppress).collect()
    }
}

#[cfg(test)]
mod tests;
