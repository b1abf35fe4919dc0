//! The machine: its inputs, its deadline, and what there is to know of it.

use super::adaptive_timing::RenewalHistory;
use super::holder::Ack;
use super::state::CampaignTimers;
use super::vote_withholding::Hold;
use super::voters::Voter;
use super::{Effects, Input, Lease, Loss, Message, Phase, RaftView, Span, Standing};
use crate::model::NodeId;
use crate::time::Mono;

/// What an operator, a metric or the guard wants to know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// `None`: this node does not ask for promises.
    pub phase: Option<Phase>,
    /// Term of the tenure; 0 without one.
    pub epoch: u64,
    /// Sequence of the newest HOLD sent.
    pub last_seq: u64,
    /// End of the lease.
    pub until: Option<Mono>,
    /// Whether a majority of the *current* configuration renewed the lease since the configuration last changed. Another change should wait
    /// for that.
    pub confirmed: bool,
    /// The highest term that this node voted in, or may have.
    pub voted_term: u64,
    /// Until when it votes for nobody after a restart.
    pub silent_until: Mono,
    /// What promises are asked for, or would be.
    pub span: Span,
    /// Of the spans by which the lease may be counted now, the shortest: a lease that is not renewed has run out after its L.
    pub in_force: Span,
}

impl Lease {
    /// Whether that node has promised this one not to help another, in this tenure, and the promise may still be relied on.
    #[must_use]
    pub fn has_promised(&self, node: NodeId, now: Mono) -> bool {
        let relied_on = |voter: &Voter| voter.acked.is_some() && voter.until > now;
        self.tenure.is_some() && self.voters.get(node).is_some_and(relied_on)
    }

    /// Takes one input and replaces the content of `out` with what must be done about it, in order.
    ///
    /// `now` must not go back between calls without an [`Input::Suspended`].
    pub fn step(&mut self, now: Mono, input: Input, out: &mut Effects) {
        out.clear();
        match input {
            Input::Timer => {}
            Input::Datagram { from, message } => self.datagram(now, from, message, out),
            Input::Raft(view) => self.observe(now, view, out),
            Input::LeaderHeard => self.leader_heard(now),
            Input::Voters(ids) => {
                let next = self.voters.replaced_by(&ids);
                self.reconfigure(now, next, out);
            }
            Input::Applied(index) => self.applied = index,
            Input::Standing(standing) => self.stand(now, standing, out),
            Input::Gate(request) => self.gate(now, request, out),
            Input::TableReady { epoch } => self.table_ready(epoch),
            Input::Abdicate { successor } => self.abdicate(now, successor, out),
            Input::Ask(span) => self.wanted = span,
            Input::ReleaseMargin(margin) => self.leave_time_to_release(now, margin),
            Input::Suspended => self.end_tenure(now, Loss::Suspended, None, out),
        }
        self.begin_tenure(now);
        self.advance_tenure(now, out);
        self.beat(now, out);
        self.say_farewell(now, out);
        self.replay(now, out);
        self.leave_a_lost_term(out);
        self.campaign(now, out);
    }

    fn datagram(&mut self, now: Mono, from: NodeId, message: Message, out: &mut Effects) {
        let (Message::Hold { group, .. }
        | Message::Ack { group, .. }
        | Message::Nack { group, .. }
        | Message::Relinquish { group, .. }
        | Message::Busy { group, .. }) = message;
        if group != self.config.group || from == self.config.id {
            return;
        }
        match message {
            Message::Hold { group: _, epoch, term, seq, stamp, promise, hint } => {
                self.hold(now, from, Hold { epoch, term, seq, stamp, promise, hint }, out);
            }
            Message::Ack { term, echo, applied, eligible, .. } => {
                self.acked(now, from, Ack { term, echo, applied, eligible });
            }
            Message::Nack { term, .. } => {
                if self.tenure.as_ref().is_some_and(|tenure| tenure.term < term) {
                    self.end_tenure(now, Loss::Deposed, None, out);
                }
            }
            Message::Relinquish { term, last_seq, successor, .. } => {
                self.relinquished(now, from, (term, last_seq), successor);
            }
            Message::Busy { remaining, .. } => self.wait_for_busy(now, remaining),
        }
    }

    /// Raft's view changed.
    fn observe(&mut self, now: Mono, view: RaftView, out: &mut Effects) {
        let leads = view.leader == Some(self.config.id);
        if self.tenure.as_ref().is_some_and(|tenure| !leads || tenure.term != view.term) {
            self.end_tenure(now, Loss::Deposed, None, out);
        }
        if view.leader.is_some() && !leads {
            self.leader_heard(now);
        }
        self.raft = view;
    }

    /// What this node may become changed.
    fn stand(&mut self, now: Mono, standing: Standing, out: &mut Effects) {
        let was = std::mem::replace(&mut self.standing, standing);
        if standing.eligible && !was.eligible {
            self.listen_first(now);
        } else if was.eligible && !standing.eligible {
            self.end_tenure(now, Loss::Ineligible, None, out);
        }
    }

    /// The next moment at which [`Input::Timer`] is due; the end of time when there is none.
    #[must_use]
    pub fn deadline(&self) -> Mono {
        let tenure = self.tenure.iter().flat_map(|tenure| {
            let lost = tenure.until.map(|until| until.before(self.release_margin));
            [Some(tenure.beat_at), lost, tenure.gives_up_at()]
        });
        let parked = self.parked.iter().map(|parked| self.blocked_until(parked.candidate, Mono(0)));
        let farewell = self.farewell.as_ref().map(|farewell| farewell.at);
        let single = [farewell, self.campaign_at()].into_iter();
        tenure.chain(parked).chain(single).flatten().min().unwrap_or(Mono(u64::MAX))
    }

    /// Whether this node may answer for the VIP at this moment. Ask immediately before every emission, with the clock just read.
    #[must_use]
    pub fn may_emit(&self, now: Mono) -> bool {
        let holding = self.tenure.as_ref().is_some_and(|tenure| tenure.phase == Phase::Holding);
        let valid = self.lease_until().is_some_and(|until| now < until);
        holding && (valid || self.config.faults.emission_unchecked)
    }

    /// What there is to know from outside.
    #[must_use]
    pub fn status(&self, now: Mono) -> Status {
        let tenure = self.tenure.as_ref();
        let since = self.voters.promised_since(self.config.id, now);
        Status {
            phase: tenure.map(|tenure| tenure.phase),
            epoch: tenure.map_or(0, |tenure| tenure.term),
            last_seq: self.seq,
            until: self.lease_until(),
            confirmed: tenure
                .is_some_and(|tenure| since.is_some_and(|since| since >= tenure.reconfigured)),
            voted_term: self.voted_term,
            silent_until: self.silent_until,
            span: self.span(),
            in_force: tenure.map_or(self.wanted, |tenure| tenure.asked.in_force(now)),
        }
    }

    /// Brings machines that behave alike into one form, so that an exhaustive check can recognise states that differ only in when they happen.
    ///
    /// Rewrites ends of spans (which matter only while they lie ahead), stamps of HOLDs, and sequence numbers, each with the node whose HOLDs
    /// they count. Forgets what bears on pace alone. Forgets a promise that has ended, but not its term: what it would still do is to refuse
    /// HOLDs that were overtaken, and a network that loses messages does that as well.
    #[doc(hidden)]
    pub fn normalize(
        &mut self,
        now: Mono,
        mut end: impl FnMut(&mut Mono),
        mut stamp: impl FnMut(&mut Mono),
        mut sequence: impl FnMut(NodeId, &mut u64),
    ) {
        self.pace = CampaignTimers::default();
        self.adapting = RenewalHistory::default();
        end(&mut self.silent_until);
        self.voted_term = self.term_floor();
        if self.abdicated_term < self.raft.term {
            self.abdicated_term = 0;
        }
        if let Some(promise) = self.promise.as_mut() {
            end(&mut promise.until);
            sequence(promise.to, &mut promise.seq);
        }
        self.promise = self.promise.filter(|promise| promise.until > now);
        if let Some(tenure) = self.tenure.as_mut() {
            tenure.for_each_end(&mut end);
            tenure.asked.normalize(now, &mut stamp);
            self.voters.for_each_end(&mut end);
            self.voters.for_each_stamp(&mut stamp);
        } else {
            self.voters.forget_promises();
        }
        sequence(self.config.id, &mut self.seq);
        if let Some(farewell) = self.farewell.as_mut() {
            end(&mut farewell.at);
            sequence(self.config.id, &mut farewell.last_seq);
        }
    }
}
