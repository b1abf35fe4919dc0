//! Prevents a sole voter from electing itself based only on its disk, which may have been restored. See
//! [`lvsmesh_core::fleet::sole_voter`].

use std::collections::BTreeSet;

use lvsmesh_core::fleet::sole_voter::{LogPosition, Objection, Responder};
use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::state::State;
use raft::eraftpb::{Message, MessageType};

use super::Node;
use super::message_kind::is_vote_request;
use crate::raft::storage::LogStore;

impl<S: LogStore> Node<S> {
    /// Updates the set of other directors. Must be called after each change of the applied state, before the next
    /// input.
    pub fn set_directors(&mut self, state: &State) {
        // A real server holds no VIP, and votes alone only until the fleet has a director.
        let is_director = state.member(self.id).is_some_and(Member::is_director);
        let others =
            state.members().filter(|it| is_director && it.is_director() && it.id != self.id);
        let others: BTreeSet<NodeId> = others.map(|member| member.id).collect();
        if others != self.other_directors {
            (self.other_directors, self.status_key) = (others, None);
        }
    }

    /// Returns the term and index of the last log entry.
    #[must_use]
    pub fn position(&self) -> LogPosition {
        let log = &self.raw.raft.raft_log;
        LogPosition { term: log.last_term(), index: log.last_index() }
    }

    /// Returns the last log position if this node may lead alone despite other directors, for the sole-voter record.
    #[must_use]
    pub fn sole_voter_record(&self) -> Option<LogPosition> {
        (self.may_lead_alone && !self.other_directors.is_empty()).then(|| self.position())
    }

    /// Returns whether there is a sole-voter record, which changes with each entry, or may be one after this flush.
    pub(super) fn may_change_sole_voter_record(&self) -> bool {
        (self.may_lead_alone || self.is_sole_voter()) && !self.other_directors.is_empty()
    }

    /// Allows a sole voter to campaign, given a record from this boot or every other director's consent for a log that
    /// ended at `position`. Ignored if the log is now older, because it must have been restored since.
    pub fn allow_leading_alone(&mut self, position: LogPosition) {
        if self.is_sole_voter() && self.position() >= position {
            self.grant_may_lead_alone();
        }
    }

    /// Allows this node to elect itself, and clears the last known leader, because following one revokes that right.
    pub(super) fn grant_may_lead_alone(&mut self) {
        (self.may_lead_alone, self.status_key) = (true, None);
        if !self.is_leader() {
            self.raw.raft.become_follower(self.raw.raft.term, raft::INVALID_ID);
        }
    }

    /// Gives up this node's right to lead alone in favour of `requester`, whose log ends at `requester_last_log`.
    ///
    /// # Errors
    ///
    /// The objection, if this node refuses.
    pub fn consent(
        &mut self,
        requester: NodeId,
        requester_last_log: LogPosition,
    ) -> Result<(), Objection> {
        let responder = Responder {
            id: self.id,
            last: self.position(),
            // The winner of a fork stays the winner while its restarted agent elects itself.
            leading: self.is_leader() || (self.partner_down.is_some() && self.may_lead_alone),
            sole_voter: self.is_sole_voter(),
        };
        if let Some(objection) = responder.objection(requester, requester_last_log) {
            return Err(objection);
        }
        (self.may_lead_alone, self.status_key) = (false, None);
        Ok(())
    }

    pub(super) fn is_sole_voter(&self) -> bool {
        self.raw.raft.promotable() && self.raw.raft.prs().is_singleton()
    }

    /// Recomputes `may_lead_alone`. A leader gains it, because it becomes the sole voter only through an entry that the
    /// other voter has acknowledged. A follower does not, because it can pass through such a configuration while it
    /// replays old entries.
    pub(super) fn update_may_lead_alone(&mut self) {
        let still_allowed = self.may_lead_alone && self.leader().is_none();
        self.may_lead_alone = self.is_sole_voter() && (self.is_leader() || still_allowed);
    }

    /// Returns the directors whose consent this node needs before it campaigns.
    pub(super) fn directors_yet_to_consent(&self) -> BTreeSet<NodeId> {
        if self.is_sole_voter() && !self.may_lead_alone {
            self.other_directors.clone()
        } else {
            BTreeSet::new()
        }
    }

    /// Returns whether this node is a voter (raft-rs checks only on its timer), not stopping, and needs no consent.
    pub(super) fn may_campaign(&self) -> bool {
        self.raw.raft.promotable() && !self.stopping && self.directors_yet_to_consent().is_empty()
    }

    /// Returns whether `message` would start a forbidden campaign, or elect a node that has missed its own demotion.
    pub(super) fn should_ignore_message(&self, message: &Message) -> bool {
        let kind = message.msg_type();
        let from_demoted_node = is_vote_request(kind)
            && self.is_sole_voter()
            && LogPosition { term: message.log_term, index: message.index } <= self.position();
        from_demoted_node
            || (kind == MessageType::MsgTimeoutNow
                && (self.stopping || !self.directors_yet_to_consent().is_empty()))
    }
}
