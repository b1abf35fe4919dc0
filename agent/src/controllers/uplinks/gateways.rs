//! Tells an interface's default gateways from the fleet's own VIPs.
//!
//! The standby of a router pair often reaches the internet through the holder. A VIP answers every director but its
//! holder, so probing it would move the VIPs without end.

use std::net::IpAddr;

use lvsmesh_core::model::Vip;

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
}
