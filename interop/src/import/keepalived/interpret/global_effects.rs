//! Reports the statements whose effect depends on the instances: strict mode and the multicast groups.

use std::net::IpAddr;

use lvsmesh_core::model::Peers;

use super::inherited_flags::is_on;
use super::vrrp::VrrpInstance;
use crate::import::keepalived::syntax_tree::Node;
use crate::import::report::Outcome;
use crate::import::statement_results::Outcomes;

const STANDARD_GROUPS: [(&str, &str, bool); 2] =
    [("vrrp_mcast_group4", "224.0.0.18", false), ("vrrp_mcast_group6", "ff02::12", true)];

pub(super) fn report(nodes: &[Node], instances: &[VrrpInstance], outcomes: &mut Outcomes) {
    let globals: Vec<&Node> = nodes
        .iter()
        .filter(|it| it.keyword() == "global_defs")
        .flat_map(|it| &it.children)
        .collect();
    let global_strict = globals.iter().copied().find(|it| it.keyword() == "vrrp_strict");
    for instance in instances.iter().filter(|it| it.vrrp.priority < 255 && !it.addresses.is_empty())
    {
        let Some(block) = nodes.iter().find(|it| it.id == instance.statement_id) else { continue };
        let strict = block.child("strict_mode").or(global_strict).filter(|it| is_on(it));
        if let Some(statement) = strict.filter(|_| block.child("accept").is_none()) {
            let note = "keepalived drops packets to the VIPs of a strict instance without `accept`, but the \
                        holder accepts them: use a firewall to close its own ports";
            outcomes.mark_behaviour_change(statement.id, note);
        }
    }
    for (keyword, standard, is_ipv6) in STANDARD_GROUPS {
        let mut senders = instances.iter().filter(|it| it.vrrp.peers == Peers::Multicast);
        let is_used = senders
            .any(|it| it.addresses.first().is_some_and(|it| it.address.is_ipv6()) == is_ipv6);
        for node in globals.iter().filter(|it| it.keyword() == keyword) {
            if node.value(1).map(str::parse::<IpAddr>) == Some(standard.parse()) {
                outcomes.set(node.id, Outcome::Idle, "it is the standard group");
            } else if !is_used {
                outcomes.set(node.id, Outcome::Idle, "no instance sends to this group");
            }
        }
    }
}
