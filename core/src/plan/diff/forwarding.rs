//! What tunnels and ways back need done, and the reasons that both give.

use crate::plan::action::{Op, PathAction};
use crate::plan::forwarding::Ours;

/// What has to be done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct PathDiff {
    /// What brings packets in and answers back, in order; before any VIP is added.
    pub prepare: Vec<Op>,
    /// What is taken away, in order; after VIPs were removed.
    pub clear: Vec<Op>,
    /// Ours before the first operation.
    pub record: Ours,
    /// Ours after the last one.
    pub settled: Ours,
    /// What is wanted and cannot be, each with the reason.
    pub withheld: Vec<String>,
}

pub(super) fn because(recorded: bool, source: &str) -> String {
    if recorded {
        "created by lvsmesh, but missing from the kernel".into()
    } else {
        format!("needed by {source}")
    }
}

pub(super) fn unneeded(action: PathAction, source: &str) -> Op {
    Op { action: action.into(), reason: format!("created by lvsmesh, and not needed by {source}") }
}
