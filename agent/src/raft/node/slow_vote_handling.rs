//! Keeps a candidacy alive while voters write their votes, however slow their disks are.
//!
//! A new campaign discards the votes that are still on their way. So a candidate that is told to campaign again only sends pre-vote requests for the
//! next term. A voter answers in order: if it grants that pre-vote and its vote has not arrived, the vote never will, and the candidate starts over.

use raft::eraftpb::{Message, MessageType};
use raft::{Raft, StateRole, Storage};

/// Asks the voters that have not voted for this candidate whether they would in the next term.
pub(super) fn probe<S: Storage>(raft: &mut Raft<S>) {
    let (commit, commit_term) = raft.raft_log.commit_info();
    let voters = raft.prs().conf().to_conf_state().voters;
    for to in voters {
        if has_voted(raft, to) {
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

/// Whether the message shows that a voter's vote for this candidate will not arrive.
pub(super) fn is_unanswered<S: Storage>(raft: &Raft<S>, message: &Message) -> bool {
    raft.state == StateRole::Candidate
        && message.get_msg_type() == MessageType::MsgRequestPreVoteResponse
        && !message.reject
        && message.term == raft.term + 1
        && !has_voted(raft, message.from)
}

fn has_voted<S: Storage>(raft: &Raft<S>, voter: u64) -> bool {
    raft.prs().votes().get(&voter) == Some(&true)
}
