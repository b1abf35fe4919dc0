//! State machine for holding a VIP group without a lease, which [`Policy::Strict`] never allows.
//!
//! Inputs: heartbeats, expiry of this node's lease, adverts, probe replies and timers. Outputs: claims, releases and
//! probes.
//!
//! A holder whose lease expires keeps the group (`sticky`). Under `vrrp-fallback` a standby also takes over an unserved
//! group, and preempts an unfit holder. Unlike VRRP it first probes the addresses (RFC 5227 §2.1.1), so it never claims
//! while a holder is reachable. `docs/adr/0009-without-a-quorum.md` has the rules and reasons.

mod probe_test;
mod stance;

use std::net::IpAddr;
use std::time::Duration;

use self::probe_test::ProbeTest;
pub use self::stance::{Takeover, TakeoverPolicy};
use crate::model::NoQuorum;
use crate::time::Mono;

/// Number of unanswered probes before a claim (RFC 5227 §1.1, `PROBE_NUM`).
pub const PROBE_COUNT: u8 = 3;

/// Minimum and maximum probe interval. The usual value is a fifth of the advert interval.
const PROBE_INTERVAL_LIMITS: (Duration, Duration) =
    (Duration::from_millis(10), Duration::from_millis(200));

/// Interval at which a holder without a lease probes its arbiters.
pub const ARBITER_EVERY: Duration = Duration::from_millis(500);
/// Time without an arbiter reply (three probes) after which a holder considers itself isolated.
pub const ARBITER_TIMEOUT: Duration = Duration::from_millis(1600);
/// Interval in which a holder defends against one conflicting ARP claim; a second makes it release (RFC 5227 §2.4).
pub const DEFEND_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum time from reading received packets to sending, so that a stalled thread reads again before it sends.
pub const MAX_POLL_AGE: Duration = Duration::from_millis(50);
/// Minimum time without a quorum before a standby may take over, except in a pair.
pub const MIN_QUORUM_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum time without adverts before a group is taken over while there is a leader. Leaves time for a handover.
const MIN_ABANDON_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for which a received frame proves that the interface works.
pub const RX_EVIDENCE_TTL: Duration = Duration::from_secs(3);
/// Probe interval while the holder is releasing.
const PREEMPT_PROBE_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum time for a preempted holder to release. A failed preemption is retried after five times as long.
const PREEMPT_TIMEOUT: Duration = Duration::from_secs(1);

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
    #[must_use]
    pub const fn resolve(policy: NoQuorum, directors: usize) -> Self {
        match policy {
            NoQuorum::Strict => Self::Strict,
            NoQuorum::Sticky => Self::Sticky,
            NoQuorum::VrrpFallback => Self::Vrrp,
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
pub fn quorum_timeout(voters: usize, promise: Duration) -> Duration {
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

/// The reason why a standby attempts a takeover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum TakeoverReason {
    /// The holder sent a priority-0 advert.
    PriorityZero,
    /// The holder's heartbeats have stopped.
    HeartbeatsStopped,
    /// There is no quorum, and two adverts are missing.
    NoQuorum,
    /// There may be a leader, but no router advertises.
    Abandoned,
    /// The holder is unfit.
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
    state: State,
    eligible: bool,
    quorum_seen_at: Mono,
    holder_seen_at: Mono,
    /// Next timer expiry. Unused while idle.
    timer_deadline: Mono,
    arbiter_replied_at: Mono,
    /// When this node last defended the addresses against another machine's claim.
    defended_at: Option<Mono>,
    /// Packets may be sent until this time, which each read of the received packets extends.
    may_emit_until: Mono,
    takeover_policy: TakeoverPolicy,
    /// Reason and start time of the current or last takeover attempt.
    takeover_attempt: (TakeoverReason, Mono),
    holder_probe_test: ProbeTest,
    /// Time of the last heartbeat. Set only while missing heartbeats would justify an early takeover.
    last_heartbeat_at: Option<Mono>,
    last_advert_priority_zero: bool,
    /// Time of the last advert. Cleared if adverts turn out not to reach this node.
    last_advert_at: Option<Mono>,
    /// Whether the last advert came from an unfit member.
    last_advert_unfit: bool,
    frame_received_since: Option<Mono>,
}

impl Fallback {
    /// Creates an idle machine whose timeouts start at `now`.
    #[must_use]
    pub fn new(config: FallbackConfig, now: Mono) -> Self {
        Self {
            config,
            state: State::Idle,
            eligible: false,
            quorum_seen_at: now,
            holder_seen_at: now,
            timer_deadline: now,
            arbiter_replied_at: now,
            defended_at: None,
            may_emit_until: Mono(0),
            takeover_policy: TakeoverPolicy::default(),
            takeover_attempt: (TakeoverReason::NoQuorum, now),
            holder_probe_test: ProbeTest::default(),
            last_heartbeat_at: None,
            last_advert_priority_zero: false,
            last_advert_at: None,
            last_advert_unfit: false,
            frame_received_since: None,
        }
    }

    #[must_use]
    pub fn config(&self) -> &FallbackConfig {
        &self.config
    }

    /// Applies a new configuration. A holder keeps the group unless the new policy forbids it.
    #[must_use = "a holder that may not hold must be silenced"]
    pub fn reconfigure(&mut self, now: Mono, config: FallbackConfig) -> Option<Effect> {
        let old_config = std::mem::replace(&mut self.config, config);
        let State::Master { sticky } = self.state else {
            if old_config != config {
                self.state = State::Idle;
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
        (old_config != config).then_some(Effect::Claim)
    }

    #[must_use]
    pub fn state(&self) -> State {
        self.state
    }

    /// Whether the group is held without a lease.
    #[must_use]
    pub fn is_master(&self) -> bool {
        matches!(self.state, State::Master { .. })
    }

    /// Returns whether the [quorum timeout](FallbackConfig::patience) has elapsed since a quorum was last seen.
    #[must_use]
    pub fn is_quorum_lost(&self, now: Mono) -> bool {
        now >= self.quorum_seen_at.after(self.config.patience)
    }

    /// Records that all packets received so far were passed to this machine, which allows sending for a short time.
    pub fn record_poll(&mut self, now: Mono) {
        self.may_emit_until = now.after(MAX_POLL_AGE);
    }

    /// Returns whether this node may send packets that claim the addresses.
    #[must_use]
    pub fn may_emit(&self, now: Mono) -> bool {
        self.is_master() && now < self.may_emit_until
    }

    /// Returns when a holder or an address claim was last seen, or when this machine last stopped probing or holding.
    #[must_use]
    pub fn holder_seen_at(&self) -> Mono {
        self.holder_seen_at
    }

    /// Returns when the next [`Input::Timer`] is due.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        match self.state {
            State::Idle if self.config.policy == Policy::Vrrp && self.eligible => {
                Some(self.next_takeover_attempt().0)
            }
            State::Idle => None,
            State::Master { .. } if !self.needs_arbiter() => None,
            State::Probing { .. } | State::Master { .. } => Some(self.timer_deadline),
        }
    }

    /// Returns whether a test probe of the live holder is awaiting its reply.
    #[must_use]
    pub fn is_testing(&self, now: Mono) -> bool {
        self.holder_probe_test.is_pending(now)
    }

    /// Advances the machine by one input.
    #[must_use = "a holder that should be silent must be silenced"]
    pub fn step(&mut self, now: Mono, input: Input) -> Option<Effect> {
        match input {
            Input::Contact => {
                self.on_quorum_seen(now);
                None
            }
            Input::Asked => self.on_heartbeat(now),
            Input::Lease => {
                (self.quorum_seen_at, self.holder_seen_at, self.state) = (now, now, State::Idle);
                self.forget_holder();
                None
            }
            Input::Expired => self.on_lease_expired(now),
            Input::Fit(eligible) => {
                self.eligible = eligible;
                if eligible { None } else { self.become_idle(now) }
            }
            Input::Heard { priority, source } => self.on_advert(now, (priority, source), false),
            Input::HeardUnfit { priority, source } => self.on_advert(now, (priority, source), true),
            // RFC 9568 §6.4.3: other backups must not take over.
            Input::Goodbye if self.is_master() => Some(Effect::Reassert),
            Input::Goodbye => {
                (self.last_advert_priority_zero, self.holder_seen_at) = (true, now);
                None
            }
            Input::Received(since) => {
                self.frame_received_since = Some(since);
                None
            }
            Input::Stance(takeover_policy) => {
                if std::mem::replace(&mut self.takeover_policy, takeover_policy).gateway_optional
                    && !takeover_policy.gateway_optional
                {
                    self.arbiter_replied_at = now;
                }
                None
            }
            Input::Sighted => self.on_address_claimed(now),
            Input::Arbiter => {
                self.arbiter_replied_at = now;
                if let State::Probing { vouched: arbiter_replied, .. } = &mut self.state {
                    *arbiter_replied = true;
                }
                None
            }
            Input::Ready => {
                if let State::Probing { ready, .. } = &mut self.state {
                    *ready = true;
                }
                None
            }
            Input::Suspended => {
                self.quorum_seen_at = now;
                self.become_idle(now)
            }
            Input::Timer => self.on_timer(now),
        }
    }

    /// Stops probing or holding. Returns [`Effect::Silence`] if this node was master.
    fn become_idle(&mut self, now: Mono) -> Option<Effect> {
        let was_master = self.is_master();
        self.state = State::Idle;
        self.holder_seen_at = now;
        was_master.then_some(Effect::Silence)
    }

    fn on_lease_expired(&mut self, now: Mono) -> Option<Effect> {
        self.quorum_seen_at = now;
        if self.config.policy == Policy::Strict || !self.eligible {
            return None;
        }
        self.state = State::Master { sticky: true };
        self.reset_timers_as_master(now);
        Some(Effect::Claim)
    }

    fn reset_timers_as_master(&mut self, now: Mono) {
        self.arbiter_replied_at = now;
        self.timer_deadline = now;
        self.defended_at = None;
        self.forget_holder();
    }

    fn forget_holder(&mut self) {
        (self.holder_probe_test, self.last_heartbeat_at, self.last_advert_priority_zero) =
            (ProbeTest::default(), None, false);
        self.takeover_attempt.0 = TakeoverReason::NoQuorum;
    }

    fn is_probing_because(&self, reason: TakeoverReason) -> bool {
        matches!(self.state, State::Probing { .. }) && self.takeover_attempt.0 == reason
    }

    const fn needs_arbiter(&self) -> bool {
        self.config.arbiters && !self.takeover_policy.gateway_optional
    }

    fn is_unfit_member_advertising(&self, now: Mono) -> bool {
        self.last_advert_unfit
            && self.last_advert_at.is_some_and(|at| now.since(at) < self.advert_silence_timeout())
    }

    fn advert_silence_timeout(&self) -> Duration {
        MIN_ABANDON_TIMEOUT.max(3 * self.config.interval)
    }

    const fn may_take_over_despite_leader(&self) -> bool {
        match self.takeover_policy.takeover {
            Takeover::Forbidden => false,
            Takeover::IfAdvertsStop => self.last_advert_at.is_some(),
            Takeover::Allowed => true,
        }
    }

    /// Cancels a takeover that depends on a lost quorum. A master keeps the group, because the leader may be
    /// ineligible.
    fn on_quorum_seen(&mut self, now: Mono) {
        self.quorum_seen_at = now;
        if [
            TakeoverReason::PriorityZero,
            TakeoverReason::HeartbeatsStopped,
            TakeoverReason::NoQuorum,
        ]
        .into_iter()
        .any(|it| self.is_probing_because(it))
        {
            self.state = State::Idle;
        }
    }

    fn on_heartbeat(&mut self, now: Mono) -> Option<Effect> {
        self.on_quorum_seen(now);
        if !self.may_take_over_despite_leader()
            && !self.is_unfit_member_advertising(now)
            && self.state != State::Idle
        {
            return self.become_idle(now);
        }
        if self.last_advert_at.is_none() && !self.may_take_over_despite_leader() {
            // Use heartbeats as the liveness signal if adverts do not arrive.
            self.holder_seen_at = now;
        }
        let is_pair_standby = self.takeover_policy.pair
            && !self.takeover_policy.addressless
            && self.config.policy == Policy::Vrrp
            && self.eligible
            && self.state == State::Idle;
        self.last_heartbeat_at =
            (is_pair_standby && self.holder_probe_test.has_passed()).then_some(now);
        let timeout = self.probe_interval(TakeoverReason::HeartbeatsStopped);
        (is_pair_standby && self.holder_probe_test.start_probe_if_due(now, timeout))
            .then_some(Effect::Ask { addresses: true })
    }

    fn on_advert(&mut self, now: Mono, sender: (u8, IpAddr), sender_unfit: bool) -> Option<Effect> {
        (self.last_advert_at, self.last_advert_unfit, self.last_advert_priority_zero) =
            (Some(now), sender_unfit, false);
        // The holder still advertises although its heartbeats have stopped.
        self.last_heartbeat_at.take_if(|last| now.since(*last) > self.config.patience / 2);
        let sender_ranks_lower = sender <= (self.config.priority, self.config.source);
        if sender_ranks_lower && self.is_master() {
            // RFC 9568 §6.4.3: the other master yields when it receives our advert.
            return Some(Effect::Reassert);
        }
        if self.is_probing_because(TakeoverReason::Preempt) {
            if sender_ranks_lower {
                return None;
            }
            // A better director was faster, which is no reason to back off.
            self.takeover_attempt.0 = TakeoverReason::NoQuorum;
        }
        let in_backoff = self.takeover_attempt.0 == TakeoverReason::Preempt
            && now.since(self.takeover_attempt.1) < 5 * PREEMPT_TIMEOUT;
        let may_preempt = self.eligible && self.config.policy == Policy::Vrrp && !in_backoff;
        if sender_ranks_lower
            && sender_unfit
            && may_preempt
            && sender.0 < self.takeover_policy.preempts_below
        {
            return self.begin_takeover(now, TakeoverReason::Preempt);
        }
        self.become_idle(now)
    }

    fn on_address_claimed(&mut self, now: Mono) -> Option<Effect> {
        self.holder_probe_test.record_reply(now);
        // The holder may still be removing its addresses.
        if let (
            State::Probing { asked: probes_sent, .. },
            TakeoverReason::Preempt | TakeoverReason::PriorityZero,
        ) = (&mut self.state, self.takeover_attempt.0)
        {
            *probes_sent = 0;
            return None;
        }
        if self.is_probing_because(TakeoverReason::Abandoned) {
            self.last_advert_at = None;
        }
        // Do not yield to an unfit member: one that receives nothing keeps announcing addresses that it cannot serve.
        let is_second_conflict = self.defended_at.is_some_and(|at| now < at.after(DEFEND_INTERVAL))
            && !self.is_unfit_member_advertising(now);
        if !self.is_master() || is_second_conflict {
            return self.become_idle(now);
        }
        self.defended_at = Some(now);
        Some(Effect::Reassert)
    }

    /// Returns when and why to start probing for a takeover. Each director starts one probe interval after the next
    /// more preferred one, so that it receives that director's first advert.
    fn next_takeover_attempt(&self) -> (Mono, TakeoverReason) {
        let FallbackConfig { patience: quorum_timeout, rank, interval, .. } = self.config;
        let stagger = self.probe_interval(TakeoverReason::NoQuorum) * u32::from(rank);
        let quorum_lost_at = self.quorum_seen_at.after(quorum_timeout);
        // Probing ends by the time a VRRP backup would take over.
        let missed_adverts = if self.takeover_policy.addressless { 3 } else { 2 };
        let mut next = (
            quorum_lost_at.max(self.holder_seen_at.after(missed_adverts * interval + stagger)),
            TakeoverReason::NoQuorum,
        );
        if self.last_advert_priority_zero || self.last_heartbeat_at.is_some() {
            let stagger = if self.takeover_policy.pair { Duration::ZERO } else { stagger };
            next = next.min((
                quorum_lost_at.max(self.holder_seen_at).after(stagger),
                if self.last_advert_priority_zero {
                    TakeoverReason::PriorityZero
                } else {
                    TakeoverReason::HeartbeatsStopped
                },
            ));
        }
        if self.may_take_over_despite_leader() {
            next = next.min((
                self.holder_seen_at.after(self.advert_silence_timeout() + stagger),
                TakeoverReason::Abandoned,
            ));
        }
        next
    }

    fn probe_interval(&self, reason: TakeoverReason) -> Duration {
        let default_interval =
            (self.config.interval / 5).clamp(PROBE_INTERVAL_LIMITS.0, PROBE_INTERVAL_LIMITS.1);
        match reason {
            TakeoverReason::HeartbeatsStopped => default_interval.min(self.config.patience / 4),
            TakeoverReason::NoQuorum | TakeoverReason::Abandoned => default_interval,
            TakeoverReason::Preempt | TakeoverReason::PriorityZero => PREEMPT_PROBE_INTERVAL,
        }
    }

    fn begin_takeover(&mut self, now: Mono, reason: TakeoverReason) -> Option<Effect> {
        (self.takeover_attempt, self.last_heartbeat_at, self.last_advert_priority_zero) =
            ((reason, now), None, false);
        self.state = State::Probing {
            asked: u8::from(reason != TakeoverReason::Preempt),
            ready: false,
            vouched: false,
        };
        self.timer_deadline = now.after(self.probe_interval(reason));
        Some(Effect::Ask { addresses: true })
    }

    /// Whether this node counts as connected although no arbiter has answered.
    fn is_connected_without_arbiter(&self, now: Mono) -> bool {
        // Earlier frames may predate the fault that has stopped the adverts.
        let first_missed_advert_at =
            self.last_advert_at.map_or(Mono(0), |at| at.after(self.config.interval));
        let is_receiving = self
            .frame_received_since
            .is_some_and(|at| at >= first_missed_advert_at && now.since(at) <= RX_EVIDENCE_TTL);
        !self.needs_arbiter()
            && match self.takeover_attempt.0 {
                TakeoverReason::HeartbeatsStopped => !self.config.arbiters,
                TakeoverReason::NoQuorum => !self.config.arbiters || is_receiving,
                TakeoverReason::Abandoned => is_receiving,
                TakeoverReason::Preempt | TakeoverReason::PriorityZero => true,
            }
    }

    fn on_probe_timer(
        &mut self,
        now: Mono,
        probes_sent: u8,
        table_ready: bool,
        arbiter_replied: bool,
    ) -> Option<Effect> {
        let (reason, started_at) = self.takeover_attempt;
        let (is_preempting, connected) = (
            reason == TakeoverReason::Preempt,
            arbiter_replied || self.is_connected_without_arbiter(now),
        );
        if probes_sent >= PROBE_COUNT && connected && table_ready {
            self.state = State::Master { sticky: false };
            self.reset_timers_as_master(now);
            return Some(Effect::Claim);
        }
        if is_preempting && !table_ready {
            self.takeover_attempt.1 = now;
        } else if (probes_sent >= PROBE_COUNT && !connected)
            || (probes_sent == 0 && now.since(started_at) > PREEMPT_TIMEOUT)
        {
            return self.become_idle(now);
        }
        // Force the holder to release only when this node is able to claim.
        let send_advert = is_preempting && table_ready && connected;
        self.state = State::Probing {
            asked: probes_sent.saturating_add(u8::from(send_advert || !is_preempting)),
            ready: table_ready,
            vouched: arbiter_replied,
        };
        self.timer_deadline = now.after(self.probe_interval(reason));
        Some(if send_advert { Effect::Preempt } else { Effect::Ask { addresses: true } })
    }

    fn on_timer(&mut self, now: Mono) -> Option<Effect> {
        if self.deadline().is_none_or(|deadline| now < deadline) {
            return None;
        }
        match self.state {
            State::Idle => self.begin_takeover(now, self.next_takeover_attempt().1),
            State::Probing { asked: probes_sent, ready: table_ready, vouched: arbiter_replied } => {
                self.on_probe_timer(now, probes_sent, table_ready, arbiter_replied)
            }
            State::Master { .. } => {
                if now >= self.arbiter_replied_at.after(ARBITER_TIMEOUT) {
                    return self.become_idle(now);
                }
                self.timer_deadline = now.after(ARBITER_EVERY);
                Some(Effect::Ask { addresses: false })
            }
        }
    }
}

pub use crate::released_paths::aliases::vrrp_no_quorum_fallback::*;

#[cfg(test)]
mod tests;
