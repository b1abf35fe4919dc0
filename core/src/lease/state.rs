//! The data of the lease state machine.
//!
//! `state_machine` dispatches the inputs to `holder` (the leader's side), `vote_withholding` (the voter's side) and
//! `campaign_timing`.

use std::time::Duration;

use super::adaptive_timing::RenewalHistory;
use super::requested_lease_durations::{RequestedDurations, majority_lease_expiry};
use super::voters::VoterSet;
use super::{GateRequest, LeaseConfig, RaftView, Span, Standing, VOTERS_MAX};
use crate::model::NodeId;
use crate::time::Mono;

/// The lease state machine of one node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lease {
    pub(super) config: LeaseConfig,
    pub(super) voters: VoterSet,
    pub(super) eligibility_and_rank: Standing,
    pub(super) raft_view: RaftView,
    pub(super) applied_index: u64,
    /// The highest term in which this node may have voted, initially Raft's persisted term (ADR 0002 rule 2).
    pub(super) highest_voted_term: u64,
    pub(super) granted_promise: Option<Promise>,
    /// Before this time the node neither votes nor campaigns, because pre-restart promises may be valid (ADR 0002 rule
    /// 7).
    pub(super) restart_wait_until: Mono,
    pub(super) deferred_vote_requests: DeferredRequests,
    pub(super) tenure: Option<Tenure>,
    pub(super) last_hold_seq: u64,
    /// This node may hold the VIPs only in a later term, because it gave up this one or restarted in it (ADR 0002 rule
    /// 6).
    pub(super) hold_forbidden_through_term: u64,
    pub(super) pending_relinquish: Option<PendingRelinquish>,
    pub(super) campaign_timers: CampaignTimers,
    /// The durations that the next HOLD requests.
    pub(super) desired_durations: Span,
    pub(super) renewal_history: RenewalHistory,
    /// Since when there have been too few voters for a promise that grows under load.
    pub(super) too_few_voters_since: Option<Mono>,
    /// How long before its expiry an unrenewed lease is released.
    pub(super) release_margin: Duration,
}

impl Lease {
    /// Creates the state machine of a node that has just started.
    ///
    /// Until `restart_wait_until`, the node acknowledges HOLDs but neither votes nor campaigns, because promises of
    /// earlier runs may be valid (ADR 0002 rule 7). Pass the [`Lease::bound_until`] that the last run recorded. Without
    /// a record from this boot, pass the current time plus [`Timing::promise_max`](super::Timing::promise_max), or zero
    /// if this node has never voted.
    #[must_use]
    pub fn new(config: LeaseConfig, restart_wait_until: Mono) -> Self {
        Self {
            config,
            voters: VoterSet::default(),
            eligibility_and_rank: Standing::default(),
            raft_view: RaftView { term: config.term, leader: None, settled: false },
            applied_index: 0,
            highest_voted_term: config.term,
            granted_promise: None,
            restart_wait_until,
            deferred_vote_requests: DeferredRequests::default(),
            tenure: None,
            last_hold_seq: 0,
            // Raft restarts as a follower, and never leads a term from before the restart.
            hold_forbidden_through_term: config.term,
            pending_relinquish: None,
            campaign_timers: CampaignTimers::default(),
            desired_durations: config.timing.span,
            too_few_voters_since: None,
            renewal_history: RenewalHistory::default(),
            release_margin: config.timing.release_margin,
        }
    }

    /// Returns the expiry of this node's lease, even before the claim. It may be in the past, so check the clock.
    #[must_use]
    pub fn lease_until(&self) -> Option<Mono> {
        self.tenure.as_ref().and_then(|tenure| tenure.lease_until)
    }

    /// Returns the newest promise to another node, which may have expired.
    #[must_use]
    pub fn promise(&self) -> Option<Promise> {
        self.granted_promise
    }

    /// Returns when this node's promise, its own lease and its post-restart wait have all ended (ADR 0002 rule 7).
    ///
    /// The next run must not vote before this time, so record it before performing the effects of the step that changed
    /// it. The node's own lease counts because a crashed holder's VIPs may still be on its interfaces.
    #[must_use]
    pub fn bound_until(&self) -> Mono {
        let promised_until = self.granted_promise.map_or(Mono(0), |promise| promise.until);
        promised_until.max(self.lease_until().unwrap_or_default()).max(self.restart_wait_until)
    }

    /// Returns the durations that this node's HOLDs request, or would request if it were the leader.
    #[must_use]
    pub fn span(&self) -> Span {
        self.tenure
            .as_ref()
            .map_or(self.desired_durations, |tenure| tenure.requested_durations.current_durations)
    }

    #[must_use]
    pub fn id(&self) -> NodeId {
        self.config.id
    }

    /// Returns the highest term from Raft, a vote or a promise. HOLDs of older terms are refused (ADR 0002 rule 1).
    pub(super) fn highest_known_term(&self) -> u64 {
        let promised_term = self.granted_promise.map_or(0, |promise| promise.term);
        self.raft_view.term.max(self.highest_voted_term).max(promised_term)
    }
}

/// A voter's promise not to help elect any node other than `to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Promise {
    /// The leader that received the promise.
    pub to: NodeId,
    pub term: u64,
    /// Sequence number of the newest acknowledged HOLD.
    pub seq: u64,
    /// Expiry time of the promise, which may be in the past.
    pub until: Mono,
}

/// Vote requests that are deferred until a promise expires: the newest of each candidate, in order of arrival.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct DeferredRequests {
    requests: [Option<GateRequest>; VOTERS_MAX],
}

impl DeferredRequests {
    pub(super) fn iter(&self) -> impl Iterator<Item = GateRequest> + '_ {
        self.requests.iter().flatten().copied()
    }

    pub(super) fn remove_first(
        &mut self,
        predicate: impl Fn(&GateRequest) -> bool,
    ) -> Option<GateRequest> {
        let index = self.requests.iter().position(|slot| slot.as_ref().is_some_and(&predicate))?;
        let found = self.requests[index].take();
        // Close the gap: the free slots stay at the end.
        self.requests[index..].rotate_left(1);
        found
    }

    /// Appends a request, or returns it if the list is full.
    pub(super) fn try_push(&mut self, request: GateRequest) -> Result<(), GateRequest> {
        match self.requests.iter_mut().find(|slot| slot.is_none()) {
            Some(slot) => {
                *slot = Some(request);
                Ok(())
            }
            None => Err(request),
        }
    }
}

/// The state that determines when this node campaigns next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct CampaignTimers {
    pub(super) earliest_campaign_at: Mono,
    /// The same without the delay for this node's rank.
    pub(super) unranked_campaign_at: Mono,
    /// When Raft last received a message from the current leader.
    pub(super) last_leader_contact_at: Mono,
    /// The node that the last holder named to campaign first.
    pub(super) successor_hint: Option<NodeId>,
    /// The promise duration P that the last holder requested.
    pub(super) holder_promise_duration: Duration,
    /// Whether a thread stall no longer postpones the campaign. Set by a stall or RELINQUISH, reset by each promise.
    pub(super) skip_wait_after_stall: bool,
    /// Number of consecutive tenures that won a lease but did not commit their first entry in time.
    pub(super) consecutive_commit_timeouts: u8,
}

/// A leader's progress towards holding the VIPs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phase {
    /// The leader is sending HOLDs, but has no lease yet or has not committed an entry of its term.
    Asking,
    /// The leader has a lease, and is programming the IPVS table.
    Preparing {
        /// Whether the table is programmed. The claim then waits only for a lease with enough time left.
        ready: bool,
    },
    /// The VIPs are claimed, and the node may emit while its lease is valid.
    Holding,
}

/// The period in which a leader sends HOLDs, from its election to the loss of the lease. A term has at most one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Tenure {
    pub(super) term: u64,
    pub(super) phase: Phase,
    /// Expiry of the lease as of the last step. `None` until a majority has promised, and while the lease is lapsed.
    pub(super) lease_until: Option<Mono>,
    /// Lease expiry granted by a majority of the previous voter configuration. It remains valid because majorities of
    /// consecutive configurations intersect (ADR 0002 rule 8).
    pub(super) carried_over_lease_until: Mono,
    /// When the voters last changed, or else when the tenure began.
    pub(super) voters_changed_at: Mono,
    pub(super) next_hold_at: Mono,
    /// Deadline for the next milestone: winning the lease, claiming the VIPs, or renewing a lapsed lease.
    pub(super) give_up_at: Mono,
    /// How often a stall has postponed `give_up_at` since the lease expired.
    pub(super) stall_extension_count: u8,
    pub(super) requested_durations: RequestedDurations,
}

impl Tenure {
    /// Keeps the current lease across one change of the voters. A lease that was already carried over is dropped,
    /// because majorities two changes apart need not intersect (ADR 0002 rule 8).
    pub(super) fn carry_over_lease(
        &mut self,
        previous_voters: &VoterSet,
        config: &LeaseConfig,
        now: Mono,
    ) {
        self.carried_over_lease_until =
            majority_lease_expiry(&self.requested_durations, previous_voters, config, now)
                .unwrap_or_default();
        self.voters_changed_at = now;
        self.next_hold_at = now;
    }

    /// Returns the lease expiry under the current voters, or the carried-over expiry if that is later.
    pub(super) fn compute_lease_expiry(
        &self,
        voters: &VoterSet,
        config: &LeaseConfig,
        now: Mono,
    ) -> Option<Mono> {
        let promised_until = majority_lease_expiry(&self.requested_durations, voters, config, now);
        promised_until.max(Some(self.carried_over_lease_until).filter(|carried| *carried > now))
    }

    /// Whether the VIPs are claimed but the lease has expired. The holder then emits nothing and tries to renew.
    pub(super) fn has_lapsed(&self) -> bool {
        self.phase == Phase::Holding && self.lease_until.is_none()
    }

    pub(super) fn should_give_up(&self, now: Mono) -> bool {
        self.give_up_deadline().is_some_and(|at| at <= now)
    }

    /// Returns when the tenure ends unless it makes progress, or `None` while the VIPs are held under a valid lease.
    pub(super) fn give_up_deadline(&self) -> Option<Mono> {
        (self.phase != Phase::Holding || self.has_lapsed()).then_some(self.give_up_at)
    }

    /// Limits the lease and all promises received so far to `cap`.
    pub(super) fn cap_promises(&mut self, cap: Mono, voters: &mut VoterSet) {
        voters.cap_promises(cap);
        self.carried_over_lease_until = self.carried_over_lease_until.min(cap);
        self.lease_until = self.lease_until.map(|until| until.min(cap));
    }

    /// Calls `f` on each deadline, for normalization. Disables `give_up_at`, because the exhaustive search lets a
    /// leader give up at any time.
    pub(super) fn for_each_deadline(&mut self, f: &mut impl FnMut(&mut Mono)) {
        (self.give_up_at, self.stall_extension_count) = (Mono(u64::MAX), 0);
        self.lease_until.iter_mut().for_each(&mut *f);
        [&mut self.carried_over_lease_until, &mut self.voters_changed_at, &mut self.next_hold_at]
            .into_iter()
            .for_each(f);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct PendingRelinquish {
    pub(super) term: u64,
    pub(super) last_hold_seq: u64,
    pub(super) successor: Option<NodeId>,
    pub(super) sends_left: u8,
    pub(super) next_send_at: Mono,
}
