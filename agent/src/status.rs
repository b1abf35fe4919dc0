//! Builds the fleet status that `lvsctl status` shows.
//!
//! The [`v1::StatusResponse`] is a pure function of the replicated state, the Raft status and each member's status
//! response. The queries are in [`crate::fleet::reports::node_status`].

mod addressing;
mod causes;
mod collect;
mod connection_copies;
pub(crate) mod diagnostics;
pub(crate) mod director_states;
mod directors;
mod exclusive_items;
mod expired_certificates;
pub(crate) mod found_services;
pub(crate) mod ipvs_table;
pub(crate) mod local_node;
mod lost_quorum;
mod pools;
mod problems;
mod recent_change;
pub(crate) mod routed_vips;
mod services;
mod sole_voter;
mod summary;
mod takeover;
pub(crate) mod traffic;
mod trials;
mod vip_groups;
pub(crate) mod watch;
pub(crate) mod watch_limit;

use std::collections::BTreeMap;

use lvsmesh_core::command::{Drain, Override, Place, Verdict};
use lvsmesh_core::failover::Loss;
use lvsmesh_core::kernel_target;
use lvsmesh_core::model::{AllowedDirectors, Member, NodeId, PoolIndex};
use lvsmesh_core::state::State;
use lvsmesh_core::verdict::service_health::Level;
use lvsmesh_proto::internal::status::{CauseKind, Severity};
use lvsmesh_proto::v1;

use crate::fleet::membership::removal_detection::NonMember;
use crate::fleet::reports::failure_impact::{FailureImpact, critical_real_server_nodes};
use crate::fleet::reports::fleet_service_health::verdict_facts;
use crate::fleet::reports::fleet_view::liveness_evidence;
use crate::fleet::reports::member_interfaces::MemberInterfaces;
use crate::fleet::reports::member_report::MemberReport;
use crate::fleet::reports::node_status::{
    NodeError, NodeResponses, base_node_status, successful_responses,
};
use crate::fleet::sets::set_holders::GroupReports;
use crate::node::identity::Identity;
use crate::raft::RaftStatus;
use causes::{Evidence, cause_of_kind};
use services::{count_unchecked_real_servers, service_status};
use sole_voter::stop_warning;

/// Builds the status of the whole fleet.
#[must_use]
pub fn fleet_status(
    state: &State,
    raft: &RaftStatus,
    responses: &NodeResponses,
    answered_by: &str,
) -> v1::StatusResponse {
    fleet_status_at(state, raft, responses, answered_by, None)
}

/// Like [`fleet_status`]. With `now_ms`, also names a recent revision that may explain an outage.
fn fleet_status_at(
    state: &State,
    raft: &RaftStatus,
    responses: &NodeResponses,
    answered_by: &str,
    now_ms: Option<u64>,
) -> v1::StatusResponse {
    let leader_with_quorum = quorum_leader(raft, responses);
    let leader = leader_with_quorum.or_else(|| last_known_leader(responses));
    let node_name =
        |id: NodeId| state.member(id).map_or(String::new(), |member| member.name.clone());
    let mut services = kernel_target::explain(state);
    let facts = verdict_facts(state, responses, leader_with_quorum.is_some());
    let impact = FailureImpact::new(state, &raft.voters, responses);
    let mut critical_nodes = critical_real_server_nodes(state, &services);
    services.extend(kernel_target::explain_trials(state));
    let (pools, reports) = (PoolIndex::new(state.document()), GroupReports::new(responses));
    let to_service_status = |view| v1::ServiceStatus {
        pending_checks: count_unchecked_real_servers(view, &pools, state, raft, responses),
        ..service_status(view, &facts)
    };
    let sign_of_life = |id: NodeId| liveness_evidence(&impact.fleet_view, responses, id);
    let to_node_status = |member: &Member| v1::NodeStatus {
        may_declare_down: raft.survivor().obstacle(member.id).is_none()
            && responses.get(&member.id).is_none_or(Result::is_err)
            && sign_of_life(member.id).is_none(),
        declared_down: state.down_directors().contains(&member.id),
        ephemeral: member.is_ephemeral,
        stop_outage: Some(
            expired_certificates::restart_obstacle(state, raft, responses, member.id)
                .or_else(|| impact.outage_reason(member.id, Loss::Stop))
                .or(critical_nodes.remove(&member.name))
                .unwrap_or_default(),
        ),
        stop_warning: stop_warning(state, raft, member).unwrap_or_default(),
        sign_of_life: sign_of_life(member.id).unwrap_or_default().to_owned(),
        failure_outage: impact.outage_reason(member.id, Loss::Crash).unwrap_or_default(),
        ..member_status(member, raft, responses.get(&member.id))
    };
    let departed = state.departed_nodes(&raft.voters);
    let is_shown = |member: &&Member| {
        !departed.contains(&member.id) || responses.get(&member.id).is_some_and(Result::is_ok)
    };
    let has_holder = successful_responses(responses).any(|(_, it)| it.holds_any_set());
    let adaptive_policy = state.reported_adaptive_policy().map(|it| it.name().to_owned());
    let mut status = v1::StatusResponse {
        fleet: state.fleet().to_owned(),
        leader: leader.map_or(String::new(), node_name),
        quorum: leader_with_quorum.is_some(),
        revision: state.revision(),
        vips: vip_groups::statuses(state, &reports, &facts),
        services: services.iter().map(to_service_status).collect(),
        nodes: state.members().filter(is_shown).map(to_node_status).collect(),
        warnings: Vec::new(),
        concerns: Vec::new(),
        answered_by: answered_by.to_owned(),
        pools: pools::statuses(state, leader_with_quorum.is_some(), has_holder),
        overrides: state.overrides().map(override_status).collect(),
        trial: None,
        drains: state.drains().map(drain_status).collect(),
        revisions: Vec::new(),
        summary: None,
        adaptive_policy: adaptive_policy.unwrap_or_default(),
        subnets: addressing::director_subnets(&MemberInterfaces::new(state, responses)),
    };
    let restored_disk = match leader_with_quorum {
        None => sole_voter::flag_node_with_restored_disk(&mut status.nodes, responses),
        Some(_) => None,
    };
    found_services::set_takeover_risks(&mut status, &services, &reports);
    director_states::set_states(&mut status, state, responses);
    connection_copies::set_states(&mut status.nodes, responses);
    let allowed_directors = AllowedDirectors::new(state.document());
    let competing_holders = causes::competing_holders(&status, &reports);
    let evidence = Evidence {
        state,
        raft,
        responses,
        reports: &reports,
        allowed_directors: &allowed_directors,
        competing_holders: &competing_holders,
        has_named_sets: state.document().has_named_sets(),
        facts: &facts,
        status: &status,
        restored_disk: restored_disk.as_ref(),
        has_broken_link: !impact.broken_links().is_empty(),
    };
    let problems = collect::collect_problems(evidence, &services, &impact);
    let merged = problems::merge_real_servers(&problems);
    let causes = evidence.causes(&merged);
    let mut summary = summary::summarize(&status, state.declared_document(), &facts, causes);
    let is_outage = [Level::Down, Level::Unknown].iter().any(|it| it.name() == summary.state);
    // A rollback needs a quorum.
    if is_outage && status.quorum && evidence.may_be_misconfigured(&merged) {
        summary.causes.extend(now_ms.and_then(|now_ms| recent_change::note(state, now_ms)));
    }
    status.summary = Some(summary);
    (status.warnings, status.concerns) = (problems::lines(&problems), problems::concerns(&merged));
    status
}

/// Clears every node's `converged` flag if a real server's readiness changed while the nodes were queried, because
/// their responses may predate the change.
pub(crate) fn clear_converged_if_outdated(
    status: &mut v1::StatusResponse,
    before_queries: &State,
    after_queries: &State,
) {
    if before_queries.all_readiness() != after_queries.all_readiness() {
        status.nodes.iter_mut().for_each(|node| node.converged = false);
    }
}

/// Prepends a warning that the responding node is no longer a member, so the rest of the status is not the fleet's
/// view.
pub(crate) fn add_non_member_warning(
    status: &mut v1::StatusResponse,
    identity: &Identity,
    non_member: &NonMember,
) {
    let (name, label) = (&identity.name, non_member.label());
    let line =
        format!("{name} is not a fleet member ({label}): {non_member}; {}", non_member.hint());
    let concern = v1::Concern {
        weight: Severity::Outage.name().to_owned(),
        what: line.clone(),
        command: format!("lvsctl doctor {name}"),
    };
    let summary = status.summary.get_or_insert_default();
    Level::Unknown.name().clone_into(&mut summary.state);
    summary.headline = format!("{name} cannot tell whether clients are served");
    let v1::Concern { weight, what, command } = concern.clone();
    let cause = v1::Cause {
        weight,
        what,
        command,
        nodes: vec![name.clone()],
        ..cause_of_kind(CauseKind::NodeFault)
    };
    // The other causes only reflect that the members reject this node.
    summary.causes = vec![cause];
    status.concerns.insert(0, concern);
    status.warnings.insert(0, line);
    let id = identity.id.0;
    let listed = status.nodes.iter_mut().find(|node| node.id == id);
    match listed {
        Some(node) => {
            label.clone_into(&mut node.raft);
            (node.state, node.state_since_unix_ms) = (String::new(), 0);
        }
        None => status.nodes.push(v1::NodeStatus {
            id,
            name: name.clone(),
            raft: label.to_owned(),
            reachable: true,
            revision: status.revision,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ..v1::NodeStatus::default()
        }),
    }
}

/// Returns the leader that a majority of the voters, including the leader itself, reports for the same term. Returns
/// `None` if the leader has lost its majority, or is only reported by other voters.
pub(crate) fn quorum_leader(raft: &RaftStatus, responses: &NodeResponses) -> Option<NodeId> {
    let mut supporters = BTreeMap::<(u64, u64), usize>::new();
    for id in &raft.voters {
        if let Some(Ok(response)) = responses.get(id) {
            *supporters.entry((response.raft_term, response.raft_leader)).or_default() += 1;
        }
    }
    let ((_, leader), _) = supporters
        .into_iter()
        .find(|((_, leader), count)| *leader != 0 && *count > raft.voters.len() / 2)?;
    let leader = NodeId(leader);
    let leader_response = responses.get(&leader)?.as_ref().ok()?;
    (leader_response.raft_leader == leader.0).then_some(leader)
}

/// Returns the leader of the newest term for which any node reports one.
fn last_known_leader(responses: &NodeResponses) -> Option<NodeId> {
    successful_responses(responses)
        .filter(|(_, response)| response.raft_leader != 0)
        .max_by_key(|(_, response)| response.raft_term)
        .map(|(_, response)| NodeId(response.raft_leader))
}

fn drain_status((place, drain): (&Place, &Drain)) -> v1::DrainStatus {
    let Drain { author, unix_ms, message, for_reboot, closed } = drain.clone();
    let service = place.service.clone().unwrap_or_default();
    let what = place.real_server();
    let pool = place.pool.clone().unwrap_or_default();
    v1::DrainStatus { what, service, pool, author, unix_ms, message, for_reboot, closed }
}

fn override_status((place, override_entry): (&Place, &Override)) -> v1::OverrideStatus {
    v1::OverrideStatus {
        what: place.to_string(),
        pool: place.pool.clone().unwrap_or_default(),
        verdict: match override_entry.verdict {
            Verdict::Weight(weight) => format!("weight {weight}"),
            Verdict::Up => "up".to_owned(),
            Verdict::Down => "down".to_owned(),
        },
        author: override_entry.author.clone(),
        unix_ms: override_entry.unix_ms,
        message: override_entry.message.clone(),
        end_unix_ms: override_entry.end_ms.unwrap_or_default(),
    }
}

fn member_status(
    member: &Member,
    raft: &RaftStatus,
    response: Option<&Result<MemberReport, NodeError>>,
) -> v1::NodeStatus {
    let base = base_node_status(member.id, &member.name, Some(member), raft);
    match response {
        Some(Ok(report)) => v1::NodeStatus {
            // The name, roles, addresses and Raft role come from this node's state. The rest comes from the member's
            // response.
            id: base.id,
            name: base.name,
            roles: base.roles,
            raft: base.raft,
            addresses: base.addresses,
            reachable: true,
            web_ui: report.page.clone(),
            ..report.node_status()
        },
        Some(Err(_)) | None => base,
    }
}

#[cfg(test)]
mod tests;
