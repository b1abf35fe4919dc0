//! Reads from a director's kernel its VIPs, its routing decisions and the sources after `masquerade`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};

use serde::Deserialize;

use super::configuration::Configuration;
use super::observation::{Facts, Subject};
use crate::lab::Node;

/// The destination port of the next probes. A new one keeps conntrack from reusing an earlier translation.
static NEXT_PORT: AtomicU16 = AtomicU16::new(20_000);

/// An entry of `ip -json link`.
#[derive(Debug, Deserialize)]
pub(super) struct Device {
    #[serde(rename = "ifname")]
    pub(super) name: String,
    #[serde(rename = "address")]
    pub(super) mac: Option<String>,
    /// The interface index of its port in the switch.
    #[serde(rename = "link_index")]
    pub(super) switch_port: Option<usize>,
    /// The parent of a virtual MAC's device.
    #[serde(rename = "link")]
    parent: Option<String>,
}

/// Returns the output of a script, of which single commands may fail.
fn shell_output(node: &Node, script: &str) -> String {
    let output = node.namespace.run_inside(|| Command::new("sh").args(["-c", script]).output());
    String::from_utf8_lossy(&output.expect("there is a shell").stdout).into_owned()
}

fn word_after<'a>(words: &[&'a str], keyword: &str) -> Option<&'a str> {
    words.iter().copied().skip_while(|word| *word != keyword).nth(1)
}

pub(super) fn list_links(node: &Node) -> Vec<Device> {
    serde_json::from_str(&shell_output(node, "ip -json link")).expect("ip lists the links")
}

pub(super) fn observe(
    node: &Node,
    devices: &[Device],
    configuration: &Configuration,
    facts: &mut Facts,
) {
    read_addresses(node, configuration, facts);
    look_up_routes(node, devices, configuration, facts);
    send_through_masquerade(node, configuration, facts);
}

fn read_addresses(node: &Node, configuration: &Configuration, facts: &mut Facts) {
    for line in shell_output(node, "ip -oneline address").lines() {
        let words = Vec::from_iter(line.split('\\').take(1).flat_map(str::split_whitespace));
        let [_, device, family, network, .., last] = words[..] else { continue };
        let Some((address, prefix)) = network.split_once('/') else { continue };
        let address = address.parse().expect("ip prints addresses");
        if configuration.find_vip(address).is_some() {
            let label = if family == "inet" { last } else { device };
            facts.add(Subject::Address(address), format!("/{prefix} on {device} as {label}"));
        }
    }
}

fn look_up_routes(
    node: &Node,
    devices: &[Device],
    configuration: &Configuration,
    facts: &mut Facts,
) {
    let mut script = "ip -oneline -force -batch - <<END\n".to_owned();
    for (destination, lookup) in &configuration.lookups {
        script += &format!("route get {destination} {}\n", lookup.selectors);
    }
    for line in shell_output(node, &(script + "END\n")).lines() {
        let words = Vec::from_iter(line.split_whitespace());
        let Some(destination) = words.iter().find_map(|word| word.parse().ok()) else { continue };
        let device = word_after(&words, "dev").unwrap_or_default();
        let parent =
            devices.iter().find(|it| it.name == device).and_then(|it| it.parent.as_deref());
        let gateway = word_after(&words, "via").unwrap_or("directly");
        let next_hop = match words[0] {
            "local" => "local".to_owned(),
            _ => format!("{gateway} on {}", parent.unwrap_or(device)),
        };
        facts.add(Subject::NextHop(destination), next_hop);
        if let Some(source) = word_after(&words, "src") {
            facts.add(Subject::Source(destination), source.to_owned());
        }
    }
}

/// Sends a datagram to each destination. A chain after `masquerade` records its addresses, and drops it.
fn send_through_masquerade(node: &Node, configuration: &Configuration, facts: &mut Facts) {
    let port = NEXT_PORT.fetch_add(1, Ordering::Relaxed);
    let rules = format!(
        "table inet observer {{
            set ipv4 {{ type ipv4_addr . ipv4_addr; flags dynamic; }}
            set ipv6 {{ type ipv6_addr . ipv6_addr; flags dynamic; }}
            chain translate {{
                type nat hook postrouting priority 100; udp dport {port} masquerade
            }}
            chain record {{
                type filter hook postrouting priority 200
                udp dport {port} add @ipv4 {{ ip daddr . ip saddr }} drop
                udp dport {port} add @ipv6 {{ ip6 daddr . ip6 saddr }} drop
            }}
        }}"
    );
    let output = shell_output(node, &format!("nft -f - 2>&1 <<END\n{rules}\nEND\n"));
    assert_eq!(output, "", "nft refuses the rules");
    node.namespace.run_inside(|| {
        let sockets = [IpAddr::from(Ipv4Addr::UNSPECIFIED), Ipv6Addr::UNSPECIFIED.into()]
            .map(|any| UdpSocket::bind((any, 0)).expect("some port is free"));
        let destinations = configuration.lookups.keys();
        for &destination in destinations.filter(|it| configuration.find_vip(**it).is_none()) {
            let socket = &sockets[usize::from(destination.is_ipv6())];
            let _dropped = socket.send_to(b"?", (destination, port));
        }
    });
    let listing =
        shell_output(node, "nft list table inet observer; nft delete table inet observer");
    assert!(listing.contains("elements"), "no datagram was recorded: {listing}");
    let words = Vec::from_iter(listing.split([' ', ',', '\n', '\t']));
    for element in words.windows(3).filter(|words| words[1] == ".") {
        if let Ok(destination) = element[0].parse() {
            facts.add(Subject::Masquerade(destination), element[2].to_owned());
        }
    }
}
