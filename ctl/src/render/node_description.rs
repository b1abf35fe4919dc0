//! Output of `lvsctl node describe`.

use std::collections::BTreeSet;

use lvsmesh_core::model::SetName;
use lvsmesh_proto::v1::{Cause, NodeStatus, StatusResponse, TrackedItem, VipStatus};

use super::Align::Left;
use super::node::{convergence_state, stall_note};
use super::{causes, escape_to_one_line, format_optional_columns, or_dash, time, time_or_dash};

/// Returns the names of the VIP groups that `node` holds.
pub(crate) fn held_groups<'a>(status: &'a StatusResponse, node: &NodeStatus) -> Vec<&'a str> {
    let held = status.vips.iter().filter(|vip| vip.routed.is_none() && vip.holder == node.name);
    held.map(|vip| vip.name.as_str()).collect()
}

/// Returns the failover sets of which `node` holds a group. Empty in a fleet without named sets.
fn held_sets(status: &StatusResponse, node: &NodeStatus) -> Vec<String> {
    if !status.vips.iter().any(VipStatus::is_in_named_set) {
        return Vec::new();
    }
    let held = status.vips.iter().filter(|vip| vip.routed.is_none() && vip.holder == node.name);
    let sets: BTreeSet<SetName> = held.map(|vip| SetName::new(&vip.failover_set)).collect();
    sets.iter().map(ToString::to_string).collect()
}

/// Returns the causes that affect `node`.
pub(crate) fn causes_of<'a>(status: &'a StatusResponse, node: &NodeStatus) -> Vec<&'a Cause> {
    let causes = status.summary.iter().flat_map(|summary| &summary.causes);
    causes.filter(|cause| cause.nodes.contains(&node.name)).collect()
}

/// Renders everything that `status` knows about `node`.
pub(crate) fn render(status: &StatusResponse, node: &NodeStatus) -> String {
    let properties = properties(status, node).into_iter().filter(|(_, value)| !value.is_empty());
    let mut properties: String = properties
        .map(|(label, value)| format!("{label:<13}{}\n", escape_to_one_line(&value)))
        .collect();
    properties.extend(node.stall.iter().map(|stall| stall_note(&node.name, stall)));

    let this_command = format!("lvsctl node describe {}", node.name);
    let mut own: Vec<Cause> = causes_of(status, node).into_iter().cloned().collect();
    for cause in own.iter_mut().filter(|cause| cause.command == this_command) {
        cause.command.clear();
    }
    let warnings = causes::cause_list(&own);
    let blocks =
        [properties, tracked_table(&node.tracked), real_server_table(status, node), warnings];
    blocks.into_iter().filter(|block| !block.is_empty()).collect::<Vec<_>>().join("\n")
}

/// Returns the node's properties by label. Those that are unknown or do not apply are empty.
fn properties(status: &StatusResponse, node: &NodeStatus) -> [(&'static str, String); 12] {
    let with_time = |text: &str, word: &str, unix_ms: u64| {
        if unix_ms == 0 { text.to_owned() } else { format!("{text}, {word} {}", time(unix_ms)) }
    };
    let leader = if status.leader == node.name { ", leader" } else { "" };
    let revision = if node.reachable {
        format!("{}, {}", node.revision, convergence_state(node))
    } else {
        "unknown: the node is unreachable".to_owned()
    };
    let outage = |reason: &str| match reason {
        "" => "no outage".to_owned(),
        reason => format!("outage: {reason}"),
    };
    // Without a holder there is an outage already, and nothing is predicted.
    let is_served = !status.vips.iter().any(|vip| vip.lacks_holder());
    let stop_outage = node.stop_outage.as_deref().filter(|_| node.reachable && is_served);
    [
        ("name", node.name.clone()),
        ("id", node.id.to_string()),
        ("roles", node.roles.join(", ")),
        ("addresses", node.addresses.join(", ")),
        ("state", with_time(&node.state, "since", node.state_since_unix_ms)),
        ("holds", held_groups(status, node).join(", ")),
        ("holds sets", held_sets(status, node).join(", ")),
        ("raft", format!("{}{leader}", node.raft)),
        ("agent", with_time(&node.version, "started", node.started_unix_ms)),
        ("revision", revision),
        ("if it stops", stop_outage.map_or_default(outage)),
        ("if it fails", stop_outage.map_or_default(|_| outage(&node.failure_outage))),
    ]
}

fn tracked_table(items: &[TrackedItem]) -> String {
    let row = |item: &TrackedItem| {
        let effect = match (item.mandatory, item.weight) {
            (true, _) => "mandatory".to_owned(),
            (false, 0) => "-".to_owned(),
            (false, weight) => weight.to_string(),
        };
        let TrackedItem { name, kind, result, reason, since_unix_ms, .. } = item.clone();
        [name, kind, effect, result, time_or_dash(since_unix_ms), reason]
    };
    let headings = ["TRACKED", "KIND", "WEIGHT", "RESULT", "SINCE", ""].map(|it| (it, Left));
    format_optional_columns(headings, &items.iter().map(row).collect::<Vec<_>>())
}

fn real_server_table(status: &StatusResponse, node: &NodeStatus) -> String {
    let mut rows = Vec::new();
    for service in &status.services {
        let sorry = service.sorry.iter().flat_map(|sorry| &sorry.real_servers);
        for it in service.real_servers.iter().chain(sorry).filter(|it| it.node == node.name) {
            let (address, weight) = (it.address.clone(), it.weight.to_string());
            let state = or_dash(&it.state);
            rows.push([address, service.name.clone(), weight, state, it.reason.clone()]);
        }
    }
    let headings = ["REAL SERVER", "SERVICE", "WEIGHT", "STATE", ""].map(|it| (it, Left));
    format_optional_columns(headings, &rows)
}
