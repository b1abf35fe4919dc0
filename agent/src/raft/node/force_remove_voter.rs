//! Takes the vote from the other of two voters without its consent.
//!
//! Every majority of two voters includes this node. So it has every committed entry, and the other can neither be elected nor renew a lease alone.

use std::collections::BTreeSet;

use lvsmesh_core::model::NodeId;
use prost::Message as _;
use raft::GetEntriesContext;
use raft::eraftpb::{ConfChange, ConfChangeType, Entry, EntryType};

use super::{Node, NodeEffect, unreadable};
use crate::raft::storage::{Batch, LogStore, StoreError};

/// More elections than the other node can have held alone, so that no term has two leaders.
const TERM_STEP: u64 = 1000;

impl<S: LogStore> Node<S> {
    /// Makes `peer` a learner, if it and this node are the only voters. Returns the effects if it did. To be called after [`Node::flush`].
    ///
    /// # Errors
    ///
    /// As [`Node::flush`].
    pub fn exclude(&mut self, peer: NodeId) -> Result<Option<Vec<NodeEffect>>, StoreError> {
        let log = &self.raw.raft.raft_log;
        let unapplied = log.entries(log.applied() + 1, None, GetEntriesContext::empty(false));
        let pair = peer != self.id && self.view.voters == BTreeSet::from([self.id, peer]);
        if !pair || unapplied.map_err(unreadable)?.iter().any(|it| may_outvote(it, self.id)) {
            return Ok(None);
        }
        self.demote(peer)
    }

    /// As [`Node::exclude`], also if one of the pair has given up its vote: an admin asserts that `peer` is dead.
    /// Entries that `peer` committed alone are lost.
    ///
    /// # Errors
    ///
    /// As [`Node::flush`].
    pub fn force_sole_voter(
        &mut self,
        peer: NodeId,
    ) -> Result<Option<Vec<NodeEffect>>, StoreError> {
        if let Some(effects) = self.exclude(peer)? {
            return Ok(Some(effects));
        }
        if self.awaited_directors().contains(&peer) {
            return self.demote(peer);
        }
        // A third node could have been promoted, or have entries that this one lacks.
        let nodes: BTreeSet<NodeId> =
            self.view.voters.union(&self.view.learners).copied().collect();
        if peer == self.id
            || nodes != BTreeSet::from([self.id, peer])
            || !self.view.voters.contains(&peer)
        {
            return Ok(None);
        }
        let change_type = ConfChangeType::AddNode.into();
        if self
            .raw
            .apply_conf_change(&ConfChange {
                change_type,
                node_id: self.id.0,
                ..ConfChange::default()
            })
            .is_err()
        {
            return Ok(None);
        }
        let term = self.raw.raft.term + TERM_STEP;
        self.raw.raft.become_follower(term, raft::INVALID_ID);
        self.demote(peer)
    }

    fn demote(&mut self, peer: NodeId) -> Result<Option<Vec<NodeEffect>>, StoreError> {
        let change_type = ConfChangeType::AddLearnerNode.into();
        let change = ConfChange { change_type, node_id: peer.0, ..ConfChange::default() };
        let Ok(conf_state) = self.raw.apply_conf_change(&change) else { return Ok(None) };
        self.configurations += 1;
        self.take_sole_right();
        // A learner that was heard lately would get its vote back.
        self.answered.remove(&peer.0);
        self.save(Batch { conf_state: Some(conf_state), ..Batch::default() })
            .inspect_err(|_| self.given_up = true)?;
        let mut effects = Vec::new();
        self.flush(&mut effects)?;
        Ok(Some(effects))
    }
}

/// Whether a node that has applied this entry may know a majority without `own`.
fn may_outvote(entry: &Entry, own: NodeId) -> bool {
    match entry.get_entry_type() {
        EntryType::EntryNormal => false,
        EntryType::EntryConfChange => ConfChange::decode(entry.data.as_slice())
            .map_or(true, |change| {
                change.node_id == own.0 || change.change_type() == ConfChangeType::AddNode
            }),
        EntryType::EntryConfChangeV2 => true,
    }
}
