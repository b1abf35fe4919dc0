//! Finds faults between this director and the real servers that are detectable without client traffic.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use lvsmesh_core::doctor::network::Interface;
use lvsmesh_core::doctor::{Check, Finding};
use lvsmesh_core::model::Forwarding;
use lvsmesh_core::probes::wrap;
use lvsmesh_core::state::State;
use lvsmesh_core::verdict::data_path::{Evidence, Listener, Server, diagnose, listeners};
use lvsmesh_kernel::interface::next_hop;
use socket2::SockRef;

/// Maximum number of forwarding findings, and of real servers whose MSS is tested.
const MAX_FINDINGS: usize = 8;

/// Checks the path to each real server, using blocking I/O.
pub(super) fn forwarding_findings(state: &State, interfaces: &[Interface]) -> Vec<Finding> {
    let (mut findings, mut seen, mut tunnels) = (Vec::new(), BTreeSet::new(), Vec::new());
    let listeners = listeners(state);
    for listener in &listeners {
        let mut diagnoses =
            Vec::from_iter(listener.without_servers().filter(|_| listener.stranded));
        for server in
            listener.servers.iter().filter(|it| seen.insert((it.address.ip(), it.forwarding)))
        {
            let Some(hop) = next_hop(server.address.ip()) else { continue };
            let evidence = Evidence { gateway: hop.gateway, ..Evidence::default() };
            diagnoses.extend(diagnose(listener, server, evidence));
            // A real server with an agent checks its own routes and reports MTU problems itself.
            let unmanaged =
                server.node.is_none() && matches!(server.forwarding, Forwarding::Tunnel(_));
            let link = interfaces.iter().find(|it| unmanaged && it.name == hop.interface);
            tunnels.extend(link.map(|link| (listener, server, link)));
        }
        let name = &listener.service.name;
        findings.extend(diagnoses.into_iter().map(|it| {
            Finding::fault(Check::Forwarding, format!("service {name}: {}", it.cause), it.fix)
        }));
    }
    findings.truncate(MAX_FINDINGS);
    for (listener, server, link) in tunnels.into_iter().take(MAX_FINDINGS) {
        findings.extend(check_tunnel_mtu(listener, server, link));
    }
    findings
}

fn check_tunnel_mtu(listener: &Listener, server: &Server, link: &Interface) -> Option<Finding> {
    let (Forwarding::Tunnel(encapsulation), host) = (server.forwarding, server.address.ip()) else {
        return None;
    };
    // Only the length of the headers matters.
    let inner = vec![0x45; if listener.vip.is_ipv6() { 60 } else { 40 }];
    let max_mss =
        link.mtu.checked_sub(wrap(encapsulation, host, host, &inner)?.len().try_into().ok()?)?;
    let address = SocketAddr::new(host, listener.port()?);
    let stream = TcpStream::connect_timeout(&address, Duration::from_millis(250)).ok()?;
    (SockRef::from(&stream).tcp_mss().ok()?.min(1460) > max_mss).then(|| Finding::warning(
        Check::Mtu,
        format!("{host} accepts segments that do not fit into its tunnel on {}: uploads hang where ICMP is \
                     filtered", link.name),
        format!("raise the MTU, or on each route of {host}: `ip route change ... advmss {max_mss}`"),
    ))
}
