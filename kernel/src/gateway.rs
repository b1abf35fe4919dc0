//! Default gateways and route summaries of interfaces.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// From <linux/route.h>.
const RTF_GATEWAY: u32 = 2;

/// Returns the distinct default gateways on `interface` in the calling thread's network namespace, IPv4 first. Falls
/// back to policy routing if the main table has none. Returns an empty list if the routes cannot be read.
#[must_use]
pub fn gateways(interface: &str) -> Vec<IpAddr> {
    let read = |name| std::fs::read_to_string(format!("/proc/thread-self/net/{name}"));
    let v4 = read("route").unwrap_or_default();
    let v6 = read("ipv6_route").unwrap_or_default();
    let lines = v4.lines().filter_map(|line| parse_ipv4_gateway(line, interface));
    let mut found: Vec<IpAddr> = Vec::new();
    for gateway in lines.chain(v6.lines().filter_map(|line| parse_ipv6_gateway(line, interface))) {
        if !found.contains(&gateway) {
            found.push(gateway);
        }
    }
    if found.is_empty() {
        crate::interface::policy_routing_gateways(interface).unwrap_or_default()
    } else {
        found
    }
}

/// Summary of an interface's IPv4 routes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RouteSummary {
    /// Whether any route on the interface goes through a gateway.
    pub on: bool,
    /// `Some` if the interface has a default route. The inner value is the maximum packet size that the route
    /// advertises (`advmss` plus headers), if set.
    pub default: Option<Option<u32>>,
}

/// Summarises the main routing table of the calling thread's network namespace by interface.
#[must_use]
pub fn route_summaries() -> BTreeMap<String, RouteSummary> {
    let table = std::fs::read_to_string("/proc/thread-self/net/route").unwrap_or_default();
    let mut summaries = BTreeMap::<String, RouteSummary>::new();
    for (name, summary) in table.lines().filter_map(parse_route_summary) {
        let merged = summaries.entry(name).or_default();
        *merged = RouteSummary {
            on: merged.on || summary.on,
            default: merged.default.or(summary.default),
        };
    }
    summaries
}

/// Parses a line of `/proc/net/route`. Its `MTU` column is `advmss` plus 40, or 0 (`fib_route_seq_show`).
fn parse_route_summary(line: &str) -> Option<(String, RouteSummary)> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [name, destination, _, flags, _, _, _, mask, max_packet_len, ..] = fields.as_slice() else {
        return None;
    };
    let has_gateway = u32::from_str_radix(flags, 16).ok()? & RTF_GATEWAY != 0;
    let max_packet_len = max_packet_len.parse().ok().filter(|max_packet_len| *max_packet_len != 0);
    let default = (*destination == "00000000" && *mask == "00000000").then_some(max_packet_len);
    Some(((*name).to_owned(), RouteSummary { on: has_gateway, default }))
}

/// Parses a line of `/proc/net/route` (`fib_route_seq_show`, net/ipv4/fib_trie.c), which prints each address's bytes as
/// a native-endian integer.
fn parse_ipv4_gateway(line: &str, interface: &str) -> Option<IpAddr> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [name, destination, gateway, flags, _, _, _, mask, ..] = fields.as_slice() else {
        return None;
    };
    let parse_hex = |text: &str| u32::from_str_radix(text, 16).ok();
    let is_default = parse_hex(destination)? == 0 && parse_hex(mask)? == 0;
    let has_gateway = parse_hex(flags)? & RTF_GATEWAY != 0;
    (*name == interface && is_default && has_gateway)
        .then(|| parse_hex(gateway).map(|bytes| Ipv4Addr::from(bytes.to_ne_bytes()).into()))?
}

/// Parses a line of `/proc/net/ipv6_route` (`rt6_info_route`, net/ipv6/route.c).
fn parse_ipv6_gateway(line: &str, interface: &str) -> Option<IpAddr> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [_, prefix_len, _, _, gateway, _, _, _, flags, name] = fields.as_slice() else {
        return None;
    };
    let has_gateway = u32::from_str_radix(flags, 16).ok()? & RTF_GATEWAY != 0;
    let gateway = u128::from_str_radix(gateway, 16).ok()?;
    (*name == interface && *prefix_len == "00" && has_gateway)
        .then(|| Ipv6Addr::from(gateway).into())
}

pub use crate::released_paths::aliases::gateway::*;

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_endian = "little")]
    #[test]
    fn ipv4_gateway_comes_only_from_default_route_on_the_interface() {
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
            assert_eq!(
                parse_ipv4_gateway(line, "eth0"),
                gateway.map(|text| text.parse().unwrap()),
                "{line:?}"
            );
        }
    }

    #[test]
    fn route_summary_has_gateway_flag_default_route_and_packet_size() {
        #[rustfmt::skip]
        let cases = [
            ("eth0 00000000 0103A8C0 0003 0 0 0 00000000 0 0 0",    Some(RouteSummary { on: true,  default: Some(None) })),
            ("eth0 00000000 0103A8C0 0003 0 0 0 00000000 1480 0 0", Some(RouteSummary { on: true,  default: Some(Some(1480)) })),
            ("eth0 0003A8C0 00000000 0001 0 0 0 00FFFFFF 0 0 0",    Some(RouteSummary { on: false, default: None })),
            ("Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT", None),
        ];
        for (line, expected) in cases {
            assert_eq!(parse_route_summary(line).map(|(_, summary)| summary), expected, "{line}");
        }
    }

    #[test]
    fn ipv6_gateway_comes_only_from_default_route_on_the_interface() {
        let zero = "00000000000000000000000000000000";
        let line = |length: &str, flags: &str| {
            format!(
                "{zero} {length} {zero} 00 fe800000000000000000000000000001 00000400 00000001 00000000 {flags} eth0"
            )
        };
        let gateway = Some("fe80::1".parse().unwrap());
        assert_eq!(parse_ipv6_gateway(&line("00", "00000003"), "eth0"), gateway);
        assert_eq!(parse_ipv6_gateway(&line("00", "00000003"), "eth1"), None);
        assert_eq!(parse_ipv6_gateway(&line("40", "00000003"), "eth0"), None);
        assert_eq!(parse_ipv6_gateway(&line("00", "00200200"), "eth0"), None, "the null route");
    }
}
