//! Weights that `dynamic` checks have given. They are part of the state, so that all directors have the same table.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use crate::command::Rating;
use crate::model::RealServer;

/// By pool and real server. A pool without any is not listed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ratings(BTreeMap<String, BTreeMap<SocketAddr, u32>>);

impl Ratings {
    pub(crate) fn of(&self, pool: &str, real_server: SocketAddr) -> Option<u32> {
        self.0.get(pool)?.get(&real_server).copied()
    }

    /// The real server with the weight that its check gives it. One that is listed with weight 0 is on its way out, and keeps that.
    pub(crate) fn on(&self, pool: &str, listed: &RealServer) -> RealServer {
        let weight = self.of(pool, listed.socket_addr()).filter(|_| listed.weight > 0);
        RealServer { weight: weight.unwrap_or(listed.weight), ..*listed }
    }

    /// Pools that have weights here, and other ones or none there.
    pub(crate) fn differing<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a str> {
        let pools = self.0.iter().filter(|(pool, weights)| other.0.get(*pool) != Some(weights));
        pools.map(|(pool, _)| pool.as_str())
    }

    pub(super) fn all(&self) -> impl Iterator<Item = Rating> {
        self.0.iter().flat_map(|(pool, weights)| {
            weights.iter().map(|(at, weight)| Rating {
                pool: pool.clone(),
                real_server: *at,
                weight: Some(*weight),
            })
        })
    }

    /// Takes what checks have said, and drops the weights of all but those that are `rated` in a pool.
    pub(super) fn take<'a>(
        &mut self,
        ratings: Vec<Rating>,
        rated: impl Fn(&str) -> &'a [RealServer],
    ) {
        for Rating { pool, real_server, weight } in ratings {
            let weights = self.0.entry(pool).or_default();
            match weight {
                Some(weight) => weights.insert(real_server, weight),
                None => weights.remove(&real_server),
            };
        }
        self.0.retain(|pool, weights| {
            let rated: BTreeSet<SocketAddr> =
                rated(pool).iter().map(RealServer::socket_addr).collect();
            weights.retain(|at, _| rated.contains(at));
            !weights.is_empty()
        });
    }
}
