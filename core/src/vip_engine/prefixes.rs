//! Chooses the VIPs that a holder adds with their prefix length, in groups with `keep_prefix` (ADR 0006).
//!
//! Linux selects source addresses by their prefix, so a VIP needs one if the machine has no address of its own in that
//! subnet. A further address with the same prefix would become a secondary, and would depend on the first.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use crate::model::{Attach, Vip};

/// VIPs with their prefix lengths, by group name.
type Prefixes = BTreeMap<String, Vec<IpNet>>;

/// Returns one IPv4 VIP for each subnet of each failover set and interface. The choice does not depend on the order of
/// the groups, so that all directors agree.
#[must_use]
pub fn prefix_candidates(vips: &[Vip]) -> Prefixes {
    let mut groups: Vec<&Vip> =
        vips.iter().filter(|vip| vip.keep_prefix && vip.attach == Attach::Address).collect();
    groups.sort_by_key(|vip| &vip.name);
    let mut subnets = BTreeSet::new();
    let mut candidates = Prefixes::new();
    for vip in groups {
        let with_prefix = |it: &IpAddr| IpNet::new(*it, *vip.prefixes.get(it)?).ok();
        for address in vip.addresses.iter().filter(|it| it.is_ipv4()).filter_map(with_prefix) {
            if subnets.insert((&vip.failover_set, &vip.interface, address.trunc())) {
                candidates.entry(vip.name.clone()).or_default().push(address);
            }
        }
    }
    candidates
}

/// Removes the candidates whose subnet overlaps one of the machine's `addresses` that is not among `vips`.
pub fn remove_overlapping(
    candidates: &mut Vec<IpNet>,
    addresses: &[IpNet],
    vips: &BTreeSet<IpAddr>,
) {
    for own in addresses.iter().filter(|it| !vips.contains(&it.addr())) {
        candidates.retain(|vip| !own.contains(&vip.addr()) && !vip.contains(&own.addr()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn networks(texts: &[&str]) -> Vec<IpNet> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    fn group(name: &str, addresses: &[&str]) -> Vip {
        let addresses = networks(addresses);
        Vip {
            attach: Attach::Address,
            keep_prefix: true,
            prefixes: addresses.iter().map(|it| (it.addr(), it.prefix_len())).collect(),
            ..Vip::new(name, "eth0", 51, addresses.iter().map(IpNet::addr).collect())
        }
    }

    #[test]
    fn one_ipv4_vip_of_each_subnet_is_chosen_in_any_order_of_the_groups() {
        let mut vips = vec![
            group("b", &["203.0.113.4/29", "198.51.100.1/24"]),
            group("a", &["2001:db8::5/64", "203.0.113.6/29", "203.0.113.5/29"]),
            Vip { keep_prefix: false, ..group("c", &["192.0.2.1/24"]) },
        ];
        let expected = Prefixes::from([
            ("a".to_owned(), networks(&["203.0.113.6/29"])),
            ("b".to_owned(), networks(&["198.51.100.1/24"])),
        ]);
        assert_eq!(prefix_candidates(&vips), expected);
        vips.reverse();
        assert_eq!(prefix_candidates(&vips), expected);

        vips.retain(|it| it.name != "a");
        assert_eq!(prefix_candidates(&vips)["b"], networks(&["203.0.113.4/29", "198.51.100.1/24"]));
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
