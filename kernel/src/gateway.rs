//! The default gateways of an interface, and where its routes lead.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// `RTF_GATEWAY`, <linux/route.h>.
const THROUGH_A_GATEWAY: u32 = 2;

/// The gateways of the default routes of the calling thread's network namespace that leave through that interface, IPv4 first, each once;
/// none where the kernel does not say. Without any in the main table, policy routing is consulted.
#[must_use]
pub fn gateways(interface: &str) -> Vec<IpAddr> {
    let read = |name| std::fs::read_to_string(format!("/proc/thread-self/net/{name}"));
    let v4 = read("route").unwrap_or_default();
    let v6 = read("ipv6_route").unwrap_or_default();
    let lines = v4.lines().filter_map(|line| ipv4(line, interface));
    let mut found: Vec<IpAddr> = Vec::new();
    for gateway in lines.chain(v6.lines().filter_map(|line| ipv6(line, interface))) {
        if !found.contains(&gateway) {
            found.push(gateway);
        }
    }
    if found.is_empty() {
        crate::interface::policy_gateways(interface).unwrap_or_default()
    } else {
        found
    }
}

/// Where an interface leads by IPv4.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Way {
    /// To other networks, through a gateway.
    pub on: bool,
    /// Wherever no other route leads; with the longest packet that the route has others send (`advmss` and headers), if it says that.
    pub default: Option<Option<u32>>,
}

/// Where the routes of the calling thread's network namespace lead, by interface. Other tables than the main one are not looked at.
#[must_use]
pub fn ways() -> BTreeMap<String, Way> {
    let table = std::fs::read_to_string("/proc/thread-self/net/route").unwrap_or_default();
    let mut ways = BTreeMap::<String, Way>::new();
    for (name, way) in table.lines().filter_map(way) {
        let known = ways.entry(name).or_default();
        *known = Way { on: known.on || way.on, default: known.default.or(way.default) };
    }
    ways
}

/// A line as [`ipv4`] reads it. What it has as `MTU` is `advmss` and 40 more, or 0 (`fib_route_seq_show`).
fn way(line: &str) -> Option<(String, Way)> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [name, destination, _, flags, _, _, _, mask, longest, ..] = fields.as_slice() else {
        return None;
    };
    let on = u32::from_str_radix(flags, 16).ok()? & THROUGH_A_GATEWAY != 0;
    let longest = longest.parse().ok().filter(|longest| *longest != 0);
    let default = (*destination == "00000000" && *mask == "00000000").then_some(longest);
    Some(((*name).to_owned(), Way { on, default }))
}

/// A line of `/proc/net/route` (`fib_route_seq_show`, net/ipv4/fib_trie.c): addresses as the numbers that their bytes are in memory.
fn ipv4(line: &str, interface: &str) -> Option<IpAddr> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [name, destination, gateway, flags, _, _, _, mask, ..] = fields.as_slice() else {
        return None;
    };
    let number = |text: &str| u32::from_str_radix(text, 16).ok();
    let default = number(destination)? == 0 && number(mask)? == 0;
    let through = number(flags)? & THROUGH_A_GATEWAY != 0;
    (*name == interface && default && through)
        .then(|| number(gateway).map(|bytes| Ipv4Addr::from(bytes.to_ne_bytes()).into()))?
}

/// A line of `/proc/net/ipv6_route` (`rt6_info_route`, net/ipv6/route.c).
fn ipv6(line: &str, interface: &str) -> Option<IpAddr> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [_, length, _, _, gateway, _, _, _, flags, name] = fields.as_slice() else { return None };
    let through = u32::from_str_radix(flags, 16).ok()? & THROUGH_A_GATEWAY != 0;
    let gateway = u128::from_str_radix(gateway, 16).ok()?;
    (*name == interface && *length == "00" && through).then(|| Ipv6Addr::from(gateway).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_endian = "little")]
    #[test]
    fn only_default_routes_through_that_interface_count() {
        #[rustfmt::skip]
        let cases = [
            ("eth0 00000000 0103A8C0 0003 0 0 0 00000000 0 0 0",   Some("192.168.3.1")),
            ("eth1 00000000 0103A8C0 0003 0 0 0 00000000 0 0 0",   None),
            ("eth0 0003A8C0 0103A8C0 0003 0 0 0 00FFFFFF 0 0 0",   None),
            ("eth0 00000000 00000000 0001 0 0 0 00000000 0 0 0",   None),
            ("Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT", None),
            ("", None),
        ];
        for (line, gateway) in cases {
            assert_eq!(ipv4(line, "eth0"), gateway.map(|text| text.parse().unwrap()), "{line:?}");
        }
    }

    #[test]
    fn a_route_tells_where_it_leads_and_how_long_packets_may_be() {
        #[rustfmt::skip]
        let cases = [
            ("eth0 00000000 0103A8C0 0003 0 0 0 00000000 0 0 0",    Some(Way { on: true,  default: Some(None) })),
            ("eth0 00000000 0103A8C0 0003 0 0 0 00000000 1480 0 0", Some(Way { on: true,  default: Some(Some(1480)) })),
            ("eth0 0003A8C0 00000000 0001 0 0 0 00FFFFFF 0 0 0",    Some(Way { on: false, default: None })),
            ("Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT", None),
        ];
        for (line, expected) in cases {
            assert_eq!(way(line).map(|(_, way)| way), expected, "{line}");
        }
    }

    #[test]
    fn ipv6_default_routes_count_too() {
        let zero = "00000000000000000000000000000000";
        let line = |length: &str, flags: &str| {
            format!(
                "{zero} {length} {zero} 00 fe800000000000000000000000000001 00000400 00000001 00000000 {flags} eth0"
            )
        };
        let gateway = Some("fe80::1".parse().unwrap());
        assert_eq!(ipv6(&line("00", "00000003"), "eth0"), gateway);
        assert_eq!(ipv6(&line("00", "00000003"), "eth1"), None);
        assert_eq!(ipv6(&line("40", "00000003"), "eth0"), None);
        assert_eq!(ipv6(&line("00", "00200200"), "eth0"), None, "the null route");
    }
}
