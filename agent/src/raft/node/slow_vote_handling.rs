//! Keeps a candidacy alive while voters with slow disks persist their votes.
//!
//! A new campaign discards the votes in flight. So a candidate that is ordered to campaign again only sends pre-vote
//! requests for the next term. A voter responds in order: if it grants that pre-vote before its vote has arrived, the
//! vote is lost, and the candidate starts a new election.

use raft::eraftpb::{Message, MessageType};
use raft::{Raft, StateRole, Storage};

/// Sends a pre-vote request for the next term to each voter that has not voted for this candidate.
pub(super) fn probe_missing_votes<S: Storage>(raft: &mut Raft<S>) {
    let (commit, commit_term) = raft.raft_log.commit_info();
    let voters = raft.prs().conf().to_conf_state().voters;
    for to in voters {
        if has_granted_vote(raft, to) {
            continue;
        }
        let request = Message {
            msg_type: MessageType::MsgRequestPreVote.into(),
            from: raft.id,
            to,
            term: raft.term + 1,
            index: raft.raft_log.last_index(),
            log_term: raft.raft_log.last_term(),
            commit,
            commit_term,
            priority: raft.priority,
            ..Message::default()
        };
        raft.msgs.push(request);
    }
}

/// Returns whether `message` shows that its sender's vote for this candidate will never arrive.
pub(super) fn is_vote_lost<S: Storage>(raft: &Raft<S>, message: &Message) -> bool {
    raft.state == StateRole::Candidate
        && message.get_msg_type() == MessageType::MsgRequestPreVoteResponse
        && !message.reject
        && message.term == raft.term + 1
        && !has_granted_vote(raft, message.from)
}

fn has_granted_vote<S: Storage>(raft: &Raft<S>, voter: u64) -> bool {
    raft.prs().votes().get(&voter) == Some(&true)
}
