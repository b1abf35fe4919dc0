//! `vrrp_script`. A document names no programs, so the report says what to write into `agent.toml`.

use std::collections::BTreeSet;

use lvsmesh_core::model::text;

use super::value;
use crate::interchange::fates::Fates;
use crate::interchange::keepalived::tree::Node;
use crate::interchange::name;
use crate::interchange::report::Fate;

/// Notes beside each statement the line of `agent.toml` that does the same. `tracked`: the names that instances track.
pub(super) fn script(block: &Node, tracked: &BTreeSet<String>, fates: &mut Fates) {
    let called = block.value(1).unwrap_or_default();
    if !tracked.contains(called) {
        fates.set(block.id, Fate::Idle, "no instance tracks this script");
        return;
    }
    for node in &block.children {
        let key = node.keyword();
        let line = match key {
            "script" => program(node, fates)
                .map(|words| format!("commands.{} = {words:?}", name::of(called))),
            "interval" | "timeout" => {
                value::timer(node, fates).map(|span| format!("{key} = {:?}", text::duration(span)))
            }
            "rise" | "fall" => value::number(node, 1, u32::MAX, fates)
                .map(|count| format!("{key} = {}", count.min(100))),
            "user" => node.value(1).map(|user| format!("user = {user:?}")),
            _ => None,
        };
        if let Some(line) = line {
            fates.changed(node.id, format!("below `[track]` in `agent.toml`: `{line}`"));
        }
    }
}

/// The program with its arguments. A shell runs whatever is more than a path and plain words.
fn program(node: &Node, fates: &mut Fates) -> Option<Vec<String>> {
    let line = node.words.get(1..).unwrap_or_default().join(" ");
    if line.trim().is_empty() {
        fates.wrong(node.id, "no value");
        return None;
    }
    let plain = |c: char| c.is_alphanumeric() || " /._-=:,".contains(c);
    Some(match line.starts_with('/') && line.chars().all(plain) {
        true => line.split_whitespace().map(str::to_owned).collect(),
        false => vec!["/bin/sh".to_owned(), "-c".to_owned(), line],
    })
}
