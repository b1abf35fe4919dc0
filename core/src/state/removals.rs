//! Keeps the real servers that a change removes from a pool's list, with weight 0, until the leader ends their drains.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::State;
use super::port_changes::with_changed_port;
use crate::command::{RemovalDrain, RemovalId};
use crate::model::{Document, OnFailure, Pool, PoolIndex, PoolSource, RealServer, Service};
use crate::stored_text::is_rollback;
use crate::version::Feature;

/// A real server that its pool no longer lists, and that is draining.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removal {
    pub pool: String,
    /// Its last settings. `mh` goes on hashing with that weight.
    pub server: RealServer,
    /// Its index among the pool's real servers. It keeps its place, because hashing schedulers depend on the order.
    pub position: usize,
    /// The revision that removed it.
    pub revision: u64,
    pub drain: RemovalDrain,
}

impl Removal {
    #[must_use]
    pub fn id(&self) -> RemovalId {
        let real_server = self.server.socket_addr();
        RemovalId { pool: self.pool.clone(), real_server, revision: self.revision }
    }
}

/// The listed pools that have draining real servers, by name.
pub(super) type DrainingPools = Arc<BTreeMap<String, DrainingPool>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DrainingPool {
    listed: Vec<RealServer>,
    /// The listed and the draining real servers.
    all: Vec<RealServer>,
    removals: BTreeMap<SocketAddr, Removal>,
}

impl DrainingPool {
    fn new(listed: &[RealServer], mut removals: Vec<Removal>) -> Self {
        let mut all = listed.to_vec();
        removals.sort_by_key(|removal| removal.position);
        for removal in &mut removals {
            removal.position = removal.position.min(all.len());
            all.insert(removal.position, RealServer { weight: 0, ..removal.server });
        }
        let removals = removals.into_iter().map(|it| (it.server.socket_addr(), it)).collect();
        Self { listed: listed.to_vec(), all, removals }
    }
}

impl State {
    /// Returns the removed real servers that are draining, ordered by pool and address.
    pub fn removals(&self) -> impl Iterator<Item = &Removal> {
        self.draining_pools.values().flat_map(|pool| pool.removals.values())
    }

    #[must_use]
    pub fn removal(&self, pool: &str, real_server: SocketAddr) -> Option<&Removal> {
        self.draining_pools.get(pool)?.removals.get(&real_server)
    }

    /// Whether both states have the same removals. Takes constant time for copies of one state.
    pub(crate) fn has_same_removals(&self, other: &Self) -> bool {
        self.draining_pools == other.draining_pools
    }

    /// Returns the drain of a change with this `message`, whose author has asked for `time`. A rollback removes a
    /// server that may be faulty, so persistent clients leave it at once.
    #[must_use]
    pub fn removal_drain(&self, time: Option<Duration>, message: &str) -> RemovalDrain {
        match time {
            Some(Duration::ZERO) => RemovalDrain::Cut,
            Some(time) => RemovalDrain::For(time),
            None if is_rollback(message) || !self.allows(Feature::PERSISTENT_DRAIN) => {
                RemovalDrain::Default
            }
            None => RemovalDrain::DefaultAndPersistent,
        }
    }

    /// Returns the real servers that start to drain if `document` becomes the next revision.
    #[must_use]
    pub fn removals_started_by(&self, document: &Document, drain: RemovalDrain) -> Vec<Removal> {
        let without_trials = document.without_trials();
        let mut removals = self.removals_after(without_trials.as_ref().unwrap_or(document), drain);
        removals.retain(|removal| removal.revision > self.revision());
        removals
    }

    /// Adds the draining real servers to those that `pool` lists, unless the list is that of another revision.
    pub(super) fn with_draining_servers<'a>(
        &'a self,
        pool: &str,
        listed: &'a [RealServer],
    ) -> &'a [RealServer] {
        let draining = self.draining_pools.get(pool).filter(|it| it.listed == listed);
        draining.map_or(listed, |it| &it.all)
    }

    /// Returns the real servers that drain once `next` is the active document, including those that already do.
    pub(super) fn removals_after(&self, next: &Document, drain: RemovalDrain) -> Vec<Removal> {
        let old_pools = PoolIndex::new(self.document());
        let old_users = LazyCell::new(|| services_by_pool(self.document()));
        let new_users = LazyCell::new(|| services_by_pool(next));
        let mut removals = Vec::new();
        for pool in &next.pools {
            let (PoolSource::Listed(listed), Some(old)) = (&pool.source, old_pools.get(&pool.name))
            else {
                continue;
            };
            let current = self.real_servers(old);
            if current == listed.as_slice() {
                continue;
            }
            // Only a service that used the pool before has connections to its real servers.
            let old_services = old_users.get(pool.name.as_str()).map_or(&[][..], Vec::as_slice);
            let mut services = new_users.get(pool.name.as_str()).cloned().unwrap_or_default();
            services.retain(|new| old_services.iter().any(|old| old.listen == new.listen));
            let kept: BTreeSet<SocketAddr> = listed.iter().map(RealServer::socket_addr).collect();
            for (position, server) in current.iter().enumerate() {
                let address = server.socket_addr();
                let is_same_destination = |other: &SocketAddr| {
                    services.iter().all(|it| it.destination(*other) == it.destination(address))
                };
                if kept.contains(&address)
                    || with_changed_port(address, &kept).any(is_same_destination)
                {
                    continue;
                }
                let (server, revision, drain) = match self.removal(&pool.name, address) {
                    Some(ongoing) => (&ongoing.server, ongoing.revision, ongoing.drain),
                    None => (server, self.revision() + 1, drain),
                };
                let is_checked = pool.checks.iter().any(|check| check.is_for(address));
                let drain = if is_checked { drain } else { drain.without_check() };
                if services.iter().any(|service| drain.applies_to(service))
                    && self.may_have_connections(old, server)
                    && can_stay_beside(server, listed, next)
                {
                    let (pool, server) = (pool.name.clone(), *server);
                    removals.push(Removal { pool, server, position, revision, drain });
                }
            }
        }
        removals
    }

    /// Whether a real server may be in an IPVS table.
    fn may_have_connections(&self, pool: &Pool, server: &RealServer) -> bool {
        let stays_if_down = pool.on_failure == OnFailure::Drain || pool.min_healthy > 0;
        !self.has_left(server.address) && (stays_if_down || self.is_up(pool, server))
    }

    /// Replaces the removals. Drops those whose pool has no list.
    pub(super) fn set_removals(&mut self, removals: Vec<Removal>) {
        let mut by_pool: BTreeMap<String, Vec<Removal>> = BTreeMap::new();
        for removal in removals {
            by_pool.entry(removal.pool.clone()).or_default().push(removal);
        }
        let pools = self.document().pools.iter().filter_map(|pool| {
            let PoolSource::Listed(listed) = &pool.source else { return None };
            let (name, removals) = by_pool.remove_entry(&pool.name)?;
            Some((name, DrainingPool::new(listed, removals)))
        });
        self.draining_pools = Arc::new(pools.collect());
    }

    pub(super) fn end_removals(&mut self, ended: &[RemovalId]) {
        let ended: BTreeSet<&RemovalId> = ended.iter().collect();
        let mut remaining = Vec::new();
        for pool in self.draining_pools.values() {
            let mut position = 0;
            for server in &pool.all {
                match pool.removals.get(&server.socket_addr()) {
                    Some(removal) if ended.contains(&removal.id()) => continue,
                    Some(removal) => remaining.push(Removal { position, ..removal.clone() }),
                    None => {}
                }
                position += 1;
            }
        }
        self.set_removals(remaining);
        self.prune_health();
        self.prune_removed_addresses();
    }
}

/// Whether a removed `server` does no harm in a pool with the `listed` ones. As the last one of its IP version, it
/// would keep the VIPs of that version from using the others through tunnels.
fn can_stay_beside(server: &RealServer, listed: &[RealServer], document: &Document) -> bool {
    let has_same_version = |other: &RealServer| other.address.is_ipv6() == server.address.is_ipv6();
    let is_vip = document.vips.iter().any(|group| group.addresses.contains(&server.address));
    !is_vip && (listed.is_empty() || listed.iter().any(has_same_version))
}

/// Returns the services that use each pool, as their own or as a sorry pool.
fn services_by_pool(document: &Document) -> BTreeMap<&str, Vec<&Service>> {
    let pools = PoolIndex::new(document);
    let mut users: BTreeMap<&str, Vec<&Service>> = BTreeMap::new();
    for service in &document.services {
        for pool in pools.tiers(service) {
            users.entry(&pool.name).or_default().push(service);
        }
    }
    users
}
