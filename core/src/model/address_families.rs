//! Address family rules for the real servers behind a VIP.

use std::net::IpAddr;

use super::{Document, Forwarding, RealServer, Service};

impl Document {
    /// Returns the real servers of `pool` that can serve `vip`.
    pub(crate) fn real_servers_for_vip<'a>(
        &self,
        service: &Service,
        pool: &'a [RealServer],
        vip: IpAddr,
    ) -> impl Iterator<Item = &'a RealServer> {
        let allow_mixed = allows_mixed_families(self, pool, vip);
        pool.iter().filter(move |it| can_serve_vip(service, it, vip, allow_mixed))
    }
}

/// Whether real servers of the other address family may serve `vip`. This requires that the pool has none of the VIP's
/// family and that there is no sync daemon, whose protocol cannot carry such connections.
pub(crate) fn allows_mixed_families(
    document: &Document,
    real_servers: &[RealServer],
    vip: IpAddr,
) -> bool {
    document.fleet.ipvs.sync.is_none()
        && !real_servers.iter().any(|real_server| real_server.address.is_ipv6() == vip.is_ipv6())
}

/// Whether a real server has the address family of `vip`, or is reached by a tunnel and families may be mixed.
pub(crate) fn can_serve_vip(
    service: &Service,
    real_server: &RealServer,
    vip: IpAddr,
    allow_mixed: bool,
) -> bool {
    real_server.address.is_ipv6() == vip.is_ipv6()
        || allow_mixed && matches!(service.forwarding_to(real_server), Forwarding::Tunnel(_))
}
