//! Who holds a VIP group, by what right, and when the group moves: the words that `status` and `vip status` share.

use lvsmesh_proto::v1::{FailbackStatus, VipStatus};

/// Whether there is no holder without a lease; an agent that knows of none says nothing.
pub(super) fn is_leased(seen: &VipStatus) -> bool {
    matches!(seen.authority.as_str(), "" | "lease")
}

/// How long the lease still runs, or what the group is held by without one.
pub(super) fn lease(seen: &VipStatus) -> String {
    if seen.holder.is_empty() {
        "-".to_owned()
    } else if is_leased(seen) {
        format!("{} ms", seen.lease_remaining_ms)
    } else {
        seen.authority.clone()
    }
}

/// Who holds, and whether it is silent.
pub(super) fn holder(seen: &VipStatus) -> String {
    match (seen.holder.as_str(), seen.silent) {
        ("", _) => "none".to_owned(),
        (holder, false) => holder.to_owned(),
        (holder, true) => format!("{holder} (not announcing)"),
    }
}

/// `failback to lvs-1 in 42 s`.
pub(super) fn pending(waiting: &FailbackStatus) -> String {
    let FailbackStatus { to, waits_for, remaining_ms, reason } = waiting;
    let seconds = remaining_ms.div_ceil(1000);
    match waits_for.as_str() {
        "time" => format!("failback to {to} in {seconds} s"),
        "pause" => {
            format!("failback to {to} in {seconds} s at the earliest: the last attempt failed")
        }
        "fit" => format!("failback to {to} when it is eligible: {reason}"),
        "connections" => format!("failback to {to} when it has caught up: {reason}"),
        "operator" => format!(
            "failback to {to} is suspended after a manual failover, until the VIPs move or {to} restarts (`lvsctl failover --to {to}` moves them back)"
        ),
        "move" => format!("failback to {to} now"),
        // A newer agent's.
        other => format!("failback to {to}: {other} {reason}"),
    }
}
