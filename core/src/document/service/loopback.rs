//! Real servers with a loopback address, which stands for the director that forwards the packet.
//!
//! With direct routing and tunnels, IPVS hands the unchanged packet to the director's own sockets. With NAT it drops
//! every packet that comes from another machine (`ip_vs_xmit.c`), whatever `route_localnet` is set to.

use std::net::IpAddr;

use crate::document::grammar::Findings;
use crate::model::PoolIndex;
use crate::model::{Document, Forwarding, Pool, Service};

const REMEDY: &str = "give that real server `forwarding: dr` and the service's port";

/// Returns the position and address of each loopback real server of `pool` for which `service` uses NAT.
fn nat_targets(service: &Service, pool: &Pool) -> Vec<(usize, IpAddr)> {
    let targets = pool.source.listed().iter().enumerate().filter(|(_, real_server)| {
        real_server.address.is_loopback() && service.forwarding_to(real_server) == Forwarding::Nat
    });
    targets.map(|(position, real_server)| (position, real_server.address)).collect()
}

fn describe_problem(service: &Service, address: IpAddr) -> String {
    format!(
        "service `{}` uses NAT for {address}, but IPVS drops client packets that NAT would send to a loopback address",
        service.name
    )
}

/// Rejects NAT to `::1`. IPv4 only gets a [warning](warnings), because stored documents may have it.
pub(super) fn validate(
    service: &Service,
    pool: &Pool,
    index: usize,
    path: &str,
    findings: &mut Findings,
) {
    for (position, address) in nat_targets(service, pool) {
        if address.is_ipv6() {
            let server_path = format!("pools[{index}].real_servers[{position}]");
            findings
                .add(server_path.clone(), describe_problem(service, address))
                .hint(REMEDY)
                .depends_on([format!("{path}.forwarding"), format!("{server_path}.forwarding")]);
        }
    }
}

/// Warns about each service that uses NAT for a loopback address.
pub(in crate::document) fn warnings(document: &Document) -> impl Iterator<Item = String> {
    let pools = PoolIndex::new(document);
    document.services.iter().enumerate().filter_map(move |(index, service)| {
        let (_, address) =
            pools.tiers(service).find_map(|pool| nat_targets(service, pool).first().copied())?;
        Some(format!("services[{index}]: {}; {REMEDY}", describe_problem(service, address)))
    })
}
