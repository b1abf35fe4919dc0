//! Formats a VIP group's holder, lease and pending failback, for `status` and `vip status`.

use lvsmesh_core::model::SetName;
use lvsmesh_proto::internal::status::FailbackCondition;
use lvsmesh_proto::v1::{FailbackStatus, VipStatus};

use super::{Align, format_rows};

/// Formats a table with one row for each of `vips`. If one is in a named failover set, the second column has the sets.
pub(super) fn format_group_table<const N: usize>(
    headings: [(&str, Align); N],
    rows: Vec<[String; N]>,
    vips: &[&VipStatus],
) -> String {
    let mut headings = headings.to_vec();
    let mut rows: Vec<Vec<String>> = rows.into_iter().map(Vec::from).collect();
    if vips.iter().any(|vip| vip.is_in_named_set()) {
        headings.insert(1, ("SET", Align::Left));
        for (row, vip) in rows.iter_mut().zip(vips) {
            row.insert(1, SetName::new(&vip.failover_set).to_string());
        }
    }
    format_rows(&headings, &rows)
}

/// Formats the Raft term in which the holder got the group. A named failover set has none.
pub(super) fn format_epoch(vip: &VipStatus) -> String {
    if vip.is_in_named_set() || vip.trial.is_some() {
        "-".to_owned()
    } else {
        vip.epoch.to_string()
    }
}

/// Whether the VIP group is held under a lease. Also true if the status does not report how the group is held.
pub(super) fn is_leased(vip: &VipStatus) -> bool {
    !vip.is_in_named_set() && (vip.authority.is_empty() || vip.has_lease())
}

/// Formats the remaining lease time, or the fallback mode under which the group is held without a lease.
pub(super) fn format_lease(vip: &VipStatus) -> String {
    if vip.holder.is_empty() || vip.is_in_named_set() {
        "-".to_owned()
    } else if is_leased(vip) {
        format!("{} ms", vip.lease_remaining_ms)
    } else {
        vip.authority.clone()
    }
}

/// Formats the holder's name, with a note if it is not announcing the VIP.
pub(super) fn format_holder(vip: &VipStatus) -> String {
    if let Some(trial) = &vip.trial {
        return match trial.served_by.as_slice() {
            [] => "on trial".to_owned(),
            machines => format!("on trial (served by {})", machines.join(", ")),
        };
    }
    match (vip.holder.as_str(), vip.silent) {
        ("", _) => "none".to_owned(),
        (holder, false) => holder.to_owned(),
        (holder, true) => format!("{holder} (not announcing)"),
    }
}

/// Returns the option with which `lvsctl failover` moves the group's set.
pub(super) fn vip_option(vip: &VipStatus) -> String {
    if vip.is_in_named_set() { format!(" --vip {}", vip.name) } else { String::new() }
}

/// Formats a pending failback, such as `failback to lvs-1 in 42 s`.
pub(super) fn format_pending_failback(failback: &FailbackStatus, vip: &VipStatus) -> String {
    let FailbackStatus { to, waits_for, remaining_ms, reason } = failback;
    let seconds = remaining_ms.div_ceil(1000);
    match failback.awaited_condition() {
        Some(FailbackCondition::DelayElapsed) => format!("failback to {to} in {seconds} s"),
        Some(FailbackCondition::BackoffElapsed) => {
            format!("failback to {to} in {seconds} s at the earliest: the last attempt failed")
        }
        Some(FailbackCondition::Eligible) => {
            format!("failback to {to} when it is eligible: {reason}")
        }
        Some(FailbackCondition::ConnectionsSynced) => {
            format!("failback to {to} when it has caught up: {reason}")
        }
        Some(FailbackCondition::OperatorResumes) => format!(
            "failback to {to} is suspended after a manual failover, until the VIPs move or {to} restarts \
             (`lvsctl failover{} --to {to}` moves them back)",
            vip_option(vip)
        ),
        Some(FailbackCondition::MoveFinished) => format!("failback to {to} now"),
        // A condition that only a newer agent defines.
        None => format!("failback to {to}: {waits_for} {reason}"),
    }
}

/// Says what the fleet does with a group on trial, and how to end the trial.
pub(super) fn describe_trial(group: &str) -> String {
    format!(
        "on trial: the fleet never claims the group; `lvsctl vip set {group} trial=false` ends the trial"
    )
}
