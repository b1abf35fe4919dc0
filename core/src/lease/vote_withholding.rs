//! The voter's side of the lease protocol: promises, and the vote gate that enforces them (ADR 0002 rules 1 and 2).

use std::time::Duration;

use super::voters::VoterSet;
use super::wire::Message;
use super::{Effect, Effects, GateRequest, Lease, Loss, Promise};
use crate::model::NodeId;
use crate::time::Mono;

impl Lease {
    /// Returns until when this node must not help elect `candidate`, or `None` if it may do so now.
    pub(super) fn vote_blocked_until(&self, candidate: NodeId, now: Mono) -> Option<Mono> {
        let faults = self.config.injected_faults();
        if faults.gate_open {
            return None;
        }
        let restart_wait_until =
            if faults.silence_ignored { Mono(0) } else { self.restart_wait_until };
        let promised_until = self
            .granted_promise
            .filter(|promise| promise.to != candidate)
            .filter(|_| !(faults.campaign_under_promise && candidate == self.config.id))
            .map_or(Mono(0), |promise| promise.until);
        // A holder's own lease acts as a promise to itself.
        let own_lease_until =
            self.lease_until().filter(|_| candidate != self.config.id).unwrap_or_default();
        Some(restart_wait_until.max(promised_until).max(own_lease_until))
            .filter(|until| *until > now)
    }

    /// Passes or defers a Raft step that could elect a leader. It replaces any deferred step for the same candidate.
    pub(super) fn handle_vote_gate_request(
        &mut self,
        now: Mono,
        request: GateRequest,
        out: &mut Effects,
    ) {
        if let Some(older) = self
            .deferred_vote_requests
            .remove_first(|deferred| deferred.candidate == request.candidate)
        {
            out.push(Effect::Drop(older.ticket));
        }
        let Some(until) = self.vote_blocked_until(request.candidate, now) else {
            self.allow_vote_request(now, request, out);
            return;
        };
        if let Err(refused) = self.deferred_vote_requests.try_push(request) {
            out.push(Effect::Drop(refused.ticket));
        } else if request.candidate != self.config.id {
            let (group, remaining) = (self.config.group, until.remaining(now));
            let message = Message::Busy { group, epoch: 0, term: request.term, remaining };
            out.push(Effect::Send { to: request.candidate, message });
        }
    }

    /// Lets Raft process the deferred vote requests that no promise blocks any more, in order of arrival.
    pub(super) fn allow_unblocked_vote_requests(&mut self, now: Mono, out: &mut Effects) {
        loop {
            let is_unblocked =
                |deferred: &GateRequest| self.vote_blocked_until(deferred.candidate, now).is_none();
            let Some(next) = self.deferred_vote_requests.iter().find(is_unblocked) else { return };
            self.deferred_vote_requests.remove_first(|deferred| *deferred == next);
            self.allow_vote_request(now, next, out);
        }
    }

    /// Lets Raft process a vote or pre-vote. A vote is recorded immediately, so a later HOLD of an older term is
    /// refused however long Raft takes to persist the vote.
    fn allow_vote_request(&mut self, now: Mono, request: GateRequest, out: &mut Effects) {
        if request.binding {
            let supersedes_tenure =
                self.tenure.as_ref().is_some_and(|tenure| tenure.term < request.term);
            if supersedes_tenure && !self.config.injected_faults().outvoted_unnoticed {
                self.end_tenure(now, Loss::Deposed, None, out);
            }
            self.highest_voted_term = self.highest_voted_term.max(request.term);
            if request.candidate == self.config.id {
                self.delay_campaign_while_candidate(now);
            } else {
                self.delay_campaign_after_vote(now);
            }
        }
        out.push(Effect::Pass(request.ticket));
    }

    /// Answers a HOLD with a promise (ACK) or a refusal (NACK), or ignores a stale one (ADR 0002 rule 1).
    pub(super) fn handle_hold(&mut self, now: Mono, from: NodeId, hold: Hold, out: &mut Effects) {
        let (group, epoch) = (self.config.group, hold.epoch);
        let highest_term = self.highest_known_term();
        let is_leader_of_term =
            self.raft_view.leader == Some(self.config.id) && self.raft_view.term == hold.term;
        let same_term_promise = self.granted_promise.filter(|promise| promise.term == hold.term);
        // Raft elects one leader per term. If two nodes claim the same term anyway, the first keeps the promise.
        let promised_to_other = same_term_promise.is_some_and(|promise| promise.to != from);
        let too_long = hold.promise_duration > self.config.timing.promise_max;
        if hold.term < highest_term || is_leader_of_term || promised_to_other || too_long {
            out.push(Effect::Send {
                to: from,
                message: Message::Nack { group, epoch, term: highest_term },
            });
            return;
        }
        if same_term_promise.is_some_and(|promise| hold.seq <= promise.seq) {
            // A duplicate, or overtaken by a newer HOLD or a RELINQUISH. No holder would count this promise.
            return;
        }
        if self.tenure.is_some() {
            // A majority elected the sender after their promises to this node expired, so this node's lease is over.
            self.end_tenure(now, Loss::Deposed, None, out);
        }
        let until = now.after(hold.promise_duration);
        self.granted_promise = Some(Promise { to: from, term: hold.term, seq: hold.seq, until });
        self.follow_holder_promise(now, hold.promise_duration);
        self.schedule_campaign_after_promise(until, hold.promise_duration, hold.successor_hint);
        while let Some(obsolete) = self.deferred_vote_requests.remove_first(|_| true) {
            out.push(Effect::Drop(obsolete.ticket));
        }
        let message = Message::Ack {
            group,
            epoch,
            term: hold.term,
            seq: hold.seq,
            echo: hold.sent_at,
            applied: self.applied_index,
            eligible: self.eligibility_and_rank.eligible,
        };
        out.push(Effect::Send { to: from, message });
    }

    /// Cancels this node's promise if the RELINQUISH, from the holder or its guard, covers it (ADR 0002 rule 6).
    pub(super) fn handle_relinquish(
        &mut self,
        now: Mono,
        from: NodeId,
        (term, last_seq): (u64, u64),
        successor: Option<NodeId>,
    ) {
        let unfenced = self.config.injected_faults().relinquish_unfenced;
        let Some(promise) = self.granted_promise.as_mut() else { return };
        // A promise for a HOLD that was sent after the RELINQUISH may back a lease that is in use.
        let covered = promise.seq <= last_seq || unfenced;
        if promise.to != from || promise.term != term || !covered {
            return;
        }
        let was_valid = promise.until > now;
        promise.until = promise.until.min(now);
        if !unfenced {
            promise.seq = last_seq;
        }
        if was_valid {
            self.schedule_campaign_after_relinquish(now, successor);
        }
    }

    /// Switches to a newly applied voter configuration (ADR 0002 rule 8).
    pub(super) fn handle_voter_change(
        &mut self,
        now: Mono,
        new_voters: VoterSet,
        out: &mut Effects,
    ) {
        let previous_voters = std::mem::replace(&mut self.voters, new_voters);
        if !previous_voters.contains(self.config.id) {
            self.delay_first_campaign(now);
            self.record_leader_contact(now);
        }
        if !self.voters.contains(self.config.id) {
            self.end_tenure(now, Loss::Ineligible, None, out);
        } else if let Some(tenure) = self.tenure.as_mut() {
            tenure.carry_over_lease(&previous_voters, &self.config, now);
        }
    }
}

/// The fields of [`Message::Hold`] that a voter uses.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hold {
    pub(super) epoch: u64,
    pub(super) term: u64,
    pub(super) seq: u64,
    pub(super) sent_at: Mono,
    pub(super) promise_duration: Duration,
    pub(super) successor_hint: Option<NodeId>,
}
