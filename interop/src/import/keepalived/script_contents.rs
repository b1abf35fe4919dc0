//! Finds scripts that cause a failover by stopping keepalived, which has no effect on a fleet.

use std::collections::BTreeSet;
use std::path::Path;

use super::preprocess::Files;
use super::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

/// Reads each script that exists on this machine once. `seen`: the paths so far.
pub(super) fn inspect(
    nodes: &[Node],
    files: &dyn Files,
    seen: &mut BTreeSet<String>,
    outcomes: &mut Outcomes,
) {
    for node in nodes {
        inspect(&node.children, files, seen, outcomes);
        let keyword = node.keyword();
        let notifies = keyword.starts_with("notify") && keyword != "notify_fifo";
        if !notifies && !["script", "misc_path", "quorum_up", "quorum_down"].contains(&keyword) {
            continue;
        }
        // The first word may be an interpreter or a wrapper.
        let words = node.words[1..].iter().flat_map(|it| it.split_whitespace()).take(3);
        for path in words.filter(|it| may_be_script(it)) {
            let read = || files.matching(Path::new("/"), path).unwrap_or_default();
            if seen.insert(path.to_owned())
                && read().iter().any(|file| file.text.lines().any(stops_keepalived))
            {
                let why = format!("{path} stops keepalived, which moves no VIP of the fleet");
                outcomes.differs(node.id, why + ": make a mandatory tracked script fail instead");
            }
        }
    }
}

/// Reading a device or a pipe could block.
fn may_be_script(path: &str) -> bool {
    let special =
        ["/dev/", "/proc/", "/sys/", "/run/", "/var/"].iter().any(|it| path.starts_with(it));
    path.starts_with('/') && !special && !path.contains(['*', '?', '[', '{'])
}

fn stops_keepalived(line: &str) -> bool {
    let words = line.split(|c: char| c.is_whitespace() || "\"'`;&|(),[]".contains(c));
    let names: Vec<&str> = words
        .take_while(|it| !it.starts_with('#'))
        .filter_map(|it| it.rsplit('/').next())
        .collect();
    let has = |any: &[&str]| names.iter().any(|name| any.contains(name));
    has(&["keepalived", "keepalived.service", "keepalived.pid"])
        && has(&["stop", "restart", "kill", "killall", "pkill"])
}
