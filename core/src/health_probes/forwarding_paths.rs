//! By which ways packets of clients reach a real server, for probes that travel as they do.

use std::net::IpAddr;

use crate::model::{Document, Forwarding, Pool, RealServer, Service, Through, Vip};

/// How a director sends on what comes for a VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ForwardingPath {
    /// The address that the real server has, too.
    pub vip: IpAddr,
    /// Never [`Forwarding::Nat`].
    pub forwarding: Forwarding,
}

/// The services that send clients to a pool, also where it stands in for another; none if no check of it wants to know.
pub(super) fn services<'a>(document: &'a Document, pool: &Pool) -> Vec<(&'a Service, &'a Vip)> {
    if pool.checks.iter().all(|check| check.through == Through::Address) {
        return Vec::new();
    }
    let leads = |service: &&Service| document.tiers(service).any(|tier| tier.name == pool.name);
    let services = document.services.iter().filter(leads);
    services.filter_map(|service| Some((service, document.vip(&service.vip)?))).collect()
}

/// Each way to a real server once, in a fixed order. A VIP of the other IP version has none: the agent has no address from which it could ask for it.
pub(super) fn of(
    services: &[(&Service, &Vip)],
    real_server: &RealServer,
) -> Vec<Option<ForwardingPath>> {
    let mut ways: Vec<Option<ForwardingPath>> = Vec::new();
    for (service, vip) in services {
        let forwarding = service.forwarding_to(real_server);
        let alike = |vip: &IpAddr| vip.is_ipv4() == real_server.address.is_ipv4();
        if forwarding != Forwarding::Nat {
            ways.extend(
                service
                    .served(vip)
                    .filter(alike)
                    .map(|vip| Some(ForwardingPath { vip, forwarding })),
            );
        }
    }
    ways.sort_unstable();
    ways.dedup();
    ways
}
