//! Warnings for a pair in which a stopped director leaves the other as the only voter.

use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::state::State;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use lvsmesh_proto::internal::status::RaftRole;
use lvsmesh_proto::v1::NodeStatus;

use super::causes::Evidence;
use super::summary::join_names;
use crate::fleet::local::node_faults::{
    cannot_take_over_message, lead_alone_command, restored_disk_message,
};
use crate::fleet::reports::node_status::{NodeResponses, successful_responses};
use crate::raft::RaftStatus;

/// Returns the name of the only voter besides `director`, if both are directors.
fn remaining_voter<'a>(state: &'a State, raft: &RaftStatus, director: &Member) -> Option<&'a str> {
    let mut others = raft.voters.iter().filter(|id| **id != director.id);
    let survivor = state.member(*others.next()?)?;
    (others.next().is_none() && director.is_director() && survivor.is_director())
        .then_some(survivor.name.as_str())
}

/// Returns the fault of a director that has found that its partner has led alone too.
pub(super) fn fork_fault(state: &State, raft: &RaftStatus) -> Option<NodeFault> {
    let partner = &state.member(raft.declared_down.filter(|_| raft.is_forked)?)?.name;
    let own = &state.member(raft.id)?.name;
    let (leader, other) = if raft.leading { (own, partner) } else { (partner, own) };
    Some(node_fault!(
        Forked(leader, other),
        "the pair has forked, because `lvsctl node down` ran on both directors: {leader} leads, and does not have the \
         changes made on {other}; save the output of `lvsctl get` on {other}, and then rejoin {other} with \
         `lvs-agent join --replace`"
    ))
}

fn sole_voter_reboot_warning(state: &State, stopped: &str, survivor: &str) -> String {
    format!(
        "if {survivor} is rebooted meanwhile, it stays down until {stopped} is back or you run `{}` on it",
        lead_alone_command(state, stopped, false)
    )
}

/// Returns the warning of `lvsctl node can-stop` that stopping `member` leaves a sole voter.
pub(super) fn stop_warning(state: &State, raft: &RaftStatus, member: &Member) -> Option<String> {
    let (name, survivor, document) =
        (&member.name, remaining_voter(state, raft, member)?, state.document());
    let gives_up_vote =
        Policy::resolve(state.no_quorum(), 2) != Policy::Vrrp && !document.vips.is_empty();
    gives_up_vote.then(|| {
        format!(
            "{survivor} is the only voter while {name} is stopped; {}",
            sole_voter_reboot_warning(state, name, survivor)
        )
    })
}

/// Whether the survivor of a pair has declared `member` down. The log does not show that to the other nodes.
fn is_declared_down(evidence: Evidence<'_>, member: &Member) -> bool {
    evidence.raft.declared_down == Some(member.id)
        || successful_responses(evidence.responses)
            .any(|(_, it)| it.declared_partner == member.id.0)
}

/// Returns the warning for the directors that get no vote because `member` is declared down, if there are any.
pub(super) fn waiting_directors_warning(evidence: Evidence<'_>, member: &Member) -> Option<String> {
    let Evidence { state, raft, status, .. } = evidence;
    let is_waiting =
        |it: &&Member| it.is_director() && it.id != member.id && !raft.voters.contains(&it.id);
    let names: Vec<String> = state.members().filter(is_waiting).map(|it| it.name.clone()).collect();
    (status.quorum && !names.is_empty() && is_declared_down(evidence, member))
        .then(|| cannot_take_over_message(&join_names(&names), &member.name))
}

/// Returns the warning for an unreachable member that is the only voter, or that has no vote.
pub(super) fn demotion_warning(evidence: Evidence<'_>, member: &Member) -> Option<String> {
    let Evidence { state, raft, .. } = evidence;
    let name = &member.name;
    if raft.voters.iter().eq([&member.id]) && raft.learners.iter().eq([&raft.id]) {
        let own_name = &state.member(raft.id)?.name;
        return Some(format!(
            "{name} is the only voter; start it, or make sure that it is powered off and run \
             `lvsctl node remove {name} --force` on {own_name}, which loses the changes that only {name} has"
        ));
    }
    let survivor = remaining_voter(state, raft, member)
        .filter(|_| raft.learners.contains(&member.id) && raft.awaited.is_empty())?;
    if is_declared_down(evidence, member) {
        return Some(format!(
            "director {name} was declared down, and regains its Raft vote when it returns; until then, no other node \
             gets a vote, and after a reboot {survivor} needs `lvsctl node down {name}`"
        ));
    }
    if raft.leading && raft.matched.get(&member.id).is_none_or(|index| *index == 0) {
        return Some(format!(
            "director {name} has no Raft vote until {survivor} reaches it at TCP {}; it cannot take over while \
             {survivor} is down; {}",
            member.grpc,
            sole_voter_reboot_warning(state, name, survivor)
        ));
    }
    Some(format!(
        "director {name} gave up its Raft vote when its agent stopped, and regains it on restart; \
         it cannot take over while {survivor} is down; {}",
        sole_voter_reboot_warning(state, name, survivor)
    ))
}

/// In a two-node fleet, adds a restored-disk fault to the voter if the learner's log is ahead of the voter's. No leader
/// can be elected then, because the learner can neither campaign nor vote. The restored node detects this itself only
/// if its disk image lists it as the only voter. Returns the node and its fault.
pub(super) fn flag_node_with_restored_disk(
    nodes: &mut [NodeStatus],
    responses: &NodeResponses,
) -> Option<(NodeId, NodeFault)> {
    let [first, second] = nodes else { return None };
    let response_of = |node: &NodeStatus| responses.get(&NodeId(node.id))?.as_ref().ok();
    let first_response = response_of(first)?;
    let second_response = response_of(second)?;
    let (behind, ahead, ahead_response) = if first_response.commit < second_response.commit {
        (first, second, second_response)
    } else {
        (second, first, first_response)
    };
    let is_learner = ahead_response.status.raft_role() == Some(RaftRole::Learner);
    if !is_learner || first_response.commit == second_response.commit || !behind.faults.is_empty() {
        return None;
    }
    let message = restored_disk_message(&behind.name, &ahead.name);
    let fault = node_fault!(RestoredDisk(behind.name, ahead.name), "{message}");
    behind.warnings.push(message.clone());
    behind.faults.push(message);
    Some((NodeId(behind.id), fault))
}
