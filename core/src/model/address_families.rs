//! Which real servers an address of a service can use.

use std::net::IpAddr;

use super::{Document, Forwarding, RealServer, Service};

impl Document {
    /// Those of a pool that can be behind that address.
    pub(crate) fn behind<'a>(
        &self,
        service: &Service,
        pool: &'a [RealServer],
        vip: IpAddr,
    ) -> impl Iterator<Item = &'a RealServer> {
        let mixed = mixed(self, pool, vip);
        pool.iter().filter(move |it| can_be_behind(service, it, vip, mixed))
    }
}

/// Whether real servers of the other family can be behind that address: the pool has none of its own, and there is no
/// sync daemon, whose protocol cannot carry such connections.
pub(crate) fn mixed(document: &Document, all: &[RealServer], vip: IpAddr) -> bool {
    document.fleet.ipvs.sync.is_none()
        && !all.iter().any(|real_server| real_server.address.is_ipv6() == vip.is_ipv6())
}

/// Whether it has the family of that address, or is tunnelled to where families may be mixed.
pub(crate) fn can_be_behind(
    service: &Service,
    real_server: &RealServer,
    vip: IpAddr,
    mixed: bool,
) -> bool {
    real_server.address.is_ipv6() == vip.is_ipv6()
        || mixed && matches!(service.forwarding_to(real_server), Forwarding::Tunnel(_))
}
