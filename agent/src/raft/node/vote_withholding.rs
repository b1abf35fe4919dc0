//! The Raft side of the vote gate: parks steps that could elect a leader until the lease thread passes them.

use std::collections::BTreeMap;

use lvsmesh_core::lease::GateRequest;
use lvsmesh_core::model::NodeId;
use raft::eraftpb::{Message, MessageType};
use raft::{RawNode, StateRole};

use crate::raft::storage::LogStore;

/// Maximum number of parked steps. The lease thread keeps one request for each candidate and drops the rest, so only a
/// flood of forged requests reaches this limit.
const MAX_PARKED_STEPS: usize = 64;

/// A vote or campaign that waits at the vote gate until the lease thread allows it.
#[derive(Clone, Debug)]
pub(super) enum GatedStep {
    /// A message that has not been passed to raft-rs yet.
    Message(Box<Message>),
    /// A campaign by this node.
    Campaign,
}

/// Permission to help elect `candidate` in `term`. `binding` is true for a real vote and false for a pre-vote.
#[derive(Clone, Copy, Debug)]
pub(super) struct VotePermission {
    pub(super) candidate: NodeId,
    pub(super) term: u64,
    pub(super) binding: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct VoteGate {
    /// Parked steps by ticket, each with the term of its gate request.
    parked: BTreeMap<u64, (GatedStep, u64)>,
    last_ticket: u64,
}

impl VoteGate {
    /// Parks a step, and returns the request for the lease thread.
    pub(super) fn park(&mut self, step: GatedStep, permission: VotePermission) -> GateRequest {
        let VotePermission { candidate, term, binding } = permission;
        self.last_ticket += 1;
        let ticket = self.last_ticket;
        self.parked.insert(ticket, (step, term));
        if self.parked.len() > MAX_PARKED_STEPS {
            self.parked.pop_first();
        }
        GateRequest { ticket, candidate, term, binding }
    }

    pub(super) fn discard(&mut self, ticket: u64) {
        self.parked.remove(&ticket);
    }

    /// Removes and returns the step that the lease thread has allowed. Returns `None` if the step would now elect a
    /// leader in another term, because permission is valid for one term only.
    pub(super) fn take_passed_step(&mut self, ticket: u64, current_term: u64) -> Option<GatedStep> {
        let (step, term) = self.parked.remove(&ticket)?;
        let is_stale = match &step {
            GatedStep::Campaign => current_term + 1 != term,
            GatedStep::Message(message) => {
                let kind = message.get_msg_type();
                (kind == MessageType::MsgTimeoutNow && campaign_term(current_term, message) != term)
                    || (kind == MessageType::MsgRequestPreVoteResponse && current_term + 1 != term)
            }
        };
        (!is_stale).then_some(step)
    }
}

/// Returns the permission that `message` needs if it could elect a leader.
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "raft-rs's list; the node has refused what peers may not send"
)]
pub(super) fn required_permission<S: LogStore>(
    raw: &RawNode<S>,
    message: &Message,
) -> Option<VotePermission> {
    let raft = &raw.raft;
    let local_id = NodeId(raft.id);
    match message.get_msg_type() {
        // raft-rs rejects or ignores requests from older terms anyway.
        MessageType::MsgRequestPreVote if message.term >= raft.term => Some(VotePermission {
            candidate: NodeId(message.from),
            term: message.term,
            binding: false,
        }),
        MessageType::MsgRequestVote if message.term >= raft.term => Some(VotePermission {
            candidate: NodeId(message.from),
            term: message.term,
            binding: true,
        }),
        // Only the response that could complete the majority makes this node a candidate.
        MessageType::MsgRequestPreVoteResponse
            if !message.reject && raft.state == StateRole::PreCandidate =>
        {
            let conf = raft.prs().conf().to_conf_state();
            let majority = conf.voters.len() / 2 + 1;
            let joint = !conf.voters_outgoing.is_empty();
            let (granted, _, _) = raft.prs().tally_votes();
            (joint || granted + 1 >= majority).then_some(VotePermission {
                candidate: local_id,
                term: message.term,
                binding: true,
            })
        }
        // Do not gate a TimeoutNow that raft-rs would ignore. The lease thread would record a vote in a term beyond the
        // one that this node may be about to win, and the node could then never hold in the term that it won.
        MessageType::MsgTimeoutNow if would_obey_timeout_now(raft, message) => {
            Some(VotePermission {
                candidate: local_id,
                term: campaign_term(raft.term, message),
                binding: true,
            })
        }
        _ => None,
    }
}

/// Returns whether a TimeoutNow comes from a leader that this node follows or could follow.
fn would_obey_timeout_now<S: LogStore>(raft: &raft::Raft<S>, timeout_now: &Message) -> bool {
    timeout_now.term > raft.term
        || (timeout_now.term == raft.term && raft.state != StateRole::Leader)
}

/// Returns the term in which this node would campaign if it processed `message` now.
fn campaign_term(term: u64, message: &Message) -> u64 {
    term.max(message.term) + 1
}
