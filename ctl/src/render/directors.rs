//! The director table of `lvsctl status`.

use lvsmesh_proto::v1::{NodeStatus, TrackedItem};

use super::Align::Left;
use super::{format_rows, or_dash, time_or_dash};

/// Only a fleet that copies its connections has this column.
const CONNECTIONS_COLUMN: usize = 4;

/// Renders the directors that have a state or tracked items, with one row for each item. Empty if there are none.
pub(super) fn render_table(nodes: &[NodeStatus]) -> String {
    let is_listed = |node: &&NodeStatus| {
        !node.state.is_empty() || (node.is_director() && !node.tracked.is_empty())
    };
    let mut headings = vec!["DIRECTOR", "ADDRESS", "STATE", "SINCE", "CONNECTIONS", "TRACKED"];
    let mut rows: Vec<Vec<String>> =
        nodes.iter().filter(is_listed).flat_map(director_rows).map(Vec::from).collect();
    if rows.is_empty() {
        return String::new();
    }
    if nodes.iter().all(|node| node.connections.is_none()) {
        headings.remove(CONNECTIONS_COLUMN);
        rows.iter_mut().for_each(|row| drop(row.remove(CONNECTIONS_COLUMN)));
    }
    let headings: Vec<_> = headings.into_iter().map(|it| (it, Left)).collect();
    format_rows(&headings, &rows)
}

fn director_rows(node: &NodeStatus) -> Vec<[String; 6]> {
    let describe = |item: &TrackedItem| format!("{} {}: {}", item.kind, item.name, item.result);
    let mut items = node.tracked.iter().map(describe);
    let no_items = if node.reachable { "-" } else { "unknown" };
    let converging = if node.reachable && !node.converged { ", converging" } else { "" };
    let mut rows = vec![[
        node.name.clone(),
        or_dash(node.addresses.first().map_or("", String::as_str)),
        if node.state.is_empty() { "-".to_owned() } else { format!("{}{converging}", node.state) },
        time_or_dash(node.state_since_unix_ms),
        or_dash(node.connections.as_ref().map_or("", |it| &it.state)),
        items.next().unwrap_or_else(|| no_items.to_owned()),
    ]];
    rows.extend(items.map(|item| {
        [String::new(), String::new(), String::new(), String::new(), String::new(), item]
    }));
    rows
}
