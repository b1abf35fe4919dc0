//! Looks up the network interfaces of a VIP group.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use lvsmesh_core::kernel_diff::Sysctl;
use lvsmesh_core::kernel_diff::forwarding::DUMMY;
use lvsmesh_core::model::{Peers, Vip};
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::packet::arp::Mac;
use lvsmesh_core::vip_engine::{Link, prefix_candidates};
use lvsmesh_kernel::gateway::gateways;
use lvsmesh_kernel::interface::{self, look_up};
use lvsmesh_kernel::machine_addresses;
use lvsmesh_kernel::sysctl;
use nix::errno::Errno;

use super::advert_socket::AdvertKey;
use super::kept_prefixes::KeptPrefixes;
use crate::node::interface_faults::missing_interface;

/// The properties of a network interface that a VIP group depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Interface {
    pub(super) index: u32,
    pub(super) mac: Mac,
    /// The error is a one-line reason why a separate advert interface cannot be used. The group is then served without
    /// adverts, because a pair that is joined by a cable loses that link whenever one machine fails.
    pub(super) advert_link: Result<AdvertLink, NodeFault>,
    /// Whether the interface forwards IPv6 (the NDP router flag). Always false for a group without IPv6 addresses.
    pub(super) is_router: bool,
    /// The configured arbiters, or else the interface's gateways. Their replies show that this node reaches the
    /// network.
    pub(super) arbiters: Vec<IpAddr>,
    /// For each arbiter, this node's address from which to probe it. A probe without a sender address would make an
    /// arbiter that is starting take its own address for a duplicate (RFC 4862 §5.4.3, RFC 5227 §2.1.1).
    pub(super) probe_sources: BTreeMap<IpAddr, IpAddr>,
    pub(super) prefixes: KeptPrefixes,
}

/// The interface that carries a group's adverts. It is the group's own, unless `vrrp.interface` names another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AdvertLink {
    pub(super) index: u32,
    /// Whether its packets have the Ethernet header that the egress filter expects.
    is_ethernet: bool,
    /// Source address of adverts: the first of `vrrp.sources` that this machine has, or else `own_address`.
    pub(super) source: IpAddr,
    /// The interface's first IPv4 address that is not a VIP. For IPv6 adverts it is the first link-local address, or
    /// with unicast peers the first that is not link-local. `None` if there is none.
    own_address: Option<IpNet>,
}

impl Interface {
    pub(super) fn link(&self) -> Link {
        let adverts = self.advert_link.as_ref().ok();
        Link {
            ifindex: self.index,
            advert_source: adverts.map_or(Ipv4Addr::UNSPECIFIED.into(), |link| link.source),
            is_numbered: adverts.is_some_and(|link| link.own_address.is_some()),
            has_arbiters: !self.arbiters.is_empty(),
        }
    }

    pub(super) fn advert_key(&self) -> Option<AdvertKey> {
        self.advert_link.as_ref().ok().map(|link| (link.index, link.source))
    }

    /// Returns the index of the advert interface if it is another one, and the egress filter can protect it.
    pub(super) fn filtered_advert_index(&self) -> Option<u32> {
        let link = self.advert_link.as_ref().ok()?;
        (link.is_ethernet && link.index != self.index).then_some(link.index)
    }
}

impl AdvertLink {
    /// Whether `address` is in the subnet of the interface's own address.
    fn is_in_subnet(&self, address: IpAddr) -> bool {
        self.own_address.is_some_and(|own| own.contains(&address))
    }
}

/// Why a group's interface cannot be resolved.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ResolveError {
    #[error("{0}")]
    Unusable(NodeFault),
    /// The lookup itself failed, for example without free file descriptors. Open sockets still work.
    #[error("{0}")]
    LookupFailed(NodeFault),
}

impl ResolveError {
    pub(super) fn into_fault(self) -> NodeFault {
        let (Self::Unusable(fault) | Self::LookupFailed(fault)) = self;
        fault
    }
}

impl From<NodeFault> for ResolveError {
    fn from(fault: NodeFault) -> Self {
        Self::Unusable(fault)
    }
}

/// Looks up the interface of each group, with one query for each interface. May block on the kernel's RTNL lock.
/// Like the groups' addresses, `other_vips` do not count as this machine's own.
pub(super) fn resolve_interfaces(
    vips: &[Vip],
    other_vips: &BTreeSet<IpAddr>,
) -> Vec<Result<Interface, ResolveError>> {
    let all_vips = vips.iter().flat_map(|vip| &vip.addresses).chain(other_vips).copied().collect();
    let mut lookups: BTreeMap<&str, Lookup> = BTreeMap::new();
    let (mut interfaces, machine) = (Vec::new(), MachineAddresses::default());
    for vip in vips {
        let look_up_once = |name| Lookup { found: look_up(name), gateways: OnceCell::new() };
        let names = [vip.interface.as_str(), vip.advert_interface()];
        for name in names {
            lookups.entry(name).or_insert_with(|| look_up_once(name));
        }
        let both @ [lookup, _] = names.map(|name| &lookups[name]);
        let resolved = resolve_interface(vip, &all_vips, both, &machine).and_then(|interface| {
            let candidates = prefix_candidates(vip);
            let addresses = lookup.found.as_ref().map_or(&[][..], |found| &found.addresses);
            let list_all = || machine.get(&vip.name);
            let prefixes =
                KeptPrefixes::select(candidates, (&vip.interface, addresses), &all_vips, list_all)?;
            Ok(Interface { prefixes, ..interface })
        });
        interfaces.push(resolved);
    }
    interfaces
}

/// The kernel's answers for one interface.
struct Lookup {
    found: io::Result<interface::Interface>,
    /// Read when the first group needs them.
    gateways: OnceCell<Vec<IpAddr>>,
}

impl Lookup {
    fn interface(&self, group: &str, name: &str) -> Result<&interface::Interface, ResolveError> {
        self.found.as_ref().map_err(|error| {
            if error.raw_os_error() == Some(Errno::ENODEV as i32) {
                ResolveError::Unusable(missing_interface(group, name))
            } else {
                let fault = node_fault!(
                    AddressLookupFailed(group, name, error),
                    "vips/{group}: cannot list the addresses of {name}: {error}"
                );
                ResolveError::LookupFailed(fault)
            }
        })
    }
}

/// The addresses of all interfaces, read when the first group needs them.
#[derive(Default)]
struct MachineAddresses(OnceCell<Result<Vec<IpNet>, String>>);

impl MachineAddresses {
    fn get(&self, group: &str) -> Result<&[IpNet], ResolveError> {
        let listed = self.0.get_or_init(|| match machine_addresses() {
            Ok(all) => Ok(all.iter().map(|(_, own)| *own).collect()),
            Err(error) => Err(error.to_string()),
        });
        listed.as_deref().map_err(|error| {
            ResolveError::LookupFailed(node_fault!(
                AddressLookupFailed(group, error),
                "vips/{group}: cannot list this machine's addresses: {error}"
            ))
        })
    }
}

/// Returns the first of `vrrp.sources` that is on the interface, or else the first that is on another one.
fn configured_source(
    vip: &Vip,
    on_interface: &[IpNet],
    machine: &MachineAddresses,
) -> Result<Option<IpAddr>, ResolveError> {
    let sources = || vip.vrrp.sources.iter().copied();
    let found = sources().find(|source| on_interface.iter().any(|own| own.addr() == *source));
    if found.is_some() || vip.vrrp.sources.is_empty() {
        return Ok(found);
    }
    let is_link_local =
        |source: &IpAddr| matches!(source, IpAddr::V6(it) if it.is_unicast_link_local());
    let all = machine.get(&vip.name)?;
    Ok(sources()
        .find(|source| !is_link_local(source) && all.iter().any(|own| own.addr() == *source)))
}

fn resolve_advert_link(
    vip: &Vip,
    all_vips: &BTreeSet<IpAddr>,
    lookup: &Lookup,
    machine: &MachineAddresses,
) -> Result<AdvertLink, ResolveError> {
    let (group, name) = (&vip.name, vip.advert_interface());
    let found = lookup.interface(group, name)?;
    let over_ipv6 = vip.is_ipv6_only();
    let link_local = vip.vrrp.peers == Peers::Multicast;
    let is_valid_source = |address: IpAddr| match address {
        IpAddr::V4(_) => !over_ipv6,
        IpAddr::V6(address) => over_ipv6 && address.is_unicast_link_local() == link_local,
    };
    let is_own = |own: &IpNet| is_valid_source(own.addr()) && !all_vips.contains(&own.addr());
    let own_address = found.addresses.iter().copied().find(is_own);
    let mut source =
        configured_source(vip, &found.addresses, machine)?.or(own_address.map(|own| own.addr()));
    if source.is_none() && vip.unnumbered && !over_ipv6 {
        let is_usable = |own: &IpAddr| {
            own.is_ipv4() && !own.is_loopback() && *own != DUMMY && !all_vips.contains(own)
        };
        source = machine.get(group)?.iter().map(IpNet::addr).find(is_usable);
    }
    let kind = match (over_ipv6, link_local) {
        (false, _) => "IPv4",
        (true, true) => "link-local IPv6",
        (true, false) => "IPv6",
    };
    let source = source.ok_or_else(|| {
        node_fault!(
            NoSourceAddress(group, name, kind),
            "vips/{group}: interface {name} has no {kind} address of its own"
        )
    })?;
    Ok(AdvertLink { index: found.index, is_ethernet: found.mac.is_some(), source, own_address })
}

/// The fleet's VIPs (`all_vips`) do not count as the interfaces' own addresses.
fn resolve_interface(
    vip: &Vip,
    all_vips: &BTreeSet<IpAddr>,
    [lookup, advert_lookup]: [&Lookup; 2],
    machine: &MachineAddresses,
) -> Result<Interface, ResolveError> {
    let (group, name) = (&vip.name, vip.interface.as_str());
    let found = lookup.interface(group, name)?;
    let mac = found.mac.ok_or_else(|| {
        node_fault!(NoMacAddress(group, name), "vips/{group}: interface {name} has no MAC address")
    })?;
    let advert_link = match resolve_advert_link(vip, all_vips, advert_lookup, machine) {
        Err(ResolveError::Unusable(fault)) if vip.separate_advert_interface().is_some() => {
            Err(fault)
        }
        other => Ok(other?),
    };
    let is_router = vip.addresses.iter().any(IpAddr::is_ipv6) && forwards_ipv6(name);
    let arbiters = if vip.arbiters.is_empty() {
        without_vips(lookup.gateways.get_or_init(|| gateways(name)), vip, all_vips)
    } else {
        vip.arbiters.clone()
    };
    let probe_source = |arbiter: &IpAddr| {
        let own = || {
            found.addresses.iter().filter(|own| {
                own.addr().is_ipv4() == arbiter.is_ipv4() && !all_vips.contains(&own.addr())
            })
        };
        let source = own().find(|own| own.contains(arbiter)).or_else(|| own().next())?;
        Some((*arbiter, source.addr()))
    };
    let probe_sources = arbiters.iter().filter_map(probe_source).collect();
    Ok(Interface {
        index: found.index,
        mac,
        advert_link,
        is_router,
        arbiters,
        probe_sources,
        prefixes: KeptPrefixes::default(),
    })
}

/// A standby's gateway may be a VIP, which stops answering exactly when the standby must take over. A link-local VIP of
/// another group may be a real router's address on this link.
fn without_vips(gateways: &[IpAddr], vip: &Vip, all_vips: &BTreeSet<IpAddr>) -> Vec<IpAddr> {
    let is_vip = |address: &IpAddr| match vip.scoped(*address) {
        (_, Some(_)) => vip.addresses.contains(address),
        (_, None) => all_vips.contains(address),
    };
    gateways.iter().copied().filter(|it| !is_vip(it)).collect()
}

/// Whether the interface forwards IPv6 (`forwarding` in ip-sysctl.rst). The sysctl is missing if there is no IPv6.
fn forwards_ipv6(interface: &str) -> bool {
    let name = Sysctl(format!("net/ipv6/conf/{interface}/forwarding"));
    sysctl::read(&name).is_ok_and(|value| value.is_some_and(|value| value != 0))
}

/// Returns the destinations of unicast adverts: the `listed` addresses, and each director's addresses in this subnet.
/// A director with none there contributes all its addresses of the adverts' family.
pub(super) fn unicast_destinations(
    link: &AdvertLink,
    directors: &[BTreeSet<IpAddr>],
    listed: impl IntoIterator<Item = IpAddr>,
) -> BTreeSet<IpAddr> {
    let source = link.source;
    let is_usable = |address: &&IpAddr| match address {
        IpAddr::V4(_) => source.is_ipv4(),
        IpAddr::V6(address) => source.is_ipv6() && !address.is_unicast_link_local(),
    };
    let mut destinations: BTreeSet<IpAddr> = listed.into_iter().collect();
    for director in directors {
        let in_subnet = |address: &&IpAddr| link.is_in_subnet(**address);
        let usable = || director.iter().filter(is_usable);
        if usable().any(|address| in_subnet(&address)) {
            destinations.extend(usable().filter(in_subnet));
        } else {
            destinations.extend(usable());
        }
    }
    destinations.remove(&source);
    destinations
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(texts: &[&str]) -> BTreeSet<IpAddr> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn vip_is_no_arbiter() {
        let gateways = Vec::from_iter(addresses(&["192.0.2.1", "192.0.2.100", "fe80::1"]));
        let vip = Vip::new("web", "eth0", 51, vec![gateways[1]]);
        let all_vips = addresses(&["192.0.2.100", "fe80::1"]);
        assert_eq!(without_vips(&gateways, &vip, &all_vips), [gateways[0], gateways[2]]);
    }

    #[test]
    fn unicast_adverts_prefer_director_addresses_in_the_same_subnet() {
        let mut link = AdvertLink {
            index: 2,
            is_ethernet: true,
            source: "192.168.3.101".parse().unwrap(),
            own_address: Some("192.168.3.101/24".parse().unwrap()),
        };
        let directors = [
            addresses(&["192.168.3.101"]),
            addresses(&["10.0.0.2", "192.168.3.102", "fd00:3::102"]),
            addresses(&["10.0.0.4", "10.1.0.4"]),
        ];
        let listed = addresses(&["192.168.3.9", "192.168.3.101"]);
        let over_ipv4 = addresses(&["192.168.3.9", "192.168.3.102", "10.0.0.4", "10.1.0.4"]);
        assert_eq!(unicast_destinations(&link, &directors, listed), over_ipv4);

        link.source = "fd00:3::101".parse().unwrap();
        link.own_address = Some("fd00:3::101/64".parse().unwrap());
        assert_eq!(unicast_destinations(&link, &directors, []), addresses(&["fd00:3::102"]));
        assert_eq!(unicast_destinations(&link, &directors[..1], []), BTreeSet::new());
    }
}
