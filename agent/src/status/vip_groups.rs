//! The status of each VIP group, and the problems of missing or surplus holders.

use std::collections::BTreeSet;

use lvsmesh_core::failover::{ClaimProgress, ClaimReport};
use lvsmesh_core::model::{AllowedDirectors, NodeId, Vip};
use lvsmesh_core::state::State;
use lvsmesh_core::verdict::service_health::{Facts, Level, Reason};
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use lvsmesh_proto::internal::status::{LEASE_AUTHORITY, Severity};
use lvsmesh_proto::v1;

use super::causes::Evidence;
use super::problems::{Problem, Topic};
use super::routed_vips;
use super::summary::join_names;
use super::takeover::takeover_obstacle;
use crate::fleet::reports::member_report::MemberReport;
use crate::fleet::sets::held_sets::sets_without_voter;
use crate::fleet::sets::set_holders::GroupReports;
use crate::lease::Unleased;

/// Returns the status of each VIP group, in the document's order, but with the groups on trial last.
pub(super) fn statuses(
    state: &State,
    reports: &GroupReports<'_>,
    facts: &Facts,
) -> Vec<v1::VipStatus> {
    let allowed = AllowedDirectors::new(state.declared_document());
    let services = state.document().services_by_group();
    let status = |vip: &Vip| {
        let status = if vip.trial {
            super::trials::group_status(state, vip, reports, &allowed)
        } else if vip.is_routed() {
            let services = services.get(&vip.name).map_or_default(Vec::as_slice);
            routed_vips::group_status(state, vip, services, reports.responses)
        } else {
            held_group_status(state, vip, reports, &allowed)
        };
        let reason = facts.of_group(&vip.name);
        let verdict = reason.as_ref().map_or(Level::Serving, Reason::level).name().to_owned();
        v1::VipStatus { verdict, reasons: reason.iter().map(Into::into).collect(), ..status }
    };
    let on_trial = state.declared_document().trial_groups();
    state.document().vips.iter().chain(on_trial).map(status).collect()
}

fn held_group_status(
    state: &State,
    vip: &Vip,
    reports: &GroupReports<'_>,
    allowed: &AllowedDirectors<'_>,
) -> v1::VipStatus {
    let holder = reports.holder(vip);
    let node_name = |id: NodeId| state.member(id).map(|member| member.name.clone());
    let also_on = reports
        .iter()
        .filter(|(id, it)| holder.is_none_or(|(holder, _)| holder != *id) && it.has_group(vip))
        .filter_map(|(id, _)| node_name(id));
    let (set, external_priority) = (&vip.failover_set, reports.external_priority(&vip.name));
    let mut status = v1::VipStatus {
        name: vip.name.clone(),
        addresses: vip.addresses.iter().map(ToString::to_string).collect(),
        failover_set: set.as_str().to_owned(),
        also_on: also_on.collect(),
        external_priority: external_priority.unwrap_or(0),
        takeover_obstacle: takeover_obstacle(state, vip, reports, allowed),
        ..v1::VipStatus::default()
    };
    let has_other_master = reports.is_left_to_other_router(vip);
    let unserved_addresses = |report: &ClaimReport| {
        report.unserved_addresses(vip, has_other_master).iter().map(ToString::to_string).collect()
    };
    let Some((holder_id, holder)) = holder else {
        status.unserved_addresses = unserved_addresses(&ClaimReport::default());
        status.silent = !set.is_default() && external_priority.is_some();
        status.advertised = set.is_default() && reports.iter().any(|(_, it)| it.hears_member);
        return status;
    };
    let group = &holder.groups[&vip.name];
    status.holder = node_name(holder_id).unwrap_or_default();
    status.disconnected = group.fitness.is_disconnected();
    let report = ClaimReport {
        served: vip.addresses.iter().copied().filter(|it| holder.served.contains(it)).collect(),
        has_claim: group.is_claimed,
        is_unclaimable: !group.fitness.can_claim(),
        has_address_fault: group.address_fault(&vip.name).is_some(),
    };
    let progress = ClaimProgress::of(vip, &report, has_other_master);
    status.unserved_addresses = unserved_addresses(&report);
    status.silent = progress.is_silent();
    let blocked = group.blocked.as_ref().filter(|_| !reports.has_external_daemon(vip));
    let awaited = awaited_release(state, vip, reports).filter(|_| status.silent);
    // `--wait ready` waits until the reason is empty.
    status.unclaimed_reason = awaited
        .map(|(_, reason)| reason)
        .or_else(|| blocked.cloned())
        .or_else(|| progress.awaited().map(str::to_owned))
        .unwrap_or_default();
    status.gated = group.is_gated;
    if !status.gated {
        status.ungated_reason.clone_from(&holder.ungated_reason);
    }
    status.failback = holder.set(set).and_then(|it| it.failback.clone());
    if set.is_default() {
        with_lease(status, holder)
    } else {
        v1::VipStatus { authority: Policy::Vrrp.name().to_owned(), ..status }
    }
}

/// Adds the tenure of the default set's `holder`.
fn with_lease(status: v1::VipStatus, holder: &MemberReport) -> v1::VipStatus {
    let is_leased = holder.unleased.is_none();
    v1::VipStatus {
        epoch: holder.epoch,
        lease_remaining_ms: holder.lease_remaining_ms,
        promise_ms: if is_leased { holder.promise_ms } else { 0 },
        authority: holder.unleased.map_or(LEASE_AUTHORITY, Unleased::name).to_owned(),
        ..status
    }
}

/// If the group has changed its failover set and the previous holder still has it: returns that node's name, if it
/// responds, and a description of the wait.
fn awaited_release(
    state: &State,
    vip: &Vip,
    reports: &GroupReports<'_>,
) -> Option<(Option<String>, String)> {
    let set = &vip.failover_set;
    let holder = reports.holder(vip);
    if holder.is_some_and(|(_, it)| it.has_group(vip)) {
        return None;
    }
    // A lagging node explains a move to the default set only if it holds a named one.
    let holds_named_set = |id: &NodeId| {
        reports.of_node(*id).is_some_and(|it| it.held_sets().any(|set| !set.is_default()))
    };
    let lagging =
        reports.lagging_holder(state, vip).filter(|id| !set.is_default() || holds_named_set(id));
    let awaited = format!("the move to failover set {set} waits for");
    if let Some(member) = lagging.and_then(|id| state.member(id)) {
        let (name, revision) = (&member.name, state.revision());
        let reason = format!("{awaited} {name}, which has not applied revision {revision}");
        return Some((Some(name.clone()), reason));
    }
    let (_, holder) = holder?;
    let is_awaited = holder.groups[&vip.name].moving_to.as_ref() == Some(set);
    is_awaited
        .then(|| (None, format!("{awaited} the previous holder, which still advertises the group")))
}

/// Adds the problems of groups that have no holder, no lease, or an address on another node, and of split sets.
pub(super) fn add_holder_problems(problems: &mut Vec<Problem>, evidence: Evidence<'_>) {
    let Evidence { state, reports, facts, .. } = evidence;
    let (statuses, without_voter) = (&evidence.status.vips, sets_without_voter(state, None));
    for (vip, status) in
        state.document().vips.iter().zip(statuses).filter(|(vip, _)| !vip.is_routed())
    {
        let name = &vip.name;
        if let Some((node, reason)) = awaited_release(state, vip, reports) {
            let line = format!("VIP group {name}: {reason}");
            problems.push(match node {
                Some(node) => Problem::of_node(Severity::Trouble, &node, line),
                None => Problem::trouble("lvsctl doctor --all", line),
            });
            continue;
        }
        let (has_no_holder, reason) = (status.holder.is_empty(), facts.of_group(name));
        let yields = reason == Some(Reason::ForeignMaster);
        let weight = if has_no_holder && !yields { Severity::Outage } else { Severity::Trouble };
        let mut add = |topic, line| {
            problems.push(Problem::new(weight, "lvsctl vip status", line).about(topic));
        };
        let set = &vip.failover_set;
        if !has_no_holder && status.silent && reports.is_left_to_other_router(vip) {
            let line = format!("VIP group {name} is left to another VRRP router");
            add(Topic::OtherRouter { group: name.clone(), has_holder: true }, line);
        }
        if yields {
            let line =
                format!("VIP group {name} has no holder, because another VRRP router is master");
            add(Topic::OtherRouter { group: name.clone(), has_holder: false }, line);
        } else if has_no_holder {
            let is_unknown = reason == Some(Reason::HolderUnknown);
            let is_advertised = is_unknown && status.advertised;
            let detail = match () {
                () if without_voter.contains(&set) => ", because none of its `directors` votes",
                () if is_advertised => " among the reachable nodes, but another one advertises",
                () if is_unknown && !set.is_default() => " among the reachable nodes",
                () => "",
            };
            let line = format!("VIP group {name} has no holder{detail}");
            add(Topic::NoHolder { set: set.clone(), is_advertised }, line);
        } else if set.is_default() && !status.has_lease() {
            let line = format!(
                "DEGRADED: {} holds VIP group {name} without a lease, as allowed by `no_quorum: {}`",
                status.holder,
                state.document().fleet.no_quorum.name()
            );
            add(Topic::NoLease { holder: status.holder.clone() }, line);
        }
        for node in &status.also_on {
            let line = format!(
                "VIP group {name}: one of its addresses is also configured on {node}, which is not the holder"
            );
            add(Topic::AlsoOn { group: name.clone(), set: set.clone(), node: node.clone() }, line);
        }
    }
    for set in state.document().named_sets() {
        let groups =
            statuses.iter().filter(|it| it.failover_set == set.as_str() && it.trial.is_none());
        let holders: BTreeSet<String> = groups.map(|it| it.holder.clone()).collect();
        if holders.len() > 1 {
            let holders = join_names(&Vec::from_iter(holders));
            let line =
                format!("failover set {set} is split: {holders} each hold some of its VIP groups");
            problems.push(Problem::trouble("lvsctl vip status", line));
        }
    }
}
