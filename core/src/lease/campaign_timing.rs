//! Decides when this node campaigns. This cannot affect safety, because the vote gates, including this node's own,
//! defer a campaign that comes too early.

use std::time::Duration;

use super::{Effect, Effects, Lease};
use crate::model::NodeId;
use crate::time::Mono;

/// Whether the thread was stalled: it woke more than a twentieth of the promise duration after `due`.
pub(super) fn was_stalled(due: Mono, now: Mono, promise: Duration) -> bool {
    now.since(due) > promise / 20
}

impl Lease {
    /// The promise duration that scales election timers: this node's, or the last holder's if that is longer.
    fn effective_promise_duration(&self) -> Duration {
        self.span().promise.max(self.campaign_timers.holder_promise_duration)
    }

    /// Extra delay before this node campaigns, so that more preferred nodes go first.
    fn campaign_delay_for_rank(&self) -> Duration {
        let timing = &self.config.timing;
        let mut stagger = timing.stagger_first;
        if self.campaign_timers.successor_hint != Some(self.config.id) {
            let successor_offset = u32::from(self.campaign_timers.successor_hint.is_some());
            stagger += timing.stagger_step
                * (u32::from(self.eligibility_and_rank.rank) + successor_offset);
        }
        if !self.eligibility_and_rank.eligible {
            stagger += timing.stagger_witness;
        }
        stagger
    }

    /// Returns the time of this node's next campaign, or `None` if it is the leader or not a voter.
    pub(super) fn next_campaign_at(&self) -> Option<Mono> {
        let me = self.config.id;
        if !self.voters.contains(me) || self.raft_view.leader == Some(me) || self.tenure.is_some() {
            return None;
        }
        let promised_until = self.granted_promise.map_or(Mono(0), |promise| promise.until);
        let mut at = self
            .campaign_timers
            .earliest_campaign_at
            .max(promised_until)
            .max(self.restart_wait_until);
        if !self.eligibility_and_rank.eligible {
            // Campaign only if there is no leader, so that a fleet with no eligible director keeps a stable one.
            let leader_timeout_at = self
                .campaign_timers
                .last_leader_contact_at
                .after(self.effective_promise_duration());
            at = at.max(leader_timeout_at.after(self.campaign_delay_for_rank()));
        }
        Some(at)
    }

    pub(super) fn campaign_if_due(&mut self, now: Mono, out: &mut Effects) {
        let Some(at) = self.next_campaign_at().filter(|at| *at <= now) else { return };
        if was_stalled(at, now, self.effective_promise_duration())
            && !std::mem::replace(&mut self.campaign_timers.skip_wait_after_stall, true)
        {
            // The hypervisor may have paused the holder too, so missing HOLDs prove nothing. Wait once more: a holder
            // that resumes now sends a HOLD immediately.
            self.schedule_campaign(
                now.after(self.effective_promise_duration() / 5),
                Duration::ZERO,
            );
            return;
        }
        if self.voters.is_sole_voter(self.config.id) {
            // Raft elects a sole voter in one step that never reaches the vote gate, so record the campaign as a vote.
            self.highest_voted_term =
                self.highest_voted_term.max(self.raft_view.term.saturating_add(1));
        }
        self.campaign_timers.successor_hint = None;
        self.delay_campaign(now, self.campaign_backoff());
        out.push(Effect::Campaign);
    }

    /// Delays the next campaign while this node collects votes, after a pre-vote or a leadership transfer. Its voters
    /// wait for one promise duration, and writing their votes to disk may take much of that.
    pub(super) fn delay_campaign_while_candidate(&mut self, now: Mono) {
        self.delay_campaign(
            now,
            self.campaign_backoff().max(self.effective_promise_duration() / 2),
        );
    }

    /// Minimum time between two campaigns. A campaign cancels the previous candidacy, so with a fixed interval, voters
    /// that are slow to persist and send their votes would never elect a leader. The interval therefore doubles, up to
    /// 16-fold, with each term since the last holder's term or this node's start.
    fn campaign_backoff(&self) -> Duration {
        let last_held_term =
            self.granted_promise.map_or(0, |promise| promise.term).max(self.config.term);
        let failed_terms = self.raft_view.term.saturating_sub(last_held_term).min(4);
        self.config.timing.retry.max(self.effective_promise_duration() / 5) * (1 << failed_terms)
    }

    /// Schedules the next campaign for after a new promise expires at `until`.
    pub(super) fn schedule_campaign_after_promise(
        &mut self,
        until: Mono,
        promise: Duration,
        successor_hint: Option<NodeId>,
    ) {
        self.campaign_timers.holder_promise_duration = promise;
        self.campaign_timers.skip_wait_after_stall = false;
        self.campaign_timers.successor_hint = successor_hint;
        self.schedule_campaign(until, self.campaign_delay_for_rank());
    }

    /// Schedules an early campaign because the holder has relinquished its lease.
    ///
    /// Raft orders a named `successor` to campaign once it has the leader's whole log. Without that transfer it would
    /// lose to higher priorities or newer logs. So it campaigns on its own only if the transfer does not arrive, and
    /// the other nodes after it.
    pub(super) fn schedule_campaign_after_relinquish(
        &mut self,
        now: Mono,
        successor: Option<NodeId>,
    ) {
        self.campaign_timers.successor_hint = successor.or(self.campaign_timers.successor_hint);
        // The holder has stopped, so waiting for its HOLD after a stall is pointless.
        self.campaign_timers.skip_wait_after_stall = true;
        let rank_delay = self.campaign_delay_for_rank();
        match successor {
            Some(_) => {
                self.schedule_campaign(
                    now.after(self.effective_promise_duration() / 2),
                    rank_delay,
                );
            }
            None => self.schedule_campaign(now, rank_delay / 5),
        }
    }

    fn schedule_campaign(&mut self, at: Mono, rank_delay: Duration) {
        self.campaign_timers.unranked_campaign_at = at;
        self.campaign_timers.earliest_campaign_at = at.after(rank_delay);
    }

    /// Shortens the wait that a worse rank has caused. The new rank's delay counts from now at the earliest, so that
    /// nodes whose ranks improve together still campaign in order.
    pub(super) fn advance_campaign_for_better_rank(&mut self, now: Mono) {
        let (rank_delay, timers) = (self.campaign_delay_for_rank(), &mut self.campaign_timers);
        let at = timers.unranked_campaign_at.max(now).after(rank_delay);
        timers.earliest_campaign_at = timers.earliest_campaign_at.min(at);
    }

    /// Delays the next campaign after a vote, so that the winner has time to send its first HOLD.
    pub(super) fn delay_campaign_after_vote(&mut self, now: Mono) {
        self.delay_campaign(now, self.effective_promise_duration());
    }

    /// Delays the next campaign after a lost or released lease, so that other nodes go first.
    pub(super) fn delay_campaign_after_tenure(&mut self, now: Mono) {
        self.delay_campaign(now, self.effective_promise_duration() * 2);
    }

    /// Delays the next campaign because a voter has deferred this node's vote request.
    pub(super) fn delay_campaign_after_deferred_vote(&mut self, now: Mono, remaining: Duration) {
        self.delay_campaign(now, remaining.min(self.config.timing.promise_max));
    }

    /// Delays the campaign of a new voter or newly eligible node by two heartbeats, to detect a live holder.
    pub(super) fn delay_first_campaign(&mut self, now: Mono) {
        if self.eligibility_and_rank.eligible {
            self.delay_campaign(now, self.config.timing.span.beat * 2);
        }
    }

    /// Delays the next campaign, in addition to the delay for this node's rank. That affects only speed.
    pub(crate) fn delay_campaign(&mut self, now: Mono, delay: Duration) {
        let (rank_delay, timers) = (self.campaign_delay_for_rank(), &mut self.campaign_timers);
        timers.unranked_campaign_at = timers.unranked_campaign_at.max(now.after(delay));
        timers.earliest_campaign_at =
            timers.earliest_campaign_at.max(now.after(delay + rank_delay));
    }

    pub(super) fn record_leader_contact(&mut self, now: Mono) {
        self.campaign_timers.last_leader_contact_at = now;
    }
}
