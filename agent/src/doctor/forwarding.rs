//! Faults on the way from this director to the real servers that show without traffic.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use lvsmesh_core::data_path::{Evidence, Listener, Server, diagnose, listeners};
use lvsmesh_core::doctor::network::Interface;
use lvsmesh_core::doctor::{Check, Finding};
use lvsmesh_core::health_probes::wrap;
use lvsmesh_core::model::Forwarding;
use lvsmesh_core::state::State;
use lvsmesh_kernel::interface::next_hop;
use socket2::SockRef;

/// Of findings, and of real servers that are asked for their MSS.
const MOST: usize = 8;

/// Blocks.
pub(super) fn examine(state: &State, interfaces: &[Interface]) -> Vec<Finding> {
    let (mut findings, mut seen, mut tunnels) = (Vec::new(), BTreeSet::new(), Vec::new());
    let listeners = listeners(state);
    for listener in &listeners {
        let mut found = Vec::from_iter(listener.without_servers().filter(|_| listener.stranded));
        for server in
            listener.servers.iter().filter(|it| seen.insert((it.address.ip(), it.forwarding)))
        {
            let Some(hop) = next_hop(server.address.ip()) else { continue };
            found.extend(diagnose(
                listener,
                server,
                Evidence { gateway: hop.gateway, ..Evidence::default() },
            ));
            // An agent on the real server knows its routes, and reports the MTU itself.
            let unmanaged =
                server.node.is_none() && matches!(server.forwarding, Forwarding::Tunnel(_));
            tunnels.extend(
                interfaces
                    .iter()
                    .find(|it| unmanaged && it.name == hop.interface)
                    .map(|link| (listener, server, link)),
            );
        }
        let name = &listener.service.name;
        findings.extend(found.into_iter().map(|it| {
            Finding::fault(Check::Forwarding, format!("service {name}: {}", it.cause), it.fix)
        }));
    }
    findings.truncate(MOST);
    findings.extend(
        tunnels
            .into_iter()
            .take(MOST)
            .filter_map(|(listener, server, link)| tunnel_mtu(listener, server, link)),
    );
    findings
}

fn tunnel_mtu(listener: &Listener, server: &Server, link: &Interface) -> Option<Finding> {
    let (Forwarding::Tunnel(encapsulation), host) = (server.forwarding, server.address.ip()) else {
        return None;
    };
    // Only the length of the headers matters.
    let inner = vec![0x45; if listener.vip.is_ipv6() { 60 } else { 40 }];
    let fits =
        link.mtu.checked_sub(wrap(encapsulation, host, host, &inner)?.len().try_into().ok()?)?;
    let stream = TcpStream::connect_timeout(
        &SocketAddr::new(host, listener.port()?),
        Duration::from_millis(250),
    )
    .ok()?;
    (SockRef::from(&stream).tcp_mss().ok()?.min(1460) > fits).then(|| Finding::warning(
        Check::Mtu,
        format!("{host} accepts segments that do not fit into its tunnel on {}: uploads hang where ICMP is \
                     filtered", link.name),
        format!("raise the MTU, or on each route of {host}: `ip route change ... advmss {fits}`"),
    ))
}
