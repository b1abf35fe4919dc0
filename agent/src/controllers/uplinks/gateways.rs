//! Finds an interface's gateways, and tells them from the fleet's own VIPs.
//!
//! The standby of a router pair often reaches the internet through the holder. A VIP answers every director but its
//! holder, so probing it would move the VIPs without end.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use lvsmesh_core::model::{Vip, VipRoute};

/// Maximum number of gateways that are taken from the document's routes. One reply is enough.
const MAX_ROUTE_GATEWAYS: usize = 3;

/// Returns the gateways on `interface` that the routes of `groups` name, those of the widest routes first. A standby's
/// kernel does not know them. `declared` has all of the fleet's VIP groups.
pub(super) fn route_gateways(interface: &str, groups: &[Vip], declared: &[Vip]) -> Vec<IpAddr> {
    let on_link = groups.iter().filter(|vip| vip.interface == interface);
    let networks: Vec<IpNet> = on_link
        .flat_map(|vip| &vip.prefixes)
        .filter_map(|(address, length)| IpNet::new(*address, *length).ok())
        .collect();
    let uses_link = |route: &&VipRoute| match &route.interface {
        Some(name) => name == interface,
        None => route.via.is_some_and(|via| networks.iter().any(|it| it.contains(&via))),
    };
    let mut routes: Vec<&VipRoute> =
        groups.iter().flat_map(|vip| &vip.routes).filter(uses_link).collect();
    routes.sort_by_key(|route| route.to.prefix_len());
    let mut seen = BTreeSet::new();
    let addresses = routes.iter().filter_map(|route| route.via).filter(|via| seen.insert(*via));
    let mut gateways = NextHops::classify(addresses.collect(), interface, declared).gateways;
    gateways.truncate(MAX_ROUTE_GATEWAYS);
    gateways
}

/// The addresses of default routes on one interface.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct NextHops {
    /// The next hops that are no VIPs.
    pub(super) gateways: Vec<IpAddr>,
    /// The VIP groups whose addresses are next hops.
    pub(super) groups: Vec<String>,
}

impl NextHops {
    /// Reads the default routes of `interface`. `groups` must have this machine's interface names.
    pub(super) fn read(interface: &str, groups: &[Vip]) -> Self {
        Self::classify(lvsmesh_kernel::gateway::gateways(interface), interface, groups)
    }

    fn classify(addresses: Vec<IpAddr>, interface: &str, groups: &[Vip]) -> Self {
        let mut next_hops = Self::default();
        for address in addresses {
            // A provider's router may have the link-local address that a VIP has on another link.
            let has_address = |vip: &&Vip| {
                vip.addresses.contains(&address)
                    && vip.scoped(address).1.is_none_or(|link| link == interface)
            };
            match groups.iter().find(has_address) {
                Some(vip) => next_hops.groups.push(vip.name.clone()),
                None => next_hops.gateways.push(address),
            }
        }
        next_hops
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::reference_vip;

    #[test]
    fn vip_is_no_gateway_but_a_link_local_one_only_on_its_own_link() {
        let [vip, link_local, router]: [IpAddr; 3] =
            ["192.0.2.1", "fe80::1", "192.0.2.9"].map(|it| it.parse().unwrap());
        let (name, interface) = ("lan".to_owned(), "eth0".to_owned());
        let groups = [Vip { name, interface, addresses: vec![vip, link_local], ..reference_vip() }];
        let on = |link| NextHops::classify(vec![vip, link_local, router], link, &groups);
        assert_eq!(on("eth0").gateways, [router]);
        assert_eq!(on("eth1").gateways, [link_local, router]);
        assert_eq!(on("eth1").groups, ["lan"]);
    }

    #[test]
    fn route_gateways_are_those_on_the_link_that_are_no_vips() {
        let address = |last: u8| IpAddr::from([203, 0, 113, last]);
        let route = |to: &str, via: IpAddr, interface: Option<&str>| VipRoute {
            via: Some(via),
            interface: interface.map(str::to_owned),
            ..VipRoute::new(to.parse().unwrap())
        };
        let routes = vec![
            route("10.1.0.0/16", address(2), None),
            route("10.2.0.0/16", address(5), None),
            route("10.3.0.0/16", address(99), None),
            route("10.4.0.0/16", address(3), Some("eth2")),
            route("10.5.0.0/16", address(65), Some("eth1")),
            route("0.0.0.0/0", address(65), Some("eth1")),
        ];
        let prefixes = [(address(5), 29)].into();
        let groups = [Vip { routes, prefixes, ..Vip::new("wan", "eth1", 51, vec![address(5)]) }];
        assert_eq!(route_gateways("eth1", &groups, &groups), [address(65), address(2)]);
        assert!(route_gateways("eth0", &groups, &groups).is_empty());
    }
}
