//! Parses an instance's priority, initial state and preemption, which keepalived adjusts to each other.

use std::time::Duration;

use super::{takeover, value};
use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

/// The priority of the router that owns the addresses (RFC 9568 §5.2.4).
pub(super) const OWNER_PRIORITY: u8 = 255;
const DEFAULT_PRIORITY: u8 = 100;

/// The fields of the same names in a `VrrpInstance`.
pub(super) struct Election {
    pub priority: u8,
    pub preempt_delay: Option<Duration>,
    pub starts_as_master: bool,
}

pub(super) fn parse(
    block: &Node,
    is_strict: bool,
    uses_ah: bool,
    outcomes: &mut Outcomes,
) -> Election {
    // A later `state BACKUP` does not override it.
    let master =
        block.children.iter().find(|it| it.keyword() == "state" && it.value(1) == Some("MASTER"));
    let priority = parse_priority(block, master, outcomes);
    let is_owner = priority == OWNER_PRIORITY;
    // In strict mode and with AH, keepalived resets `state MASTER` before it checks the preemption settings.
    let preempt_delay = if is_owner || (master.is_some() && !is_strict && !uses_ah) {
        report_ignored_preemption(block, master, outcomes);
        Some(Duration::ZERO)
    } else {
        parse_preemption(block, is_strict, outcomes)
    };
    Election { priority, preempt_delay, starts_as_master: is_owner || master.is_some() }
}

fn parse_priority(block: &Node, master: Option<&Node>, outcomes: &mut Outcomes) -> u8 {
    let Some(node) = block.child("priority") else {
        let Some(master) = master else { return DEFAULT_PRIORITY };
        let cause = "without `priority`, a master has priority 255, which cannot be preempted";
        takeover::report_obstacle(master.id, cause, outcomes);
        return OWNER_PRIORITY;
    };
    let priority = value::parse_number(node, 1, OWNER_PRIORITY, outcomes);
    if priority == Some(OWNER_PRIORITY) {
        takeover::report_obstacle(node.id, "priority 255 cannot be preempted", outcomes);
    }
    priority.unwrap_or(DEFAULT_PRIORITY)
}

/// Returns the delay before a backup preempts, or `None` if it never does.
fn parse_preemption(block: &Node, is_strict: bool, outcomes: &mut Outcomes) -> Option<Duration> {
    let mode = block.children.iter().rfind(|it| matches!(it.keyword(), "preempt" | "nopreempt"));
    let preempts = mode.is_none_or(|it| it.keyword() == "preempt");
    let delay = match block.child("preempt_delay") {
        Some(node) if is_strict || !preempts => {
            let note = "keepalived ignores it in strict mode and with `nopreempt`";
            outcomes.mark_corrected(node.id, note);
            None
        }
        Some(node) => value::parse_timer(node, outcomes),
        None => None,
    };
    preempts.then(|| delay.unwrap_or_default())
}

/// Reports the preemption settings of an instance that starts as master, which have no effect.
fn report_ignored_preemption(block: &Node, master: Option<&Node>, outcomes: &mut Outcomes) {
    for node in &block.children {
        if !["nopreempt", "preempt_delay"].contains(&node.keyword()) {
            continue;
        }
        let reason = "keepalived ignores it in an instance that starts as master";
        outcomes.mark_not_needed(node.id, reason);
        if let Some(state) = master {
            outcomes.mark_changed(state.id, "the instance preempts at once, as in keepalived");
        }
    }
}
