//! Lets the survivor of a pair lead alone until its partner returns, and detects a partner that has done the same.
//! ADR 0019 has the rules and their reasons.

use lvsmesh_core::fleet::node_down::Declaration;
use lvsmesh_core::model::NodeId;
use prost::Message as _;
use raft::GetEntriesContext;
use raft::eraftpb::{ConfChange, ConfChangeType, Entry, EntryType, Message, MessageType};

use super::force_remove_voter::FORCED_TERM_INCREMENT;
use super::message_kind::{is_from_leader, is_vote_request};
use super::{Node, NodeEffect, into_store_error};
use crate::raft::storage::{Batch, LogStore, StoreError};

/// A declaration that the partner is down, and its progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct PartnerDown {
    pub(super) declaration: Declaration,
    /// Whether the store has the declaration, and the configuration without the partner's vote.
    pub(super) is_stored: bool,
    /// The entry that tells the partner of its demotion.
    demotion_index: Option<u64>,
    /// Whether the partner has led alone too.
    pub(super) is_forked: bool,
}

impl PartnerDown {
    pub(super) const fn stored(declaration: Declaration) -> Self {
        Self { declaration, is_stored: true, demotion_index: None, is_forked: false }
    }
}

impl<S: LogStore> Node<S> {
    /// Makes this node the only voter until `partner` returns, and allows it to lead. Returns `None` if that is not
    /// safe now. Must be called after [`Node::flush`].
    ///
    /// # Errors
    ///
    /// As [`Node::flush`].
    pub fn declare_down(&mut self, partner: NodeId) -> Result<Option<Vec<NodeEffect>>, StoreError> {
        let log = &self.raw.raft.raft_log;
        let unapplied = log.entries(log.applied() + 1, None, GetEntriesContext::empty(false));
        let unapplied = unapplied.map_err(into_store_error)?;
        if self.status.survivor().obstacle(partner).is_some()
            || self.is_recently_active(partner)
            || unapplied.iter().any(|entry| changes_other_membership(entry, partner))
        {
            return Ok(None);
        }
        if self.partner_down.is_none() {
            if self.raw.apply_conf_change(&demotion(partner)).is_err() {
                return Ok(None);
            }
            self.conf_change_count += 1;
            let last_shared_term = self.raw.raft.term;
            let declaration = Declaration { partner, last_shared_term };
            self.partner_down =
                Some(PartnerDown { is_stored: false, ..PartnerDown::stored(declaration) });
            self.raw
                .raft
                .become_follower(last_shared_term + FORCED_TERM_INCREMENT, raft::INVALID_ID);
        }
        self.grant_may_lead_alone();
        let mut effects = Vec::new();
        self.flush(&mut effects)?;
        Ok(Some(effects))
    }

    /// Adds a new declaration to the first batch with entries. Stored any earlier, it could leave this node with an
    /// older log than its partner's, which would then refuse its consent.
    pub(super) fn add_declaration_to(&mut self, batch: &mut Batch) {
        if let Some(down) = self.partner_down.as_mut().filter(|it| !it.is_stored)
            && !batch.entries.is_empty()
        {
            batch.declaration = Some(Some(down.declaration));
            batch.conf_state = Some(self.raw.raft.prs().conf().to_conf_state());
            down.is_stored = true;
        }
    }

    /// Returns whether `message` must be dropped, because it would make this node elect or follow a partner that it has
    /// declared down. Handles the fork if the message reveals one.
    pub(super) fn intercept_declared_partner(&mut self, message: &Message) -> bool {
        let Some(PartnerDown { declaration, .. }) = self.partner_down else { return false };
        let sender = NodeId(message.from);
        let kind = message.msg_type();
        if is_from_leader(kind) && declaration.is_contradicted_by(sender, message.term) {
            self.peer_seen_ticks.insert(sender.0, self.ticks);
            self.on_fork(declaration);
            return true;
        }
        sender == declaration.partner
            && (is_vote_request(kind) || kind == MessageType::MsgTimeoutNow)
    }

    fn on_fork(&mut self, declaration: Declaration) {
        self.partner_down.iter_mut().for_each(|down| down.is_forked = true);
        self.status_key = None;
        if !declaration.prevails(self.id, self.is_leader()) {
            self.may_lead_alone = false;
            self.step_down(self.raw.raft.term);
        }
    }

    /// Logs the partner's demotion, and ends the declaration once the partner has that entry or has been removed.
    pub(super) fn advance_declaration(&mut self) -> Result<(), StoreError> {
        let Some(down) = self.partner_down.filter(|it| it.is_stored) else { return Ok(()) };
        let partner = down.declaration.partner;
        let is_informed = |matched: u64| {
            self.is_leader() && down.demotion_index.is_some_and(|index| matched >= index)
        };
        if self.raw.raft.prs().get(partner.0).is_none_or(|it| is_informed(it.matched)) {
            self.persist(Batch { declaration: Some(None), ..Batch::default() })?;
            self.partner_down = None;
            self.status_key = None;
        } else if down.demotion_index.is_none()
            && self.is_leader()
            && !self.raw.raft.has_pending_conf()
            && self.raw.propose_conf_change(Vec::new(), demotion(partner)).is_ok()
        {
            let demotion_index = Some(self.position().index);
            self.partner_down = Some(PartnerDown { demotion_index, ..down });
        }
        Ok(())
    }
}

fn demotion(node: NodeId) -> ConfChange {
    let change_type = ConfChangeType::AddLearnerNode.into();
    ConfChange { change_type, node_id: node.0, ..ConfChange::default() }
}

/// Returns whether `entry` is a membership change other than the demotion or removal of `partner`.
fn changes_other_membership(entry: &Entry, partner: NodeId) -> bool {
    match entry.get_entry_type() {
        EntryType::EntryNormal => false,
        EntryType::EntryConfChange => ConfChange::decode(entry.data.as_slice())
            .map_or(true, |change| {
                change.node_id != partner.0 || change.change_type() == ConfChangeType::AddNode
            }),
        EntryType::EntryConfChangeV2 => true,
    }
}
