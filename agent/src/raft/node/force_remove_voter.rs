//! Forced demotion of the other of two voters, without its consent.
//!
//! This is safe because every majority of two voters includes this node. So this node has every committed entry, and
//! the other node can neither be elected nor renew a lease alone.

use std::collections::BTreeSet;

use lvsmesh_core::model::NodeId;
use prost::Message as _;
use raft::GetEntriesContext;
use raft::eraftpb::{ConfChange, ConfChangeType, Entry, EntryType};

use super::{Node, NodeEffect, into_store_error};
use crate::raft::storage::{Batch, LogStore, StoreError};

/// Amount added to the term when a voter is demoted by force. Exceeds the number of elections that this voter can have
/// held alone, so that no term has two leaders.
pub(super) const FORCED_TERM_INCREMENT: u64 = 1000;

impl<S: LogStore> Node<S> {
    /// Demotes `peer` to learner if it and this node are the only voters, and returns the effects. Returns `None` if
    /// `peer` was not demoted. Must be called after [`Node::flush`].
    ///
    /// # Errors
    ///
    /// As [`Node::flush`].
    pub(crate) fn exclude(&mut self, peer: NodeId) -> Result<Option<Vec<NodeEffect>>, StoreError> {
        let log = &self.raw.raft.raft_log;
        let unapplied = log.entries(log.applied() + 1, None, GetEntriesContext::empty(false));
        let is_pair = peer != self.id && self.status.voters == BTreeSet::from([self.id, peer]);
        if !is_pair
            || unapplied
                .map_err(into_store_error)?
                .iter()
                .any(|it| may_allow_quorum_without(it, self.id))
        {
            return Ok(None);
        }
        self.force_demote(peer)
    }

    /// Makes this node the only voter of a pair, even if one of the two has given up its vote. An admin must assert
    /// that `peer` is dead. Entries that `peer` committed alone are lost.
    ///
    /// # Errors
    ///
    /// As [`Node::flush`].
    pub(crate) fn force_sole_voter(
        &mut self,
        peer: NodeId,
    ) -> Result<Option<Vec<NodeEffect>>, StoreError> {
        if let Some(effects) = self.exclude(peer)? {
            return Ok(Some(effects));
        }
        if self.directors_yet_to_consent().contains(&peer) {
            return self.force_demote(peer);
        }
        // A third node could have been promoted, or have entries that this one lacks.
        let nodes: BTreeSet<NodeId> =
            self.status.voters.union(&self.status.learners).copied().collect();
        if peer == self.id
            || nodes != BTreeSet::from([self.id, peer])
            || !self.status.voters.contains(&peer)
        {
            return Ok(None);
        }
        let change_type = ConfChangeType::AddNode.into();
        let promotion = ConfChange { change_type, node_id: self.id.0, ..ConfChange::default() };
        if self.raw.apply_conf_change(&promotion).is_err() {
            return Ok(None);
        }
        let term = self.raw.raft.term + FORCED_TERM_INCREMENT;
        self.raw.raft.become_follower(term, raft::INVALID_ID);
        self.force_demote(peer)
    }

    fn force_demote(&mut self, peer: NodeId) -> Result<Option<Vec<NodeEffect>>, StoreError> {
        let change_type = ConfChangeType::AddLearnerNode.into();
        let change = ConfChange { change_type, node_id: peer.0, ..ConfChange::default() };
        let Ok(conf_state) = self.raw.apply_conf_change(&change) else { return Ok(None) };
        self.conf_change_count += 1;
        self.grant_may_lead_alone();
        // A recently active learner would be promoted again.
        self.peer_seen_ticks.remove(&peer.0);
        self.persist(Batch { conf_state: Some(conf_state), ..Batch::default() })
            .inspect_err(|_| self.store_failed = true)?;
        let mut effects = Vec::new();
        self.flush(&mut effects)?;
        Ok(Some(effects))
    }
}

/// Returns whether applying `entry` could create a majority that does not include `local_id`.
fn may_allow_quorum_without(entry: &Entry, local_id: NodeId) -> bool {
    match entry.get_entry_type() {
        EntryType::EntryNormal => false,
        EntryType::EntryConfChange => {
            ConfChange::decode(entry.data.as_slice()).map_or(true, |change| {
                change.node_id == local_id.0 || change.change_type() == ConfChangeType::AddNode
            })
        }
        EntryType::EntryConfChangeV2 => true,
    }
}
