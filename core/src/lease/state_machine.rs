//! Entry points of the lease state machine: input dispatch, the next deadline, and the status.

use std::time::Duration;

use super::adaptive_timing::RenewalHistory;
use super::holder::Ack;
use super::state::CampaignTimers;
use super::vote_withholding::Hold;
use super::voters::Voter;
use super::{Effects, Input, Lease, Loss, Message, Phase, RaftView, Span, Standing};
use crate::model::NodeId;
use crate::time::Mono;

/// A snapshot of the lease state for operators, metrics and the guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// Phase of the current tenure, or `None` without a tenure.
    pub phase: Option<Phase>,
    /// Raft term of the current tenure, or 0 without a tenure.
    pub epoch: u64,
    /// Sequence number of the newest HOLD sent.
    pub last_seq: u64,
    pub until: Option<Mono>,
    /// Whether a majority of the *current* voters has renewed the lease since the voters last changed. The next
    /// membership change should wait for this (ADR 0002 rule 8).
    pub confirmed: bool,
    /// The highest term in which this node may have voted.
    pub voted_term: u64,
    /// End of the wait after a restart, during which this node neither votes nor campaigns.
    pub silent_until: Mono,
    /// The durations that this node's HOLDs request, or would request if it were the leader.
    pub span: Span,
    /// The shortest durations that the current lease may be based on. Without renewal it may expire that soon.
    pub in_force: Span,
}

impl Lease {
    /// Whether `node` has made a promise to this node in the current tenure, and that promise still counts.
    #[must_use]
    pub(crate) fn has_promised(&self, node: NodeId, now: Mono) -> bool {
        let has_valid_promise =
            |voter: &Voter| voter.acked_hold_sent_at.is_some() && voter.promise_valid_until > now;
        self.tenure.is_some() && self.voters.get(node).is_some_and(has_valid_promise)
    }

    /// Returns the interval of the HOLDs that this node sends as the holder, or has just answered.
    #[must_use]
    pub fn heartbeat_interval(&self, now: Mono) -> Option<Duration> {
        if self.may_emit(now) {
            return Some(self.span().beat);
        }
        let promise = self.campaign_timers.holder_promise_duration;
        let is_fresh = self.granted_promise.is_some_and(|it| it.until.remaining(now) > promise / 2);
        (is_fresh && self.tenure.is_none()).then(|| Span::from_promise(promise).beat)
    }

    /// Whether HOLDs flow, and as far as this node knows, to every voter. Raft then needs few heartbeats of its own.
    #[must_use]
    pub fn is_steady(&self, now: Mono) -> bool {
        let acked_since = Some(now.before(self.span().promise / 2));
        let has_acked =
            |it: &Voter| it.id == self.config.id || it.acked_hold_sent_at >= acked_since;
        self.heartbeat_interval(now).is_some()
            && (self.tenure.is_none()
                || (self.voters.len() > 1 && self.voters.iter().all(has_acked)))
    }

    /// Processes one input, and replaces the contents of `out` with the effects to perform, in order.
    ///
    /// `now` must not decrease between calls without an [`Input::Suspended`].
    pub fn step(&mut self, now: Mono, input: Input, out: &mut Effects) {
        out.clear();
        match input {
            Input::Timer => {}
            Input::Datagram { from, message } => self.handle_datagram(now, from, message, out),
            Input::Raft(view) => self.handle_raft_view(now, view, out),
            Input::LeaderHeard => self.record_leader_contact(now),
            Input::Voters(ids) => {
                let next = self.voters.with_ids(&ids);
                self.handle_voter_change(now, next, out);
            }
            Input::Applied(index) => self.applied_index = index,
            Input::Standing(standing) => self.handle_eligibility_and_rank(now, standing, out),
            Input::Gate(request) => self.handle_vote_gate_request(now, request, out),
            Input::TableReady { epoch } => self.handle_table_ready(epoch),
            Input::CommitPending => self.wait_for_first_commit(now),
            Input::Abdicate { successor } => self.abdicate(now, successor, out),
            Input::Ask(span) => self.desired_durations = span,
            Input::ReleaseMargin(margin) => self.set_release_margin(now, margin),
            Input::Suspended => self.end_tenure(now, Loss::Suspended, None, out),
        }
        self.begin_tenure_if_leader(now);
        self.advance_tenure_phase(now, out);
        self.send_hold_if_due(now, out);
        self.send_relinquish_if_due(now, out);
        self.allow_unblocked_vote_requests(now, out);
        self.step_down_if_term_superseded(out);
        self.campaign_if_due(now, out);
    }

    fn handle_datagram(&mut self, now: Mono, from: NodeId, message: Message, out: &mut Effects) {
        let (Message::Hold { group, .. }
        | Message::Ack { group, .. }
        | Message::Nack { group, .. }
        | Message::Relinquish { group, .. }
        | Message::Busy { group, .. }) = message;
        if group != self.config.group || from == self.config.id {
            return;
        }
        match message {
            Message::Hold {
                group: _,
                epoch,
                term,
                seq,
                stamp: sent_at,
                promise: promise_duration,
                hint: successor_hint,
            } => {
                self.handle_hold(
                    now,
                    from,
                    Hold { epoch, term, seq, sent_at, promise_duration, successor_hint },
                    out,
                );
            }
            Message::Ack { term, echo: echoed_stamp, applied: applied_index, eligible, .. } => {
                self.handle_ack(now, from, Ack { term, echoed_stamp, applied_index, eligible });
            }
            Message::Nack { term, .. } => {
                if self.tenure.as_ref().is_some_and(|tenure| tenure.term < term) {
                    self.end_tenure(now, Loss::Deposed, None, out);
                }
            }
            Message::Relinquish { term, last_seq, successor, .. } => {
                self.handle_relinquish(now, from, (term, last_seq), successor);
            }
            Message::Busy { remaining, .. } => {
                self.delay_campaign_after_deferred_vote(now, remaining);
            }
        }
    }

    fn handle_raft_view(&mut self, now: Mono, view: RaftView, out: &mut Effects) {
        let is_leader = view.leader == Some(self.config.id);
        if self.tenure.as_ref().is_some_and(|tenure| !is_leader || tenure.term != view.term) {
            self.end_tenure(now, Loss::Deposed, None, out);
        }
        if view.leader.is_some() && !is_leader {
            self.record_leader_contact(now);
        }
        self.raft_view = view;
    }

    fn handle_eligibility_and_rank(&mut self, now: Mono, standing: Standing, out: &mut Effects) {
        let previous = std::mem::replace(&mut self.eligibility_and_rank, standing);
        if standing.rank < previous.rank {
            self.advance_campaign_for_better_rank(now);
        }
        if standing.eligible && !previous.eligible {
            self.delay_first_campaign(now);
        } else if previous.eligible && !standing.eligible {
            self.end_tenure(now, Loss::Ineligible, None, out);
        }
    }

    /// Returns when the next [`Input::Timer`] is due, or `Mono(u64::MAX)` if no timer is needed.
    #[must_use]
    pub fn deadline(&self) -> Mono {
        let tenure = self.tenure.iter().flat_map(|tenure| {
            let release_at = tenure.lease_until.map(|until| until.before(self.release_margin));
            [Some(tenure.next_hold_at), release_at, tenure.give_up_deadline()]
        });
        let deferred = self
            .deferred_vote_requests
            .iter()
            .map(|deferred| self.vote_blocked_until(deferred.candidate, Mono(0)));
        let relinquish = self.pending_relinquish.as_ref().map(|relinquish| relinquish.next_send_at);
        let other_deadlines = [relinquish, self.next_campaign_at()].into_iter();
        tenure.chain(deferred).chain(other_deadlines).flatten().min().unwrap_or(Mono(u64::MAX))
    }

    /// Whether this node may send adverts, ARP or NDP for the VIPs at `now`. Call it immediately before every send,
    /// with a fresh clock reading (ADR 0002 rule 4).
    #[must_use]
    pub fn may_emit(&self, now: Mono) -> bool {
        let holding = self.tenure.as_ref().is_some_and(|tenure| tenure.phase == Phase::Holding);
        let valid = self.lease_until().is_some_and(|until| now < until);
        holding && (valid || self.config.injected_faults().emission_unchecked)
    }

    #[must_use]
    pub fn status(&self, now: Mono) -> Status {
        let tenure = self.tenure.as_ref();
        let promised_since = self.voters.majority_acked_hold_time(self.config.id, now);
        Status {
            phase: tenure.map(|tenure| tenure.phase),
            epoch: tenure.map_or(0, |tenure| tenure.term),
            last_seq: self.last_hold_seq,
            until: self.lease_until(),
            confirmed: tenure.is_some_and(|tenure| {
                promised_since
                    .is_some_and(|promised_since| promised_since >= tenure.voters_changed_at)
            }),
            voted_term: self.highest_voted_term,
            silent_until: self.restart_wait_until,
            span: self.span(),
            in_force: tenure.map_or(self.desired_durations, |tenure| {
                tenure.requested_durations.shortest_durations_in_force(now)
            }),
        }
    }

    /// Canonicalizes the state, so that the exhaustive search can merge states that differ only in absolute time.
    ///
    /// The callbacks rewrite each deadline (which matters only while it is in the future), each HOLD stamp, and each
    /// sequence number, given with the node that issued it. State that affects only election timing is reset. An
    /// expired promise is dropped but its term is kept: the promise would only reject reordered HOLDs, which message
    /// loss already covers.
    pub fn normalize(
        &mut self,
        now: Mono,
        mut map_deadline: impl FnMut(&mut Mono),
        mut map_stamp: impl FnMut(&mut Mono),
        mut map_seq: impl FnMut(NodeId, &mut u64),
    ) {
        self.campaign_timers = CampaignTimers::default();
        self.renewal_history = RenewalHistory::default();
        map_deadline(&mut self.restart_wait_until);
        self.highest_voted_term = self.highest_known_term();
        if self.hold_forbidden_through_term < self.raft_view.term {
            self.hold_forbidden_through_term = 0;
        }
        if let Some(promise) = self.granted_promise.as_mut() {
            map_deadline(&mut promise.until);
            map_seq(promise.to, &mut promise.seq);
        }
        self.granted_promise = self.granted_promise.filter(|promise| promise.until > now);
        if let Some(tenure) = self.tenure.as_mut() {
            tenure.for_each_deadline(&mut map_deadline);
            tenure.requested_durations.normalize(now, &mut map_stamp);
            self.voters.for_each_deadline(&mut map_deadline);
            self.voters.for_each_stamp(&mut map_stamp);
        } else {
            self.voters.forget_promises();
        }
        map_seq(self.config.id, &mut self.last_hold_seq);
        if let Some(relinquish) = self.pending_relinquish.as_mut() {
            map_deadline(&mut relinquish.next_send_at);
            map_seq(self.config.id, &mut relinquish.last_hold_seq);
        }
    }
}
