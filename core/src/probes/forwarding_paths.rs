//! The paths that client packets take to a real server, for probes with `through: vip`.

use std::net::IpAddr;

use crate::model::{Document, Forwarding, Pool, RealServer, Service, Through, Vip};

/// A VIP and the method by which a director forwards its traffic to a real server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ForwardingPath {
    /// The VIP, which is also configured on the real server.
    pub vip: IpAddr,
    /// Never [`Forwarding::Nat`].
    pub forwarding: Forwarding,
}

/// Returns the services that forward to `pool`, also as a sorry pool. Empty if none of the pool's checks goes through
/// the VIP. Services on trial count only if no other service uses the pool, because a failure on their path would take
/// the real server away from the others.
pub(super) fn services_using_pool<'a>(
    document: &'a Document,
    pool: &Pool,
) -> Vec<(&'a Service, &'a Vip)> {
    if pool.checks.iter().all(|check| check.through == Through::Address) {
        return Vec::new();
    }
    let uses_pool = |service: &&Service| document.tiers(service).any(|tier| tier.name == pool.name);
    let services = document.services.iter().filter(uses_pool);
    let (on_trial, active): (Vec<_>, Vec<_>) = services
        .filter_map(|service| Some((service, document.vip(&service.vip)?)))
        .partition(|(_, vip)| vip.trial);
    if active.is_empty() { on_trial } else { active }
}

/// Returns the distinct paths to a real server, sorted. Skips VIPs of the other IP version, because the agent has no
/// source address to probe them from.
pub(super) fn paths_to_real_server(
    services: &[(&Service, &Vip)],
    real_server: &RealServer,
) -> Vec<Option<ForwardingPath>> {
    let mut paths: Vec<Option<ForwardingPath>> = Vec::new();
    for (service, vip) in services {
        let forwarding = service.forwarding_to(real_server);
        let is_same_family = |vip: &IpAddr| vip.is_ipv4() == real_server.address.is_ipv4();
        if forwarding != Forwarding::Nat {
            let vips = service.served(vip).filter(is_same_family);
            paths.extend(vips.map(|vip| Some(ForwardingPath { vip, forwarding })));
        }
    }
    paths.sort_unstable();
    paths.dedup();
    paths
}
