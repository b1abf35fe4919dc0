//! Chooses the VIPs that a holder adds with their prefix length, in groups with `keep_prefix` (ADR 0006).
//!
//! Linux selects source addresses by their prefix, so a VIP needs one if the machine has no address of its own in that
//! subnet. One such address is enough, and further ones would only be its secondaries.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::model::{Attach, Vip};

/// Returns the group's first IPv4 VIP in each subnet. Other groups do not matter: they may be served elsewhere, and
/// adding one must not move a prefix, which would end the connections that are masqueraded to the VIP.
#[must_use]
pub fn prefix_candidates(vip: &Vip) -> Vec<IpNet> {
    if !vip.keep_prefix || vip.attach != Attach::Address {
        return Vec::new();
    }
    let mut subnets = BTreeSet::new();
    let with_prefix = |it: &IpAddr| IpNet::new(*it, *vip.prefixes.get(it)?).ok();
    let prefixed = vip.addresses.iter().filter(|it| it.is_ipv4()).filter_map(with_prefix);
    prefixed.filter(|it| subnets.insert(it.trunc())).collect()
}

/// Removes the candidates whose subnet overlaps one of the machine's `addresses` that is not among `vips`.
pub fn remove_overlapping(
    candidates: &mut Vec<IpNet>,
    addresses: &[IpNet],
    vips: &BTreeSet<IpAddr>,
) {
    candidates.retain(|vip| {
        let overlaps = |own: &IpNet| own.contains(&vip.addr()) || vip.contains(&own.addr());
        !addresses.iter().any(|own| overlaps(own) && !vips.contains(&own.addr()))
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn networks(texts: &[&str]) -> Vec<IpNet> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    fn group(addresses: &[&str]) -> Vip {
        let addresses = networks(addresses);
        Vip {
            attach: Attach::Address,
            keep_prefix: true,
            prefixes: addresses.iter().map(|it| (it.addr(), it.prefix_len())).collect(),
            ..Vip::new("web", "eth0", 51, addresses.iter().map(IpNet::addr).collect())
        }
    }

    #[test]
    fn first_ipv4_vip_of_each_subnet_is_chosen() {
        let mut vip =
            group(&["2001:db8::5/64", "203.0.113.6/29", "203.0.113.5/29", "198.51.100.1/24"]);
        assert_eq!(prefix_candidates(&vip), networks(&["203.0.113.6/29", "198.51.100.1/24"]));
        vip.keep_prefix = false;
        assert_eq!(prefix_candidates(&vip), []);
    }

    #[test]
    fn own_address_that_overlaps_the_subnet_leaves_a_host_address() {
        let vips = ["203.0.113.5".parse().unwrap(), "203.0.113.6".parse().unwrap()].into();
        for (own, keeps_prefix) in [
            ("203.0.113.2/29", false),
            ("203.0.113.2/32", false),
            ("203.0.0.1/16", false),
            ("203.0.113.9/29", true),
            ("203.0.113.6/29", true),
        ] {
            let mut candidates = networks(&["203.0.113.5/29"]);
            remove_overlapping(&mut candidates, &networks(&[own]), &vips);
            assert_eq!(!candidates.is_empty(), keeps_prefix, "{own}");
        }
    }
}
