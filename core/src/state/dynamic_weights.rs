//! Weights reported by `dynamic` health checks. They are replicated so that all directors have the same IPVS table.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use crate::command::DynamicWeight;
use crate::model::RealServer;

/// Dynamic weights by pool and real server. Pools without any are omitted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DynamicWeights(BTreeMap<String, BTreeMap<SocketAddr, u32>>);

impl DynamicWeights {
    pub(crate) fn get(&self, pool: &str, real_server: SocketAddr) -> Option<u32> {
        self.0.get(pool)?.get(&real_server).copied()
    }

    /// Returns the real server with its dynamic weight. A configured weight of 0 is kept, because the server is
    /// draining.
    pub(crate) fn with_dynamic_weight(&self, pool: &str, listed: &RealServer) -> RealServer {
        let weight = self.get(pool, listed.socket_addr()).filter(|_| listed.weight > 0);
        RealServer { weight: weight.unwrap_or(listed.weight), ..*listed }
    }

    /// Returns the pools of `self` whose weights are different or missing in `other`.
    pub(crate) fn changed_pools<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a str> {
        let pools = self.0.iter().filter(|(pool, weights)| other.0.get(*pool) != Some(weights));
        pools.map(|(pool, _)| pool.as_str())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = DynamicWeight> {
        self.0.iter().flat_map(|(pool, weights)| {
            weights.iter().map(|(address, weight)| DynamicWeight {
                pool: pool.clone(),
                real_server: *address,
                weight: Some(*weight),
            })
        })
    }

    pub(super) fn pools(&self) -> BTreeSet<String> {
        self.0.keys().cloned().collect()
    }

    /// Stores `updates`. Call [`Self::retain_servers`] for their pools afterwards.
    pub(super) fn update(&mut self, updates: Vec<DynamicWeight>) {
        for DynamicWeight { pool, real_server, weight } in updates {
            let weights = self.0.entry(pool).or_default();
            match weight {
                Some(weight) => weights.insert(real_server, weight),
                None => weights.remove(&real_server),
            };
        }
    }

    /// Drops the weights in `pool` of all real servers but `servers`.
    pub(super) fn retain_servers(&mut self, pool: &str, servers: &[RealServer]) {
        let Some(weights) = self.0.get_mut(pool) else { return };
        let servers: BTreeSet<SocketAddr> = servers.iter().map(RealServer::socket_addr).collect();
        weights.retain(|address, _| servers.contains(address));
        if weights.is_empty() {
            self.0.remove(pool);
        }
    }
}
