//! The result type and reason texts shared by the tunnel and return route diffs.

use crate::kernel_diff::action::{Op, PathAction};
use crate::kernel_diff::forwarding::OwnedPaths;

/// Operations and ownership changes for tunnels and NAT return routes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PathDiff {
    /// Setup operations, in order. They run before any VIP is added.
    pub prepare: Vec<Op>,
    /// Removal operations, in order. They run after VIPs are removed.
    pub clear: Vec<Op>,
    /// Objects to record as owned before the first operation.
    pub record: OwnedPaths,
    /// Objects owned after the last operation.
    pub settled: OwnedPaths,
    /// Desired changes that cannot be made, each with the reason.
    pub withheld: Vec<String>,
}

pub(super) fn creation_reason(is_recorded: bool, source: &str) -> String {
    if is_recorded {
        "created by lvsmesh, but missing from the kernel".into()
    } else {
        format!("needed by {source}")
    }
}

pub(super) fn removal_op(action: PathAction, source: &str) -> Op {
    Op::new(action, format!("created by lvsmesh, and not needed by {source}"))
}
