//! Warnings for a pair in which a stopped director leaves the other as the only voter.

use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::state::State;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use lvsmesh_proto::v1::NodeStatus;

use crate::fleet::node_faults::restored;
use crate::fleet::node_status::Answers;
use crate::raft::RaftStatus;

/// The only voting director besides `director`, if there is no other voter.
fn survivor<'a>(state: &'a State, raft: &RaftStatus, director: &Member) -> Option<&'a str> {
    let mut others = raft.voters.iter().filter(|id| **id != director.id);
    let survivor = state.member(*others.next()?)?;
    (others.next().is_none() && director.is_director() && survivor.is_director())
        .then_some(survivor.name.as_str())
}

fn reboot_warning(stopped: &str, survivor: &str) -> String {
    format!(
        "if {survivor} is rebooted or upgraded from 0.2.0 meanwhile, it stays down until {stopped} is back or you run \
         `lvsctl node remove {stopped} --force` on it"
    )
}

/// For `lvsctl node can-stop`.
pub(super) fn stop_warning(state: &State, raft: &RaftStatus, member: &Member) -> Option<String> {
    let (name, survivor, document) =
        (&member.name, survivor(state, raft, member)?, state.document());
    let resigns =
        Policy::resolve(document.fleet.no_quorum, 2) != Policy::Vrrp && !document.vips.is_empty();
    resigns.then(|| {
        format!(
            "{survivor} is the only voter while {name} is stopped; {}",
            reboot_warning(name, survivor)
        )
    })
}

/// For an unreachable member.
pub(super) fn demotion_warning(
    state: &State,
    raft: &RaftStatus,
    member: &Member,
) -> Option<String> {
    let name = &member.name;
    if raft.voters.iter().eq([&member.id]) && raft.learners.iter().eq([&raft.id]) {
        let own = &state.member(raft.id)?.name;
        return Some(format!(
            "{name} is the only voter; start it, or make sure that it is powered off and run \
             `lvsctl node remove {name} --force` on {own}, which loses the changes that only {name} has"
        ));
    }
    let survivor = survivor(state, raft, member)
        .filter(|_| raft.learners.contains(&member.id) && raft.awaited.is_empty())?;
    Some(format!(
        "director {name} gave up its Raft vote when its agent stopped, and regains it on restart; \
         it cannot take over while {survivor} is down; {}",
        reboot_warning(name, survivor)
    ))
}

/// In a pair without a leader, a learner that is ahead cannot campaign and votes for nobody. The restored node does not
/// notice that unless its image has it as the only voter.
pub(super) fn report_restored(nodes: &mut [NodeStatus], answers: &Answers) {
    let [first, second] = nodes else { return };
    let answer = |node: &NodeStatus| answers.get(&NodeId(node.id))?.as_ref().ok();
    let (Some(one), Some(other)) = (answer(first), answer(second)) else { return };
    let (behind, ahead, report) =
        if one.commit < other.commit { (first, second, other) } else { (second, first, one) };
    let is_learner = report.status.as_ref().is_some_and(|status| status.raft == "learner");
    if is_learner && one.commit != other.commit && behind.faults.is_empty() {
        let fault = restored(&behind.name, &ahead.name);
        behind.warnings.push(fault.clone());
        behind.faults.push(fault);
    }
}
