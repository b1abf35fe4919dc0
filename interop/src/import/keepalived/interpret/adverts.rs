//! Reports the instances whose adverts have another group, link or address list than the fleet's.

use std::net::IpAddr;

use lvsmesh_core::document::limits;
use lvsmesh_core::model::Peers;

use super::takeover::report_obstacle;
use super::vrrp::VrrpInstance;
use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

/// The global keyword and the standard multicast group of IPv4 and of IPv6.
const STANDARD_GROUPS: [(&str, &str); 2] =
    [("vrrp_mcast_group4", "224.0.0.18"), ("vrrp_mcast_group6", "ff02::12")];

/// Number of addresses that keepalived advertises with the smallest MTU of an IPv6 link, 1280.
const IPV6_ADDRESSES_AT_MIN_MTU: usize = 76;

pub(super) fn report_differences(
    nodes: &[Node],
    instances: &[VrrpInstance],
    outcomes: &mut Outcomes,
) {
    let globals: Vec<&Node> = nodes.iter().filter(|it| it.keyword() == "global_defs").collect();
    for instance in instances {
        report_addresses(instance, outcomes);
        let Some(block) = nodes.iter().find(|it| it.id == instance.statement_id) else { continue };
        let (keyword, standard) = STANDARD_GROUPS[usize::from(instance.is_ipv6())];
        let global = || globals.iter().rev().find_map(|it| it.child(keyword));
        let group = block.child("mcast_dst_ip").or_else(global);
        let Some(node) = group.filter(|_| instance.vrrp.peers == Peers::Multicast) else {
            continue;
        };
        match node.value(1).and_then(|text| text.parse::<IpAddr>().ok()) {
            Some(group) if Ok(group) == standard.parse() => {
                outcomes.mark_not_needed(node.id, "it is the standard group");
            }
            Some(group) if group.is_multicast() => {
                let cause = format!(
                    "adverts go to {standard} instead of {group}, so no other router there may use the same VRID"
                );
                report_obstacle(node.id, &cause, outcomes);
            }
            Some(_) | None => outcomes.mark_invalid(node.id, "expected a multicast address"),
        }
    }
    // This does not replace the outcomes that were set above.
    for node in nodes.iter().flat_map(|block| &block.children) {
        if matches!(node.keyword(), "mcast_dst_ip" | "vrrp_mcast_group4" | "vrrp_mcast_group6") {
            outcomes.mark_not_needed(node.id, "no instance sends to this group");
        }
    }
}

fn report_addresses(instance: &VrrpInstance, outcomes: &mut Outcomes) {
    let VrrpInstance { name, interface, addresses, statement_id, .. } = instance;
    if !addresses.is_empty() && addresses.iter().all(|it| it.is_excluded) {
        let cause = format!(
            "{name}: keepalived's adverts list no address, and it rejects the fleet's, which list excluded ones"
        );
        report_obstacle(*statement_id, &cause, outcomes);
    } else {
        for link in instance.excluded_only_interfaces() {
            let cause = format!(
                "{name}: keepalived's adverts list no address of {link}, but the fleet must advertise one"
            );
            report_obstacle(*statement_id, &cause, outcomes);
        }
    }
    let shares_advert_link = instance.shares_advert_link();
    let other_links = addresses.iter().flat_map(|it| &it.interface);
    for other in other_links.filter(|_| !shares_advert_link) {
        let cause = format!(
            "{name}: keepalived advertises its VIPs for {other} on {interface}, but the fleet advertises on {other}"
        );
        report_obstacle(*statement_id, &cause, outcomes);
    }
    let advertised_count = addresses.iter().filter(|it| !it.is_excluded).count();
    if instance.is_ipv6() && advertised_count > IPV6_ADDRESSES_AT_MIN_MTU {
        let max = limits::max_advertised(true);
        let note = format!(
            "adverts list up to {max} addresses, as keepalived's do with an MTU of 1500; with another MTU it may \
             reject them, and `vip take` then fails"
        );
        outcomes.mark_changed(*statement_id, note);
    }
}
