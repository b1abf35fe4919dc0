//! Stores the results of discovery sources, and keeps them when a pool's source changes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use super::derive_events::server_event;
use super::event_log::AffectedPools;
use super::{State, discovery_reported_health};
use crate::command::{Discovered, SourceStatus};
use crate::events::{Event, Kind};
use crate::model::{Discovery, Document, Pool, PoolSource, RealServer};

/// Maximum number of added real servers that an event names, and of removed ones.
const MAX_NAMED_SERVERS: usize = 50;

impl State {
    /// Stores a discovery result. Emits an event and updates the slow start of each real server whose health changed.
    fn store_discovery_result(&mut self, next: Discovered) {
        let pool = next.pool.clone();
        let mut changed = self.discovered(&pool).map_or_default(|last| {
            discovery_reported_health::servers_with_changed_health(last, &next)
        });
        changed.retain(|address| self.health_fault(&pool, *address).is_none());
        let was_inactive: Vec<_> = changed
            .iter()
            .map(|address| self.is_inactive_in_slow_start_pool(&(pool.clone(), *address)))
            .collect();
        self.discovered.insert(pool.clone(), next);
        for (address, was_inactive) in changed.into_iter().zip(was_inactive) {
            let key = (pool.clone(), address);
            if let Some(was_inactive) = was_inactive {
                self.update_slow_start(key, was_inactive);
            }
            let reason = self.fault(&pool, address).map(ToString::to_string);
            let kind = if reason.is_some() { Kind::RealServerDown } else { Kind::RealServerUp };
            self.events.emit(server_event(kind, (pool.clone(), address), reason));
        }
    }

    /// Applies a discovery result, unless its pool no longer has a source. These are the most frequent log entries, so
    /// only the records of that pool are updated.
    pub(super) fn record_discovery_result(&mut self, discovered: Discovered) {
        let document = Arc::clone(self.document());
        let Some(pool) = discovered_pool(&document, &discovered.pool) else { return };
        let unprobed = self.find_unprobed([(pool, discovered.real_servers.as_slice())]);
        let listed = addresses(&discovered.real_servers);
        let previous = self.real_servers(pool).iter().map(RealServer::socket_addr);
        let removed: Vec<SocketAddr> = previous.filter(|it| !listed.contains(it)).collect();
        let maintenance_changes = self.maintenance_changes(pool, &discovered);
        if self.rules().reports_discovered_servers
            && let Some(event) = server_changes_event(self.discovered(&pool.name), &discovered)
        {
            self.events.emit(event);
        }
        self.store_discovery_result(discovered);
        for (key, was_inactive) in maintenance_changes {
            self.update_slow_start(key, was_inactive);
        }

        for address in &removed {
            let key = (pool.name.clone(), *address);
            self.health_faults.remove(&key);
            self.suspects.remove(&key);
        }
        self.prune_slow_starts(&AffectedPools::Only(vec![pool.name.clone()]));
        self.prune_dynamic_weights([pool.name.clone()].into());
        if removed.iter().any(|address| self.has_left(address.ip())) {
            self.prune_removed_addresses();
        }
        self.mark_unprobed(unprobed);
    }

    /// Returns the servers of a pool with `slow_start` that may enter or leave maintenance mode with `next`, and
    /// whether each is inactive so far.
    fn maintenance_changes(
        &self,
        pool: &Pool,
        next: &Discovered,
    ) -> Vec<((String, SocketAddr), bool)> {
        let applies = pool.has_maintenance_mode() && self.rules().starts_slowly_after_maintenance;
        let Some(last) = self.discovered(&pool.name).filter(|_| applies) else { return Vec::new() };
        let changed = last.unlisted.symmetric_difference(&next.unlisted);
        changed
            .map(|address| (pool.name.clone(), *address))
            .filter_map(|key| self.is_inactive_in_slow_start_pool(&key).map(|it| (key, it)))
            .collect()
    }

    /// Stores a result from a snapshot, whose real servers are not new.
    pub(super) fn restore_discovery_result(&mut self, discovered: Discovered) {
        if discovered_pool(self.document(), &discovered.pool).is_some() {
            self.discovered.insert(discovered.pool.clone(), discovered);
        }
    }

    /// Drops the discovery results of pools that no longer have a source. If a pool's query has changed, the old result
    /// is kept and marked stale until a new one arrives, so that a typo in the source does not empty a serving pool.
    /// After any change to the source, which may now be another cluster, the servers count as inherited.
    pub(super) fn prune_discovery_results(&mut self, before: &Document) {
        let document = Arc::clone(self.document());
        self.discovered.retain(|name, discovered| {
            let Some(discovery) = document.pool(name).and_then(discovery_source) else {
                return false;
            };
            let old_source = before.pool(name).and_then(discovery_source);
            if old_source != Some(discovery) {
                discovered.inherited = addresses(&discovered.real_servers);
            }
            let same_query = old_source.is_some_and(|old| old.has_same_query(discovery));
            if !same_query && !discovered.real_servers.is_empty() {
                let reason = "the discovery source has changed and has not responded yet";
                discovered.status = SourceStatus::Stale(reason.to_owned());
            }
            same_query || !discovered.real_servers.is_empty()
        });
    }

    /// Keeps the listed real servers of a pool that switches to discovery, until the source responds.
    pub(super) fn seed_discovery_from_static_servers(&mut self, before: &Document) {
        if !self.rules().seeds_discovery {
            return;
        }
        let document = Arc::clone(self.document());
        for pool in document.pools.iter().filter(|pool| discovery_source(pool).is_some()) {
            if !self.discovered.contains_key(&pool.name)
                && let Some(PoolSource::Listed(listed)) =
                    before.pool(&pool.name).map(|old| &old.source)
                && let listed = self.with_draining_servers(&pool.name, listed)
                && !listed.is_empty()
            {
                // Log entries and snapshots store only the address, port and weight of a discovered real server.
                let found = listed.iter().map(|it| RealServer::new(it.address, it.port, it.weight));
                let mut real_servers: Vec<RealServer> = found.collect();
                real_servers.sort_unstable_by_key(RealServer::socket_addr);
                let status = SourceStatus::Stale(
                    "the discovery source is new and has not responded yet".to_owned(),
                );
                let mut unlisted = addresses(&real_servers);
                unlisted.retain(|address| self.removal(&pool.name, *address).is_some());
                let kept = Discovered {
                    pool: pool.name.clone(),
                    status,
                    inherited: addresses(&real_servers),
                    real_servers,
                    unhealthy: BTreeSet::new(),
                    unlisted,
                    awaiting_vip: BTreeSet::new(),
                };
                self.discovered.insert(pool.name.clone(), kept);
            }
        }
    }
}

/// Returns the event for the real servers that `next` adds and removes. One that drains counts as removed.
fn server_changes_event(last: Option<&Discovered>, next: &Discovered) -> Option<Event> {
    let (before, after) = (last.map_or_default(Discovered::listed), next.listed());
    let describe = |(verb, servers): (&str, BTreeSet<SocketAddr>)| {
        let named = servers.iter().take(MAX_NAMED_SERVERS).map(ToString::to_string);
        let mut text = format!("{verb} {}", Vec::from_iter(named).join(", "));
        if servers.len() > MAX_NAMED_SERVERS {
            text += &format!(" and {} more", servers.len() - MAX_NAMED_SERVERS);
        }
        (!servers.is_empty()).then_some(text)
    };
    let changes = [("added", &after - &before), ("removed", &before - &after)];
    let reason = Vec::from_iter(changes.into_iter().filter_map(describe)).join("; ");
    let pool = next.pool.clone();
    (!reason.is_empty()).then(|| Event { pool, reason, ..Event::new(Kind::ServersChanged) })
}

fn addresses(servers: &[RealServer]) -> BTreeSet<SocketAddr> {
    servers.iter().map(RealServer::socket_addr).collect()
}

fn discovered_pool<'a>(document: &'a Document, name: &str) -> Option<&'a Pool> {
    document.pool(name).filter(|pool| discovery_source(pool).is_some())
}

const fn discovery_source(pool: &Pool) -> Option<&Discovery> {
    match &pool.source {
        PoolSource::Listed(_) => None,
        PoolSource::Discovery(discovery) => Some(discovery),
    }
}
