//! The node table of `lvsctl status` and `lvsctl node list`, and the note about a node's stalls.

use lvsmesh_proto::v1::{NodeStatus, Stall};

use super::Align::{Left, Right};
use super::{Align, format_rows, or_dash};

const HEADINGS: [(&str, Align); 8] = [
    ("NODE", Left),
    ("ID", Right),
    ("ROLES", Left),
    ("RAFT", Left),
    ("ADDRESSES", Left),
    ("REVISION", Right),
    ("VERSION", Left),
    ("STATE", Left),
];

/// Renders one row per node. `wide` adds the counts of kernel operations and drift repairs, and unmanaged IPVS
/// services.
pub(crate) fn render_table(nodes: &[NodeStatus], wide: bool) -> String {
    let mut headings = HEADINGS.to_vec();
    let mut rows: Vec<Vec<String>> = nodes.iter().map(node_row).map(Vec::from).collect();
    if wide {
        headings.extend([("OPERATIONS", Right), ("REPAIRED", Right), ("FOREIGN SERVICES", Left)]);
        for (row, node) in rows.iter_mut().zip(nodes) {
            let counter =
                |counter: u64| if node.reachable { counter.to_string() } else { "-".to_owned() };
            let foreign = or_dash(&node.foreign.join(", "));
            row.extend([counter(node.operations), counter(node.drift_repaired), foreign]);
        }
    }
    format_rows(&headings, &rows)
}

/// Renders a node's longest recent stall as one line. If it exceeds the tolerance, names the profile to choose.
pub(super) fn stall_note(node: &str, stall: &Stall) -> String {
    let Stall { longest_ms, tolerance_ms, sufficient_profile } = stall;
    let advice = match sufficient_profile.as_str() {
        _ if longest_ms <= tolerance_ms => String::new(),
        "" => "; no profile would have tolerated it".to_owned(),
        profile => format!(
            "; `profile = \"{profile}\"` under an uncommented `[beat]` would have tolerated it"
        ),
    };
    format!(
        "note: {node}: longest stall in the last hour {longest_ms} ms, tolerance {tolerance_ms} ms{advice}\n"
    )
}

fn node_row(node: &NodeStatus) -> [String; 8] {
    [
        node.name.clone(),
        node.id.to_string(),
        or_dash(&node.roles.join(", ")),
        or_dash(&node.raft),
        or_dash(&node.addresses.join(", ")),
        if node.reachable { node.revision.to_string() } else { "-".into() },
        or_dash(&node.version),
        convergence_state(node).to_owned(),
    ]
}

pub(super) fn convergence_state(node: &NodeStatus) -> &'static str {
    match (node.reachable, node.converged) {
        (false, _) => "unreachable",
        (true, true) => "converged",
        (true, false) => "converging",
    }
}
