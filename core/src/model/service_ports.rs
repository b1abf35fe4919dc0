//! The ports of a pool's services, which stand in for the port of a real server that has none.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use super::{Document, PoolIndex};

/// The [ports](super::Service::port) of the services that use each pool, also as a sorry pool.
#[derive(Debug)]
pub struct ServicePorts(BTreeMap<String, BTreeSet<u16>>);

impl ServicePorts {
    #[must_use]
    pub fn new(document: &Document) -> Self {
        let pools = PoolIndex::new(document);
        let mut ports = BTreeMap::<String, BTreeSet<u16>>::new();
        for service in &document.services {
            for pool in pools.tiers(service) {
                ports.entry(pool.name.clone()).or_default().insert(service.port());
            }
        }
        Self(ports)
    }

    /// Returns the port of a real server of `pool` that names none: the port of all its services, or else 0.
    #[must_use]
    pub fn default_port(&self, pool: &str) -> u16 {
        let agreed = self.0.get(pool).filter(|ports| ports.len() == 1);
        agreed.and_then(BTreeSet::first).copied().unwrap_or(0)
    }
}

/// Returns the IPVS destination of `real_server` in a service on `service_port`. Port 0 keeps the port that the client
/// used, which is the service's if that has a single one.
pub(crate) const fn destination(mut real_server: SocketAddr, service_port: u16) -> SocketAddr {
    if real_server.port() == 0 {
        real_server.set_port(service_port);
    }
    real_server
}
