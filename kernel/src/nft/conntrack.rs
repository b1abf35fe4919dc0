//! The nftables table for `notrack` and source NAT.
//!
//! Each rule has a comment with its number, the number of rules and their digest. That is enough to tell whether the
//! table is complete and current, in the same way with every version of `nft`.

use std::net::IpAddr;

use lvsmesh_core::kernel_diff::{
    CONNTRACK_TABLE, ConntrackAction, ConntrackRules, ObservedConntrack, Selector, SourceNatRule,
};
use serde_json::Value;

use super::{Listing, apply_script, list_table, render_deletion};
use crate::error::KernelError;
use lvsmesh_core::error_chain::chain;

/// Runs just after connection tracking (`NF_IP_PRI_CONNTRACK`, -200). There `notrack` changes only packets that have no
/// entry because they are invalid (`nft_notrack_eval`), so the machine's own rules for `ct state new`, its NAT and its
/// local servers keep working.
const NOTRACK_CHAIN: &str = "chain prerouting {\n    type filter hook prerouting priority -199";

/// Runs just before the machine's own source NAT (`NF_IP_PRI_NAT_SRC`, 100).
const SOURCE_NAT_CHAIN: &str = "chain postrouting {\n    type nat hook postrouting priority 99";

/// Reads the table. An error becomes part of the result, because it must not stop changes to other kernel state.
pub(crate) async fn read_table() -> ObservedConntrack {
    match list_table(CONNTRACK_TABLE).await {
        Err(KernelError::TimedOut { .. }) => ObservedConntrack::TimedOut,
        Err(error) => ObservedConntrack::Unable(chain(&error)),
        Ok(Listing::Unable(reason)) => ObservedConntrack::Unable(reason),
        Ok(Listing::Absent) => ObservedConntrack::Absent,
        Ok(Listing::Present(json)) => ObservedConntrack::Present { digest: parse_digest(&json) },
    }
}

pub(crate) async fn perform(action: &ConntrackAction) -> Result<(), KernelError> {
    let (operation, script) = match action {
        ConntrackAction::Set(rules) => ("set nftables table", render_script(rules)),
        ConntrackAction::Clear => {
            ("remove nftables table", format!("delete table inet {CONNTRACK_TABLE}\n"))
        }
    };
    apply_script(operation, CONNTRACK_TABLE, &script).await
}

/// Renders a script that replaces the whole table, whether or not it exists.
fn render_script(rules: &ConntrackRules) -> String {
    let chains =
        [(NOTRACK_CHAIN, notrack_rules(rules)), (SOURCE_NAT_CHAIN, source_nat_rules(rules))];
    let count: usize = chains.iter().map(|(_, lines)| lines.len()).sum();
    let (digest, mut number) = (rules.digest(), 0);
    let mut text = format!("{}table inet {CONNTRACK_TABLE} {{\n", render_deletion(CONNTRACK_TABLE));
    for (chain, lines) in chains.iter().filter(|(_, lines)| !lines.is_empty()) {
        text += &format!("  {chain}; policy accept;\n");
        for line in lines {
            number += 1;
            text += &format!("    {line} comment \"{}\"\n", comment(number, count, digest));
        }
        text += "  }\n";
    }
    text + "}\n"
}

fn notrack_rules(rules: &ConntrackRules) -> Vec<String> {
    let rule = |version: &str| {
        let addresses = rules.notrack.iter().filter(|address| ip_version(**address) == version);
        let addresses: Vec<String> = addresses.map(ToString::to_string).collect();
        (!addresses.is_empty())
            .then(|| format!("{version} daddr {{ {} }} notrack", addresses.join(", ")))
    };
    ["ip", "ip6"].into_iter().filter_map(rule).collect()
}

/// Only NAT changes the destination address, so the rules skip real servers with another forwarding method.
fn source_nat_rules(rules: &ConntrackRules) -> Vec<String> {
    if rules.source_nat.is_empty() {
        return Vec::new();
    }
    // IPVS does not set this status, so such a connection belongs to another program, such as a container runtime.
    let mut lines = vec!["ct status dnat accept".to_owned()];
    for SourceNatRule { address, selector, service: _ } in &rules.source_nat {
        let conditions: Vec<String> = match selector {
            // One rule for each range, because nft 1.0 lists a set of these ports in a form that it cannot read.
            Selector::Ports(protocol, ports) => ports
                .iter()
                .map(|range| {
                    format!("meta l4proto {} ct original proto-dst {range}", protocol.name())
                })
                .collect(),
            Selector::Mark(mark) => vec![format!("meta mark {mark}")],
        };
        let version = ip_version(*address);
        let translated =
            format!("ct original {version} daddr {address} {version} daddr != {address}");
        // With random ports, two clients with the same port do not race for one translation.
        lines.extend(
            conditions.iter().map(|it| format!("{translated} {it} masquerade fully-random")),
        );
    }
    lines
}

const fn ip_version(address: IpAddr) -> &'static str {
    if address.is_ipv6() { "ip6" } else { "ip" }
}

fn comment(number: usize, count: usize, digest: u64) -> String {
    format!("{number}/{count} {digest:016x}")
}

/// Returns the digest in the table's JSON listing, or `None` if the table is not as [`render_script`] wrote it.
fn parse_digest(json: &Value) -> Option<u64> {
    let mut comments = Vec::new();
    for item in json["nftables"].as_array()? {
        let (kind, object) = item.as_object()?.iter().next()?;
        match kind.as_str() {
            "metainfo" => {}
            "table" if object["flags"].is_null() => {}
            "chain" if object["policy"] == "accept" => {}
            "rule" => comments.push(object["comment"].as_str()?),
            _ => return None,
        }
    }
    let (_, digest) = comments.first()?.split_once(' ')?;
    let digest = u64::from_str_radix(digest, 16).ok()?;
    let is_complete = comments
        .iter()
        .enumerate()
        .all(|(index, found)| *found == comment(index + 1, comments.len(), digest));
    is_complete.then_some(digest)
}
