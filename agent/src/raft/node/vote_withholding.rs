//! Steps that could elect a leader wait here until the lease permits them.

use std::collections::BTreeMap;

use lvsmesh_core::lease::GateRequest;
use lvsmesh_core::model::NodeId;
use raft::eraftpb::{Message, MessageType};
use raft::{RawNode, StateRole};

use crate::raft::storage::LogStore;

/// The lease machine keeps one request of each candidate and drops the rest, so only a flood of forged ones gets here.
const MOST_PARKED: usize = 64;

/// A step that waits.
#[derive(Clone, Debug)]
pub(super) enum Step {
    /// A message that is not handed to raft-rs yet.
    Message(Box<Message>),
    /// A campaign of this node.
    Campaign,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Gate {
    /// With the term that the lease was asked about.
    parked: BTreeMap<u64, (Step, u64)>,
    last_ticket: u64,
}

impl Gate {
    /// Parks a step, and says what to ask the lease for.
    pub(super) fn park(
        &mut self,
        step: Step,
        candidate: NodeId,
        term: u64,
        binding: bool,
    ) -> GateRequest {
        self.last_ticket += 1;
        let ticket = self.last_ticket;
        self.parked.insert(ticket, (step, term));
        if self.parked.len() > MOST_PARKED {
            self.parked.pop_first();
        }
        GateRequest { ticket, candidate, term, binding }
    }

    pub(super) fn drop(&mut self, ticket: u64) {
        self.parked.remove(&ticket);
    }

    /// Takes a step out that the lease has permitted. `None` if it would elect a leader in another term by now: the permission is for one term.
    pub(super) fn take(&mut self, ticket: u64, own_term: u64) -> Option<Step> {
        let (step, term) = self.parked.remove(&ticket)?;
        let moved_on = match &step {
            Step::Campaign => own_term + 1 != term,
            Step::Message(message) => {
                let kind = message.get_msg_type();
                (kind == MessageType::MsgTimeoutNow && candidacy(own_term, message) != term)
                    || (kind == MessageType::MsgRequestPreVoteResponse && own_term + 1 != term)
            }
        };
        (!moved_on).then_some(step)
    }
}

/// Whether a message could elect a leader: who, in which term, and whether the step is binding.
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "raft-rs's list; the node has refused what peers may not send"
)]
pub(super) fn asks_for<S: LogStore>(
    raw: &RawNode<S>,
    message: &Message,
) -> Option<(NodeId, u64, bool)> {
    let raft = &raw.raft;
    let own = NodeId(raft.id);
    match message.get_msg_type() {
        // Requests of older terms are refused or ignored whatever the lease says.
        MessageType::MsgRequestPreVote if message.term >= raft.term => {
            Some((NodeId(message.from), message.term, false))
        }
        MessageType::MsgRequestVote if message.term >= raft.term => {
            Some((NodeId(message.from), message.term, true))
        }
        // Only the answer that could complete the majority turns this node into a candidate.
        MessageType::MsgRequestPreVoteResponse
            if !message.reject && raft.state == StateRole::PreCandidate =>
        {
            let conf = raft.prs().conf().to_conf_state();
            let majority = conf.voters.len() / 2 + 1;
            let joint = !conf.voters_outgoing.is_empty();
            let (granted, _, _) = raft.prs().tally_votes();
            (joint || granted + 1 >= majority).then_some((own, message.term, true))
        }
        // An order that raft-rs would not follow must not be asked for: the lease counts the step as taken, in a term beyond the one that this
        // node may be about to win, and would never hold there.
        MessageType::MsgTimeoutNow if may_be_followed(raft, message) => {
            Some((own, candidacy(raft.term, message), true))
        }
        _ => None,
    }
}

/// Whether an order to campaign comes from the leader that this node follows, or could follow.
fn may_be_followed<S: LogStore>(raft: &raft::Raft<S>, order: &Message) -> bool {
    order.term > raft.term || (order.term == raft.term && raft.state != StateRole::Leader)
}

/// The term in which this node would campaign if it took a message now.
fn candidacy(term: u64, message: &Message) -> u64 {
    term.max(message.term) + 1
}
