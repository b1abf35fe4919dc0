//! Connects the lease to the default set's groups, and derives from both whether this node holds VIPs.

use std::time::Duration;

use super::effect::Effect;
use super::engine::Engine;
use super::groups::Overview;
use super::holder_signs::HolderSign;
use super::input::Input;
use crate::lease::{self, GrowthCause, Loss, Message, Phase, Profile, Span, Standing, Timing};
use crate::model::SetName;
use crate::node_fault;
use crate::node_fault::NodeFault;
use crate::time::Mono;
use crate::vrrp::no_quorum_fallback::{Input as FallbackInput, Policy};

/// Added to the rank of a node that sees another member hold without a lease, or has not yet listened long enough to
/// know. The node then campaigns ten promises later (`Timing::stagger_step`), so that the current holder is elected.
/// Otherwise two nodes that return together would elect one of themselves and move the VIPs needlessly. The delay is
/// finite because the holder's log may be behind.
const UNLEASED_HOLDER_RANK_PENALTY: u8 = 200;

/// Time within which three expiries of the lease show that its timing does not suit the network or the machines.
const EXPIRY_WINDOW: Duration = Duration::from_mins(5);

const REALTIME_ADVICE: &str =
    "on a machine that is short of CPU time, set `realtime = true` under an uncommented `[beat]`";

/// Whether this node holds a failover set, with or without a lease. `epoch` identifies the tenure to the reconciler.
/// In the default set, it is the Raft term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tenure {
    #[default]
    None,
    /// The IPVS table is being programmed, or the addresses are being probed.
    Preparing {
        epoch: u64,
    },
    Holding {
        epoch: u64,
    },
}

#[derive(Debug, Default)]
pub(super) struct TenureState {
    /// Whether the lease state machine has told this node to claim, and not yet to release.
    pub(super) has_lease: bool,
    /// When an expired lease was renewed, until the groups have been claimed again.
    pub(super) renewed_at: Option<Mono>,
    /// A holder that has kept VIPs beyond its lease votes for no other node before this time, so that it is reelected.
    withholds_votes_until: Mono,
    /// Whether another member advertises below a group's configured priority.
    has_rival: bool,
    /// Set while any group is held without a lease, or probes before such a claim.
    unleased: Option<UnleasedTenure>,
    /// The last [`Effect::Tenure`].
    published: Tenure,
    /// The last [`Effect::Holding`].
    is_holding: bool,
    /// The eligibility and rank last passed to the lease state machine.
    standing: Standing,
    /// The last three expiries of a lease under which this node held, the oldest first.
    expired_at: [Option<Mono>; 3],
    pub(super) last_sign: Option<HolderSign>,
}

#[derive(Clone, Copy, Debug)]
struct UnleasedTenure {
    epoch: u64,
    /// Cached because the reconciler reports it only during preparation, but a group may start probing at any time.
    is_table_ready: bool,
}

impl TenureState {
    pub(super) fn record_table_ready(&mut self, epoch: u64) {
        if let Some(tenure) = self.unleased.as_mut().filter(|tenure| tenure.epoch == epoch) {
            tenure.is_table_ready = true;
        }
    }

    pub(super) fn is_unleased_table_ready(&self) -> bool {
        self.unleased.is_some_and(|tenure| tenure.is_table_ready)
    }

    fn record_expiry(&mut self, now: Mono) {
        self.expired_at = [self.expired_at[1], self.expired_at[2], Some(now)];
    }

    fn set_holding(&mut self, is_holding: bool, out: &mut Vec<Effect>) {
        if std::mem::replace(&mut self.is_holding, is_holding) != is_holding {
            out.push(Effect::Holding(is_holding));
        }
    }
}

/// How a lease ended, which decides what happens to the groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaseEnd {
    /// The lease is still valid, so each group sends a priority-0 advert.
    Planned,
    /// The lease has expired and no other node can have one yet, so a `no_quorum` policy may keep a group.
    JustExpired,
    /// The lease expired during a stall, and another node may have taken over.
    LongExpired,
    Lost,
}

impl Engine {
    /// Whether VIPs of any failover set may be claimed, with or without a lease.
    #[must_use]
    pub const fn is_holding(&self) -> bool {
        self.tenure.is_holding
    }

    #[must_use]
    pub const fn has_lease(&self) -> bool {
        self.tenure.has_lease
    }

    /// Returns a warning if the lease of VIPs keeps expiring. `timing` is this node's.
    #[must_use]
    pub fn expiry_warning(&self, now: Mono, timing: &Timing) -> Option<NodeFault> {
        self.tenure.expired_at[0].filter(|at| now.since(*at) < EXPIRY_WINDOW)?;
        self.default_groups().next()?;
        let longest = timing.adaptive_limits(self.settings.voters.len());
        let longest = longest.map_or(timing.span.promise, |limits| limits.ceiling);
        let slower =
            [Profile::Relaxed, Profile::Wan].into_iter().find(|it| it.span().promise > longest);
        let advice = match slower.map(Profile::name) {
            Some(profile) => {
                format!(
                    "set `profile = \"{profile}\"` under an uncommented `[beat]` in agent.toml on the voters"
                )
            }
            None => "no `beat.profile` tolerates longer delays".to_owned(),
        };
        Some(node_fault!(
            LeaseExpiring(slower.map_or("", Profile::name)),
            "its lease has expired three times in five minutes, as it does under congestion or overload; {advice}; \
             {REALTIME_ADVICE}"
        ))
    }

    /// Describes the promise and the cause if it is longer than that of `timing`, which is this node's.
    #[must_use]
    pub fn lengthened_promise_note(&self, timing: &Timing) -> Option<String> {
        let cause = match self.lease.growth_cause()? {
            GrowthCause::LateAcks => "the voters answered late, as under congestion".to_owned(),
            GrowthCause::Stall => format!("its lease thread ran late; {REALTIME_ADVICE}"),
            GrowthCause::OtherHolder => "an earlier holder's renewals were late".to_owned(),
        };
        let [from, to] = [timing.span, self.lease.span()].map(|it| it.promise.as_millis());
        Some(format!(
            "a failover takes {to} ms instead of {from} ms until the promise shrinks again, because {cause}"
        ))
    }

    /// Forgets the expiries that followed the last datagram of a voter's previous run. Its stop has caused them.
    pub(super) fn excuse_expiries(&mut self, last_heard_at: Mono) {
        let caused = last_heard_at..last_heard_at.after(self.reelection_period());
        self.tenure.expired_at =
            self.tenure.expired_at.map(|it| it.filter(|at| !caused.contains(at)));
        self.tenure.expired_at.sort_unstable();
    }

    /// Steps the lease state machine, and lets the groups follow its effects.
    pub(super) fn step_lease(&mut self, now: Mono, input: lease::Input, out: &mut Vec<Effect>) {
        // If the lease has already expired, use the durations at its expiry.
        let previous = self
            .lease
            .lease_until()
            .map(|until| (until, self.lease.status(until.min(now)).in_force));
        if let lease::Input::Gate(request) = input
            && request.candidate != self.lease.id()
            && self.awaits_reelection(now)
        {
            return out.push(Effect::Lease(lease::Effect::Drop(request.ticket)));
        }
        let mut effects = self.lease_effects.take().unwrap_or_default();
        let datagram = if let lease::Input::Datagram { from, message } = input {
            Some((from, message))
        } else {
            None
        };
        self.lease.step(now, input, &mut effects);
        if let Some((from, message)) = datagram {
            self.record_lease_sign(now, from, message);
        }
        // A holder without a lease releases before it promises.
        if effects.iter().any(|effect| {
            matches!(effect, lease::Effect::Send { message: Message::Ack { .. }, .. })
        }) {
            self.hear_leader(now, FallbackInput::Asked, out);
        }
        for &effect in &*effects {
            // A RELINQUISH would make the other voters campaign first.
            if matches!(effect, lease::Effect::Send { message: Message::Relinquish { .. }, .. })
                && self.awaits_reelection(now)
            {
                continue;
            }
            out.push(Effect::Lease(effect));
            match effect {
                lease::Effect::Claim { .. } => {
                    self.tenure.has_lease = true;
                    self.tenure.set_holding(true, out);
                    self.claim_groups(now, out);
                }
                lease::Effect::Lapse => {
                    self.tenure.renewed_at = None;
                    self.for_each_default_group(now, out, |group, _| group.on_lease_lapsed(now));
                }
                lease::Effect::Resume { .. } => {
                    self.tenure.renewed_at = Some(now);
                    self.tenure.record_expiry(now);
                }
                lease::Effect::Release { why, .. } => {
                    self.tenure.renewed_at = None;
                    if std::mem::take(&mut self.tenure.has_lease) {
                        if why == Loss::Expired {
                            self.tenure.record_expiry(now);
                        }
                        let end = self.classify_lease_end(now, why, previous);
                        self.tenure.withholds_votes_until = now.after(self.reelection_period());
                        self.for_each_default_group(now, out, |group, context| {
                            group.on_lease_ended(end, context);
                        });
                    }
                    // On a node with both roles the reconciler now removes the IPVS table, before a successor claims.
                    self.update_tenure(now, out);
                }
                // A former leader still acts as holder, as it does if its clock has stood still.
                lease::Effect::Send { message: Message::Nack { .. }, .. } => {
                    self.for_each_default_group(now, out, |group, _| group.reannounce(now));
                }
                lease::Effect::Send { .. }
                | lease::Effect::Pass(_)
                | lease::Effect::Drop(_)
                | lease::Effect::Campaign
                | lease::Effect::StepDown { .. }
                | lease::Effect::HandOver { .. }
                | lease::Effect::Prepare { .. }
                | lease::Effect::Extend { .. } => {}
            }
        }
        self.lease_effects = Some(effects);
    }

    /// Returns the time that a holder needs to get a lease again. It campaigns two promises after the end of a tenure.
    fn reelection_period(&self) -> Duration {
        self.lease.span().promise * 3
    }

    fn awaits_reelection(&self, now: Mono) -> bool {
        now < self.tenure.withholds_votes_until
            && self.groups.overview().default_set.is_held_without_lease
    }

    /// Handles the expiry of the lease before an input that was queued during a stall. Otherwise a group would treat a
    /// backup's advert as a challenge to a valid lease. Only an ACK goes first, because it may still renew the lease.
    pub(super) fn notice_lease_expiry(&mut self, now: Mono, input: &Input, out: &mut Vec<Effect>) {
        let is_ack = matches!(
            input,
            Input::Lease(lease::Input::Datagram { message: Message::Ack { .. }, .. })
        );
        if self.tenure.has_lease
            && !is_ack
            && self.lease.lease_until().is_some_and(|until| until <= now)
        {
            self.step_lease(now, lease::Input::Timer, out);
        }
    }

    /// `previous` has the expiry and the durations of the lease before the step that ended it.
    fn classify_lease_end(&self, now: Mono, why: Loss, previous: Option<(Mono, Span)>) -> LeaseEnd {
        let Some((until, span)) = previous else { return LeaseEnd::Lost };
        // For this long after expiry, no promise can have expired, so no other node can have been elected.
        let mut safe_overrun = span.longest_lease().saturating_sub(span.lease);
        if self.settings.voters.len() == 2 {
            // The other voter cannot be elected alone, and probes before it takes over.
            safe_overrun += span.promise / 2;
        }
        match why {
            Loss::Abdicated if now < until => LeaseEnd::Planned,
            Loss::Expired if now < until.after(safe_overrun) => LeaseEnd::JustExpired,
            Loss::Expired => LeaseEnd::LongExpired,
            Loss::Abdicated | Loss::Deposed | Loss::Suspended | Loss::Ineligible => LeaseEnd::Lost,
        }
    }

    pub(super) fn claim_groups(&mut self, now: Mono, out: &mut Vec<Effect>) {
        let is_alone = self.is_only_possible_holder(now);
        self.for_each_default_group(now, out, |group, context| {
            group.on_lease_acquired(is_alone, context);
        });
    }

    /// Whether no other director can hold VIPs without a lease, because the `no_quorum` policy is strict or all of them
    /// have acknowledged this node's lease.
    pub(super) fn is_only_possible_holder(&self, now: Mono) -> bool {
        self.settings.default_set.policy == Policy::Strict
            || self
                .settings
                .default_set
                .other_directors
                .iter()
                .all(|director| self.lease.has_promised(*director, now))
    }

    /// Emits [`Effect::Holding`] and [`Effect::Tenure`] if they have changed.
    pub(super) fn update_tenure(&mut self, now: Mono, out: &mut Vec<Effect>) {
        let Overview { default_set, holds_named_set, .. } = self.groups.overview();
        let is_held_without_lease = !self.tenure.has_lease && default_set.is_held_without_lease;
        self.tenure
            .set_holding(self.tenure.has_lease || is_held_without_lease || holds_named_set, out);
        let status = self.lease.status(now);
        let (epoch, unleased) = (status.epoch, self.tenure.unleased.take());
        let tenure = match status.phase {
            // A move of the VIPs is complete only when every group is claimed or blocked.
            Some(Phase::Holding)
                if self.tenure.published == (Tenure::Holding { epoch })
                    || !default_set.is_about_to_claim =>
            {
                Tenure::Holding { epoch }
            }
            Some(Phase::Holding | Phase::Preparing { .. }) => Tenure::Preparing { epoch },
            Some(Phase::Asking) | None => {
                if is_held_without_lease || default_set.is_probing {
                    let epoch = unleased.map_or(status.voted_term, |tenure| tenure.epoch);
                    // A holder that has kept a group still has the IPVS table from its lease.
                    let is_table_ready = is_held_without_lease
                        || unleased.is_some_and(|tenure| tenure.is_table_ready);
                    self.tenure.unleased = Some(UnleasedTenure { epoch, is_table_ready });
                    if is_held_without_lease {
                        Tenure::Holding { epoch }
                    } else {
                        Tenure::Preparing { epoch }
                    }
                } else {
                    Tenure::None
                }
            }
        };
        if std::mem::replace(&mut self.tenure.published, tenure) != tenure {
            out.push(Effect::Tenure(SetName::DEFAULT, tenure));
        }
    }

    /// Passes this node's rank and eligibility to the lease state machine. A holder without a lease ranks first, so
    /// that it wins the next election.
    pub(super) fn update_election_rank(&mut self, now: Mono, out: &mut Vec<Effect>) {
        let default_set = self.groups.overview().default_set;
        let has_rival = default_set.has_rival(now);
        if !std::mem::replace(&mut self.tenure.has_rival, has_rival) && has_rival {
            // The holder has just lost its lease, and still serves.
            self.lease.delay_campaign(now, self.reelection_period());
        }
        let reported = self.reported_standing;
        let rank = if default_set.is_held_without_lease {
            0
        } else if default_set.may_have_other_unleased_holder(now) {
            reported.rank.saturating_add(UNLEASED_HOLDER_RANK_PENALTY)
        } else {
            reported.rank
        };
        let standing = Standing {
            rank,
            eligible: reported.eligible && !self.settings.default_set.posture.defers,
            ..reported
        };
        if std::mem::replace(&mut self.tenure.standing, standing) != standing {
            self.step_lease(now, lease::Input::Standing(standing), out);
        }
    }
}
