//! Interfaces, and others that answer for the VIPs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::finding::{Check, Finding};
use super::node_roles::Purpose;
use crate::plan::forwarding::{Tunnel, TunnelKind};
use crate::plan::{Address, LOOPBACK, ServiceKey};

/// What most clients' networks carry.
const USUAL: u32 = 1500;
/// IPv4 and TCP headers of a segment.
const HEADERS: u32 = 40;

/// A network interface.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Interface {
    /// Its name.
    pub name: String,
    /// It is up and has its carrier.
    pub usable: bool,
    /// Its kernel answers ARP for the addresses on it.
    pub answers: bool,
    /// Bytes of its longest packet.
    pub mtu: u32,
    /// A route through a gateway leaves by it.
    pub leads_on: bool,
    /// The default route leaves by it; with the longest packet that the route has clients send, if it says that (`advmss`).
    pub default_route: Option<Option<u32>>,
}

/// A program on this machine that takes part in VRRP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    /// Its name and process, if they are known.
    pub who: Option<(String, u32)>,
}

/// A router outside the fleet that uses the VRID of a VIP group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Foreign {
    /// The VIP group.
    pub group: String,
    /// Its VRID.
    pub vrid: u8,
    /// The group's interface.
    pub interface: String,
    /// The router.
    pub source: IpAddr,
    /// Its priority.
    pub priority: u8,
    /// In what its adverts differ from the group's.
    pub misfit: Option<String>,
}

/// Another program on this machine has a VIP.
#[must_use]
pub fn lodged(vip: IpAddr, interface: &str) -> String {
    format!("another program on this machine has {vip} on {interface}")
}

impl Program {
    pub(super) fn judge(&self) -> Finding {
        let (name, who) = match &self.who {
            Some((name, pid)) => (name.as_str(), format!("{name} (process {pid})")),
            None => ("keepalived", "another program".to_owned()),
        };
        let what = format!(
            "{who} runs VRRP on this machine; it and lvs-agent cannot receive each other's adverts, so both may claim the same VIP"
        );
        let remedy = format!(
            "disable it with `systemctl disable --now {name}`; to take over its VIPs first, see docs/migrate.md"
        );
        Finding::warning(Check::Vrrp, what, remedy)
    }
}

impl Foreign {
    pub(super) fn judge(&self) -> Finding {
        let Self { group, vrid, interface, source, priority, misfit } = self;
        let what = format!(
            "{source}, which is not a fleet member, uses VRID {vrid} of vips/{group} on {interface}, with priority {priority}"
        );
        match misfit {
            Some(misfit) => Finding::warning(
                Check::Vrid,
                format!("{what} and different settings: {misfit}"),
                format!(
                    "if that router belongs to another cluster, change `vrrp.vrid` of vips/{group}; if the fleet is to replace that router, use the same VRRP settings"
                ),
            ),
            None => Finding::warning(
                Check::Vrid,
                what,
                format!("take over its VIPs with `lvsctl vip take {group}`, then stop it"),
            ),
        }
    }
}

/// Interfaces that VIP groups lack, and VIPs where lvsmesh has not put them.
pub(super) fn judge_vips(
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
    }
    let directors = plan.vips.iter().flat_map(|vip| &vip.addresses);
    let vips: BTreeSet<&IpAddr> = directors.chain(&plan.real_server.addresses).collect();
    for found in addresses {
        let Address { interface, address, prefix, marked } = found;
        let answers = interfaces.iter().any(|link| link.name == *interface && link.answers);
        let ours = *marked || purpose.held.contains(address);
        if !vips.contains(address) || interface == LOOPBACK || ours || !answers {
            continue;
        }
        findings.push(Finding::fault(
            Check::Vip,
            format!("{}, so this machine answers ARP or NDP for that VIP even when it is not the holder", lodged(*address, interface)),
            format!("stop that program, or run `ip address del {address}/{prefix} dev {interface}` and remove the address from the network configuration"),
        ));
    }
    findings
}

/// Strict reverse-path filtering drops clients whose way back is another interface.
pub(super) fn judge_filters(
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
    // By which interfaces clients' packets come: to a director where the VIP is, to a real server from the director.
    let serves = plan.vips.iter().filter(|vip| vip.addresses.iter().any(|a| served.contains(a)));
    let mut entrances: BTreeSet<&str> = serves.map(|vip| vip.interface.as_str()).collect();
    entrances.extend(purpose.uplinks.iter().map(String::as_str));
    if plan.real_server.addresses.iter().any(IpAddr::is_ipv4) {
        let own = addresses.iter().filter(|found| purpose.addresses.contains(&found.address));
        entrances.extend(own.map(|found| found.interface.as_str()));
    }
    let filter = |name: &str| filters.get(name).copied().unwrap_or_default();
    let elsewhere = interfaces.iter().find(|link| link.default_route.is_some());
    let finding = |link: &Interface| {
        let name = &link.name;
        let out = &elsewhere?.name;
        // The kernel takes the higher one, and 2 is the looser.
        let strict = filter("all").max(filter(name)) == 1;
        let drops = strict && entrances.contains(name.as_str()) && !link.leads_on;
        drops.then(|| {
            Finding::warning(
                Check::RpFilter,
                format!("`rp_filter` is 1 and the default route uses {out}, so the kernel drops packets that clients in other networks send via {name}"),
                format!("run `sysctl -w net.ipv4.conf.{name}.rp_filter=2`, and persist it in /etc/sysctl.d"),
            )
        })
    };
    interfaces.iter().filter_map(finding).collect()
}

/// Clients' packets grow in tunnels, and have to fit all the same.
pub(super) fn judge_tunnels(
    interfaces: &[Interface],
    addresses: &BTreeSet<Address>,
    purpose: &Purpose,
) -> Vec<Finding> {
    let Some(plan) = &purpose.plan else { return vec![] };
    let paths = &plan.real_server.paths;
    // UDP and GUE.
    let gue = if paths.ports.is_empty() { 0 } else { 12 };
    let finding = |tunnel: &Tunnel| {
        let on = addresses.iter().find(|found| found.address == tunnel.local)?;
        let link = interfaces.iter().find(|link| link.name == on.interface)?;
        let (out, announced) = interfaces.iter().find_map(|out| Some((out, out.default_route?)))?;
        let longest = announced.unwrap_or(out.mtu).min(USUAL);
        let headers = gue + overhead(tunnel);
        // IPv6 routes do not show what they announce.
        if !tunnel.ipv4 || longest + headers <= link.mtu {
            return None;
        }
        let (name, mtu, needed) = (&link.name, link.mtu, longest + headers);
        let segment = mtu.saturating_sub(headers + HEADERS);
        Some(Finding::warning(
            Check::Mtu,
            format!(
                "client packets of {longest} bytes grow to {needed} in the tunnel ({}), but the MTU of {name} is {mtu}: uploads hang where ICMP is filtered",
                tunnel.kind.name()
            ),
            format!(
                "raise the MTU between the directors and this machine to {needed}, or lower the MSS: `ip route change default ... advmss {segment}`"
            ),
        ))
    };
    paths.tunnels.values().filter_map(finding).collect()
}

/// Bytes of a tunnel's outer headers.
const fn overhead(tunnel: &Tunnel) -> u32 {
    let gre = if tunnel.checksum { 8 } else { 4 };
    match tunnel.kind {
        TunnelKind::Ipip | TunnelKind::Sit => 20,
        TunnelKind::Gre => 20 + gre,
        TunnelKind::Ip6tnl => 40,
        TunnelKind::Ip6gre => 40 + gre,
    }
}
