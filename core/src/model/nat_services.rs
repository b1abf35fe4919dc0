//! The services that use NAT.

use std::collections::BTreeSet;

use super::{Document, Forwarding, Pool, Service, tiers};

impl Document {
    /// Returns the services that forward with NAT, or have a real server or a sorry server that does.
    pub(crate) fn nat_services(&self) -> impl Iterator<Item = &Service> {
        let lists_nat_server = |pool: &Pool| {
            pool.source.listed().iter().any(|server| server.forwarding == Some(Forwarding::Nat))
        };
        let nat_pools: BTreeSet<&str> = self
            .pools
            .iter()
            .filter(|pool| tiers(pool, |name| self.pool(name)).any(lists_nat_server))
            .map(|pool| pool.name.as_str())
            .collect();
        self.services.iter().filter(move |service| {
            service.forwarding == Forwarding::Nat || nat_pools.contains(service.pool.as_str())
        })
    }
}
