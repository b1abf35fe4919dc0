//! The network settings that each forwarding method requires in addition to the IPVS table.
//!
//! | forwarding | on the real server | on the director |
//! |---|---|---|
//! | `dr` | VIP on `lo`, and for IPv4 the ARP sysctls | nothing |
//! | `tunnel` | as for `dr`, plus a tunnel device (and a UDP port for GUE) | nothing |
//! | `nat` | with `gateway`: policy rules for replies via the inside VIP; IPv6 redirects ignored | IP forwarding for replies, IPv4 redirects off |
//! | `nat` with `source_nat` | nothing | as for `nat`, plus `conntrack` and the rules of `conntrack_rules.rs` |
//!
//! The director must not send redirects. If a client is on the real servers' network, the reply leaves by the interface
//! it arrived on, and a redirect would make the real server send later replies directly to the client, without NAT. The
//! kernel sends redirects if `send_redirects` is set for either `all` or the interface (`IN_DEV_TX_REDIRECTS`,
//! include/linux/inetdevice.h), so both are cleared. IPv6 has no such sysctl, so real servers [ignore
//! redirects](crate::kernel_diff::forwarding::redirect_sysctls) instead. Direct routing and tunnels bypass `ip_forward`
//! and cause no redirects.
//!
//! On a machine that is both director and real server:
//!
//! - `dr`, `tunnel`: the holder delivers its share of the traffic locally. A standby has no IPVS service for the VIP,
//!   so it delivers packets from the holder locally and does not forward them again.
//! - `nat` with `gateway`: the holder delivers its share locally after NAT, and IPVS translates the outgoing replies.
//!   The inside VIP is then local, so no return route is set up. A standby replies via the inside VIP like any other
//!   real server.
//! - `nat` with `source_nat`: the holder delivers its share locally, with the client's address. A standby replies to
//!   the holder's own address.
//! - `nat` with neither: replies must go to the holder while the machine is a standby, and to the clients while it is
//!   the holder. Static routes cannot do both, so the real server gets no traffic and the status gives the reason.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::document_index::DocumentIndex;
use super::holdings::GroupRoles;
use crate::kernel_diff::forwarding::{GuePort, Paths, Route, Rule, TABLES, Tunnel, TunnelKind};
use crate::kernel_diff::ip_forwarding::{Family, NatReplies};
use crate::kernel_diff::{RealServerConfig, Sysctl, Want};
use crate::model::{
    Document, Encapsulation, Forwarding, IpForward, MAIN_TABLE, Member, Pool, PortRange,
    RealServer, Service, TunnelChecksum, Vip,
};
use crate::state::State;

/// Returns the configuration that `node` needs to serve one address of a service as `real_server`.
pub(super) fn required_config(
    document: &Document,
    service: &Service,
    vip: IpAddr,
    real_server: &RealServer,
    node: &Member,
) -> RealServerConfig {
    let mut config = RealServerConfig::default();
    match service.forwarding_to(real_server) {
        Forwarding::Dr => {
            config.addresses.insert(vip);
        }
        Forwarding::Tunnel(encapsulation) => {
            config.addresses.insert(vip);
            let tunnel = plan_tunnel(node, real_server.address, vip, encapsulation);
            config.paths.tunnels.insert(tunnel.name(), tunnel);
            if let Encapsulation::Gue { port, .. } = encapsulation {
                config.paths.ports.insert(GuePort { ipv6: real_server.address.is_ipv6(), port });
            }
        }
        Forwarding::Nat => {
            config.paths = return_route(document, service, vip, real_server).unwrap_or_default();
        }
    }
    config
}

/// Returns why no machine can receive traffic with this forwarding method at this address, or `None` if that is
/// possible.
pub(super) fn unsupported_forwarding_reason(
    forwarding: Forwarding,
    real_server: &RealServer,
) -> Option<String> {
    let is_gue_without_checksum = matches!(
        forwarding,
        Forwarding::Tunnel(Encapsulation::Gue { checksum: TunnelChecksum::None, .. })
    );
    (is_gue_without_checksum && real_server.address.is_ipv6()).then(|| {
        "GUE over IPv6 needs `checksum: csum`: the kernel drops UDP without a checksum there (RFC 8200 section 8.1)".to_owned()
    })
}

fn plan_tunnel(
    node: &Member,
    local: IpAddr,
    inner: IpAddr,
    encapsulation: Encapsulation,
) -> Tunnel {
    let kind = match (encapsulation, local, inner) {
        (Encapsulation::Gre { .. }, IpAddr::V4(_), _) => TunnelKind::Gre,
        (Encapsulation::Gre { .. }, IpAddr::V6(_), _) => TunnelKind::Ip6gre,
        (_, IpAddr::V6(_), _) => TunnelKind::Ip6tnl,
        (_, IpAddr::V4(_), IpAddr::V4(_)) => TunnelKind::Ipip,
        (_, IpAddr::V4(_), IpAddr::V6(_)) => TunnelKind::Sit,
    };
    let mut same_family = node.addresses.iter().filter(|other| other.is_ipv6() == local.is_ipv6());
    let index = same_family.position(|other| *other == local).unwrap_or_default();
    Tunnel {
        kind,
        local,
        number: u8::try_from(index + 1).unwrap_or(u8::MAX),
        checksum: matches!(encapsulation, Encapsulation::Gre { checksum } if checksum != TunnelChecksum::None),
        ipv4: inner.is_ipv4(),
        ipv6: inner.is_ipv6(),
    }
}

/// Returns the rules and route that send NAT replies via the service's gateway, or `None` if the service has no gateway
/// for the VIP's IP version.
fn return_route(
    document: &Document,
    service: &Service,
    vip: IpAddr,
    real_server: &RealServer,
) -> Option<Paths> {
    let name = service.gateway.as_ref()?;
    let index = document.vips.iter().position(|group| group.name == *name)?;
    let table = TABLES.start() + u32::try_from(index).ok()?;
    let gateway =
        document.vips[index].served().find(|address| address.is_ipv6() == vip.is_ipv6())?;
    let mut paths = Paths { routes: [Route { table, gateway }].into(), ..Paths::default() };
    for (protocol, PortRange { first, last }) in service.reply_ports(real_server.port) {
        paths.rules.insert(Rule { source: real_server.address, protocol, first, last, table });
    }
    Some(paths)
}

/// Whether the service uses NAT for any real server in `pools`, including sorry pools.
pub(super) fn uses_nat<'a>(
    state: &State,
    service: &Service,
    mut pools: impl Iterator<Item = &'a Pool>,
) -> bool {
    let is_nat = |real_server: &RealServer| service.forwarding_to(real_server) == Forwarding::Nat;
    pools.any(|pool| state.real_servers(pool).iter().any(is_nat))
}

/// What a director needs to forward NAT connections.
#[derive(Clone, Debug, Default)]
pub(super) struct NatSettings {
    /// The sysctls other than those of IPVS.
    pub(super) sysctls: BTreeMap<Sysctl, Want>,
    pub(super) replies: NatReplies,
    /// Whether one of the NAT services that the director may forward has `source_nat`.
    pub(super) has_source_nat: bool,
}

/// Returns a director's settings for NAT. Standbys have them too, so they can take over immediately.
pub(super) fn nat_settings(
    state: &State,
    document_index: &DocumentIndex<'_>,
    roles: &GroupRoles,
) -> NatSettings {
    let document = state.document();
    let mut sysctls = BTreeMap::new();
    let (mut servers, mut gateways) = (BTreeSet::new(), BTreeSet::new());
    let mut outer_interfaces = BTreeSet::new();
    let mut has_source_nat = false;
    for (index, service) in document.services.iter().enumerate() {
        let Some((vip, pool)) = document_index.vip_and_pool(index, service) else { continue };
        let pools = || document_index.pool_and_sorry_pools(pool);
        if roles.excludes(vip) || !uses_nat(state, service, pools()) {
            continue;
        }
        let mut require = |name: String, value| sysctls.insert(Sysctl(name), Want::Exactly(value));
        has_source_nat |= service.source_nat;
        outer_interfaces.insert(vip.interface.clone());
        let gateway_group = service.gateway.as_ref().and_then(|name| document.vip(name));
        let families: BTreeSet<Family> = service.served(vip).map(Family::of).collect();
        if families.contains(&Family::Ipv4) {
            require("net/ipv4/conf/all/send_redirects".into(), 0);
            for Vip { interface, .. } in [Some(vip), gateway_group].into_iter().flatten() {
                require(format!("net/ipv4/conf/{interface}/send_redirects"), 0);
            }
        }
        for family in families {
            match state.ip_forward() {
                IpForward::All => _ = require(family.global_sysctl().0, 1),
                IpForward::Replies => {
                    let translated = pools()
                        .flat_map(|pool| state.real_servers(pool))
                        .filter(|server| service.forwarding_to(server) == Forwarding::Nat)
                        .map(|server| server.address);
                    servers.extend(translated.filter(|address| Family::of(*address) == family));
                    gateways.extend(gateway_group.map(|group| (family, group.interface.clone())));
                }
            }
        }
    }
    let groups = document.held().filter(|vip| !servers.is_empty() && !roles.excludes(vip));
    let holder_routes = groups
        .flat_map(|vip| vip.holder_routes(&[]))
        .filter(|route| route.table == MAIN_TABLE && !route.blackhole)
        .collect();
    if servers.is_empty() || document.services.iter().any(|service| service.source_nat) {
        outer_interfaces.clear();
    }
    let replies =
        NatReplies { servers: Arc::new(servers), gateways, outer_interfaces, holder_routes };
    NatSettings { sysctls, replies, has_source_nat }
}
