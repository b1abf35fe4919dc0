//! State machine for holding a VIP group without a lease, which [`Policy::Strict`] never allows.
//!
//! Inputs: heartbeats, expiry of this node's lease, adverts, probe replies and timers. Outputs: claims, releases and
//! probes.
//!
//! A holder whose lease expires keeps the group (`sticky`). Under `vrrp-fallback` a standby also takes over an unserved
//! group, and preempts an unfit holder. Unlike VRRP it first probes the addresses (RFC 5227 §2.1.1), so it never claims
//! while a holder is reachable. `docs/adr/0009-without-a-quorum.md` has the rules and reasons.
//!
//! ```text
//!         a timer, an unfit holder, or a late wake-up       probes unanswered, network reachable, table ready
//!   ┌──────┐ ─────────────────────────────────▶ ┌─────────┐ ─────────────────────────────────────▶ ┌────────┐
//!   │ Idle │ ◀───────────────────────────────── │ Probing │                                        │ Master │
//!   └──────┘    a holder or a quorum is seen    └─────────┘                                        └────────┘
//!     ▲  └──────────────────────────────── this node's lease expires ────────────────────────────────▶ │
//!     └──────────── a lease, a better holder, a second address conflict, no arbiter, a fault ──────────┘
//! ```

mod holder_evidence;
mod named_set;
mod phase;
mod probe_test;
mod stance;
mod takeover;

use std::net::IpAddr;
use std::time::Duration;

use self::holder_evidence::HolderEvidence;
use self::phase::{Mastership, Phase, TakeoverReason};
pub use self::stance::Takeover;
pub(crate) use self::stance::TakeoverPolicy;
use crate::model::NoQuorum;
use crate::time::Mono;

/// Number of unanswered probes before a claim (RFC 5227 §1.1, `PROBE_NUM`).
pub(crate) const PROBE_COUNT: u8 = 3;

/// Interval at which a holder without a lease probes its arbiters.
pub(crate) const ARBITER_EVERY: Duration = Duration::from_millis(500);
/// Time without an arbiter reply (three probes) after which a holder considers itself isolated.
pub(crate) const ARBITER_TIMEOUT: Duration = Duration::from_millis(1600);
/// Interval in which a holder defends against one conflicting ARP claim; a second makes it release (RFC 5227 §2.4).
pub(crate) const DEFEND_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum time from reading received packets to sending, so that a stalled thread reads again before it sends.
pub(crate) const MAX_POLL_AGE: Duration = Duration::from_millis(50);
/// Minimum time without a quorum before a standby may take over, except in a pair.
pub const MIN_QUORUM_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum time without adverts before a group is taken over while there is a leader. Leaves time for a handover.
const MIN_ABANDON_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for which a received frame proves that the interface works.
pub const RX_EVIDENCE_TTL: Duration = Duration::from_secs(3);

/// The fleet's `no_quorum` policy, with `auto` resolved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Policy {
    /// Only a lease gives the right to hold.
    #[default]
    Strict,
    /// A holder whose lease expires keeps the group until another node contests it.
    Sticky,
    /// Like [`Self::Sticky`], and a standby also takes over a group that has no holder.
    Vrrp,
}

impl Policy {
    /// Resolves `policy` for a fleet with `directors` voting directors. With one or two, `auto` is [`Self::Vrrp`],
    /// because keepalived users expect the last director to keep serving. With more, a majority of directors decides.
    ///
    /// `adaptive` gets its initial meaning. In a running fleet, pass [`crate::state::State::no_quorum`].
    #[must_use]
    pub const fn resolve(policy: NoQuorum, directors: usize) -> Self {
        match policy {
            NoQuorum::Strict => Self::Strict,
            NoQuorum::Sticky => Self::Sticky,
            NoQuorum::VrrpFallback | NoQuorum::Adaptive => Self::Vrrp,
            NoQuorum::Auto => {
                if directors <= 2 {
                    Self::Vrrp
                } else {
                    Self::Strict
                }
            }
        }
    }

    /// Returns the policy's keyword in the document.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Strict => NoQuorum::Strict.name(),
            Self::Sticky => NoQuorum::Sticky.name(),
            Self::Vrrp => NoQuorum::VrrpFallback.name(),
        }
    }
}

/// Returns the advert priority of a holder without a lease: below `leased_priority`, one less for each more
/// preferred director, and at least 1.
#[must_use]
pub const fn priority(leased_priority: u8, rank: u8) -> u8 {
    let priority = leased_priority.saturating_sub(1).saturating_sub(rank);
    if priority == 0 { 1 } else { priority }
}

/// Returns the time without a quorum after which a standby may take over. Three or more voters get time to elect a
/// holder. A pair cannot elect one once either node is silent, so it waits only for the last promise.
#[must_use]
pub(crate) fn quorum_timeout(voters: usize, promise: Duration) -> Duration {
    if voters == 2 { promise } else { MIN_QUORUM_TIMEOUT.max(promise * 10) }
}

/// Configuration of the fallback state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FallbackConfig {
    pub policy: Policy,
    /// Time without a quorum before a takeover; see [`quorum_timeout`].
    pub patience: Duration,
    /// Advert priority; see [`priority`].
    pub priority: u8,
    /// Position among the directors; 0 is the most preferred.
    pub rank: u8,
    /// Advert interval.
    pub interval: Duration,
    /// Source address of this node's adverts.
    pub source: IpAddr,
    /// Whether arbiters are configured. If so, at least one must answer.
    pub arbiters: bool,
}

/// An event for [`Fallback::step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Input {
    /// A quorum exists: this node is in contact with a leader, or has a lease.
    Contact,
    /// A leader's heartbeat arrived and is about to be acknowledged, after which that leader may hold.
    Asked,
    /// This node claims the group under its own lease.
    Lease,
    /// The lease under which this node held the group has expired. Only valid before any backing promise can have
    /// expired, so that no other holder exists yet, and after [`Fallback::record_poll`].
    Expired,
    /// Whether this node is eligible to hold: a voting director with carrier and a correctly configured kernel.
    Fit(bool),
    /// An advert with non-zero priority arrived for this virtual router, from any sender.
    Heard { priority: u8, source: IpAddr },
    /// Another machine claimed one of the addresses, in a probe reply or unsolicited.
    Sighted,
    /// An arbiter answered.
    Arbiter,
    /// The IPVS table is programmed. Only counts in [`State::Probing`], so it must be repeated for each probe.
    Ready,
    /// The machine was suspended, or its clock went back.
    Suspended,
    /// [`Fallback::deadline`] has passed. Spurious timer inputs are harmless.
    Timer,
    /// An advert arrived from a member that has lowered its priority because of a fault.
    HeardUnfit { priority: u8, source: IpAddr },
    /// An advert with priority 0.
    Goodbye,
    /// The interface has received at least one frame since this time.
    Received(Mono),
    /// The takeover policy was updated from this node's view of the fleet.
    Stance(TakeoverPolicy),
}

/// An action for the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Effect {
    /// Announce the VIPs, or keep announcing them, with this node's [priority](FallbackConfig::priority).
    Claim,
    /// Stop announcing the VIPs immediately.
    Silence,
    /// Announce the VIPs again.
    Reassert,
    /// Probe the arbiters, without claiming anything. The caller must program the IPVS table meanwhile.
    Ask {
        /// Whether to probe the group's addresses too. Set before a claim; a holder probes only its arbiters.
        addresses: bool,
    },
    /// Send an advert, so that the holder releases the group, and probe as for [`Self::Ask`].
    Preempt,
}

/// State of a [`Fallback`] machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum State {
    /// The group is not held, or is held under a lease.
    Idle,
    /// Probing the addresses before a takeover.
    Probing {
        /// Number of probes sent.
        asked: u8,
        /// Whether the IPVS table is programmed.
        ready: bool,
        /// Whether an arbiter has answered.
        vouched: bool,
    },
    /// The group is held without a lease.
    Master {
        /// Whether the group was kept after a lease expired, rather than taken over.
        sticky: bool,
    },
}

/// No-quorum state machine for one VIP group on one director.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fallback {
    config: FallbackConfig,
    takeover_policy: TakeoverPolicy,
    eligible: bool,
    phase: Phase,
    holder: HolderEvidence,
    quorum_seen_at: Mono,
    frame_received_since: Option<Mono>,
    /// When this node last tried to preempt an unfit holder. It backs off after a failed attempt.
    last_preemption_at: Option<Mono>,
    /// Packets may be sent until this time, which each read of the received packets extends.
    may_emit_until: Mono,
    /// No timer starts a takeover before this time.
    takeover_delayed_until: Mono,
}

impl Fallback {
    /// Creates an idle machine whose timeouts start at `now`.
    #[must_use]
    pub fn new(config: FallbackConfig, now: Mono) -> Self {
        Self {
            config,
            takeover_policy: TakeoverPolicy::default(),
            eligible: false,
            phase: Phase::Idle,
            holder: HolderEvidence::new(now),
            quorum_seen_at: now,
            frame_received_since: None,
            last_preemption_at: None,
            may_emit_until: Mono(0),
            takeover_delayed_until: Mono(0),
        }
    }

    #[must_use]
    pub fn config(&self) -> &FallbackConfig {
        &self.config
    }

    /// Applies a new configuration. A holder keeps the group unless the new policy forbids it.
    #[must_use = "a holder that may not hold must be silenced"]
    pub fn reconfigure(&mut self, now: Mono, config: FallbackConfig) -> Option<Effect> {
        let old = std::mem::replace(&mut self.config, config);
        let is_changed = old != config;
        let Phase::Master(Mastership { sticky, .. }) = self.phase else {
            // A named set's takeover could not start again early, because it has used up its evidence.
            let keeps_probing = (self.is_reclaiming() && config.policy == Policy::Vrrp)
                || (self.is_in_named_set()
                    && config
                        == FallbackConfig {
                            priority: config.priority,
                            rank: config.rank,
                            patience: config.patience,
                            ..old
                        });
            if is_changed && !keeps_probing {
                self.phase = Phase::Idle;
            }
            return None;
        };
        let allowed = match config.policy {
            Policy::Strict => false,
            Policy::Sticky => sticky,
            Policy::Vrrp => true,
        };
        if !allowed {
            return self.become_idle(now);
        }
        is_changed.then_some(Effect::Claim)
    }

    #[must_use]
    pub fn state(&self) -> State {
        match self.phase {
            Phase::Idle => State::Idle,
            Phase::Probing(attempt) => State::Probing {
                asked: attempt.probes_sent,
                ready: attempt.table_ready,
                vouched: attempt.arbiter_replied,
            },
            Phase::Master(Mastership { sticky, .. }) => State::Master { sticky },
        }
    }

    /// Whether the group is held without a lease.
    #[must_use]
    pub fn is_master(&self) -> bool {
        matches!(self.phase, Phase::Master(_))
    }

    /// Returns whether the [quorum timeout](FallbackConfig::patience) has elapsed since a quorum was last seen.
    #[must_use]
    pub(crate) fn is_quorum_lost(&self, now: Mono) -> bool {
        now >= self.quorum_seen_at.after(self.config.patience)
    }

    /// Records that all packets received so far were passed to this machine, which allows sending for a short time.
    pub(crate) fn record_poll(&mut self, now: Mono) {
        self.may_emit_until = now.after(MAX_POLL_AGE);
    }

    /// Returns whether this node may send packets that claim the addresses.
    #[must_use]
    pub fn may_emit(&self, now: Mono) -> bool {
        self.is_master() && now < self.may_emit_until
    }

    /// Returns when a holder or an address claim was last seen, or when this machine last stopped probing or holding.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn holder_seen_at(&self) -> Mono {
        self.holder.seen_at
    }

    /// Returns when the next [`Input::Timer`] is due.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        match self.phase {
            Phase::Idle => self
                .may_take_over()
                .then(|| self.next_takeover_attempt().0.max(self.takeover_delayed_until)),
            Phase::Probing(attempt) => Some(attempt.next_probe_at),
            Phase::Master(master) => self.needs_arbiter().then_some(master.next_arbiter_probe_at),
        }
    }

    /// Returns whether a test probe of the live holder is awaiting its reply.
    #[must_use]
    pub(crate) fn is_testing(&self, now: Mono) -> bool {
        self.holder.probe_test.is_pending(now)
    }

    /// Advances the machine by one input.
    #[must_use = "a holder that should be silent must be silenced"]
    pub fn step(&mut self, now: Mono, input: Input) -> Option<Effect> {
        match input {
            Input::Timer => return self.on_timer(now),
            Input::Asked => return self.on_heartbeat(now),
            Input::Expired => return self.on_lease_expired(now),
            Input::Sighted => return self.on_address_claimed(now),
            Input::Heard { priority, source } => {
                return self.on_advert(now, (priority, source), false);
            }
            Input::HeardUnfit { priority, source } => {
                return self.on_advert(now, (priority, source), true);
            }
            // RFC 9568 §6.4.3: other backups must not take over.
            Input::Goodbye if self.is_master() => return Some(Effect::Reassert),
            Input::Goodbye => (self.holder.has_resigned, self.holder.seen_at) = (true, now),
            Input::Fit(true) => self.eligible = true,
            Input::Fit(false) => {
                self.eligible = false;
                return self.become_idle(now);
            }
            Input::Suspended => {
                self.quorum_seen_at = now;
                return self.become_idle(now);
            }
            Input::Contact => self.on_quorum_seen(now),
            Input::Lease => {
                (self.quorum_seen_at, self.holder.seen_at, self.phase) = (now, now, Phase::Idle);
                self.forget_holder();
            }
            Input::Received(since) => self.frame_received_since = Some(since),
            Input::Stance(takeover_policy) => self.set_takeover_policy(now, takeover_policy),
            Input::Arbiter => match &mut self.phase {
                Phase::Idle => {}
                Phase::Probing(attempt) => attempt.arbiter_replied = true,
                Phase::Master(master) => master.arbiter_replied_at = now,
            },
            Input::Ready => {
                if let Phase::Probing(attempt) = &mut self.phase {
                    attempt.table_ready = true;
                }
            }
        }
        None
    }

    /// Returns when this master last defended the addresses against another machine's claim.
    pub(crate) const fn defended_at(&self) -> Option<Mono> {
        match self.phase {
            Phase::Master(master) => master.defended_at,
            Phase::Idle | Phase::Probing(_) => None,
        }
    }

    /// Stops probing or holding. Returns [`Effect::Silence`] if this node was master.
    pub(crate) fn become_idle(&mut self, now: Mono) -> Option<Effect> {
        let was_master = self.is_master();
        self.phase = Phase::Idle;
        self.holder.seen_at = now;
        was_master.then_some(Effect::Silence)
    }

    fn become_master(&mut self, now: Mono, sticky: bool) -> Option<Effect> {
        self.phase = Phase::Master(Mastership {
            sticky,
            next_arbiter_probe_at: now,
            arbiter_replied_at: now,
            defended_at: None,
        });
        self.forget_holder();
        Some(Effect::Claim)
    }

    fn forget_holder(&mut self) {
        self.holder.forget();
        self.last_preemption_at = None;
    }

    const fn needs_arbiter(&self) -> bool {
        self.config.arbiters && !self.takeover_policy.gateway_optional
    }

    fn is_unfit_member_advertising(&self, now: Mono) -> bool {
        self.holder.last_advert.is_some_and(|advert| {
            advert.is_unfit && now.since(advert.at) < self.advert_silence_timeout()
        })
    }

    fn advert_silence_timeout(&self) -> Duration {
        MIN_ABANDON_TIMEOUT.max(3 * self.config.interval)
    }

    fn set_takeover_policy(&mut self, now: Mono, policy: TakeoverPolicy) {
        let previous = std::mem::replace(&mut self.takeover_policy, policy);
        if let Phase::Master(master) = &mut self.phase
            && previous.gateway_optional
            && !policy.gateway_optional
        {
            master.arbiter_replied_at = now;
        }
    }

    fn on_lease_expired(&mut self, now: Mono) -> Option<Effect> {
        self.quorum_seen_at = now;
        if self.config.policy == Policy::Strict || !self.eligible {
            return None;
        }
        self.become_master(now, true)
    }

    /// Cancels a takeover that depends on a lost quorum. A master keeps the group, because the leader may be
    /// ineligible.
    fn on_quorum_seen(&mut self, now: Mono) {
        self.quorum_seen_at = now;
        if self.phase.takeover_reason().is_some_and(TakeoverReason::requires_lost_quorum) {
            self.phase = Phase::Idle;
        }
    }

    fn on_heartbeat(&mut self, now: Mono) -> Option<Effect> {
        self.on_quorum_seen(now);
        self.holder.timer_restarts = 0;
        if !self.may_take_over_despite_leader() {
            if self.phase != Phase::Idle && !self.is_unfit_member_advertising(now) {
                return self.become_idle(now);
            }
            if self.holder.last_advert.is_none() {
                // Use heartbeats as the liveness signal if adverts do not arrive.
                self.holder.seen_at = now;
            }
        }
        self.prepare_early_takeover(now)
    }

    fn on_advert(&mut self, now: Mono, sender: (u8, IpAddr), sender_unfit: bool) -> Option<Effect> {
        self.holder.record_advert(now, sender_unfit, self.config.patience / 2);
        let is_preempting = self.phase.takeover_reason() == Some(TakeoverReason::Preempt);
        if sender > (self.config.priority, self.config.source) {
            if is_preempting {
                // A better director was faster, which is no reason to back off.
                self.last_preemption_at = None;
            }
            self.become_idle(now)
        } else if self.is_master() {
            // RFC 9568 §6.4.3: the other master yields when it receives our advert.
            Some(Effect::Reassert)
        } else if is_preempting {
            None
        } else if sender_unfit && self.may_preempt(now, sender.0) {
            self.begin_takeover(now, TakeoverReason::Preempt)
        } else {
            self.become_idle(now)
        }
    }

    fn on_address_claimed(&mut self, now: Mono) -> Option<Effect> {
        self.holder.probe_test.record_reply(now);
        // Do not yield to an unfit member: one that receives nothing keeps announcing addresses that it cannot serve.
        let may_yield = !self.is_unfit_member_advertising(now);
        match &mut self.phase {
            Phase::Idle => {}
            Phase::Probing(attempt) => match attempt.reason {
                // The holder may still be removing its addresses.
                TakeoverReason::Preempt | TakeoverReason::PriorityZero => {
                    attempt.probes_sent = 0;
                    return None;
                }
                // The holder is alive, so its adverts do not reach this node.
                TakeoverReason::Abandoned => self.holder.last_advert = None,
                TakeoverReason::HeartbeatsStopped
                | TakeoverReason::NoQuorum
                | TakeoverReason::Reclaim { .. } => {}
            },
            Phase::Master(master) => {
                let is_second_conflict =
                    master.defended_at.is_some_and(|at| now < at.after(DEFEND_INTERVAL));
                if !(is_second_conflict && may_yield) {
                    master.defended_at = Some(now);
                    return Some(Effect::Reassert);
                }
            }
        }
        self.become_idle(now)
    }

    fn on_timer(&mut self, now: Mono) -> Option<Effect> {
        if self.deadline().is_none_or(|deadline| now < deadline) {
            return None;
        }
        match self.phase {
            Phase::Idle => self.begin_takeover(now, self.next_takeover_attempt().1),
            Phase::Probing(attempt) => self.continue_takeover(now, attempt),
            Phase::Master(master)
                if now >= master.arbiter_replied_at.after(ARBITER_TIMEOUT)
                    && !self.takeover_policy.keeps_without_arbiter =>
            {
                self.become_idle(now)
            }
            Phase::Master(master) => {
                self.phase = Phase::Master(Mastership {
                    next_arbiter_probe_at: now.after(ARBITER_EVERY),
                    ..master
                });
                Some(Effect::Ask { addresses: false })
            }
        }
    }
}

#[cfg(test)]
mod tests;
