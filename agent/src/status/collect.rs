//! Collects the fleet's problems in one list.

use std::collections::BTreeMap;

use lvsmesh_core::document::advice_on_voters;
use lvsmesh_core::failover::directors_for_policy;
use lvsmesh_core::fleet::peer_identity::SECOND_INIT;
use lvsmesh_core::fleet::vote_swap;
use lvsmesh_core::kernel_target::ServiceView;
use lvsmesh_core::membership::MAX_VOTING_DIRECTORS;
use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::status::{Severity, SyncState};
use lvsmesh_proto::internal::v1::HashedService;
use lvsmesh_proto::v1;

use super::causes::Evidence;
use super::problems::{Problem, Topic};
use super::services::add_service_problems;
use super::sole_voter::{demotion_warning, waiting_directors_warning};
use super::{
    addressing, connection_copies, directors, exclusive_items, found_services, routed_vips, trials,
    vip_groups,
};
use crate::fleet::reports::director_differences::director_differences;
use crate::fleet::reports::failure_impact::{
    ADD_DIRECTOR_COMMAND, BrokenLink, FailureImpact, only_director_note,
};
use crate::fleet::reports::fleet_view::liveness_evidence;
use crate::fleet::reports::member_interfaces::MemberInterfaces;
use crate::fleet::reports::node_status::{NodeResponses, successful_responses};
use crate::raft::RaftStatus;
use crate::transport::peer_error::PeerErrorKind;

/// Returns all problems, most urgent first: outages, then risks of an outage, then anomalies.
pub(super) fn collect_problems(
    evidence: Evidence<'_>,
    services: &[ServiceView],
    impact: &FailureImpact<'_>,
) -> Vec<Problem> {
    let Evidence { state, raft, responses, facts, status, .. } = evidence;
    let (mut all, interfaces) = (Vec::new(), MemberInterfaces::new(state, responses));
    let problems = &mut all;
    addressing::add_lost_address_problems(problems, evidence, &interfaces);
    if !status.quorum {
        problems.push(missing_quorum(state, raft, responses));
    }
    vip_groups::add_holder_problems(problems, evidence);
    directors::add_vip_group_problems(problems, evidence);
    routed_vips::add_problems(problems, evidence);
    trials::add_problems(problems, evidence);
    add_unreachable_nodes(problems, evidence, impact);
    found_services::add_problems(problems, evidence);
    add_service_problems(problems, services, facts);
    addressing::add_document_problems(problems, state, &interfaces);
    for BrokenLink { nodes, port, warning } in impact.broken_links() {
        let topic = Topic::BrokenLink { nodes, port };
        problems.push(Problem::trouble("lvsctl doctor --all", warning).about(topic));
    }
    let policy_note = unsuitable_policy(state, raft);
    // A strict pair gets only the note about its policy, which includes the remedy.
    if raft.voters.len() != 2 || policy_note.is_none() {
        directors::add_single_point_problems(problems, state, impact);
    }
    add_discovery_problems(problems, status);
    directors::add_drains(problems, state, &status.nodes);
    directors::add_director_problems(problems, state, responses, impact);
    for note in director_differences(state, &raft.voters, responses) {
        problems.push(Problem::note("lvsctl doctor --all", note.what).about(Topic::Advice));
    }
    connection_copies::add_problems(problems, &status.nodes, responses);
    add_hash_table_problems(problems, state, responses);
    problems.extend(blocked_ca_rotation(state, responses));
    add_reported_problems(problems, evidence);
    problems.extend(only_director_note(state).map(|it| Problem::note(ADD_DIRECTOR_COMMAND, it)));
    add_unknown_directors(problems, state);
    problems.extend(policy_note);
    exclusive_items::judge(problems, evidence);
    all
}

fn missing_quorum(state: &State, raft: &RaftStatus, responses: &NodeResponses) -> Problem {
    if let Some(own) = state.member(raft.id).filter(|_| raft.voters.is_empty()) {
        let line = format!(
            "{} has not received the fleet's state: the leader must reach it at TCP {}, and it must reach the leader",
            own.name, own.grpc
        );
        return Problem::trouble("lvsctl status  # on another node", line);
    }
    let reachable_voters =
        raft.voters.iter().filter(|id| matches!(responses.get(id), Some(Ok(_)))).count();
    let voters = raft.voters.len();
    let (topic, description) = if reachable_voters > voters / 2 {
        (Topic::Election, "electing a leader")
    } else {
        (Topic::NoQuorum, "no quorum")
    };
    let line = format!(
        "{description}: {reachable_voters} of {voters} voters are reachable; the document cannot be changed until a \
         leader is elected"
    );
    Problem::trouble("lvsctl vip status", line).about(topic)
}

fn add_unreachable_nodes(
    problems: &mut Vec<Problem>,
    evidence: Evidence<'_>,
    impact: &FailureImpact<'_>,
) {
    let Evidence { state, raft, responses, status, .. } = evidence;
    let departed = state.departed_nodes(&raft.voters);
    for member in state.members().filter(|member| !departed.contains(&member.id)) {
        let (name, address) = (&member.name, member.grpc);
        let mut add = |topic, line| {
            // An unreachable node must be diagnosed locally.
            let command = format!("lvsctl doctor --local  # on {name}");
            problems.push(Problem::trouble(command, line).about(topic));
        };
        let Some(response) = responses.get(&member.id) else {
            let line = format!("node {name} ({address}) was not queried");
            add(Topic::Unreachable(name.clone()), line);
            continue;
        };
        let Err(error) = response else { continue };
        let mut line = format!("node {name} ({address}) is unreachable: {error}");
        // Without a quorum, this node may be the one that is outside the fleet.
        if status.quorum && error.kind() == Some(PeerErrorKind::UnknownCa) {
            line += &format!(
                ", so one of the two is outside the fleet. Only if `lvsctl history` there shows another fleet: \
                 {SECOND_INIT}"
            );
        }
        add(Topic::Unreachable(name.clone()), line);
        if let Some(sign) = liveness_evidence(&impact.fleet_view, responses, member.id) {
            let port = address.port();
            let line = format!("{name} {sign}, but TCP {port} is unreachable: check the firewall");
            add(Topic::SignOfLife(name.clone()), line);
        }
        let lines = [
            waiting_directors_warning(evidence, member),
            demotion_warning(evidence, member),
            unconfirmed_strict_line(state, member),
            vote_swap_line(evidence, member),
        ];
        for line in lines.into_iter().flatten() {
            add(Topic::Node(name.clone()), line);
        }
    }
}

fn add_discovery_problems(problems: &mut Vec<Problem>, status: &v1::StatusResponse) {
    let reader = if status.quorum { &status.leader } else { "the holder" };
    for pool in status.pools.iter().filter(|it| it.sync_state() > Some(SyncState::Synced)) {
        let v1::PoolStatus { name, source, state, reason, .. } = pool;
        let is_paused = pool.sync_state() == Some(SyncState::Paused);
        let command = format!("journalctl -u lvs-agent  # on {reader}");
        let line = format!("pool {name}: its {source} discovery source is {state}: {reason}");
        let topic = if is_paused { Topic::NeedsLeader } else { Topic::Other };
        problems.push(Problem::trouble(command, line).about(topic));
    }
}

/// Adds what the nodes report about themselves.
fn add_reported_problems(problems: &mut Vec<Problem>, evidence: Evidence<'_>) {
    for node in &evidence.status.nodes {
        let name = &node.name;
        for fault in evidence.warnings(NodeId(node.id)) {
            let problem = Problem::of_node(Severity::Trouble, name, format!("{name}: {fault}"));
            let topic = Topic::Reported { node: name.clone(), fault: fault.clone() };
            problems.push(problem.about(topic));
        }
        for key in &node.foreign {
            let command = format!("lvsctl ipvs list --node {name}");
            let line = format!(
                "{name}: IPVS service {key} is not managed by lvsmesh and is left unchanged"
            );
            problems.push(Problem::note(command, line).about(Topic::Node(name.clone())));
        }
        if node.drift_repaired > 0 {
            let (count, last) = (node.drift_repaired, &node.last_drift);
            let line = format!(
                "{name}: {count} external kernel changes reverted since the agent started, last: {last}"
            );
            problems.push(Problem::note("lvsctl events", line).about(Topic::Node(name.clone())));
        }
    }
    for (id, response) in successful_responses(evidence.responses) {
        let Some(Member { name, .. }) = evidence.state.member(id) else { continue };
        for note in &response.notes {
            problems.push(Problem::of_node(Severity::Note, name, format!("{name}: {note}")));
        }
    }
}

/// Adds a note for each name in a VIP group's `preference` or `directors` that is not a director's.
fn add_unknown_directors(problems: &mut Vec<Problem>, state: &State) {
    for vip in &state.declared_document().vips {
        let preferred = vip.preference.iter().map(|name| ("preference", name));
        for (key, name) in preferred.chain(vip.directors.iter().map(|name| ("directors", name))) {
            let description = match state.member_by_name(name) {
                Some(member) if member.is_director() => continue,
                Some(_) => "a node that is not a director",
                None => "an unknown node",
            };
            let line = format!("VIP group {}: `{key}` lists {description}: {name}", vip.name);
            problems.push(Problem::note("lvsctl get", line));
        }
    }
}

/// Returns a note if the document's `no_quorum` policy does not suit the current voters.
fn unsuitable_policy(state: &State, raft: &RaftStatus) -> Option<Problem> {
    let directors = directors_for_policy(state, &raft.voters);
    let line = advice_on_voters(state.document(), state.no_quorum(), raft.voters.len(), directors)?;
    Some(Problem::note("lvsctl vip status", line))
}

/// Returns a line about an unreachable director whose vote has moved, or had better move.
fn vote_swap_line(evidence: Evidence<'_>, member: &Member) -> Option<String> {
    let (Evidence { state, raft, responses, status, .. }, name) = (evidence, &member.name);
    if state.down_directors().contains(&member.id) {
        return Some(format!(
            "director {name} was declared down, and regains its Raft vote when it returns"
        ));
    }
    // With five voters, the quorum survives another failure anyway.
    if !status.quorum
        || !(3..MAX_VOTING_DIRECTORS).contains(&raft.voters.len())
        || !member.is_director()
    {
        return None;
    }
    let reachable = successful_responses(responses).map(|(id, _)| id).collect();
    vote_swap::check(state, &raft.voters, &reachable, member).is_ok().then(|| {
        format!(
            "if {name} stays down for long, run `lvsctl node down {name}`, so that the quorum survives another \
             failure"
        )
    })
}

/// Returns a line about an unreachable director for which `no_quorum: adaptive` waits.
fn unconfirmed_strict_line(state: &State, member: &Member) -> Option<String> {
    let is_pending = state.adaptive_policy().rollout.is_some_and(|it| !it.is_confirmed);
    (is_pending && member.is_director()).then(|| {
        format!(
            "the fleet is changing to `strict`, but two holders are possible until {} has applied that or is removed",
            member.name
        )
    })
}

/// Returns a note if a CA rotation waits for unreachable members.
fn blocked_ca_rotation(state: &State, responses: &NodeResponses) -> Option<Problem> {
    let rotation = crate::pki::ca_replacement::rotation_status(state, responses)?;
    let is_unreachable = |name: &&str| {
        let member = state.member_by_name(name);
        member.is_some_and(|member| !matches!(responses.get(&member.id), Some(Ok(_))))
    };
    let awaited = rotation.waits_for.iter().map(|awaited| awaited.node.as_str());
    let names = Vec::from_iter(awaited.filter(is_unreachable)).join(", ");
    let line =
        format!("CA rotation is blocked until {names} is back or removed: see `lvsctl ca status`");
    (!names.is_empty()).then(|| Problem::note("lvsctl ca status", line))
}

/// Adds a problem for each service whose hash table differs between directors, unless one has just changed it.
fn add_hash_table_problems(problems: &mut Vec<Problem>, state: &State, responses: &NodeResponses) {
    let mut digests_by_service = BTreeMap::<&str, Vec<(&str, &HashedService)>>::new();
    for (id, response) in successful_responses(responses) {
        let Some(member) = state.member(id) else { continue };
        for hashed in &response.hashed {
            let digests = digests_by_service.entry(&hashed.service).or_default();
            digests.push((&member.name, hashed));
        }
    }
    for (service, nodes) in digests_by_service {
        let differs = nodes.iter().any(|(_, it)| it.digest != nodes[0].1.digest);
        if differs && !nodes.iter().any(|(_, it)| it.is_settling) {
            let names = Vec::from_iter(nodes.iter().map(|(name, _)| *name)).join(", ");
            let line = format!(
                "service {service}: the hash tables of {names} differ, so a failover would remap its connections"
            );
            problems.push(Problem::trouble("lvsctl ipvs list --all", line));
        }
    }
}
