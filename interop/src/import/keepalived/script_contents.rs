//! Finds scripts that cause a failover by stopping keepalived, which has no effect on a fleet.

use std::collections::BTreeSet;
use std::path::Path;

use super::preprocess::Files;
use super::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

/// Reads the local scripts that the configuration refers to, and reports those that stop keepalived. Skips paths in
/// `seen`.
pub(super) fn report_scripts_stopping_keepalived(
    nodes: &[Node],
    files: &dyn Files,
    seen: &mut BTreeSet<String>,
    outcomes: &mut Outcomes,
) {
    for node in nodes {
        report_scripts_stopping_keepalived(&node.children, files, seen, outcomes);
        let keyword = node.keyword();
        let is_notify_script = keyword.starts_with("notify") && keyword != "notify_fifo";
        if !is_notify_script
            && !["script", "misc_path", "quorum_up", "quorum_down"].contains(&keyword)
        {
            continue;
        }
        // The first word may be an interpreter or a wrapper.
        let words = node.words[1..].iter().flat_map(|it| it.split_whitespace()).take(3);
        for path in words.filter(|it| may_be_script(it)) {
            let read = || files.matching(Path::new("/"), path).unwrap_or_default();
            if seen.insert(path.to_owned())
                && read().iter().any(|file| file.text.lines().any(stops_keepalived))
            {
                let reason = format!("{path} stops keepalived, which moves no VIP of the fleet");
                outcomes.mark_behaviour_change(
                    node.id,
                    reason + ": make a mandatory tracked script fail instead",
                );
            }
        }
    }
}

/// Whether `path` may be a script: absolute, not a glob, and unlikely to be a device or pipe, which could block a read.
fn may_be_script(path: &str) -> bool {
    let is_special =
        ["/dev/", "/proc/", "/sys/", "/run/", "/var/"].iter().any(|it| path.starts_with(it));
    path.starts_with('/') && !is_special && !path.contains(['*', '?', '[', '{'])
}

fn stops_keepalived(line: &str) -> bool {
    let words = line.split(|c: char| c.is_whitespace() || "\"'`;&|(),[]".contains(c));
    let names: Vec<&str> = words
        .take_while(|it| !it.starts_with('#'))
        .filter_map(|it| it.rsplit('/').next())
        .collect();
    let has_any = |wanted: &[&str]| names.iter().any(|name| wanted.contains(name));
    has_any(&["keepalived", "keepalived.service", "keepalived.pid"])
        && has_any(&["stop", "restart", "kill", "killall", "pkill"])
}
