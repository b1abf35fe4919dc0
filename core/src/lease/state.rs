//! What a lease machine remembers.
//!
//! What becomes of it stands by part: the holder's in `tenure`, the voter's in `gate`, when to campaign in `pace`; `machine` takes the inputs.

use std::time::Duration;

use super::adaptive_timing::RenewalHistory;
use super::requested_lease_durations::{RequestedDurations, given};
use super::voters::Electorate;
use super::{GateRequest, LeaseConfig, RaftView, Span, Standing, VOTERS_MAX};
use crate::model::NodeId;
use crate::time::Mono;

/// The lease machine of one node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lease {
    pub(super) config: LeaseConfig,
    pub(super) voters: Electorate,
    pub(super) standing: Standing,
    pub(super) raft: RaftView,
    pub(super) applied: u64,
    pub(super) voted_term: u64,
    pub(super) promise: Option<Promise>,
    pub(super) silent_until: Mono,
    pub(super) parked: Parked,
    pub(super) tenure: Option<Tenure>,
    pub(super) seq: u64,
    /// Tenures of terms up to this one are over.
    pub(super) abdicated_term: u64,
    pub(super) farewell: Option<PendingRelinquish>,
    pub(super) pace: CampaignTimers,
    /// What the next HOLD asks for.
    pub(super) wanted: Span,
    pub(super) adapting: RenewalHistory,
    /// How long before the end of an unrenewed lease the release begins.
    pub(super) release_margin: Duration,
}

impl Lease {
    /// A machine that has just started.
    ///
    /// `silent_until` stands for the promises of earlier runs: [`Lease::bound_until`] as recorded by the last one, or
    /// [`Timing::promise_max`](super::Timing::promise_max) from the start when there is no record of this boot, or zero when this node has never voted. The machine
    /// acknowledges HOLDs meanwhile, but neither votes nor campaigns.
    #[must_use]
    pub fn new(config: LeaseConfig, silent_until: Mono) -> Self {
        Self {
            config,
            voters: Electorate::default(),
            standing: Standing::default(),
            raft: RaftView { term: config.term, leader: None, settled: false },
            applied: 0,
            voted_term: config.term,
            promise: None,
            silent_until,
            parked: Parked::default(),
            tenure: None,
            seq: 0,
            // Raft restarts as a follower and never leads again in a term that it was in before.
            abdicated_term: config.term,
            farewell: None,
            pace: CampaignTimers::default(),
            wanted: config.timing.span,
            adapting: RenewalHistory::default(),
            release_margin: config.timing.release_margin,
        }
    }

    /// The end of this node's lease, held or not yet; `None` without one. It may lie in the past: look at the clock.
    #[must_use]
    pub fn lease_until(&self) -> Option<Mono> {
        self.tenure.as_ref().and_then(|tenure| tenure.until)
    }

    /// The newest promise to another node, running or not.
    #[must_use]
    pub fn promise(&self) -> Option<Promise> {
        self.promise
    }

    /// Until when this node has promised anything to anybody: to a holder, to itself as the holder, or in an earlier run. It must be on record
    /// before the effects of the step that moved it are performed, because it is what the next run has to keep silent for. The own lease
    /// counts: the addresses of a holder that died are still on its interfaces, and its next run must not help another to them.
    #[must_use]
    pub fn bound_until(&self) -> Mono {
        let promised = self.promise.map_or(Mono(0), |promise| promise.until);
        promised.max(self.lease_until().unwrap_or_default()).max(self.silent_until)
    }

    /// What promises are asked for, or would be.
    #[must_use]
    pub fn span(&self) -> Span {
        self.tenure.as_ref().map_or(self.wanted, |tenure| tenure.asked.span)
    }

    /// Which node's machine it is.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.config.id
    }

    /// The highest term that this node knows to be in use: it promises nothing to the leader of an older one.
    pub(super) fn term_floor(&self) -> u64 {
        let promised = self.promise.map_or(0, |promise| promise.term);
        self.raft.term.max(self.voted_term).max(promised)
    }
}

/// A promise not to help anybody but `to` to be elected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Promise {
    /// The holder it was made to.
    pub to: NodeId,
    /// The term that it leads.
    pub term: u64,
    /// The newest HOLD that was acknowledged.
    pub seq: u64,
    /// When the promise ends. In the past: it has.
    pub until: Mono,
}

/// Steps that wait for a promise to end: the newest of each candidate, in the order in which they came.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Parked {
    requests: [Option<GateRequest>; VOTERS_MAX],
}

impl Parked {
    pub(super) fn iter(&self) -> impl Iterator<Item = GateRequest> + '_ {
        self.requests.iter().flatten().copied()
    }

    /// Removes the first request that satisfies the condition.
    pub(super) fn take(&mut self, condition: impl Fn(&GateRequest) -> bool) -> Option<GateRequest> {
        let at = self.requests.iter().position(|slot| slot.as_ref().is_some_and(&condition))?;
        let found = self.requests[at].take();
        // Close the gap: the free slots stay at the end.
        self.requests[at..].rotate_left(1);
        found
    }

    /// Adds a request behind the others, or gives it back when there is no room.
    pub(super) fn add(&mut self, request: GateRequest) -> Result<(), GateRequest> {
        match self.requests.iter_mut().find(|slot| slot.is_none()) {
            Some(slot) => {
                *slot = Some(request);
                Ok(())
            }
            None => Err(request),
        }
    }
}

/// What decides when this node campaigns next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct CampaignTimers {
    /// Not before this moment.
    pub(super) not_before: Mono,
    /// When Raft last heard from a leader of its term.
    pub(super) leader_heard: Mono,
    /// Who should go first, in the words of the last holder.
    pub(super) hint: Option<NodeId>,
    /// What the last holder asked for.
    pub(super) heard: Duration,
    /// This node has come late to a campaign since the last promise, and has waited once more.
    pub(super) listened: bool,
    /// Tenures in a row that had a lease and were given up because their first entry was not committed in time.
    pub(super) unsettled: u8,
}

/// Where a node stands between follower and holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phase {
    /// Leads, asks for promises, and has no lease or has not settled as leader.
    Asking,
    /// Has a lease; the table is being put in place.
    Preparing {
        /// It is in place; a lease with enough time left is awaited.
        ready: bool,
    },
    /// Has claimed, and may emit while the lease runs.
    Holding,
}

/// One leader's time of asking for promises, from election to loss. There is at most one per term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Tenure {
    pub(super) term: u64,
    pub(super) phase: Phase,
    /// End of the lease, as of the last step; `None` until a majority has promised, and while a holder whose lease has run out asks for another.
    pub(super) until: Option<Mono>,
    /// The end that a majority of the previous configuration gave. It stands beside what the current one gives, because any majority of the
    /// one meets any majority of the other.
    pub(super) carried: Mono,
    /// When the configuration last changed in this tenure, or the tenure's begin.
    pub(super) reconfigured: Mono,
    /// When to ask next.
    pub(super) beat_at: Mono,
    /// When to give up unless a lease is won, or then, the VIP is claimed by then; or, once it is held and the lease has run out, unless that is renewed.
    pub(super) give_up_at: Mono,
    /// How often that was put off since the lease ran out.
    pub(super) delays: u8,
    /// What promises are asked for; while nothing was, there is nothing to relinquish.
    pub(super) asked: RequestedDurations,
}

impl Tenure {
    /// Keeps the running lease across a change of the configuration. What was itself carried over from before is not kept: majorities two
    /// changes apart need not meet.
    pub(super) fn carry_over(&mut self, before: &Electorate, config: &LeaseConfig, now: Mono) {
        self.carried = given(&self.asked, before, config, now).unwrap_or_default();
        self.reconfigured = now;
        self.beat_at = now;
    }

    /// What the lease's end is now.
    pub(super) fn count(
        &self,
        voters: &Electorate,
        config: &LeaseConfig,
        now: Mono,
    ) -> Option<Mono> {
        let given = given(&self.asked, voters, config, now);
        given.max(Some(self.carried).filter(|carried| *carried > now))
    }

    /// Whether the VIP is claimed and the lease has run out: nothing is emitted, and another lease is asked for.
    pub(super) fn has_lapsed(&self) -> bool {
        self.phase == Phase::Holding && self.until.is_none()
    }

    /// Whether it is over.
    pub(super) fn is_hopeless(&self, now: Mono) -> bool {
        self.gives_up_at().is_some_and(|at| at <= now)
    }

    /// When it is over, if nothing happens before; `None` while the VIP is held under a lease.
    pub(super) fn gives_up_at(&self) -> Option<Mono> {
        Some(self.give_up_at).filter(|_| self.phase != Phase::Holding || self.has_lapsed())
    }

    /// Whatever was promised so far is relied on until then at most.
    pub(super) fn rely_until(&mut self, most: Mono, voters: &mut Electorate) {
        voters.rely_until(most);
        self.carried = self.carried.min(most);
        self.until = self.until.map(|until| until.min(most));
    }

    /// Walks through the ends of spans; the moment of giving up, which an exhaustive check lets come at any time, is put off for ever.
    pub(super) fn for_each_end(&mut self, f: &mut impl FnMut(&mut Mono)) {
        (self.give_up_at, self.delays) = (Mono(u64::MAX), 0);
        self.until.iter_mut().for_each(&mut *f);
        [&mut self.carried, &mut self.reconfigured, &mut self.beat_at].into_iter().for_each(f);
    }
}

/// A relinquishment that is still being repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct PendingRelinquish {
    pub(super) term: u64,
    pub(super) last_seq: u64,
    pub(super) successor: Option<NodeId>,
    pub(super) left: u8,
    pub(super) at: Mono,
}
