//! Detects new real servers. Depending on `new_servers`, they are down until they pass the leader's health checks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use super::State;
use super::port_changes::with_changed_port;
use crate::health::Unhealthy;
use crate::model::{NewServers, Pool, PoolIndex, RealServer};

/// For each new real server: the names of the pools in which it starts as down.
pub(super) struct UnprobedServers(BTreeMap<SocketAddr, Vec<String>>);

impl State {
    /// Returns the real servers that start as down if each of these pools gets these servers. A server that is up in
    /// another pool is not new, so that renaming or splitting a pool does not empty it.
    pub(super) fn find_unprobed<'a>(
        &self,
        next: impl IntoIterator<Item = (&'a Pool, &'a [RealServer])>,
    ) -> UnprobedServers {
        let pools = PoolIndex::new(self.document());
        let mut new = BTreeMap::<SocketAddr, Vec<String>>::new();
        for (pool, servers) in next {
            if pool.new_servers == NewServers::Up || pool.checks.is_empty() {
                continue;
            }
            let current = pools.get(&pool.name).map_or(&[][..], |it| self.real_servers(it));
            let current: BTreeSet<SocketAddr> =
                current.iter().map(RealServer::socket_addr).collect();
            let is_kept = |server: &&RealServer| {
                current.contains(&server.socket_addr())
                    || self.continues_healthy_server(pool, server, &current)
            };
            let (kept, mut added): (Vec<&RealServer>, Vec<&RealServer>) =
                servers.iter().partition(is_kept);
            if pool.new_servers == NewServers::Auto {
                if !self.can_new_servers_wait(pool, &kept) {
                    continue;
                }
                added.retain(|it| pool.checks.iter().any(|check| check.is_for(it.socket_addr())));
            }
            for server in added {
                new.entry(server.socket_addr()).or_default().push(pool.name.clone());
            }
        }
        for pool in &self.document().pools {
            if new.is_empty() {
                break;
            }
            for address in self.real_servers(pool).iter().map(RealServer::socket_addr) {
                if new.contains_key(&address) && self.health_fault(&pool.name, address).is_none() {
                    new.remove(&address);
                }
            }
        }
        UnprobedServers(new)
    }

    /// Whether the `kept` real servers are enough for `pool`.
    fn can_new_servers_wait(&self, pool: &Pool, kept: &[&RealServer]) -> bool {
        let mut up = kept.iter().copied().filter(|server| self.is_up(pool, server));
        if self.rules().waits_only_with_quorum {
            self.total_weight(pool, up) >= self.required_weight(pool)
        } else {
            up.any(|server| self.weight_after_overrides(&pool.name, server, None) > 0)
        }
    }

    /// Whether a real server waits for its first result, but gets clients if the pool lacks its quorum without it.
    pub(super) fn is_in_reserve(&self, pool: &Pool, server: &RealServer) -> bool {
        pool.new_servers == NewServers::Auto
            && self.rules().waits_only_with_quorum
            && self.health_fault(&pool.name, server.socket_addr()) == Some(&Unhealthy::Unprobed)
            && self.drains_and_overrides.is_up(&pool.name, server, true)
    }

    /// Whether `server` is one of the healthy `current` servers of `pool`, whose port changes to or from 0.
    fn continues_healthy_server(
        &self,
        pool: &Pool,
        server: &RealServer,
        current: &BTreeSet<SocketAddr>,
    ) -> bool {
        self.rules().keeps_health_across_ports
            && with_changed_port(server.socket_addr(), current)
                .any(|it| self.health_fault(&pool.name, *it).is_none())
    }

    pub(super) fn mark_unprobed(&mut self, servers: UnprobedServers) {
        for (address, pools) in servers.0 {
            self.health_faults
                .extend(pools.into_iter().map(|pool| ((pool, address), Unhealthy::Unprobed)));
        }
    }
}
