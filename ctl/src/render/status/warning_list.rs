//! The list of all warnings in `lvsctl status -o wide`, without duplicates.

use lvsmesh_proto::v1::{NodeStatus, StatusResponse};

use crate::render::escape_to_one_line;

pub(super) fn warning_list(status: &StatusResponse) -> String {
    // Drop a node's own warning if a fleet warning, such as "cannot hold VIPs", already includes it.
    let is_duplicate = |line: &String| {
        let Some((node, message)) = line.split_once(": ") else { return false };
        let is_node = status.nodes.iter().any(|other| other.name == node);
        let other = |other: &&String| *other != line && reports(other, node, message);
        is_node && status.warnings.iter().any(|it| other(&it))
    };
    let mut lines: Vec<String> =
        status.warnings.iter().filter(|line| !is_duplicate(line)).cloned().collect();
    // Do not repeat in other words what the agent's warnings already cover.
    let is_reported = |subject: &str, message: &str| {
        status.warnings.iter().any(|line| reports(line, subject, message))
    };
    for vip in status.vips.iter().filter(|vip| !vip.also_on.is_empty()) {
        if !is_reported(&vip.name, "also on") {
            lines.push(format!("vip {}: also on {}", vip.name, vip.also_on.join(", ")));
        }
    }
    for node in &status.nodes {
        let node_lines = node_warnings(node, |message| is_reported(&node.name, message));
        lines.extend(node_lines.into_iter().map(|line| format!("{}: {line}", node.name)));
    }
    // The same warning may arrive from the node and from the leader.
    let mut text = String::new();
    for (index, line) in lines.iter().enumerate() {
        if !lines[..index].contains(line) {
            text += &format!("  {}\n", escape_to_one_line(line));
        }
    }
    if text.is_empty() { text } else { format!("ALL WARNINGS\n{text}") }
}

fn node_warnings(node: &NodeStatus, is_reported: impl Fn(&str) -> bool) -> Vec<String> {
    let mut lines: Vec<String> =
        node.warnings.iter().filter(|line| !is_reported(line)).cloned().collect();
    let foreign: Vec<&str> =
        node.foreign.iter().map(String::as_str).filter(|key| !is_reported(key)).collect();
    if !foreign.is_empty() {
        lines.push(format!("unmanaged IPVS services: {}", foreign.join(", ")));
    }
    match node.drift_repaired {
        0 => {}
        _ if is_reported(&node.last_drift) => {}
        1 => lines.push(format!("drift repaired once, {}", node.last_drift)),
        times => lines.push(format!("drift repaired {times} times, last: {}", node.last_drift)),
    }
    lines
}

/// Whether the warning `line` has `message`, and names `subject` before its first colon.
fn reports(line: &str, subject: &str, message: &str) -> bool {
    let heading = line.split_once(": ").map_or(line, |(heading, _)| heading);
    has_words(heading, subject) && has_words(line, message)
}

/// Whether `text` contains `words`, other than as a part of a longer name or number.
fn has_words(text: &str, words: &str) -> bool {
    let is_in_name = |it: char| it.is_alphanumeric() || it == '-';
    text.match_indices(words).any(|(start, _)| {
        !text[..start].ends_with(is_in_name) && !text[start + words.len()..].starts_with(is_in_name)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_is_merged_only_with_one_about_the_same_node() {
        let names = ["rs-1", "rs-10", "lvs-1"];
        let node = |name: &str| NodeStatus {
            name: name.into(),
            warnings: vec!["disk full".into()],
            ..NodeStatus::default()
        };
        let mut warnings: Vec<String> = names.map(|name| format!("{name}: disk full")).into();
        warnings.push("director lvs-1 cannot hold VIPs: disk full".into());
        let status =
            StatusResponse { nodes: names.map(node).into(), warnings, ..StatusResponse::default() };
        assert_eq!(
            warning_list(&status),
            "ALL WARNINGS\n  rs-1: disk full\n  rs-10: disk full\n  director lvs-1 cannot hold VIPs: disk full\n"
        );
    }
}
