//! The interfaces on which a director must forward packets for NAT.
//!
//! IPVS takes a request from the input path, which needs no forwarding. A reply is addressed to the client, and Linux
//! forwards it only if forwarding is on for the interface on which it *arrives*. Turning it on only there keeps the
//! director from routing other packets from the clients' network to the inner ones.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use super::action::{Action, HostAction};
use super::addresses_and_sysctls::{Address, LOOPBACK, Sysctl};
use super::observed_kernel_state::{Observed, Owned};
use super::router_advertisements::IPV6_FORWARDING_SYSCTL;
use crate::model::VipRoute;

/// An IP version, with its forwarding sysctls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    Ipv4,
    Ipv6,
}

impl Family {
    pub(crate) const ALL: [Self; 2] = [Self::Ipv4, Self::Ipv6];

    pub(crate) const fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::Ipv4 } else { Self::Ipv6 }
    }

    /// Returns the sysctl for all interfaces. Turning it off also turns off every [`Self::interface_sysctl`].
    #[must_use]
    pub fn global_sysctl(self) -> Sysctl {
        match self {
            Self::Ipv4 => Sysctl("net/ipv4/ip_forward".to_owned()),
            Self::Ipv6 => Sysctl(IPV6_FORWARDING_SYSCTL.to_owned()),
        }
    }

    /// Returns the sysctl for packets that arrive on one interface. For IPv6, it exists from Linux 6.17.
    #[must_use]
    pub fn interface_sysctl(self, interface: &str) -> Sysctl {
        let (prefix, suffix) = self.interface_sysctl_affixes();
        Sysctl(format!("{prefix}{interface}{suffix}"))
    }

    #[must_use]
    pub fn is_interface_sysctl(self, name: &Sysctl) -> bool {
        let (prefix, suffix) = self.interface_sysctl_affixes();
        name.0.starts_with(prefix) && name.0.ends_with(suffix)
    }

    const fn interface_sysctl_affixes(self) -> (&'static str, &'static str) {
        match self {
            Self::Ipv4 => ("net/ipv4/conf/", "/forwarding"),
            Self::Ipv6 => ("net/ipv6/conf/", "/force_forwarding"),
        }
    }
}

/// The interfaces of each route, by destination. A route to the machine itself has none.
pub type RouteInterfaces = BTreeMap<IpNet, BTreeSet<String>>;

/// What the replicated state says about where NAT replies come from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NatReplies {
    /// The real servers and sorry servers with NAT, whatever their health.
    pub servers: Arc<BTreeSet<IpAddr>>,
    /// The interfaces of the services' gateway groups.
    pub gateways: BTreeSet<(Family, String)>,
    /// The interfaces of the services' VIP groups, unless a service has source NAT. Without that, a server behind the
    /// default gateway there cannot send its replies through the director.
    pub outer_interfaces: BTreeSet<String>,
    /// The VIP groups' routes in the main table. A standby lacks them, but must be prepared for them.
    pub holder_routes: Vec<VipRoute>,
}

impl NatReplies {
    /// Returns the addresses whose routes [`Self::interfaces`] needs.
    pub fn destinations(&self) -> impl Iterator<Item = IpAddr> {
        self.servers.iter().copied().chain(self.holder_routes.iter().filter_map(|route| route.via))
    }

    /// Returns the interfaces on which the replies arrive: those of the gateways, and those that lead to the servers.
    ///
    /// A subnet counts even while its interface is down, or the default route would open the outer interface instead.
    #[must_use]
    pub fn interfaces(
        &self,
        mut routes: RouteInterfaces,
        addresses: &BTreeSet<Address>,
    ) -> BTreeSet<(Family, String)> {
        for address in addresses.iter().filter(|it| it.interface != LOOPBACK) {
            let network = IpNet::new(address.address, address.prefix).ok();
            if let Some(subnet) = network.filter(|it| it.prefix_len() < it.max_prefix_len()) {
                routes.entry(subnet.trunc()).or_default().insert(address.interface.clone());
            }
        }
        // A gateway may be reached through a route that names its interface.
        let (named, unnamed): (Vec<_>, Vec<_>) =
            self.holder_routes.iter().partition(|route| route.interface.is_some());
        for route in named.into_iter().chain(unnamed) {
            let interfaces = match &route.interface {
                Some(interface) => BTreeSet::from([interface.clone()]),
                None => interfaces_towards(&routes, route.via),
            };
            routes.entry(route.to.trunc()).or_default().extend(interfaces);
        }
        let mut specific_routes = routes.clone();
        specific_routes.retain(|destination, _| destination.prefix_len() > 0);
        let mut interfaces = self.gateways.clone();
        for family in Family::ALL {
            let servers = self.servers.iter().copied().filter(|it| Family::of(*it) == family);
            let mut names = interfaces_towards(&routes, servers.clone());
            // A mistyped address matches the default route, and must not open the clients' interface.
            let specific = interfaces_towards(&specific_routes, servers);
            if !specific.is_empty() {
                names.retain(|name| {
                    specific.contains(name) || !self.outer_interfaces.contains(name)
                });
            }
            interfaces.extend(names.into_iter().map(|name| (family, name)));
        }
        interfaces
    }
}

/// Returns the interfaces of the most specific route to each destination.
fn interfaces_towards(
    routes: &RouteInterfaces,
    destinations: impl IntoIterator<Item = IpAddr>,
) -> BTreeSet<String> {
    let lengths: BTreeSet<u8> = routes.keys().map(IpNet::prefix_len).collect();
    let best_route = |destination: IpAddr| {
        let mut longest_first = lengths.iter().rev();
        longest_first.find_map(|length| routes.get(&IpNet::new(destination, *length).ok()?.trunc()))
    };
    let names: BTreeSet<&String> =
        destinations.into_iter().filter_map(best_route).flatten().collect();
    names.into_iter().cloned().collect()
}

/// Returns the sysctls that turn on forwarding for `interfaces`. Without `force_forwarding`, IPv6 needs it for all.
#[must_use]
pub fn reply_sysctls(
    interfaces: &BTreeSet<(Family, String)>,
    has_force_forwarding: bool,
) -> BTreeSet<Sysctl> {
    let sysctl = |(family, interface): &(Family, String)| match family {
        Family::Ipv6 if !has_force_forwarding => family.global_sysctl(),
        Family::Ipv4 | Family::Ipv6 => family.interface_sysctl(interface),
    };
    interfaces.iter().map(sysctl).collect()
}

/// Returns the further sysctls that show what the site has set, given those that a plan names. `list_interfaces`
/// is called only before lvsmesh turns on a global sysctl.
pub fn site_sysctls(
    observed: &Observed,
    list_interfaces: impl Fn() -> Vec<String>,
) -> BTreeSet<Sysctl> {
    let mut names = BTreeSet::new();
    for family in Family::ALL {
        if observed.sysctls.get(&family.global_sysctl()) == Some(&0) {
            let interfaces = list_interfaces().into_iter().chain(["default".to_owned()]);
            names.extend(interfaces.map(|it| family.interface_sysctl(&it)));
        }
    }
    if observed.sysctls.keys().any(|name| Family::Ipv4.is_interface_sysctl(name)) {
        names.insert(Family::Ipv4.global_sysctl());
    }
    names
}

/// Whether the action adapts forwarding to a change of the routes or interfaces, and so repairs nothing.
#[must_use]
pub fn follows_routes(action: &Action, owned: &Owned) -> bool {
    let Action::Host(HostAction::SetSysctl { name, value }) = action else { return false };
    Family::ALL.iter().any(|family| family.is_interface_sysctl(name))
        && (*value == 0 || !owned.sysctls.contains_key(name))
}

#[cfg(test)]
mod tests;
