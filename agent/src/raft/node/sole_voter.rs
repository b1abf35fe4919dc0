//! Keeps a sole voter from electing itself because of its disk alone: see [`lvsmesh_core::sole_voter`].

use std::collections::BTreeSet;

use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::sole_voter::{LogPosition, Objection, Responder};
use lvsmesh_core::state::State;
use raft::eraftpb::{Message, MessageType};

use super::Node;
use super::message_kind::is_vote_request;
use crate::raft::storage::LogStore;

impl<S: LogStore> Node<S> {
    /// Takes the directors from the applied state. To be called whenever that changes, before the next input.
    pub fn set_directors(&mut self, state: &State) {
        // A real server holds no VIP, and votes alone only until the fleet has a director.
        let is_director = state.member(self.id).is_some_and(Member::is_director);
        let others =
            state.members().filter(|it| is_director && it.is_director() && it.id != self.id);
        let others: BTreeSet<NodeId> = others.map(|member| member.id).collect();
        if others != self.other_directors {
            (self.other_directors, self.seen) = (others, None);
        }
    }

    /// The end of the log.
    #[must_use]
    pub fn position(&self) -> LogPosition {
        let (term, index) = self.last_log();
        LogPosition { term, index }
    }

    /// What to record for the rest of this boot; `None`: the record is to be deleted.
    #[must_use]
    pub fn sole_voter_record(&self) -> Option<LogPosition> {
        (self.may_lead_alone && !self.other_directors.is_empty()).then(|| self.position())
    }

    /// Lets a sole voter campaign: it has a record of this boot, or every other director's consent, for a log that
    /// ended at `position`. An older log was restored since.
    pub fn allow_leading_alone(&mut self, position: LogPosition) {
        if self.is_sole_voter() && self.position() >= position {
            self.take_sole_right();
        }
    }

    /// Following a leader ends the right, so this node forgets the one that it knew last.
    pub(super) fn take_sole_right(&mut self) {
        (self.may_lead_alone, self.seen) = (true, None);
        if !self.leads() {
            self.raw.raft.become_follower(self.raw.raft.term, raft::INVALID_ID);
        }
    }

    /// Gives up this node's right to lead alone in favour of `requester`, whose log ends at `last`.
    ///
    /// # Errors
    ///
    /// Why it does not.
    pub fn consent(&mut self, requester: NodeId, last: LogPosition) -> Result<(), Objection> {
        let own = Responder {
            id: self.id,
            last: self.position(),
            leading: self.leads(),
            sole_voter: self.is_sole_voter(),
        };
        if let Some(objection) = own.objection(requester, last) {
            return Err(objection);
        }
        (self.may_lead_alone, self.seen) = (false, None);
        Ok(())
    }

    fn is_sole_voter(&self) -> bool {
        self.raw.raft.promotable() && self.raw.raft.prs().is_singleton()
    }

    /// A leader becomes the sole voter only by an entry that the other voter has acknowledged. A follower can pass
    /// through such a configuration while it replays old entries, and gains nothing by that.
    pub(super) fn update_sole_voter(&mut self) {
        let keeps = self.may_lead_alone && self.leader().is_none();
        self.may_lead_alone = self.is_sole_voter() && (self.leads() || keeps);
    }

    /// The directors whose consent this node needs before it campaigns.
    pub(super) fn awaited_directors(&self) -> BTreeSet<NodeId> {
        if self.is_sole_voter() && !self.may_lead_alone {
            self.other_directors.clone()
        } else {
            BTreeSet::new()
        }
    }

    /// raft-rs checks `promotable` only for campaigns of its own timer.
    pub(super) fn may_campaign(&self) -> bool {
        self.raw.raft.promotable() && !self.stopping && self.awaited_directors().is_empty()
    }

    /// Whether the message would start a forbidden campaign, or elect a node that has missed its own demotion.
    pub(super) fn ignores(&self, message: &Message) -> bool {
        let kind = message.msg_type();
        let demoted = is_vote_request(kind)
            && self.is_sole_voter()
            && (message.log_term, message.index) <= self.last_log();
        demoted
            || (kind == MessageType::MsgTimeoutNow
                && (self.stopping || !self.awaited_directors().is_empty()))
    }
}
