//! tshark, as an independent decoder of the VRRP adverts on the wire.

use std::process::Command;

use super::start_process;
use crate::lab::{Lab, Node};
use crate::process::Process;

/// A running tshark that dissects VRRP on `eth0` of a node.
#[derive(Debug)]
pub struct Tshark {
    process: Process,
}

/// A VRRP advert, as decoded by tshark.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DecodedAdvert {
    pub source: String,
    /// Unicast address or multicast group.
    pub destination: String,
    /// TTL or hop limit.
    pub ttl: String,
    /// 2 or 3.
    pub version: String,
    pub vrid: String,
    pub priority: String,
    /// The advert's address count field.
    pub count: String,
    /// Checksum status, which is `1` if the checksum is correct.
    pub checksum: String,
    /// Wireshark's expert messages for the packet.
    pub expert_messages: String,
}

const FIELDS: [&str; 12] = [
    "ip.src",
    "ipv6.src",
    "ip.dst",
    "ipv6.dst",
    "ip.ttl",
    "ipv6.hlim",
    "vrrp.version",
    "vrrp.virt_rtr_id",
    "vrrp.prio",
    "vrrp.addr_count",
    "vrrp.checksum.status",
    "_ws.expert.message",
];

impl Tshark {
    #[must_use]
    pub fn start(lab: &Lab, node: &Node) -> Self {
        let directory = lab.directory(&node.name);
        let mut command = Command::new("tshark");
        command.args(["-i", "eth0", "-n", "-l", "-Q", "-f", "ip proto 112 or ip6 proto 112"]);
        command.args(["-T", "fields", "-E", "separator=|", "-E", "occurrence=a"]);
        command.args(FIELDS.iter().flat_map(|field| ["-e", field]));
        // Ignore the user's Wireshark preferences.
        command.env("HOME", &directory);
        Self { process: start_process(node, "tshark", &mut command, directory.join("tshark.log")) }
    }

    /// Returns the adverts decoded so far.
    #[must_use]
    pub fn adverts(&self) -> Vec<DecodedAdvert> {
        let output = self.process.output();
        output.lines().filter_map(parse_advert).collect()
    }

    /// Returns tshark's raw output.
    #[must_use]
    pub fn output(&self) -> String {
        self.process.output()
    }
}

fn parse_advert(line: &str) -> Option<DecodedAdvert> {
    let values: Vec<&str> = line.split('|').collect();
    let [v4, v6, to_v4, to_v6, ttl, hops, version, vrid, priority, count, checksum, complaints] =
        values[..]
    else {
        return None;
    };
    let either = |v4: &str, v6: &str| if v4.is_empty() { v6.to_owned() } else { v4.to_owned() };
    Some(DecodedAdvert {
        source: either(v4, v6),
        destination: either(to_v4, to_v6),
        ttl: either(ttl, hops),
        version: version.to_owned(),
        vrid: vrid.to_owned(),
        priority: priority.to_owned(),
        count: count.to_owned(),
        checksum: checksum.to_owned(),
        expert_messages: complaints.to_owned(),
    })
}
