//! Builds the fleet status that `lvsctl status` shows.
//!
//! The [`v1::StatusResponse`] is a pure function of the replicated state, the Raft status and each member's status
//! response. The queries are in [`crate::fleet::reports::node_status`].

mod addressing;
mod causes;
pub mod diagnostics;
pub(crate) mod director_states;
mod directors;
mod expired_certificates;
pub(crate) mod found_services;
mod historical_status;
pub mod ipvs_table;
pub(crate) mod local_node;
mod pools;
mod recent_change;
pub(crate) mod routed_vips;
mod services;
mod sole_voter;
mod summary;
mod takeover;
pub(crate) mod traffic;
mod trials;
mod vip_groups;
mod warnings;
pub(crate) mod watch;
pub(crate) mod watch_limit;

use std::collections::BTreeMap;

use lvsmesh_core::command::{Drain, Override, Place, Verdict};
use lvsmesh_core::document::advice_on_voters;
use lvsmesh_core::failover::Loss;
use lvsmesh_core::kernel_planner::{self, ServiceView};
use lvsmesh_core::model::PoolIndex;
use lvsmesh_core::model::{Document, Member, NoQuorum, NodeId};
use lvsmesh_core::peer_identity::SECOND_INIT;
use lvsmesh_core::released_text::PeerError;
use lvsmesh_core::service_health::{Facts, Level};
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::status::{Severity, SyncState};
use lvsmesh_proto::internal::v1::SelfResponse;
use lvsmesh_proto::v1;

use crate::fleet::membership::removal_detection::NonMember;
use crate::fleet::reports::director_differences::director_differences;
use crate::fleet::reports::failure_impact::{
    ADD_DIRECTOR_COMMAND, BrokenLink, FailureImpact, critical_real_server_nodes, only_director_note,
};
use crate::fleet::reports::fleet_service_health::verdict_facts;
use crate::fleet::reports::fleet_view::liveness_evidence;
use crate::fleet::reports::member_interfaces::MemberInterfaces;
use crate::fleet::reports::node_status::NodeError;
use crate::fleet::reports::node_status::{
    NodeResponses, base_node_status, holds_any_set, successful_responses,
};
use crate::node::identity::Identity;
use crate::raft::RaftStatus;
use causes::Evidence;
pub(crate) use historical_status::past_status;
use services::{add_service_warnings, count_unchecked_real_servers, service_status};
use sole_voter::{demotion_warning, stop_warning};
use warnings::{Assessment, Topic, Warnings};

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
    let mut services = kernel_planner::explain(state);
    let (facts, impact) = (
        verdict_facts(state, responses, leader_with_quorum.is_some()),
        FailureImpact::new(state, &raft.voters, responses),
    );
    let mut critical_nodes = critical_real_server_nodes(state, &services);
    services.extend(kernel_planner::explain_trials(state));
    let pools = PoolIndex::new(state.document());
    let to_service_status = |view| v1::ServiceStatus {
        pending_checks: count_unchecked_real_servers(view, &pools, state, raft, responses),
        ..service_status(view, &facts)
    };
    let sign_of_life = |id: NodeId| liveness_evidence(&impact.fleet_view, responses, id);
    let to_node_status = |member: &Member| v1::NodeStatus {
        may_declare_down: sole_voter::may_declare_down(raft, member.id)
            && responses.get(&member.id).is_none_or(Result::is_err)
            && sign_of_life(member.id).is_none(),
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
    let mut status = v1::StatusResponse {
        fleet: state.fleet().to_owned(),
        leader: leader.map_or(String::new(), node_name),
        quorum: leader_with_quorum.is_some(),
        revision: state.revision(),
        vips: vip_groups::statuses(state, responses, &facts),
        services: services.iter().map(to_service_status).collect(),
        nodes: state.members().map(to_node_status).collect(),
        warnings: Vec::new(),
        concerns: Vec::new(),
        answered_by: answered_by.to_owned(),
        pools: pools::statuses(
            state,
            leader_with_quorum.is_some(),
            successful_responses(responses).any(|(_, it)| holds_any_set(it)),
        ),
        overrides: state.overrides().map(override_status).collect(),
        trial: None,
        drains: state.drains().map(drain_status).collect(),
        revisions: Vec::new(),
        summary: None,
        subnets: addressing::director_subnets(&MemberInterfaces::new(state, responses)),
    };
    if leader_with_quorum.is_none() {
        sole_voter::flag_node_with_restored_disk(&mut status.nodes, responses);
    }
    found_services::set_takeover_risks(&mut status, &services, responses);
    director_states::set_states(&mut status, state, responses);
    let warnings = collect_warnings(state, raft, responses, &services, (&facts, &impact), &status);
    let has_broken_link = !impact.broken_links().is_empty();
    let evidence = Evidence { state, raft, responses, status: &status, has_broken_link };
    let causes = evidence.causes(warnings.with_topics());
    let mut summary = summary::summarize(&status, state.declared_document(), &facts, causes);
    let is_outage = [Level::Down, Level::Unknown].iter().any(|it| it.name() == summary.state);
    // A rollback needs a quorum.
    if is_outage && status.quorum && evidence.may_be_misconfigured(warnings.with_topics()) {
        summary.causes.extend(now_ms.and_then(|now_ms| recent_change::note(state, now_ms)));
    }
    status.summary = Some(summary);
    (status.warnings, status.concerns) = warnings.finish();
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
pub fn add_non_member_warning(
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
    let cause =
        v1::Cause { weight, what, command, nodes: vec![name.clone()], ..v1::Cause::default() };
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
    let Drain { author, unix_ms, message, for_reboot } = drain.clone();
    let service = place.service.clone().unwrap_or_default();
    v1::DrainStatus { what: place.real_server(), service, author, unix_ms, message, for_reboot }
}

fn override_status((place, override_entry): (&Place, &Override)) -> v1::OverrideStatus {
    v1::OverrideStatus {
        what: place.to_string(),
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
    response: Option<&Result<SelfResponse, NodeError>>,
) -> v1::NodeStatus {
    let base = base_node_status(member.id, &member.name, Some(member), raft);
    match response {
        Some(Ok(SelfResponse { status: Some(reported), page, .. })) => v1::NodeStatus {
            // The name, roles, addresses and Raft role come from this node's state. The rest comes from the member's
            // response.
            id: base.id,
            name: base.name,
            roles: base.roles,
            raft: base.raft,
            addresses: base.addresses,
            reachable: true,
            web_ui: page.clone(),
            ..reported.clone()
        },
        Some(Ok(_) | Err(_)) | None => base,
    }
}

/// Collects all warnings, most urgent first: outages, then risks of an outage, then anomalies.
fn collect_warnings(
    state: &State,
    raft: &RaftStatus,
    responses: &NodeResponses,
    services: &[ServiceView],
    (facts, impact): (&Facts, &FailureImpact<'_>),
    status: &v1::StatusResponse,
) -> Warnings {
    let (mut warnings, interfaces) = (Warnings::default(), MemberInterfaces::new(state, responses));
    addressing::add_lost_address_warnings(
        &mut warnings,
        raft,
        responses,
        status.quorum,
        &interfaces,
    );
    if let Some(own) = state.member(raft.id).filter(|_| !status.quorum && raft.voters.is_empty()) {
        let assessment = Assessment::trouble("lvsctl status  # on another node");
        let line = format!(
            "{} has not received the fleet's state: the leader must reach it at TCP {}, and it must reach the leader",
            own.name, own.grpc
        );
        warnings.push(&assessment, line);
    } else if !status.quorum {
        let reachable_voters =
            raft.voters.iter().filter(|id| matches!(responses.get(id), Some(Ok(_)))).count();
        let voters = raft.voters.len();
        let (topic, description) = if reachable_voters > voters / 2 {
            (Topic::Election, "electing a leader")
        } else {
            (Topic::NoQuorum, "no quorum")
        };
        let assessment = Assessment::trouble("lvsctl vip status");
        let line = format!(
            "{description}: {reachable_voters} of {voters} voters are reachable; the document cannot be changed until \
             a leader is elected"
        );
        warnings.push_about(&assessment, topic, line);
    }
    vip_groups::add_holder_warnings(&mut warnings, state, responses, facts, &status.vips);
    directors::add_vip_group_warnings(&mut warnings, state, responses, facts, &status.vips);
    routed_vips::add_warnings(&mut warnings, state, facts, &status.vips);
    trials::add_warnings(&mut warnings, state, responses, facts, &status.vips);
    for member in state.members() {
        let (name, address) = (&member.name, member.grpc);
        // An unreachable node must be diagnosed locally.
        let assessment = Assessment::trouble(format!("lvsctl doctor --local  # on {name}"));
        match responses.get(&member.id) {
            Some(Ok(_)) => {}
            Some(Err(reason)) => {
                let mut line = format!("node {name} ({address}) is unreachable: {reason}");
                // Without a quorum, this node may be the one that is outside the fleet.
                if status.quorum && PeerError::parse(&line) == Some(PeerError::UnknownCa) {
                    line += &format!(
                        ", so one of the two is outside the fleet. Only if `lvsctl history` there shows another fleet: \
                         {SECOND_INIT}"
                    );
                }
                warnings.push_about(&assessment, Topic::Unreachable(name.clone()), line);
                if let Some(sign) = liveness_evidence(&impact.fleet_view, responses, member.id) {
                    let port = address.port();
                    let line =
                        format!("{name} {sign}, but TCP {port} is unreachable: check the firewall");
                    warnings.push_about(&assessment, Topic::SignOfLife(name.clone()), line);
                }
                if let Some(line) = demotion_warning(state, raft, member) {
                    warnings.push_about(&assessment, Topic::Node(name.clone()), line);
                }
            }
            None => {
                let line = format!("node {name} ({address}) was not queried");
                warnings.push_about(&assessment, Topic::Unreachable(name.clone()), line);
            }
        }
    }
    found_services::add_warnings(&mut warnings, status, responses);
    add_service_warnings(&mut warnings, services, facts);
    addressing::add_document_warnings(&mut warnings, state, &interfaces);
    let assessment = Assessment::trouble("lvsctl doctor --all");
    for BrokenLink { nodes, port, warning } in impact.broken_links() {
        warnings.push_about(&assessment, Topic::BrokenLink { nodes, port }, warning);
    }
    // A strict pair gets its own warning, which includes the remedy.
    if raft.voters.len() != 2 || no_quorum_policy_warning(state.document(), state, raft).is_none() {
        directors::add_single_point_warnings(&mut warnings, state, impact);
    }
    for pool in status.pools.iter().filter(|it| it.sync_state() > Some(SyncState::Synced)) {
        let v1::PoolStatus { name, source, state, reason, .. } = pool;
        let is_paused = pool.sync_state() == Some(SyncState::Paused);
        let reader = if status.quorum { &status.leader } else { "the holder" };
        let assessment = Assessment::trouble(format!("journalctl -u lvs-agent  # on {reader}"));
        let line = format!("pool {name}: its {source} discovery source is {state}: {reason}");
        let topic = if is_paused { Topic::NeedsLeader } else { Topic::Other };
        warnings.push_about(&assessment, topic, line);
    }
    directors::add_drain_causes(&mut warnings, state, &status.nodes);
    directors::add_director_warnings(&mut warnings, state, responses, impact);
    let assessment = Assessment::note("lvsctl doctor --all");
    for note in director_differences(state, responses) {
        warnings.push_cause_only(&assessment, Topic::Other, note.what);
    }
    let assessment = Assessment::trouble("lvsctl ipvs list --all");
    warnings.extend(&assessment, hash_table_warnings(state, responses));
    let assessment = Assessment::note("lvsctl ca status");
    warnings.extend(&assessment, blocked_rotation_warnings(state, responses));
    for node in &status.nodes {
        let assessment = Assessment::trouble(format!("lvsctl doctor {}", node.name));
        for reason in &node.warnings {
            let topic = Topic::Reported { node: node.name.clone(), reason: reason.clone() };
            warnings.push_about(&assessment, topic, format!("{}: {reason}", node.name));
        }
        let assessment = Assessment::note(format!("lvsctl ipvs list --node {}", node.name));
        for key in &node.foreign {
            let line = format!(
                "{}: IPVS service {key} is not managed by lvsmesh and is left unchanged",
                node.name
            );
            warnings.push_about(&assessment, Topic::Node(node.name.clone()), line);
        }
        if node.drift_repaired > 0 {
            let (name, count, last) = (&node.name, node.drift_repaired, &node.last_drift);
            let assessment = Assessment::note("lvsctl events");
            let line = format!(
                "{name}: {count} external kernel changes reverted since the agent started, last: {last}"
            );
            warnings.push_about(&assessment, Topic::Node(name.clone()), line);
        }
    }
    for (id, response) in successful_responses(responses) {
        let Some(Member { name, .. }) = state.member(id) else { continue };
        let assessment = Assessment::note(format!("lvsctl doctor {name}"));
        for note in &response.notes {
            warnings.push_about(&assessment, Topic::Node(name.clone()), format!("{name}: {note}"));
        }
    }
    let assessment = Assessment::note(ADD_DIRECTOR_COMMAND);
    warnings.extend(&assessment, only_director_note(state));
    let assessment = Assessment::note("lvsctl get");
    for vip in &state.declared_document().vips {
        let preferred = vip.preference.iter().map(|name| ("preference", name));
        for (key, name) in preferred.chain(vip.directors.iter().map(|name| ("directors", name))) {
            let listed_member = state.member_by_name(name);
            if !listed_member.is_some_and(Member::is_director) {
                let description = if listed_member.is_some() {
                    "a node that is not a director"
                } else {
                    "an unknown node"
                };
                let line = format!("VIP group {}: `{key}` lists {description}: {name}", vip.name);
                warnings.push(&assessment, line);
            }
        }
    }
    let is_strict = state.document().fleet.no_quorum == NoQuorum::Strict;
    let command = if is_strict { "lvsctl fleet set no_quorum=auto" } else { "lvsctl get" };
    let assessment = Assessment::note(command);
    warnings.extend(&assessment, no_quorum_policy_warning(state.document(), state, raft));
    warnings
}

/// Returns a warning if the document's `no_quorum` policy does not suit the current voters.
fn no_quorum_policy_warning(
    document: &Document,
    state: &State,
    raft: &RaftStatus,
) -> Option<String> {
    let is_voting_director =
        |member: &&Member| member.is_director() && raft.voters.contains(&member.id);
    advice_on_voters(
        document,
        raft.voters.len(),
        state.members().filter(is_voting_director).count(),
    )
}

/// Returns warnings about CA and lease key rotations that are blocked because members are unreachable or too old.
fn blocked_rotation_warnings(state: &State, responses: &NodeResponses) -> Vec<String> {
    let mut lines = Vec::new();
    let rotation = crate::pki::ca_replacement::rotation_status(state, responses);
    let awaited = rotation.iter().flat_map(|rotation| &rotation.waits_for);
    let unreachable_nodes = awaited.filter(|awaited| {
        let member = state.member_by_name(&awaited.node);
        member.is_some_and(|member| !matches!(responses.get(&member.id), Some(Ok(_))))
    });
    let unreachable_nodes: Vec<_> =
        unreachable_nodes.map(|awaited| awaited.node.as_str()).collect();
    if !unreachable_nodes.is_empty() {
        lines.push(format!(
            "CA rotation is blocked until {} is back or removed: see `lvsctl ca status`",
            unreachable_nodes.join(", ")
        ));
    }
    lines
}

/// Returns a warning for each service whose hash table differs between directors, because a failover would remap its
/// connections.
fn hash_table_warnings(state: &State, responses: &NodeResponses) -> Vec<String> {
    let mut digests_by_service = BTreeMap::<&str, Vec<(&str, u64)>>::new();
    for (id, response) in successful_responses(responses) {
        let Some(member) = state.member(id) else { continue };
        for hashed in &response.hashed {
            digests_by_service
                .entry(&hashed.service)
                .or_default()
                .push((&member.name, hashed.digest));
        }
    }
    let differs = |nodes: &Vec<(&str, u64)>| nodes.iter().any(|(_, digest)| *digest != nodes[0].1);
    digests_by_service.into_iter()
        .filter(|(_, nodes)| differs(nodes))
        .map(|(service, nodes)| {
            let names: Vec<_> = nodes.into_iter().map(|(name, _)| name).collect();
            format!("service {service}: the hash tables of {} differ, so a failover would remap its connections", names.join(", "))
        })
        .collect()
}

#[cfg(test)]
mod tests;
