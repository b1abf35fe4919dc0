//! Defers the write of a term in which this node has not voted.
//!
//! A pre-candidate often learns the new term from a rejection, just before the vote request of that term. Writing both
//! would delay the vote by a disk sync. A node that crashes without the term is one that has never heard of it, provided
//! that it has sent only pre-vote requests, which bind nobody.

use raft::eraftpb::MessageType;
use raft::{INVALID_ID, Ready};

use super::Node;
use crate::raft::storage::LogStore;

impl<S: LogStore> Node<S> {
    /// Returns whether the term and the vote must be written before the messages of `ready` are sent.
    pub(super) fn must_write_hard_state(&mut self, ready: &Ready) -> bool {
        self.is_term_unsaved |= ready.must_sync();
        let mut messages = ready.persisted_messages().iter();
        self.is_term_unsaved
            && (self.raw.raft.vote != INVALID_ID
                || messages.any(|it| it.msg_type() != MessageType::MsgRequestPreVote))
    }
}
