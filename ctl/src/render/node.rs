//! Nodes.

use lvsmesh_proto::v1::NodeStatus;

use super::Align::{Left, Right};
use super::{Align, columns, dash};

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

/// One line a node; `wide`: with what its agent has done to its kernel, and what in there is not lvsmesh's.
pub(crate) fn table(nodes: &[NodeStatus], wide: bool) -> String {
    if !wide {
        return columns(HEADINGS, &nodes.iter().map(row).collect::<Vec<_>>(), "");
    }
    let rows = nodes.iter().map(|node| {
        let [name, id, roles, raft, addresses, revision, version, state] = row(node);
        let figure = |figure: u64| if node.reachable { figure.to_string() } else { "-".to_owned() };
        let (operations, repaired) = (figure(node.operations), figure(node.drift_repaired));
        let foreign = dash(&node.foreign.join(", "));
        [name, id, roles, raft, addresses, revision, version, state, operations, repaired, foreign]
    });
    let [name, id, roles, raft, addresses, revision, version, state] = HEADINGS;
    let headings = [
        name,
        id,
        roles,
        raft,
        addresses,
        revision,
        version,
        state,
        ("OPERATIONS", Right),
        ("REPAIRED", Right),
        ("FOREIGN SERVICES", Left),
    ];
    columns(headings, &rows.collect::<Vec<_>>(), "")
}

fn row(node: &NodeStatus) -> [String; 8] {
    [
        node.name.clone(),
        node.id.to_string(),
        dash(&node.roles.join(", ")),
        dash(&node.raft),
        dash(&node.addresses.join(", ")),
        if node.reachable { node.revision.to_string() } else { "-".into() },
        dash(&node.version),
        state(node).to_owned(),
    ]
}

/// In one word, whether the node does what it should.
fn state(node: &NodeStatus) -> &'static str {
    match (node.reachable, node.converged) {
        (false, _) => "unreachable",
        (true, true) => "converged",
        (true, false) => "converging",
    }
}
