//! When a director holds a VIP group without a lease. Under [`Policy::Strict`] it never does.
//!
//! *In*: heartbeats, the end of this node's lease, adverts, replies to probes, the clock. *Out*: claims, releases and
//! probes.
//!
//! A holder whose lease expires keeps the group (`sticky`). Under `vrrp-fallback` a standby also takes a group that
//! nobody serves, and preempts an unfit holder. Unlike VRRP it first probes the addresses (RFC 5227 §2.1.1), so it
//! never claims beside a holder that it can reach. `docs/adr/0009-without-a-quorum.md` has the rules and reasons.

mod probe_test;
mod stance;

use std::net::IpAddr;
use std::time::Duration;

use self::probe_test::ProbeTest;
pub use self::stance::{Stance, Takeover};
use crate::model::NoQuorum;
use crate::time::Mono;

/// Questions before a claim. RFC 5227 §1.1, `PROBE_NUM`.
pub const QUESTIONS: u8 = 3;

/// Between two questions: a fifth of the advert interval, within these limits.
const ASK_EVERY: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(200));

/// How often a holder without a lease asks its arbiters.
pub const ARBITER_EVERY: Duration = Duration::from_millis(500);
/// Without an answer for so long it is cut off: three questions.
pub const ARBITER_PATIENCE: Duration = Duration::from_millis(1600);
/// A claim of another by ARP is contradicted once in this time; a second one is given way to (RFC 5227 §2.4, `DEFEND_INTERVAL`).
pub const DEFEND_INTERVAL: Duration = Duration::from_secs(10);
/// Nothing is emitted so long after the segment was last listened to: a thread that was stopped listens first.
pub const FRESH: Duration = Duration::from_millis(50);
/// No majority was heard of for so long at least before anything is taken.
pub const PATIENCE: Duration = Duration::from_secs(2);
/// While there is a leader, a group is taken after at least this much silence, so that a handover comes first.
const ABANDONED: Duration = Duration::from_secs(3);
/// A received frame shows for this long that the interface works.
pub const EVIDENCE: Duration = Duration::from_secs(3);
/// Between two probes while the holder is releasing.
const PREEMPT_EVERY: Duration = Duration::from_millis(20);
/// How long it may take to release. A preemption is retried after five times as long.
const PREEMPT_TIMEOUT: Duration = Duration::from_secs(1);

/// The fleet's policy, with `auto` resolved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Policy {
    /// Only a lease gives the right to hold.
    #[default]
    Strict,
    /// A holder whose lease runs out goes on while nobody contests it.
    Sticky,
    /// As that, and a director takes what nobody holds.
    Vrrp,
}

impl Policy {
    /// Of a fleet with so many directors that vote. `auto`: with at most two of them the loss of one more machine may leave a director alone,
    /// which is what keepalived's users expect to go on; with more, a majority of directors decides.
    #[must_use]
    pub const fn of(policy: NoQuorum, directors: usize) -> Self {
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

    /// The document's word.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Strict => NoQuorum::Strict.name(),
            Self::Sticky => NoQuorum::Sticky.name(),
            Self::Vrrp => NoQuorum::VrrpFallback.name(),
        }
    }
}

/// The priority in adverts of a holder without a lease: below the holder's under a lease, lower for each more preferred director, at least 1.
#[must_use]
pub const fn priority(of_holders: u8, rank: u8) -> u8 {
    let priority = of_holders.saturating_sub(1).saturating_sub(rank);
    if priority == 0 { 1 } else { priority }
}

/// How long no majority must have been heard of before anything is taken. Three voters or more get the time to elect a holder. Two cannot elect one
/// once either is silent, so only the last promise is waited for.
#[must_use]
pub fn patience(voters: usize, promise: Duration) -> Duration {
    if voters == 2 { promise } else { PATIENCE.max(promise * 10) }
}

/// What a machine is told once; a change makes a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Terms {
    /// What it may do.
    pub policy: Policy,
    /// How long no majority must have been heard of: see [`patience`].
    pub patience: Duration,
    /// Of its adverts, see [`priority`].
    pub priority: u8,
    /// Position among the directors, the most preferred first.
    pub rank: u8,
    /// Between adverts.
    pub interval: Duration,
    /// Where this node's adverts come from.
    pub source: IpAddr,
    /// There are arbiters: one of them must answer.
    pub arbiters: bool,
}

/// Something that happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Input {
    /// There is a majority: a leader was heard, or this node has a lease.
    Contact,
    /// A leader asked for a promise and is about to get it: from then on it may hold.
    Asked,
    /// This node claims the group under a lease of its own.
    Lease,
    /// This node's lease, under which the group was on the wire, was not renewed. Noticed before any promise behind it can have ended, so
    /// that nobody else can hold yet, and after the segment was [listened](Fallback::listened) to.
    Expired,
    /// Whether this node could hold: a director that votes, with carrier, and with all that its kernel needs.
    Fit(bool),
    /// An advert of this virtual router, whoever sent it; not a goodbye.
    Heard {
        /// Its priority.
        priority: u8,
        /// Its address.
        source: IpAddr,
    },
    /// Another machine said that it has one of the addresses, asked or not.
    Sighted,
    /// An arbiter answered.
    Arbiter,
    /// The forwarding table is in place. Counts only while [probing](State::Probing), so it has to be repeated for each probe.
    Ready,
    /// The machine was suspended, or its clock went back.
    Suspended,
    /// The moment named by [`Fallback::deadline`] has come; others are harmless.
    Timer,
    /// Like [`Self::Heard`], from a member that has lowered its priority.
    HeardUnfit {
        /// Its priority.
        priority: u8,
        /// Its address.
        source: IpAddr,
    },
    /// An advert with priority 0.
    Goodbye,
    /// The interface has received some frame since this time.
    Received(Mono),
    /// What the view of the fleet allows.
    Stance(Stance),
}

/// What to do now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Effect {
    /// Be seen, or go on being seen, with this node's own [priority](Terms::priority).
    Claim,
    /// Stop at once.
    Silence,
    /// Say again that the addresses are here.
    Reassert,
    /// Ask the arbiters, and with `addresses` who has the group's addresses; nothing is claimed by that. The forwarding table has to be put in
    /// place meanwhile.
    Ask {
        /// Before a claim; a holder asks its arbiters alone.
        addresses: bool,
    },
    /// Send an advert, so that the holder releases the group, and probe as for [`Self::Ask`].
    Preempt,
}

/// Why a standby probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Attempt {
    /// The holder has sent priority 0.
    Goodbye,
    /// Its heartbeats have stopped.
    Early,
    /// There is no quorum, and two adverts are missing.
    NoQuorum,
    /// There may be a leader, but nobody advertises.
    Abandoned,
    /// The holder is unfit.
    Preempt,
}

/// Where the group stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum State {
    /// Not held without a lease.
    Idle,
    /// Nobody holds, as far as is known: asking.
    Probing {
        /// Questions so far.
        asked: u8,
        /// The forwarding table stands.
        ready: bool,
        /// An arbiter answered.
        vouched: bool,
    },
    /// Held without a lease.
    Master {
        /// Held on from a lease, and not taken.
        sticky: bool,
    },
}

/// The machine of one VIP group on one director.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fallback {
    terms: Terms,
    state: State,
    fit: bool,
    /// A majority was last heard of.
    contact: Mono,
    /// A holder was last heard of.
    sign: Mono,
    /// When to look next, except while idle.
    wake: Mono,
    /// An arbiter last answered a holder.
    arbiter: Mono,
    /// Another's claim was last contradicted.
    defended: Option<Mono>,
    /// Nothing is emitted from here on, unless the segment is listened to.
    fresh_until: Mono,
    stance: Stance,
    /// The current or last attempt, and when it began.
    attempt: (Attempt, Mono),
    probe_test: ProbeTest,
    /// The last heartbeat, while the end of heartbeats would justify an early attempt.
    heartbeat: Option<Mono>,
    /// The last advert had priority 0.
    goodbye: bool,
    /// The last advert, unless adverts have turned out not to arrive.
    advert: Option<Mono>,
    /// That advert came from an unfit member.
    unfit: bool,
    received: Option<Mono>,
}

impl Fallback {
    /// A machine that begins to listen `now`.
    #[must_use]
    pub fn new(terms: Terms, now: Mono) -> Self {
        Self {
            terms,
            state: State::Idle,
            fit: false,
            contact: now,
            sign: now,
            wake: now,
            arbiter: now,
            defended: None,
            fresh_until: Mono(0),
            stance: Stance::default(),
            attempt: (Attempt::NoQuorum, now),
            probe_test: ProbeTest::default(),
            heartbeat: None,
            goodbye: false,
            advert: None,
            unfit: false,
            received: None,
        }
    }

    /// What it was told.
    #[must_use]
    pub fn terms(&self) -> &Terms {
        &self.terms
    }

    /// Takes new terms. Who holds goes on, unless the policy does not allow it any more.
    #[must_use = "a holder that may not hold must be silenced"]
    pub fn change(&mut self, now: Mono, terms: Terms) -> Option<Effect> {
        let before = std::mem::replace(&mut self.terms, terms);
        let State::Master { sticky } = self.state else {
            if before != terms {
                self.state = State::Idle;
            }
            return None;
        };
        let allowed = match terms.policy {
            Policy::Strict => false,
            Policy::Sticky => sticky,
            Policy::Vrrp => true,
        };
        if !allowed {
            return self.leave(now);
        }
        (before != terms).then_some(Effect::Claim)
    }

    /// Where it stands.
    #[must_use]
    pub fn state(&self) -> State {
        self.state
    }

    /// Whether the group is held without a lease.
    #[must_use]
    pub fn is_master(&self) -> bool {
        matches!(self.state, State::Master { .. })
    }

    /// Whether no majority was heard of for the time that the policy asks for.
    #[must_use]
    pub fn is_orphan(&self, now: Mono) -> bool {
        now >= self.contact.after(self.terms.patience)
    }

    /// The segment was just listened to, and what was heard was fed to this machine.
    pub fn listened(&mut self, now: Mono) {
        self.fresh_until = now.after(FRESH);
    }

    /// Whether anything may be sent that says that this node has the addresses.
    #[must_use]
    pub fn may_emit(&self, now: Mono) -> bool {
        self.is_master() && now < self.fresh_until
    }

    /// When a holder, or somebody who says that it has the addresses, was last heard of; or this machine last stopped asking or holding.
    #[must_use]
    pub fn last_sign(&self) -> Mono {
        self.sign
    }

    /// When to feed [`Input::Timer`] next.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        match self.state {
            State::Idle if self.terms.policy == Policy::Vrrp && self.fit => {
                Some(self.next_attempt().0)
            }
            State::Idle => None,
            State::Master { .. } if !self.needs_arbiter() => None,
            State::Probing { .. } | State::Master { .. } => Some(self.wake),
        }
    }

    /// Whether a reply is due to a probe that only tests the holder.
    #[must_use]
    pub fn is_testing(&self, now: Mono) -> bool {
        self.probe_test.is_pending(now)
    }

    /// Advances the machine by one input.
    #[must_use = "a holder that should be silent must be silenced"]
    pub fn step(&mut self, now: Mono, input: Input) -> Option<Effect> {
        match input {
            Input::Contact => {
                self.note_leader(now);
                None
            }
            Input::Asked => self.asked(now),
            Input::Lease => {
                (self.contact, self.sign, self.state) = (now, now, State::Idle);
                self.forget_holder();
                None
            }
            Input::Expired => self.expired(now),
            Input::Fit(fit) => {
                self.fit = fit;
                if fit { None } else { self.leave(now) }
            }
            Input::Heard { priority, source } => self.heard(now, (priority, source), false),
            Input::HeardUnfit { priority, source } => self.heard(now, (priority, source), true),
            // RFC 9568 §6.4.3: other backups must not take over.
            Input::Goodbye if self.is_master() => Some(Effect::Reassert),
            Input::Goodbye => {
                (self.goodbye, self.sign) = (true, now);
                None
            }
            Input::Received(since) => {
                self.received = Some(since);
                None
            }
            Input::Stance(stance) => {
                if std::mem::replace(&mut self.stance, stance).gateway_optional
                    && !stance.gateway_optional
                {
                    self.arbiter = now;
                }
                None
            }
            Input::Sighted => self.sighted(now),
            Input::Arbiter => {
                self.arbiter = now;
                if let State::Probing { vouched, .. } = &mut self.state {
                    *vouched = true;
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
                self.contact = now;
                self.leave(now)
            }
            Input::Timer => self.look(now),
        }
    }

    /// Every way out of holding and asking.
    fn leave(&mut self, now: Mono) -> Option<Effect> {
        let was_master = self.is_master();
        self.state = State::Idle;
        self.sign = now;
        was_master.then_some(Effect::Silence)
    }

    fn expired(&mut self, now: Mono) -> Option<Effect> {
        self.contact = now;
        if self.terms.policy == Policy::Strict || !self.fit {
            return None;
        }
        self.state = State::Master { sticky: true };
        self.become_master(now);
        Some(Effect::Claim)
    }

    fn become_master(&mut self, now: Mono) {
        self.arbiter = now;
        self.wake = now;
        self.defended = None;
        self.forget_holder();
    }

    fn forget_holder(&mut self) {
        (self.probe_test, self.heartbeat, self.goodbye) = (ProbeTest::default(), None, false);
        self.attempt.0 = Attempt::NoQuorum;
    }

    fn is_probing(&self, attempt: Attempt) -> bool {
        matches!(self.state, State::Probing { .. }) && self.attempt.0 == attempt
    }

    const fn needs_arbiter(&self) -> bool {
        self.terms.arbiters && !self.stance.gateway_optional
    }

    fn hears_unfit_member(&self, now: Mono) -> bool {
        self.unfit && self.advert.is_some_and(|at| now.since(at) < self.abandoned_after())
    }

    fn abandoned_after(&self) -> Duration {
        ABANDONED.max(3 * self.terms.interval)
    }

    const fn overrides_leader(&self) -> bool {
        match self.stance.takeover {
            Takeover::Forbidden => false,
            Takeover::IfAdvertsStop => self.advert.is_some(),
            Takeover::Allowed => true,
        }
    }

    /// A holder is not affected: the leader may be one that cannot hold.
    fn note_leader(&mut self, now: Mono) {
        self.contact = now;
        if [Attempt::Goodbye, Attempt::Early, Attempt::NoQuorum]
            .into_iter()
            .any(|it| self.is_probing(it))
        {
            self.state = State::Idle;
        }
    }

    fn asked(&mut self, now: Mono) -> Option<Effect> {
        self.note_leader(now);
        if !self.overrides_leader() && !self.hears_unfit_member(now) && self.state != State::Idle {
            return self.leave(now);
        }
        if self.advert.is_none() && !self.overrides_leader() {
            // Heartbeats stand in for adverts that do not arrive.
            self.sign = now;
        }
        let standby = self.stance.pair
            && !self.stance.addressless
            && self.terms.policy == Policy::Vrrp
            && self.fit
            && self.state == State::Idle;
        self.heartbeat = (standby && self.probe_test.has_passed()).then_some(now);
        let timeout = self.probe_interval(Attempt::Early);
        (standby && self.probe_test.start(now, timeout)).then_some(Effect::Ask { addresses: true })
    }

    fn heard(&mut self, now: Mono, other: (u8, IpAddr), unfit: bool) -> Option<Effect> {
        (self.advert, self.unfit, self.goodbye) = (Some(now), unfit, false);
        // The holder has outlived its heartbeats.
        self.heartbeat.take_if(|last| now.since(*last) > self.terms.patience / 2);
        let lower = other <= (self.terms.priority, self.terms.source);
        if lower && self.is_master() {
            // RFC 9568 §6.4.3: it gives way when it hears of this one.
            return Some(Effect::Reassert);
        }
        if self.is_probing(Attempt::Preempt) {
            if lower {
                return None;
            }
            // A better director was faster, which is no reason to back off.
            self.attempt.0 = Attempt::NoQuorum;
        }
        let backs_off =
            self.attempt.0 == Attempt::Preempt && now.since(self.attempt.1) < 5 * PREEMPT_TIMEOUT;
        let may_preempt = self.fit && self.terms.policy == Policy::Vrrp && !backs_off;
        if lower && unfit && may_preempt && other.0 < self.stance.preempts_below {
            return self.begin(now, Attempt::Preempt);
        }
        self.leave(now)
    }

    fn sighted(&mut self, now: Mono) -> Option<Effect> {
        self.probe_test.answered(now);
        // The holder may still be removing its addresses.
        if let (State::Probing { asked, .. }, Attempt::Preempt | Attempt::Goodbye) =
            (&mut self.state, self.attempt.0)
        {
            *asked = 0;
            return None;
        }
        if self.is_probing(Attempt::Abandoned) {
            self.advert = None;
        }
        // A deaf member keeps announcing what it cannot serve.
        let again = self.defended.is_some_and(|at| now < at.after(DEFEND_INTERVAL))
            && !self.hears_unfit_member(now);
        if !self.is_master() || again {
            return self.leave(now);
        }
        self.defended = Some(now);
        Some(Effect::Reassert)
    }

    /// When to begin probing. A less preferred director is one probe behind, and hears the other's first advert.
    fn next_attempt(&self) -> (Mono, Attempt) {
        let Terms { patience, rank, interval, .. } = self.terms;
        let stagger = self.probe_interval(Attempt::NoQuorum) * u32::from(rank);
        let no_quorum = self.contact.after(patience);
        // The probes are over when a VRRP backup would take over.
        let missed = if self.stance.addressless { 3 } else { 2 };
        let mut next =
            (no_quorum.max(self.sign.after(missed * interval + stagger)), Attempt::NoQuorum);
        if self.goodbye || self.heartbeat.is_some() {
            let stagger = if self.stance.pair { Duration::ZERO } else { stagger };
            next = next.min((
                no_quorum.max(self.sign).after(stagger),
                if self.goodbye { Attempt::Goodbye } else { Attempt::Early },
            ));
        }
        if self.overrides_leader() {
            next =
                next.min((self.sign.after(self.abandoned_after() + stagger), Attempt::Abandoned));
        }
        next
    }

    fn probe_interval(&self, attempt: Attempt) -> Duration {
        let usual = (self.terms.interval / 5).clamp(ASK_EVERY.0, ASK_EVERY.1);
        match attempt {
            Attempt::Early => usual.min(self.terms.patience / 4),
            Attempt::NoQuorum | Attempt::Abandoned => usual,
            Attempt::Preempt | Attempt::Goodbye => PREEMPT_EVERY,
        }
    }

    fn begin(&mut self, now: Mono, attempt: Attempt) -> Option<Effect> {
        (self.attempt, self.heartbeat, self.goodbye) = ((attempt, now), None, false);
        self.state = State::Probing {
            asked: u8::from(attempt != Attempt::Preempt),
            ready: false,
            vouched: false,
        };
        self.wake = now.after(self.probe_interval(attempt));
        Some(Effect::Ask { addresses: true })
    }

    /// Whether this node counts as connected although no arbiter has answered.
    fn is_connected_anyway(&self, now: Mono) -> bool {
        // Earlier frames may predate the fault that has stopped the adverts.
        let first_missed = self.advert.map_or(Mono(0), |at| at.after(self.terms.interval));
        let receives =
            self.received.is_some_and(|at| at >= first_missed && now.since(at) <= EVIDENCE);
        !self.needs_arbiter()
            && match self.attempt.0 {
                Attempt::Early => !self.terms.arbiters,
                Attempt::NoQuorum => !self.terms.arbiters || receives,
                Attempt::Abandoned => receives,
                Attempt::Preempt | Attempt::Goodbye => true,
            }
    }

    fn probe(&mut self, now: Mono, asked: u8, ready: bool, vouched: bool) -> Option<Effect> {
        let (attempt, began) = self.attempt;
        let (preempts, connected) =
            (attempt == Attempt::Preempt, vouched || self.is_connected_anyway(now));
        if asked >= QUESTIONS && connected && ready {
            self.state = State::Master { sticky: false };
            self.become_master(now);
            return Some(Effect::Claim);
        }
        if preempts && !ready {
            self.attempt.1 = now;
        } else if (asked >= QUESTIONS && !connected)
            || (asked == 0 && now.since(began) > PREEMPT_TIMEOUT)
        {
            return self.leave(now);
        }
        // The holder is made to release only when this node can claim.
        let advertises = preempts && ready && connected;
        self.state = State::Probing {
            asked: asked.saturating_add(u8::from(advertises || !preempts)),
            ready,
            vouched,
        };
        self.wake = now.after(self.probe_interval(attempt));
        Some(if advertises { Effect::Preempt } else { Effect::Ask { addresses: true } })
    }

    fn look(&mut self, now: Mono) -> Option<Effect> {
        if self.deadline().is_none_or(|deadline| now < deadline) {
            return None;
        }
        match self.state {
            State::Idle => self.begin(now, self.next_attempt().1),
            State::Probing { asked, ready, vouched } => self.probe(now, asked, ready, vouched),
            State::Master { .. } => {
                if now >= self.arbiter.after(ARBITER_PATIENCE) {
                    return self.leave(now);
                }
                self.wake = now.after(ARBITER_EVERY);
                Some(Effect::Ask { addresses: false })
            }
        }
    }
}

#[cfg(test)]
mod tests;
