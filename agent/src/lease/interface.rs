//! The interface of a VIP group, as it is found when the group is opened.

use std::collections::BTreeSet;
use std::net::IpAddr;

use lvsmesh_core::model::{Peers, Vip};
use lvsmesh_core::packet::arp::Mac;
use lvsmesh_core::plan::Sysctl;
use lvsmesh_core::plan::forwarding::DUMMY;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use lvsmesh_kernel::gateway::gateways;
use lvsmesh_kernel::interface::look_up;
use lvsmesh_kernel::sysctl;
use nix::errno::Errno;

/// An interface as a group needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Interface {
    pub(super) index: u32,
    pub(super) mac: Mac,
    /// Its first IPv4 address that is no VIP, or for a group whose adverts go over IPv6 its first link-local one, or with unicast peers its
    /// first other one: adverts come from it.
    pub(super) source: IpAddr,
    /// Of that address; `None` if the interface is unnumbered and the address is another one's.
    pub(super) netmask: Option<IpAddr>,
    /// It forwards IPv6, which neighbour advertisements have to say. Not looked at for a group without IPv6 addresses.
    pub(super) router: bool,
    /// Machines that must answer before this node takes the VIPs without a lease: those of the document, or the interface's gateways. Empty under other policies.
    pub(super) arbiters: Vec<IpAddr>,
}

impl Interface {
    /// Whether an address is in the network of the one that adverts come from.
    pub(super) fn is_near(&self, address: IpAddr) -> bool {
        match (self.source, self.netmask, address) {
            (IpAddr::V4(source), Some(IpAddr::V4(mask)), IpAddr::V4(address)) => {
                source & mask == address & mask
            }
            (IpAddr::V6(source), Some(IpAddr::V6(mask)), IpAddr::V6(address)) => {
                source & mask == address & mask
            }
            _ => false,
        }
    }
}

/// Why a group has no interface.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Unresolved {
    #[error("{0}")]
    Unusable(String),
    /// The lookup itself failed, as it does without free descriptors. Open sockets still work.
    #[error("{0}")]
    Unknown(String),
}

impl From<String> for Unresolved {
    fn from(fault: String) -> Self {
        Self::Unusable(fault)
    }
}

/// Looks the group's interface up. `vips`: all VIPs of the fleet, which do not count as an interface's own addresses.
pub(super) fn resolve(
    vip: &Vip,
    vips: &BTreeSet<IpAddr>,
    policy: Policy,
) -> Result<Interface, Unresolved> {
    let (group, name) = (&vip.name, vip.interface.as_str());
    let found = look_up(name).map_err(|error| {
        if error.raw_os_error() == Some(Errno::ENODEV as i32) {
            Unresolved::Unusable(format!("vips/{group}: this machine has no interface {name}"))
        } else {
            Unresolved::Unknown(format!(
                "vips/{group}: cannot list the addresses of {name}: {error}"
            ))
        }
    })?;
    let (index, mac) = (found.index, found.mac);
    let over_ipv6 = vip.is_ipv6_only();
    let link_local = vip.vrrp.peers == Peers::Multicast;
    let suits = |address: IpAddr| match address {
        IpAddr::V4(_) => !over_ipv6,
        IpAddr::V6(address) => over_ipv6 && address.is_unicast_link_local() == link_local,
    };
    let source =
        found.addresses.iter().find(|own| suits(own.addr()) && !vips.contains(&own.addr()));
    let source = source.map(|own| (own.addr(), Some(own.netmask())));
    let source = source
        .or_else(|| (vip.unnumbered && !over_ipv6).then(|| borrowed(vips))?.map(|own| (own, None)));
    let mac = mac.ok_or_else(|| format!("vips/{group}: interface {name} has no MAC address"))?;
    let kind = match (over_ipv6, link_local) {
        (false, _) => "IPv4",
        (true, true) => "link-local IPv6",
        (true, false) => "IPv6",
    };
    let (source, netmask) = source.ok_or_else(|| {
        format!("vips/{group}: interface {name} has no {kind} address of its own")
    })?;
    let router = vip.addresses.iter().any(IpAddr::is_ipv6) && forwards(name);
    let arbiters = match policy {
        Policy::Strict => Vec::new(),
        Policy::Sticky | Policy::Vrrp if vip.arbiters.is_empty() => gateways(name),
        Policy::Sticky | Policy::Vrrp => vip.arbiters.clone(),
    };
    Ok(Interface { index, mac, source, netmask, router, arbiters })
}

/// This machine's first IPv4 address that others can use, for the adverts on an interface that has none.
fn borrowed(vips: &BTreeSet<IpAddr>) -> Option<IpAddr> {
    let all = nix::ifaddrs::getifaddrs().ok()?;
    all.filter_map(|it| Some(IpAddr::V4(it.address?.as_sockaddr_in()?.ip())))
        .find(|own| !own.is_loopback() && *own != DUMMY && !vips.contains(own))
}

/// Whether the interface forwards IPv6 (`forwarding`, ip-sysctl.rst). Where that cannot be read there is no IPv6.
fn forwards(interface: &str) -> bool {
    let name = Sysctl(format!("net/ipv6/conf/{interface}/forwarding"));
    sysctl::read(&name).is_ok_and(|value| value.is_some_and(|value| value != 0))
}
