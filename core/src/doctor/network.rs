//! Doctor checks for interfaces, `rp_filter`, tunnel MTUs, LRO, and other programs or routers that claim the VIPs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::finding::{Check, Finding};
use super::node_roles::Purpose;
use crate::kernel_diff::forwarding::{Tunnel, TunnelKind};
use crate::kernel_diff::{Address, LOOPBACK, ServiceKey};
use crate::kernel_target::Interfaces;
use crate::model::{Document, Member};

/// The MTU of most client networks.
const TYPICAL_CLIENT_MTU: u32 = 1500;
/// Size in bytes of the IPv4 and TCP headers.
const TCP_IPV4_HEADER_LEN: u32 = 40;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Interface {
    pub name: String,
    /// Whether the interface is up and has a carrier.
    pub usable: bool,
    /// Whether the kernel answers ARP for the addresses on this interface.
    pub answers: bool,
    pub mtu: u32,
    /// Whether a route through a gateway uses this interface.
    pub leads_on: bool,
    /// `None` unless the default route uses this interface. The inner value is the maximum client packet size implied
    /// by the route's `advmss`, if that is set.
    pub default_route: Option<Option<u32>>,
}

/// Another program that runs VRRP on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    /// The program's name and PID, if known.
    pub who: Option<(String, u32)>,
}

/// A router outside the fleet that uses the VRID of a VIP group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Foreign {
    /// The name of the VIP group.
    pub group: String,
    pub vrid: u8,
    pub interface: String,
    /// The router's address.
    pub source: IpAddr,
    /// The router's VRRP priority.
    pub priority: u8,
    /// How the router's adverts differ from the group's settings, if they do.
    pub misfit: Option<String>,
    /// The remedy if the router seems to be a removed director.
    pub former_member_hint: Option<String>,
}

/// Returns the message for a VIP that another program on this machine has configured.
#[must_use]
pub fn vip_conflict_message(vip: IpAddr, interface: &str) -> String {
    format!("another program on this machine has {vip} on {interface}")
}

impl Program {
    pub(super) fn to_finding(&self) -> Finding {
        let (name, program) = match &self.who {
            Some((name, pid)) => (name.as_str(), format!("{name} (process {pid})")),
            None => ("keepalived", "another program".to_owned()),
        };
        let problem = format!(
            "{program} runs VRRP on this machine; it and lvs-agent cannot receive each other's adverts, so both may claim the same VIP"
        );
        let remedy = format!(
            "disable it with `systemctl disable --now {name}`; to take over its VIPs first, see docs/migrate.md"
        );
        Finding::warning(Check::Vrrp, problem, remedy)
    }
}

impl Foreign {
    pub(super) fn to_finding(&self) -> Finding {
        let Self { group, vrid, interface, source, priority, misfit: mismatch, former_member_hint } =
            self;
        let problem = format!(
            "{source}, which is not a fleet member, uses VRID {vrid} of vips/{group} on {interface}, with priority {priority}"
        );
        let settings = mismatch.as_ref().map(|it| format!(" and different settings: {it}"));
        let remedy = match (former_member_hint, mismatch) {
            (Some(hint), _) => hint.clone(),
            (None, Some(_)) => format!(
                "if that router belongs to another cluster, change `vrrp.vrid` of vips/{group}; if the fleet is to \
                 replace that router, use the same VRRP settings"
            ),
            (None, None) => {
                format!("take over its VIPs with `lvsctl vip take {group}`, then stop it")
            }
        };
        Finding::warning(Check::Vrid, problem + &settings.unwrap_or_default(), remedy)
    }
}

/// Returns this machine's names of the interfaces on which `director` receives the packets of services. Those of routed
/// groups arrive on the `uplinks`.
#[must_use]
pub fn service_interfaces(
    document: &Document,
    director: &Member,
    names: &Interfaces,
    uplinks: &BTreeSet<String>,
) -> BTreeSet<String> {
    let served: BTreeSet<&String> = document.services.iter().map(|it| &it.vip).collect();
    let mut interfaces = BTreeSet::new();
    for vip in document.vips.iter().filter(|vip| served.contains(&vip.name)) {
        if vip.is_routed() {
            interfaces.extend(uplinks.iter().cloned());
        } else if document.may_hold(&vip.failover_set, director) {
            interfaces.insert(names.local(&vip.interface).to_owned());
        }
    }
    interfaces
}

/// Returns the finding for a `device` that has large receive offload (LRO) on,
/// and carries one of the [`service_interfaces`].
///
/// The kernel turns LRO off only on an interface with IP forwarding, which direct routing and tunnels do not need.
#[must_use]
pub fn lro_finding(device: &str) -> Finding {
    let problem = format!(
        "{device} has large receive offload on: with some drivers, such as Hyper-V's, IPVS drops the merged \
         segments as too big, and uploads crawl"
    );
    let remedy = format!("run `ethtool -K {device} lro off`, and make that permanent");
    Finding::warning(Check::Offload, problem, remedy)
}

/// Finds missing or down interfaces of VIP groups, and VIPs that another program has configured.
pub(super) fn check_vips(
    interfaces: &[Interface],
    addresses: &BTreeSet<Address>,
    purpose: &Purpose,
) -> Vec<Finding> {
    let Some(plan) = &purpose.plan else { return vec![] };
    let mut findings = Vec::new();
    for vip in &plan.vips {
        let (group, name) = (&vip.name, &vip.interface);
        match interfaces.iter().find(|interface| interface.name == *name) {
            Some(interface) if interface.usable => {}
            Some(_) => findings.push(Finding::fault(
                Check::Interface,
                format!("interface {name} of vips/{group} is down or has no carrier"),
                format!("run `ip link set {name} up`, or check the cable and the switch port"),
            )),
            None => findings.push(Finding::fault(
                Check::Interface,
                format!("this machine has no interface {name}, which vips/{group} needs"),
                "change `vips[].interface`, or map the name in `interfaces` of agent.toml; `ip link` lists the interfaces",
            )),
        }
        if let Some(name) = vip.separate_advert_interface()
            && !interfaces.iter().any(|interface| interface.name == name && interface.usable)
        {
            findings.push(Finding::warning(
                Check::Interface,
                format!("interface {name}, which carries the VRRP adverts of vips/{group}, is missing, down or \
                     has no carrier"),
                "check the link, change `vips[].vrrp.interface`, or map the name in `interfaces` of agent.toml",
            ));
        }
    }
    let director_vips = plan.vips.iter().flat_map(|vip| &vip.addresses);
    let vips: BTreeSet<&IpAddr> = director_vips.chain(&plan.real_server.addresses).collect();
    for entry in addresses {
        let Address { interface, address, prefix, marked } = entry;
        let answers_arp = interfaces.iter().any(|link| link.name == *interface && link.answers);
        let is_managed = *marked || purpose.held.contains(address);
        if !vips.contains(address) || interface == LOOPBACK || is_managed || !answers_arp {
            continue;
        }
        findings.push(Finding::fault(
            Check::Vip,
            format!("{}, so this machine answers ARP or NDP for that VIP even when it is not the holder", vip_conflict_message(*address, interface)),
            format!("stop that program, or run `ip address del {address}/{prefix} dev {interface}` and remove the address from the network configuration"),
        ));
    }
    findings
}

/// Finds strict reverse-path filtering, which drops clients whose return route uses another interface.
pub(super) fn check_rp_filter(
    interfaces: &[Interface],
    addresses: &BTreeSet<Address>,
    filters: &BTreeMap<String, i64>,
    purpose: &Purpose,
) -> Vec<Finding> {
    let Some(plan) = &purpose.plan else { return vec![] };
    let served: BTreeSet<&IpAddr> = plan
        .table
        .keys()
        .filter_map(|key| match key {
            ServiceKey::Address { address, .. } => Some(address),
            ServiceKey::Mark { .. } => None,
        })
        .chain(plan.director.marks.iter().flat_map(|rule| &rule.addresses))
        .filter(|address| address.is_ipv4())
        .collect();
    // Client packets arrive on the VIP's interface on a director, and on the interface that faces the director on a
    // real server.
    let served_groups =
        plan.vips.iter().filter(|vip| vip.addresses.iter().any(|a| served.contains(a)));
    let mut ingress_interfaces: BTreeSet<&str> =
        served_groups.map(|vip| vip.interface.as_str()).collect();
    ingress_interfaces.extend(purpose.uplinks.iter().map(String::as_str));
    if plan.real_server.addresses.iter().any(IpAddr::is_ipv4) {
        let own_addresses =
            addresses.iter().filter(|entry| purpose.addresses.contains(&entry.address));
        ingress_interfaces.extend(own_addresses.map(|entry| entry.interface.as_str()));
    }
    let rp_filter_of = |name: &str| filters.get(name).copied().unwrap_or_default();
    let default_link = interfaces.iter().find(|link| link.default_route.is_some());
    let finding = |link: &Interface| {
        let name = &link.name;
        let default_name = &default_link?.name;
        // The kernel uses the higher of the two values, and 2 is loose mode.
        let strict = rp_filter_of("all").max(rp_filter_of(name)) == 1;
        let drops = strict && ingress_interfaces.contains(name.as_str()) && !link.leads_on;
        drops.then(|| {
            Finding::warning(
                Check::RpFilter,
                format!("`rp_filter` is 1 and the default route uses {default_name}, so the kernel drops packets that clients in other networks send via {name}"),
                format!("run `sysctl -w net.ipv4.conf.{name}.rp_filter=2`, and persist it in /etc/sysctl.d"),
            )
        })
    };
    interfaces.iter().filter_map(finding).collect()
}

/// Finds tunnels whose encapsulated client packets would exceed the interface's MTU.
pub(super) fn check_tunnel_mtu(
    interfaces: &[Interface],
    addresses: &BTreeSet<Address>,
    purpose: &Purpose,
) -> Vec<Finding> {
    let Some(plan) = &purpose.plan else { return vec![] };
    let paths = &plan.real_server.paths;
    // The UDP and GUE headers.
    let gue_overhead = if paths.ports.is_empty() { 0 } else { 12 };
    let finding = |tunnel: &Tunnel| {
        let local_address = addresses.iter().find(|entry| entry.address == tunnel.local)?;
        let link = interfaces.iter().find(|link| link.name == local_address.interface)?;
        let (default_link, advertised_len) = interfaces
            .iter()
            .find_map(|default_link| Some((default_link, default_link.default_route?)))?;
        let max_packet_len = advertised_len.unwrap_or(default_link.mtu).min(TYPICAL_CLIENT_MTU);
        let headers = gue_overhead + tunnel_overhead_bytes(tunnel);
        // IPv6 routes do not expose their `advmss`.
        if !tunnel.ipv4 || max_packet_len + headers <= link.mtu {
            return None;
        }
        let (name, mtu, needed) = (&link.name, link.mtu, max_packet_len + headers);
        let mss = mtu.saturating_sub(headers + TCP_IPV4_HEADER_LEN);
        Some(Finding::warning(
            Check::Mtu,
            format!(
                "client packets of {max_packet_len} bytes grow to {needed} in the tunnel ({}), but the MTU of {name} is {mtu}: uploads hang where ICMP is filtered",
                tunnel.kind.name()
            ),
            format!(
                "raise the MTU between the directors and this machine to {needed}, or lower the MSS: `ip route change default ... advmss {mss}`"
            ),
        ))
    };
    paths.tunnels.values().filter_map(finding).collect()
}

const fn tunnel_overhead_bytes(tunnel: &Tunnel) -> u32 {
    let gre = if tunnel.checksum { 8 } else { 4 };
    match tunnel.kind {
        TunnelKind::Ipip | TunnelKind::Sit => 20,
        TunnelKind::Gre => 20 + gre,
        TunnelKind::Ip6tnl => 40,
        TunnelKind::Ip6gre => 40 + gre,
    }
}
