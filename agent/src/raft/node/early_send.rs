//! Lets a leader send its entries before it writes them, which saves one disk sync in each election and change (Raft
//! thesis §10.2.1). raft-rs counts the leader towards a majority only after the write.

use raft::eraftpb::Message;

use super::{Node, NodeEffect, into_store_error};
use crate::raft::storage::{LogStore, StoreError};

/// Sends messages at once, without blocking.
pub(super) type EarlySend<'a> = dyn FnMut(Vec<Message>) + 'a;

impl<S: LogStore> Node<S> {
    /// Like [`Node::flush`], but passes a leader's messages to `send` before it writes their entries, if that is safe.
    ///
    /// # Errors
    ///
    /// As [`Node::flush`].
    pub fn flush_and_send(
        &mut self,
        effects: &mut Vec<NodeEffect>,
        send: &mut dyn FnMut(Vec<Message>),
    ) -> Result<(), StoreError> {
        self.flush_with(effects, Some(send))
    }

    /// Sends all messages among `effects`, in their order, unless they must wait for the end of the flush.
    pub(super) fn send_before_write(
        &self,
        effects: &mut Vec<NodeEffect>,
        send: &mut EarlySend<'_>,
    ) -> Result<(), StoreError> {
        // The caller updates the sole-voter record after the flush, and no message may overtake that.
        if !self.is_leader()
            || self.raw.raft.has_pending_conf()
            || self.may_change_sole_voter_record()
        {
            return Ok(());
        }
        // A sole voter leads before its term is on disk. After a crash it would reuse the term for other entries.
        let stored = self.raw.store().initial_state().map_err(into_store_error)?;
        if stored.hard_state.term != self.raw.raft.term {
            return Ok(());
        }
        let mut messages = Vec::new();
        for effect in std::mem::take(effects) {
            if let NodeEffect::Send(message) = effect {
                messages.push(message);
            } else {
                effects.push(effect);
            }
        }
        if !messages.is_empty() {
            send(messages);
        }
        Ok(())
    }
}
