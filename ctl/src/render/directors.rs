//! The director table of `lvsctl status`.

use lvsmesh_proto::v1::{NodeStatus, TrackedItem};

use super::Align::Left;
use super::{format_optional_columns, or_dash, time_or_dash};

/// Renders the directors that have a state or tracked items, with one row for each item. Empty if there are none.
pub(super) fn render_table(nodes: &[NodeStatus]) -> String {
    let is_listed = |node: &&NodeStatus| {
        !node.state.is_empty() || (node.is_director() && !node.tracked.is_empty())
    };
    let rows: Vec<[String; 5]> = nodes.iter().filter(is_listed).flat_map(director_rows).collect();
    let headings = ["DIRECTOR", "ADDRESS", "STATE", "SINCE", "TRACKED"].map(|it| (it, Left));
    format_optional_columns(headings, &rows)
}

fn director_rows(node: &NodeStatus) -> Vec<[String; 5]> {
    let describe = |item: &TrackedItem| format!("{} {}: {}", item.kind, item.name, item.result);
    let mut items = node.tracked.iter().map(describe);
    let no_items = if node.reachable { "-" } else { "unknown" };
    let converging = if node.reachable && !node.converged { ", converging" } else { "" };
    let mut rows = vec![[
        node.name.clone(),
        or_dash(node.addresses.first().map_or("", String::as_str)),
        if node.state.is_empty() { "-".to_owned() } else { format!("{}{converging}", node.state) },
        time_or_dash(node.state_since_unix_ms),
        items.next().unwrap_or_else(|| no_items.to_owned()),
    ]];
    rows.extend(
        items.map(|item| [String::new(), String::new(), String::new(), String::new(), item]),
    );
    rows
}
