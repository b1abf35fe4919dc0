//! Looks up the network interface of a VIP group.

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

/// The properties of a network interface that a VIP group depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Interface {
    pub(super) index: u32,
    pub(super) mac: Mac,
    /// Source address of adverts: the interface's first IPv4 address that is not a VIP. For IPv6 adverts it is the
    /// first link-local address, or with unicast peers the first that is not link-local.
    pub(super) advert_source: IpAddr,
    /// Netmask of `advert_source`. `None` if the interface is unnumbered and that address is another interface's.
    pub(super) netmask: Option<IpAddr>,
    /// Whether the interface forwards IPv6 (the NDP router flag). Always false for a group without IPv6 addresses.
    pub(super) is_router: bool,
    /// The configured arbiters, or else the interface's gateways. Empty under the strict policy. Unless the takeover
    /// policy waives it, one of them must answer a probe before this node takes the VIPs without a lease.
    pub(super) arbiters: Vec<IpAddr>,
}

impl Interface {
    /// Whether `address` is in the subnet of the adverts' source address.
    pub(super) fn is_in_subnet(&self, address: IpAddr) -> bool {
        match (self.advert_source, self.netmask, address) {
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

/// Why a group's interface cannot be resolved.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ResolveError {
    #[error("{0}")]
    Unusable(String),
    /// The lookup itself failed, for example without free file descriptors. Open sockets still work.
    #[error("{0}")]
    LookupFailed(String),
}

impl From<String> for ResolveError {
    fn from(fault: String) -> Self {
        Self::Unusable(fault)
    }
}

/// Looks up the group's interface. The fleet's VIPs (`all_vips`) do not count as the interface's own addresses.
pub(super) fn resolve_interface(
    vip: &Vip,
    all_vips: &BTreeSet<IpAddr>,
    policy: Policy,
) -> Result<Interface, ResolveError> {
    let (group, name) = (&vip.name, vip.interface.as_str());
    let found = look_up(name).map_err(|error| {
        if error.raw_os_error() == Some(Errno::ENODEV as i32) {
            ResolveError::Unusable(format!("vips/{group}: this machine has no interface {name}"))
        } else {
            ResolveError::LookupFailed(format!(
                "vips/{group}: cannot list the addresses of {name}: {error}"
            ))
        }
    })?;
    let (index, mac) = (found.index, found.mac);
    let over_ipv6 = vip.is_ipv6_only();
    let link_local = vip.vrrp.peers == Peers::Multicast;
    let is_valid_source = |address: IpAddr| match address {
        IpAddr::V4(_) => !over_ipv6,
        IpAddr::V6(address) => over_ipv6 && address.is_unicast_link_local() == link_local,
    };
    let source = found
        .addresses
        .iter()
        .find(|own| is_valid_source(own.addr()) && !all_vips.contains(&own.addr()));
    let source = source.map(|own| (own.addr(), Some(own.netmask())));
    let source = source.or_else(|| {
        (vip.unnumbered && !over_ipv6)
            .then(|| source_for_unnumbered_interface(all_vips))?
            .map(|own| (own, None))
    });
    let mac = mac.ok_or_else(|| format!("vips/{group}: interface {name} has no MAC address"))?;
    let kind = match (over_ipv6, link_local) {
        (false, _) => "IPv4",
        (true, true) => "link-local IPv6",
        (true, false) => "IPv6",
    };
    let (advert_source, netmask) = source.ok_or_else(|| {
        format!("vips/{group}: interface {name} has no {kind} address of its own")
    })?;
    let is_router = vip.addresses.iter().any(IpAddr::is_ipv6) && forwards_ipv6(name);
    let arbiters = match policy {
        Policy::Strict => Vec::new(),
        Policy::Sticky | Policy::Vrrp if vip.arbiters.is_empty() => gateways(name),
        Policy::Sticky | Policy::Vrrp => vip.arbiters.clone(),
    };
    Ok(Interface { index, mac, advert_source, netmask, is_router, arbiters })
}

/// Returns this machine's first usable IPv4 address, as the advert source for an unnumbered interface.
fn source_for_unnumbered_interface(vips: &BTreeSet<IpAddr>) -> Option<IpAddr> {
    let all = nix::ifaddrs::getifaddrs().ok()?;
    all.filter_map(|it| Some(IpAddr::V4(it.address?.as_sockaddr_in()?.ip())))
        .find(|own| !own.is_loopback() && *own != DUMMY && !vips.contains(own))
}

/// Whether the interface forwards IPv6 (`forwarding` in ip-sysctl.rst). The sysctl is missing if there is no IPv6.
fn forwards_ipv6(interface: &str) -> bool {
    let name = Sysctl(format!("net/ipv6/conf/{interface}/forwarding"));
    sysctl::read(&name).is_ok_and(|value| value.is_some_and(|value| value != 0))
}
