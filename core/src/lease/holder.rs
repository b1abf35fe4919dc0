//! The leader's side: asking for promises, counting them, holding, letting go.

use std::time::Duration;

use super::adaptive_timing::TOO_LATE_PERCENT;
use super::campaign_timing::was_away;
use super::requested_lease_durations::RequestedDurations;
use super::state::{PendingRelinquish, Tenure};
use super::wire::{Message, Speaker};
use super::{Effect, Effects, Lease, Loss, Phase, Span};
use crate::model::NodeId;
use crate::time::Mono;

/// So often a holder whose lease has run out is given more time because it was kept from asking again. One that can send but not receive, on a machine that always
/// wakes it late, would go on for ever.
const DELAYS: u8 = 3;

/// A leader that gave up waiting for slow disks to commit its first entry waits twice as long the next time, up to so many times.
const MOST_DOUBLINGS: u8 = 6;

impl Lease {
    /// Starts a tenure if Raft has made this node the leader of a term in which it may hold.
    pub(super) fn begin_tenure(&mut self, now: Mono) {
        if !self.could_lead_and_hold() || self.raft.term < self.term_floor() {
            return;
        }
        self.voters.forget_promises();
        self.farewell = None;
        self.adapting.begin();
        self.tenure = Some(Tenure {
            term: self.raft.term,
            phase: Phase::Asking,
            until: None,
            carried: Mono(0),
            reconfigured: now,
            beat_at: now,
            give_up_at: now.after(self.wanted.promise * 2),
            delays: 0,
            asked: RequestedDurations::new(now, self.wanted),
        });
    }

    /// Steps down from a term in which this node leads, could hold, and never will, because it has let a step into a higher term go. If Raft took
    /// that step, this changes nothing. If it did not, nobody would hold as long as this node leads: it campaigns again when its time comes, and
    /// Raft's next term is high enough.
    pub(super) fn leave_a_lost_term(&mut self, out: &mut Effects) {
        if self.could_lead_and_hold() && self.raft.term < self.term_floor() {
            self.abdicated_term = self.raft.term;
            out.push(Effect::StepDown { term: self.raft.term });
        }
    }

    /// Whether this node leads a term that it has not held or given up in, and is one that may hold.
    fn could_lead_and_hold(&self) -> bool {
        let spent = self.abdicated_term >= self.raft.term && !self.config.faults.term_reused;
        let leads = self.raft.leader == Some(self.config.id);
        let may_hold = self.standing.eligible && self.voters.contains(self.config.id);
        self.tenure.is_none() && leads && may_hold && !spent
    }

    /// Ends the tenure, if there is one: stop emitting, then free the voters, then hand over or step down. The term is spent: a relinquishment that is
    /// still under way must never meet a later promise of the same term.
    pub(super) fn end_tenure(
        &mut self,
        now: Mono,
        why: Loss,
        successor: Option<NodeId>,
        out: &mut Effects,
    ) {
        let Some(tenure) = self.tenure.take() else { return };
        if tenure.phase != Phase::Asking {
            out.push(Effect::Release { epoch: tenure.term, why });
        }
        if self.config.faults.kept_after_relinquishing && why == Loss::Abdicated {
            self.tenure = Some(tenure);
        } else {
            self.abdicated_term = tenure.term;
        }
        let successor = successor.filter(|node| *node != self.config.id);
        if tenure.asked.anything() {
            let left = self.config.timing.relinquish_times;
            let farewell = PendingRelinquish {
                term: tenure.term,
                last_seq: self.seq,
                successor,
                left,
                at: now,
            };
            self.farewell = Some(farewell);
            self.say_farewell(now, out);
        }
        self.back_off(now);
        if self.tenure.is_none() {
            out.push(farewell_to_raft(tenure.term, successor));
        }
    }

    /// Gives the leadership up on request, held or not.
    pub(super) fn abdicate(&mut self, now: Mono, successor: Option<NodeId>, out: &mut Effects) {
        if self.tenure.is_some() {
            let fresh = now.before(self.span().promise);
            let successor = successor.or_else(|| self.voters.successor(self.config.id, fresh));
            self.end_tenure(now, Loss::Abdicated, successor, out);
        } else if self.raft.leader == Some(self.config.id) {
            self.abdicated_term = self.abdicated_term.max(self.raft.term);
            self.back_off(now);
            let successor = successor.filter(|node| *node != self.config.id);
            out.push(farewell_to_raft(self.raft.term, successor));
        }
    }

    /// A voter promised. Its echo dates the promise by this node's own clock, before the request was sent.
    pub(super) fn acked(&mut self, now: Mono, from: NodeId, ack: Ack) {
        if ack.echo > now {
            return;
        }
        if self.tenure.as_ref().is_none_or(|tenure| tenure.has_lapsed()) {
            self.acked_too_late(now, ack);
        }
        let Some(tenure) = self.tenure.as_ref().filter(|tenure| tenure.term == ack.term) else {
            return;
        };
        let stamp = if self.config.faults.lease_from_arrival { now } else { ack.echo };
        let Some(until) = tenure.asked.worth(stamp, &self.config) else { return };
        if let Some(voter) = self.voters.get_mut(from) {
            voter.acked = voter.acked.max(Some(stamp));
            voter.until = voter.until.max(until);
            voter.applied = ack.applied;
            voter.eligible = ack.eligible;
        }
    }

    /// Counts promises, and moves the tenure on or ends it.
    pub(super) fn advance_tenure(&mut self, now: Mono, out: &mut Effects) {
        let Some(before) = self.tenure.as_ref().map(|tenure| tenure.until) else { return };
        self.count_promises(now);
        let Some(tenure) = self.tenure.as_mut() else { return };
        let epoch = tenure.term;
        if tenure.is_hopeless(now) {
            self.adapting.expired(epoch);
            if tenure.phase == Phase::Asking && tenure.until.is_some() {
                self.pace.unsettled = (self.pace.unsettled + 1).min(MOST_DOUBLINGS);
            }
            // A leader that is not promised anything must also stop asking: one that can send but not receive would otherwise keep renewing
            // promises for ever while it holds nothing.
            self.end_tenure(now, Loss::Expired, None, out);
            return;
        }
        if tenure.has_lapsed() && before.is_some() {
            out.push(Effect::Lapse);
        }
        let Some(until) = tenure.until else { return };
        if tenure.phase == Phase::Asking && self.raft.settled {
            tenure.phase = Phase::Preparing { ready: false };
            self.pace.unsettled = 0;
            out.push(Effect::Prepare { epoch });
        } else if tenure.phase == (Phase::Preparing { ready: true })
            && until.remaining(now) > tenure.asked.span.claim_slack()
        {
            tenure.phase = Phase::Holding;
            out.push(Effect::Claim { epoch, until });
        } else if tenure.phase == Phase::Holding && before.is_none() {
            out.push(Effect::Resume { until });
            self.adapting.go_on();
        } else if tenure.phase == Phase::Holding && Some(until) > before {
            out.push(Effect::Extend { until });
        }
    }

    /// Moves the lease's end to where the promises have it, and with it the moment of giving up.
    fn count_promises(&mut self, now: Mono) {
        let Some(tenure) = self.tenure.as_mut() else { return };
        let (timing, span) = (&self.config.timing, tenure.asked.span);
        // A way there and back that takes most of a lease would otherwise make a holder of somebody who is silent every other moment.
        let least = if tenure.has_lapsed() { span.claim_slack() } else { self.release_margin };
        let end = tenure.count(&self.voters, &self.config, now);
        let enough = end.filter(|until| *until > now.after(least));
        let before = std::mem::replace(&mut tenure.until, enough);
        if before.is_none() && enough.is_some() {
            tenure.give_up_at = now.after(timing.patience * (1 << self.pace.unsettled));
        }
        let ran_out = before.is_some() && enough.is_none();
        let lateness = now.since(tenure.beat_at);
        let delayed = was_away(tenure.beat_at, now, span.promise) && tenure.delays < DELAYS;
        if ran_out || tenure.has_lapsed() && delayed {
            tenure.delays = if ran_out { 0 } else { tenure.delays + 1 };
            // Where every emission asks the lease, nothing has to be done before it ends. The promises behind it last longer, and whoever was kept from asking for
            // others asks now.
            let waits = tenure.has_lapsed() && self.release_margin.is_zero();
            let grace = span.promise.saturating_sub(span.lease) + timing.grace;
            tenure.give_up_at = if waits { now.after(grace) } else { now };
        }
        let term = tenure.term;
        if ran_out {
            self.adapting.expired(term);
        }
        if ran_out && lateness > span.lease / 2 {
            self.lost_for_lateness(term);
        }
    }

    /// Lets go in time from now on, where a lease could run out before. One that has is over.
    pub(super) fn leave_time_to_release(&mut self, now: Mono, margin: Duration) {
        self.release_margin = margin;
        if let Some(tenure) = self.tenure.as_mut().filter(|tenure| tenure.has_lapsed())
            && !margin.is_zero()
        {
            tenure.give_up_at = now;
        }
    }

    /// Asks every other voter for a promise when it is time.
    pub(super) fn beat(&mut self, now: Mono, out: &mut Effects) {
        if self.tenure.as_ref().is_none_or(|tenure| tenure.beat_at > now) {
            return;
        }
        self.adapt(now);
        let Some(tenure) = self.tenure.as_mut() else { return };
        if let Some(most) = tenure.asked.ask(now, self.wanted, &self.config) {
            tenure.rely_until(most, &mut self.voters);
        }
        let span = tenure.asked.span;
        tenure.beat_at = now.after(span.beat);
        self.seq += 1;
        let message = Message::Hold {
            group: self.config.group,
            epoch: tenure.term,
            term: tenure.term,
            seq: self.seq,
            stamp: now,
            promise: span.promise,
            hint: self.voters.successor(self.config.id, now.before(span.promise)),
        };
        for voter in self.voters.iter().filter(|voter| voter.id != self.config.id) {
            out.push(Effect::Send { to: voter.id, message });
        }
    }

    /// Repeats a relinquishment when it is time.
    pub(super) fn say_farewell(&mut self, now: Mono, out: &mut Effects) {
        let Some(mut farewell) = self.farewell.filter(|farewell| farewell.at <= now) else {
            return;
        };
        let message = Message::Relinquish {
            group: self.config.group,
            epoch: farewell.term,
            term: farewell.term,
            last_seq: farewell.last_seq,
            successor: farewell.successor,
            by: Speaker::Agent,
        };
        for voter in self.voters.iter().filter(|voter| voter.id != self.config.id) {
            out.push(Effect::Send { to: voter.id, message });
        }
        farewell.left = farewell.left.saturating_sub(1);
        farewell.at = now.after(self.config.timing.relinquish_every);
        self.farewell = Some(farewell).filter(|farewell| farewell.left > 0);
    }

    /// The table stands.
    pub(super) fn table_ready(&mut self, epoch: u64) {
        if let Some(tenure) = self.tenure.as_mut()
            && tenure.term == epoch
            && matches!(tenure.phase, Phase::Preparing { .. })
        {
            tenure.phase = Phase::Preparing { ready: true };
        }
    }

    /// Before a HOLD is sent: what should it ask for?
    pub(super) fn adapt(&mut self, now: Mono) {
        let (Some(limits), Some(tenure)) = (self.config.timing.adaptive, self.tenure.as_ref())
        else {
            return;
        };
        // A single voter has its own promise, which is never late.
        if self.voters.is_only(self.config.id) {
            return;
        }
        let given = self.voters.promised_since(self.config.id, now);
        let (Some(given), Some(until)) = (given, tenure.until) else { return };
        if given < tenure.asked.since() {
            return;
        }
        let next = self.adapting.beat(now, (given, until), tenure.asked.span, limits);
        self.wanted = next.unwrap_or(self.wanted);
    }

    /// The lease ran out because this node came late to renew it.
    pub(super) fn lost_for_lateness(&mut self, term: u64) {
        if let Some(limits) = self.config.timing.adaptive {
            let next = self.adapting.lost(term, self.wanted, limits);
            self.wanted = next.unwrap_or(self.wanted);
        }
    }

    /// An acknowledgement in a tenure whose lease ran out, or was never won. If most of a lease would have run out meanwhile, then the way there and back takes
    /// too long for leases of that length. One that is older than any lease tells of a voter that was away.
    pub(super) fn acked_too_late(&mut self, now: Mono, ack: Ack) {
        let Some(limits) = self.config.timing.adaptive else { return };
        let age = now.since(ack.echo);
        let too_late = age >= self.wanted.lease * TOO_LATE_PERCENT / 100;
        let expired = ack.term == self.adapting.expired;
        if expired && too_late && age <= Span::of(limits.ceiling).lease {
            self.lost_for_lateness(ack.term);
        }
    }
}

/// The end of a leadership: in favour of somebody, or of nobody in particular.
fn farewell_to_raft(term: u64, successor: Option<NodeId>) -> Effect {
    match successor {
        Some(to) => Effect::HandOver { term, to },
        None => Effect::StepDown { term },
    }
}

/// The fields of [`Message::Ack`] that a holder looks at.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ack {
    pub(super) term: u64,
    pub(super) echo: Mono,
    pub(super) applied: u64,
    pub(super) eligible: bool,
}
