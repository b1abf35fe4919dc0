//! The leader's side of the lease protocol: it requests and counts promises, and claims and releases the VIPs.

use std::time::Duration;

use super::adaptive_timing::{GrowthCause, LATE_ACK_PERCENT};
use super::campaign_timing::was_stalled;
use super::requested_lease_durations::RequestedDurations;
use super::state::{PendingRelinquish, Tenure};
use super::wire::{Message, RelinquishSender};
use super::{Adaptive, Effect, Effects, Lease, Loss, Phase, Span};
use crate::model::NodeId;
use crate::time::Mono;

/// Maximum number of times that a stalled holder's grace period restarts after its lease expired (ADR 0002 rule 5).
/// Without a limit, a holder that can send but not receive, and always wakes late, would retry forever.
const MAX_STALL_EXTENSIONS: u8 = 3;

/// Maximum number of doublings of the claim timeout. It doubles whenever a leader gives up because slow disks did not
/// commit its first entry in time.
const MAX_CLAIM_TIMEOUT_DOUBLINGS: u8 = 6;

/// How long two voters keep a promise that has grown with three. Replacing a voter passes through two.
const PAIR_SETTLING_TIME: Duration = Duration::from_secs(10);

impl Lease {
    /// Starts a tenure if Raft has made this node the leader of a term in which it may hold.
    pub(super) fn begin_tenure_if_leader(&mut self, now: Mono) {
        if !self.is_leader_awaiting_tenure() || self.raft_view.term < self.highest_known_term() {
            return;
        }
        self.voters.forget_promises();
        self.pending_relinquish = None;
        self.renewal_history.begin_tenure();
        self.tenure = Some(Tenure {
            term: self.raft_view.term,
            phase: Phase::Asking,
            lease_until: None,
            carried_over_lease_until: Mono(0),
            voters_changed_at: now,
            next_hold_at: now,
            give_up_at: now.after(self.desired_durations.promise * 2),
            stall_extension_count: 0,
            requested_durations: RequestedDurations::new(now, self.desired_durations),
        });
    }

    /// Steps down if this eligible leader can never hold in its term, because its vote gate has passed a vote for a
    /// higher term (ADR 0002 rule 11). If Raft cast that vote, stepping down changes nothing. Otherwise no node could
    /// hold while this one leads. It campaigns again later, and Raft's next term is high enough.
    pub(super) fn step_down_if_term_superseded(&mut self, out: &mut Effects) {
        if self.is_leader_awaiting_tenure() && self.raft_view.term < self.highest_known_term() {
            self.hold_forbidden_through_term = self.raft_view.term;
            out.push(Effect::StepDown { term: self.raft_view.term });
        }
    }

    /// Whether this node is an eligible voter, and leads a term in which it has not yet had a tenure.
    fn is_leader_awaiting_tenure(&self) -> bool {
        let is_term_spent = self.hold_forbidden_through_term >= self.raft_view.term
            && !self.config.injected_faults().term_reused;
        let is_leader = self.raft_view.leader == Some(self.config.id);
        let may_hold = self.eligibility_and_rank.eligible && self.voters.contains(self.config.id);
        self.tenure.is_none() && is_leader && may_hold && !is_term_spent
    }

    /// Ends the current tenure, if any: stops emitting, sends RELINQUISH, then hands over or steps down (ADR 0002 rule
    /// 6). The node never holds in this term again, so that a delayed RELINQUISH cannot cancel a later promise of the
    /// same term.
    pub(super) fn end_tenure(
        &mut self,
        now: Mono,
        reason: Loss,
        successor: Option<NodeId>,
        out: &mut Effects,
    ) {
        let Some(tenure) = self.tenure.take() else { return };
        if tenure.phase != Phase::Asking {
            out.push(Effect::Release { epoch: tenure.term, why: reason });
        }
        if self.config.injected_faults().kept_after_relinquishing && reason == Loss::Abdicated {
            self.tenure = Some(tenure);
        } else {
            self.hold_forbidden_through_term = tenure.term;
        }
        let successor = successor.filter(|node| *node != self.config.id);
        if tenure.requested_durations.has_sent_hold() {
            let sends_left = self.config.timing.relinquish_times;
            let relinquish = PendingRelinquish {
                term: tenure.term,
                last_hold_seq: self.last_hold_seq,
                successor,
                sends_left,
                next_send_at: now,
            };
            self.pending_relinquish = Some(relinquish);
            self.send_relinquish_if_due(now, out);
        }
        self.delay_campaign_after_tenure(now);
        if self.tenure.is_none() {
            out.push(hand_over_or_step_down(tenure.term, successor));
        }
    }

    /// Gives up the leadership on request, with or without a tenure.
    pub(super) fn abdicate(&mut self, now: Mono, successor: Option<NodeId>, out: &mut Effects) {
        if self.tenure.is_some() {
            let acked_since = now.before(self.span().promise);
            let successor =
                successor.or_else(|| self.voters.choose_successor(self.config.id, acked_since));
            self.end_tenure(now, Loss::Abdicated, successor, out);
        } else if self.raft_view.leader == Some(self.config.id) {
            self.hold_forbidden_through_term =
                self.hold_forbidden_through_term.max(self.raft_view.term);
            self.delay_campaign_after_tenure(now);
            let successor = successor.filter(|node| *node != self.config.id);
            out.push(hand_over_or_step_down(self.raft_view.term, successor));
        }
    }

    /// Records a voter's promise. It counts from the echoed stamp, taken before the HOLD was sent (ADR 0002 rule 3).
    pub(super) fn handle_ack(&mut self, now: Mono, from: NodeId, ack: Ack) {
        if ack.echoed_stamp > now {
            return;
        }
        // The copy on a slower path says nothing about the round trip.
        let is_copy = self
            .voters
            .get(from)
            .is_some_and(|voter| voter.acked_hold_sent_at >= Some(ack.echoed_stamp));
        if !is_copy && self.tenure.as_ref().is_none_or(|tenure| tenure.has_lapsed()) {
            self.handle_ack_after_expiry(now, ack);
        }
        let Some(tenure) = self.tenure.as_ref().filter(|tenure| tenure.term == ack.term) else {
            return;
        };
        let stamp =
            if self.config.injected_faults().lease_from_arrival { now } else { ack.echoed_stamp };
        let Some(until) = tenure.requested_durations.ack_valid_until(stamp, &self.config) else {
            return;
        };
        if let Some(voter) = self.voters.get_mut(from) {
            voter.acked_hold_sent_at = voter.acked_hold_sent_at.max(Some(stamp));
            voter.promise_valid_until = voter.promise_valid_until.max(until);
            voter.applied_index = ack.applied_index;
            voter.eligible = ack.eligible;
        }
    }

    /// Recomputes the lease, then moves the tenure to its next phase or ends it.
    pub(super) fn advance_tenure_phase(&mut self, now: Mono, out: &mut Effects) {
        let Some(previous_until) = self.tenure.as_ref().map(|tenure| tenure.lease_until) else {
            return;
        };
        self.update_lease_expiry(now);
        let Some(tenure) = self.tenure.as_mut() else { return };
        let epoch = tenure.term;
        if tenure.should_give_up(now) {
            self.renewal_history.record_expiry(epoch);
            if tenure.phase == Phase::Asking && tenure.lease_until.is_some() {
                self.campaign_timers.consecutive_commit_timeouts =
                    (self.campaign_timers.consecutive_commit_timeouts + 1)
                        .min(MAX_CLAIM_TIMEOUT_DOUBLINGS);
            }
            // A leader without a lease must also stop sending HOLDs. If it can send but not receive, it would otherwise
            // renew the voters' promises forever while it holds nothing.
            self.end_tenure(now, Loss::Expired, None, out);
            return;
        }
        if tenure.has_lapsed() && previous_until.is_some() {
            out.push(Effect::Lapse);
        }
        let Some(until) = tenure.lease_until else { return };
        if tenure.phase == Phase::Asking && self.raft_view.settled {
            tenure.phase = Phase::Preparing { ready: false };
            self.campaign_timers.consecutive_commit_timeouts = 0;
            out.push(Effect::Prepare { epoch });
        } else if tenure.phase == (Phase::Preparing { ready: true })
            && until.remaining(now)
                > tenure.requested_durations.current_durations.min_lease_left_to_claim()
        {
            tenure.phase = Phase::Holding;
            out.push(Effect::Claim { epoch, until });
        } else if tenure.phase == Phase::Holding && previous_until.is_none() {
            out.push(Effect::Resume { until });
            self.renewal_history.record_renewal_after_expiry();
        } else if tenure.phase == Phase::Holding && Some(until) > previous_until {
            out.push(Effect::Extend { until });
        }
    }

    /// Recomputes the lease's expiry from the promises, and updates the deadline for giving up.
    fn update_lease_expiry(&mut self, now: Mono) {
        let Some(tenure) = self.tenure.as_mut() else { return };
        let (timing, span) = (&self.config.timing, tenure.requested_durations.current_durations);
        // After a lapse, require the claim slack. Otherwise a round trip that takes most of a lease would make the
        // holder alternate between emitting and lapsing.
        let min_remaining =
            if tenure.has_lapsed() { span.min_lease_left_to_claim() } else { self.release_margin };
        let promised_until = tenure.compute_lease_expiry(&self.voters, &self.config, now);
        let usable_until = promised_until.filter(|until| *until > now.after(min_remaining));
        let previous_until = std::mem::replace(&mut tenure.lease_until, usable_until);
        if previous_until.is_none() && usable_until.is_some() {
            tenure.give_up_at = now
                .after(timing.patience * (1 << self.campaign_timers.consecutive_commit_timeouts));
        }
        let just_expired = previous_until.is_some() && usable_until.is_none();
        let lateness = now.since(tenure.next_hold_at);
        let extend_for_stall = was_stalled(tenure.next_hold_at, now, span.promise)
            && tenure.stall_extension_count < MAX_STALL_EXTENSIONS;
        if just_expired || tenure.has_lapsed() && extend_for_stall {
            tenure.stall_extension_count =
                if just_expired { 0 } else { tenure.stall_extension_count + 1 };
            // With a zero release margin, each emission checks the lease, so nothing must be done before expiry. The
            // promises outlast the lease, so allow that long for a renewal. Count it from now, because a stalled holder
            // could not send earlier (ADR 0002 rule 5).
            let has_grace_period = tenure.has_lapsed() && self.release_margin.is_zero();
            let grace = span.promise.saturating_sub(span.lease) + timing.grace;
            tenure.give_up_at = if has_grace_period { now.after(grace) } else { now };
        }
        let term = tenure.term;
        if lateness > span.lease / 4 {
            self.renewal_history.last_stall_at = Some(now);
        }
        if just_expired {
            self.renewal_history.record_expiry(term);
        }
        if just_expired && lateness > span.lease / 2 {
            self.lengthen_promise_after_expiry(now, term);
        }
    }

    /// Sets how long before lease expiry the VIPs are released. A nonzero margin ends a tenure whose lease has expired.
    pub(super) fn set_release_margin(&mut self, now: Mono, margin: Duration) {
        self.release_margin = margin;
        if let Some(tenure) = self.tenure.as_mut().filter(|tenure| tenure.has_lapsed())
            && !margin.is_zero()
        {
            tenure.give_up_at = now;
        }
    }

    pub(super) fn send_hold_if_due(&mut self, now: Mono, out: &mut Effects) {
        if self.tenure.as_ref().is_none_or(|tenure| tenure.next_hold_at > now) {
            return;
        }
        self.adapt_promise_duration(now);
        let Some(tenure) = self.tenure.as_mut() else { return };
        if let Some(cap) =
            tenure.requested_durations.record_hold(now, self.desired_durations, &self.config)
        {
            tenure.cap_promises(cap, &mut self.voters);
        }
        let span = tenure.requested_durations.current_durations;
        tenure.next_hold_at = now.after(span.beat);
        self.last_hold_seq += 1;
        let message = Message::Hold {
            group: self.config.group,
            epoch: tenure.term,
            term: tenure.term,
            seq: self.last_hold_seq,
            stamp: now,
            promise: span.promise,
            hint: self.voters.choose_successor(self.config.id, now.before(span.promise)),
        };
        for voter in self.voters.iter().filter(|voter| voter.id != self.config.id) {
            out.push(Effect::Send { to: voter.id, message });
        }
    }

    pub(super) fn send_relinquish_if_due(&mut self, now: Mono, out: &mut Effects) {
        let Some(mut relinquish) =
            self.pending_relinquish.filter(|relinquish| relinquish.next_send_at <= now)
        else {
            return;
        };
        let message = Message::Relinquish {
            group: self.config.group,
            epoch: relinquish.term,
            term: relinquish.term,
            last_seq: relinquish.last_hold_seq,
            successor: relinquish.successor,
            by: RelinquishSender::Agent,
        };
        for voter in self.voters.iter().filter(|voter| voter.id != self.config.id) {
            out.push(Effect::Send { to: voter.id, message });
        }
        relinquish.sends_left = relinquish.sends_left.saturating_sub(1);
        relinquish.next_send_at = now.after(self.config.timing.relinquish_every);
        self.pending_relinquish = Some(relinquish).filter(|relinquish| relinquish.sends_left > 0);
    }

    pub(super) fn wait_for_first_commit(&mut self, now: Mono) {
        let is_waiting = |it: &&mut Tenure| it.phase == Phase::Asking && it.lease_until.is_some();
        if let Some(tenure) = self.tenure.as_mut().filter(is_waiting) {
            tenure.give_up_at = tenure.give_up_at.max(now.after(self.config.timing.patience));
        }
    }

    pub(super) fn handle_table_ready(&mut self, epoch: u64) {
        if let Some(tenure) = self.tenure.as_mut()
            && tenure.term == epoch
            && matches!(tenure.phase, Phase::Preparing { .. })
        {
            tenure.phase = Phase::Preparing { ready: true };
        }
    }

    fn adaptive_limits(&self) -> Option<Adaptive> {
        self.config.timing.adaptive_limits(self.voters.len())
    }

    /// Returns why this node's promise is longer than the configured one, if it is.
    pub(crate) fn growth_cause(&self) -> Option<GrowthCause> {
        let has_grown = self.span().promise > self.config.timing.span.promise;
        has_grown.then_some(self.renewal_history.growth_cause)
    }

    /// Follows another holder's promise, if this node's grows under load.
    pub(super) fn follow_holder_promise(&mut self, now: Mono, promise: Duration) {
        self.reset_grown_promise(now);
        if let Some(limits) = self.adaptive_limits().filter(|_| self.config.timing.grows_under_load)
        {
            let next =
                self.renewal_history.follow_holder(now, promise, self.desired_durations, limits);
            self.desired_durations = next.unwrap_or(self.desired_durations);
        }
    }

    /// Returns to the configured durations once too few voters remain for a promise that grows under load.
    fn reset_grown_promise(&mut self, now: Mono) {
        if !self.config.timing.grows_under_load || self.adaptive_limits().is_some() {
            self.too_few_voters_since = None;
        } else if now.since(*self.too_few_voters_since.get_or_insert(now)) >= PAIR_SETTLING_TIME {
            self.desired_durations = self.config.timing.span;
        }
    }

    /// Chooses the durations that the next HOLD requests, if the promise adapts.
    pub(super) fn adapt_promise_duration(&mut self, now: Mono) {
        self.reset_grown_promise(now);
        let (Some(limits), Some(tenure)) = (self.adaptive_limits(), self.tenure.as_ref()) else {
            return;
        };
        // A sole voter needs only its own promise, which is never late.
        if self.voters.is_sole_voter(self.config.id) {
            return;
        }
        let granted_at = self.voters.majority_acked_hold_time(self.config.id, now);
        let (Some(granted_at), Some(until)) = (granted_at, tenure.lease_until) else { return };
        if granted_at < tenure.requested_durations.current_durations_since() {
            return;
        }
        let next = self.renewal_history.record_heartbeat(
            now,
            (granted_at, until),
            tenure.requested_durations.current_durations,
            limits,
        );
        self.desired_durations = next.unwrap_or(self.desired_durations);
    }

    /// Lengthens the promise because a delay made the lease of `term` expire, if the promise adapts.
    pub(super) fn lengthen_promise_after_expiry(&mut self, now: Mono, term: u64) {
        if let Some(limits) = self.adaptive_limits() {
            let next = self.renewal_history.record_expiry_caused_by_delay(
                now,
                term,
                self.desired_durations,
                limits,
            );
            self.desired_durations = next.unwrap_or(self.desired_durations);
        }
    }

    /// Handles an ACK for a tenure whose lease expired or was never won. If its round trip took most of a lease, the
    /// lease is too short for this network. An ACK older than the longest possible lease is ignored, because it comes
    /// from a voter that was stalled.
    pub(super) fn handle_ack_after_expiry(&mut self, now: Mono, ack: Ack) {
        let Some(limits) = self.adaptive_limits() else { return };
        let age = now.since(ack.echoed_stamp);
        let too_late = age >= self.desired_durations.lease * LATE_ACK_PERCENT / 100;
        let expired = ack.term == self.renewal_history.last_expired_term;
        if expired && too_late && age <= Span::from_promise(limits.ceiling).lease {
            self.lengthen_promise_after_expiry(now, ack.term);
        }
    }
}

fn hand_over_or_step_down(term: u64, successor: Option<NodeId>) -> Effect {
    match successor {
        Some(to) => Effect::HandOver { term, to },
        None => Effect::StepDown { term },
    }
}

/// The fields of [`Message::Ack`] that the holder uses.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ack {
    pub(super) term: u64,
    pub(super) echoed_stamp: Mono,
    pub(super) applied_index: u64,
    pub(super) eligible: bool,
}
