//! Default gateways and route summaries of interfaces.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::net::{IpAddr, Ipv4Addr};

use crate::interface::default_routes;

/// From <linux/route.h>.
const RTF_GATEWAY: u32 = 2;

/// Returns the distinct default gateways on `interface` in the calling thread's network namespace, IPv4 first. Falls
/// back to policy routing if there is none. Returns an empty list if the routes cannot be read. The cost does not grow
/// with the routing table.
#[must_use]
pub fn gateways(interface: &str) -> Vec<IpAddr> {
    let listed = ipv4_default_routes().filter_map(|line| parse_ipv4_gateway(&line, interface));
    let mut found: Vec<IpAddr> = Vec::new();
    for gateway in listed.chain(default_routes::next_hops(interface).unwrap_or_default()) {
        if !found.contains(&gateway) {
            found.push(gateway);
        }
    }
    if found.is_empty() {
        default_routes::policy_routing_gateways(interface).unwrap_or_default()
    } else {
        found
    }
}

/// Returns the lines of `/proc/net/route` for the destination 0.0.0.0. They come first, because the file is sorted.
/// Unlike a route lookup, this finds backup routes, and is not misled by a blackhole for reserved addresses.
fn ipv4_default_routes() -> impl Iterator<Item = String> {
    let file = File::open("/proc/thread-self/net/route").into_iter();
    let lines = file.flat_map(|file| BufReader::new(file).lines().map_while(Result::ok).skip(1));
    lines.take_while(|line| line.split_whitespace().nth(1) == Some("00000000"))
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
}
