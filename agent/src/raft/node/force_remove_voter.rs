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
        let change_type = ConfChangeType::AddLearnerNode.into();
        let change = ConfChange { change_type, node_id: peer.0, ..ConfChange::default() };
        let Ok(conf_state) = self.raw.apply_conf_change(&change) else { return Ok(None) };
        self.configurations += 1;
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
