//! Safeguards that protect a pool from abrupt changes in discovery results.
//!
//! Additions apply at once. Removals wait if a result has less than half of the pool, or while the listed servers
//! cannot serve. Removed real servers are then drained, and flapping ones are damped. Only the leader keeps this state.
//! A new leader starts from the replicated state, in which a draining real server has weight 0.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use super::drains::{RECHECK_INTERVAL, next_drain_check};
use super::merge_discovery_result;
use crate::command::{Discovered, SourceStatus};
use crate::model::{Guard, RealServer, text};
use crate::time::Mono;

/// A real server is flapping if it disappears this many times within [`FLAP_WINDOW`] plus [`STABLE_PERIOD`].
const FLAP_THRESHOLD: usize = 3;

/// How long a disappearance is remembered, in addition to [`STABLE_PERIOD`].
const FLAP_WINDOW: Duration = Duration::from_mins(1);

/// How long a flapping real server must be present before it gets new connections.
const STABLE_PERIOD: Duration = Duration::from_secs(30);

/// Maximum time for which removed real servers wait for their replacements.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_mins(2);

/// Interval for re-evaluating whether the replacements can serve.
const REPLACEMENT_RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Filters one pool's discovery results: delays a sudden shrink, drains removed real servers and damps flapping.
#[derive(Clone, Debug)]
pub struct Safeguards {
    settings: Guard,
    shrink: Option<Shrink>,
    replacement: Option<Replacement>,
    /// Real servers that the source no longer returns, with the time they disappeared.
    draining_since: BTreeMap<SocketAddr, Mono>,
    flap_records: BTreeMap<SocketAddr, FlapRecord>,
}

/// The source returns less than half of the pool.
#[derive(Clone, Copy, Debug)]
struct Shrink {
    since: Mono,
    /// The size of the pool before that.
    previous_count: usize,
}

/// Removed real servers keep their weights, because the listed ones cannot serve yet.
#[derive(Clone, Debug)]
struct Replacement {
    since: Mono,
    kept: BTreeSet<SocketAddr>,
    /// The last result, with which the replacement ends even if the source fails.
    listed: Vec<RealServer>,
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
            shrink: None,
            replacement: None,
            draining_since: BTreeMap::new(),
            flap_records: BTreeMap::new(),
        }
    }

    /// Returns whether any real server is draining. Only then does [`Self::evaluate`] need connection counts.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        !self.draining_since.is_empty()
    }

    /// Returns a warning while removed real servers wait for their replacements.
    #[must_use]
    pub fn replacement_warning(&self) -> Option<String> {
        let kept = &self.replacement.as_ref()?.kept;
        let first = kept.first()?;
        let more =
            if kept.len() > 1 { format!(" and {} more", kept.len() - 1) } else { String::new() };
        let timeout = text::duration(REPLACEMENT_TIMEOUT);
        Some(format!(
            "the removal of {first}{more}, until the listed real servers can serve or for {timeout}"
        ))
    }

    /// Applies the safeguards to a new or repeated discovery result. `last` is the replicated state. `in_use` has the
    /// real servers with open connections, or is `None` if unknown.
    ///
    /// `still_needed` gets the listed servers and those that would lose their weight, and returns which of the latter
    /// must keep serving.
    #[must_use]
    pub fn evaluate(
        &mut self,
        pool: &str,
        result: Result<Vec<RealServer>, String>,
        last: Option<&Discovered>,
        in_use: Option<&BTreeSet<SocketAddr>>,
        still_needed: impl FnOnce(&[RealServer], &[RealServer]) -> BTreeSet<SocketAddr>,
        now: Mono,
    ) -> SafeguardedResult {
        let previous = last.map_or(&[][..], |last| &last.real_servers);
        let mut next = merge_discovery_result(pool, result, last);
        let mut reevaluate_at = None;
        let mut reevaluate_by =
            |at: Mono| reevaluate_at = Some(reevaluate_at.map_or(at, |other: Mono| other.min(at)));
        let mut flapping = Vec::new();
        let mut inherited = last.map_or_default(|last| last.inherited.clone());
        let listed = match next.status {
            SourceStatus::Synced => Some(std::mem::take(&mut next.real_servers)),
            SourceStatus::Stale(_) | SourceStatus::Lost(_) => {
                self.replacement.as_ref().map(|it| it.listed.clone())
            }
        };
        if let Some(mut listed) = listed {
            for server in &listed {
                inherited.remove(&server.socket_addr());
            }
            let mut kept = retiring_servers(previous, &listed);
            if let Some(Shrink { since, previous_count }) =
                self.update_shrink(previous, &listed, now)
            {
                reevaluate_by(since.after(self.settings.hold_back));
                next.status = SourceStatus::Stale(format!(
                    "the source returned only {} of {previous_count} real servers; this is accepted if it persists for {}",
                    listed.len(),
                    text::duration(self.settings.hold_back)
                ));
            } else {
                self.update_replacement(&listed, &mut kept, still_needed, now);
            }
            if self.replacement.is_some() {
                reevaluate_by(now.after(REPLACEMENT_RECHECK_INTERVAL));
            }
            let present = listed.iter().chain(&kept).map(RealServer::socket_addr).collect();
            self.record_membership_changes(previous, &present, now);
            flapping = self.damp_flapping(&mut listed, now);
            if !flapping.is_empty() {
                reevaluate_by(now.after(RECHECK_INTERVAL));
            }
            // The last entry for an address counts.
            let draining = previous.iter().map(|server| RealServer { weight: 0, ..*server });
            let mut servers = BTreeMap::new();
            servers.extend(draining.chain(listed).chain(kept).map(|it| (it.socket_addr(), it)));
            next.real_servers = servers.into_values().collect();
        }
        next.real_servers.retain(|server| {
            let at = server.socket_addr();
            let Some(&since) = self.draining_since.get(&at) else { return true };
            let check = next_drain_check(at, since, self.settings.drain, in_use, now);
            match check {
                Some(check) => reevaluate_by(check),
                None => {
                    self.draining_since.remove(&at);
                }
            }
            check.is_some()
        });
        // A new leader has no drain times until the source responds, so it keeps the replicated list meanwhile.
        let replicated = last.filter(|_| next.status != SourceStatus::Synced);
        let is_unlisted = |server: &&RealServer| {
            let address = server.socket_addr();
            self.draining_since.contains_key(&address)
                || (server.weight == 0
                    && replicated.is_some_and(|last| last.unlisted.contains(&address)))
        };
        next.unlisted =
            next.real_servers.iter().filter(is_unlisted).map(RealServer::socket_addr).collect();
        let remaining = next.real_servers.iter().map(RealServer::socket_addr);
        next.inherited = remaining.filter(|it| inherited.contains(it)).collect();
        SafeguardedResult { discovered: next, again: reevaluate_at, restless: flapping }
    }

    /// Returns the shrink for which the removals are held back, if `listed` has less than half of the pool.
    fn update_shrink(
        &mut self,
        previous: &[RealServer],
        listed: &[RealServer],
        now: Mono,
    ) -> Option<Shrink> {
        let shrink = self.shrink.unwrap_or_else(|| {
            // Do not count real servers whose removal is already accepted.
            let listed: BTreeSet<SocketAddr> = listed.iter().map(RealServer::socket_addr).collect();
            let is_kept =
                |address| self.replacement.as_ref().is_some_and(|it| it.kept.contains(&address));
            let is_active = |server: &&RealServer| {
                listed.contains(&server.socket_addr())
                    || (server.weight > 0 && !is_kept(server.socket_addr()))
            };
            Shrink { since: now, previous_count: previous.iter().filter(is_active).count() }
        });
        let is_held_back = 2 * listed.len() < shrink.previous_count
            && now.since(shrink.since) < self.settings.hold_back;
        self.shrink = is_held_back.then_some(shrink);
        self.shrink
    }

    /// Reduces `retiring` to the real servers that keep their weights until the `listed` ones can serve.
    fn update_replacement(
        &mut self,
        listed: &[RealServer],
        retiring: &mut Vec<RealServer>,
        still_needed: impl FnOnce(&[RealServer], &[RealServer]) -> BTreeSet<SocketAddr>,
        now: Mono,
    ) {
        let since = self.replacement.as_ref().map_or(now, |it| it.since);
        let may_wait = !retiring.is_empty() && now.since(since) < REPLACEMENT_TIMEOUT;
        let kept = if may_wait {
            let mut damped = listed.to_vec();
            self.damp_flapping(&mut damped, now);
            still_needed(&damped, retiring)
        } else {
            BTreeSet::new()
        };
        retiring.retain(|server| kept.contains(&server.socket_addr()));
        self.replacement =
            (!kept.is_empty()).then(|| Replacement { since, kept, listed: listed.to_vec() });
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
            let last = record.disappeared_at.last();
            last.is_some_and(|&left| now.since(left) < FLAP_WINDOW + STABLE_PERIOD)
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

/// Returns the `previous` servers that have a weight, and have none in `listed`.
fn retiring_servers(previous: &[RealServer], listed: &[RealServer]) -> Vec<RealServer> {
    let weighted: BTreeSet<SocketAddr> =
        listed.iter().filter(|it| it.weight > 0).map(RealServer::socket_addr).collect();
    let is_retiring = |it: &&RealServer| it.weight > 0 && !weighted.contains(&it.socket_addr());
    previous.iter().filter(is_retiring).copied().collect()
}

#[cfg(test)]
mod tests;
