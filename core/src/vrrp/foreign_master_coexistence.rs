//! State machine for coexisting with a foreign master (a router outside the fleet that advertises the same virtual
//! router), or with a member that holds without a lease.
//!
//! Inputs: foreign adverts, the state of this node's lease, and ARP or neighbour discovery claims by other machines.
//! Output: whether this node may announce the VIPs. Every director runs the machine continuously, so the decision is
//! ready when it acquires a lease. A foreign master never ends the lease: the node keeps leading and forwarding, but
//! stays silent.
//!
//! A master becomes backup on a higher-priority advert (RFC 9568 §6.4.3), but not instantly. A contest therefore sends
//! only adverts and probes. The VIP is claimed once the other master stops advertising and probes go unanswered, so two
//! machines never have it at once.

use std::net::IpAddr;
use std::time::Duration;

use super::{Advert, PRIORITY_GOODBYE};
use crate::model::{Coexist as Policy, VrrpVersion, keyword_enum};
use crate::time::Mono;

const PROBE_INTERVAL: Duration = Duration::from_millis(10);
/// Unanswered probes after which the addresses count as free. Each probe waits [`PROBE_INTERVAL`].
const PROBE_COUNT: u8 = 3;
/// Unanswered probes after which a contested master that had answered earlier counts as having released the addresses.
const CONTEST_PROBE_COUNT: u8 = 5;
/// Number of adverts at the start of a contest that are at most [`BURST_INTERVAL`] apart.
const BURST_ADVERT_COUNT: u8 = 3;
const BURST_INTERVAL: Duration = Duration::from_millis(100);
/// Delay before probing again for addresses that a host uses without advertising.
const OCCUPIED_RETRY_DELAY: Duration = Duration::from_millis(200);
/// Minimum time for which probes are skipped after a fleet member held the addresses. Longer than any failover.
const MEMBER_OWNERSHIP_TTL: Duration = Duration::from_secs(10);
/// Minimum time between replies to another machine's announcements, because that machine may reply too.
const MIN_DEFEND_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before a master that did not yield is contested again, because its configuration may have been corrected.
const CONTEST_RETRY_DELAY: Duration = Duration::from_secs(10);

/// An event for [`Coexist::step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Input {
    /// This node has acquired the lease and programmed the IPVS table, so it is ready to claim.
    Acquired {
        /// Whether no other member can be holding without a lease: either the policy forbids it, or every member has
        /// promised in this tenure, which a member does only after releasing the VIPs.
        alone: bool,
    },
    /// The lease ended.
    Lost,
    /// A valid advert for this virtual router arrived from a foreign master.
    Heard(Foreign),
    /// Another machine claimed one of the addresses, in a probe reply or unsolicited.
    Sighted,
    /// [`Coexist::deadline`] has passed. Spurious timer inputs are harmless.
    Timer,
}

/// A foreign master, as described by its advert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Foreign {
    /// Advertised priority; 0 if the master is shutting down.
    pub priority: u8,
    pub source: IpAddr,
    /// Advert interval.
    pub interval: Duration,
    /// Whether the sender is a member that holds without a lease. It yields to any lease holder, under any policy.
    pub member: bool,
}

/// An action for the caller. Packets are sent only while the lease is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Effect {
    /// Add the VIP, send an advert and gratuitous ARP, and then advertise periodically.
    Claim,
    /// Remove the VIP and stop adverts and ARP immediately, without a priority-0 advert.
    Silence,
    /// Send an advert and gratuitous ARP now, because neighbour caches may point to a router that claimed the address.
    Reassert,
    /// Probe the addresses without claiming them (RFC 5227 §2.1.1, RFC 4862 §5.4.2).
    Ask {
        /// Whether to also send an advert, without gratuitous ARP.
        advert: bool,
    },
}

keyword_enum!(
    /// State of a [`Coexist`] machine.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum State {
        /// No lease. Foreign masters are only recorded.
        #[default]
        NoLease = "no lease",
        /// Leased but silent, because a foreign master is alive or another machine has the addresses.
        Yielding = "yielding",
        /// Leased, and advertising without claiming until a lower-ranked foreign master yields.
        Contesting = "contesting",
        /// Leased, and probing whether the addresses are in use. No other router advertises.
        Checking = "checking",
        /// Leased, and announcing the VIPs.
        Active = "active",
    }
);

/// Coexistence state machine for one VIP group on one director.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Coexist {
    coexist_policy: Policy,
    advert_priority: u8,
    advert_source: IpAddr,
    version: VrrpVersion,
    advert_interval: Duration,
    state: State,
    /// The highest-ranked foreign master that has advertised.
    foreign_master: Option<MasterRecord>,
    /// Until this time the addresses are claimed without probing, because a member (possibly this node) had them
    /// recently and no foreign router has advertised since.
    skip_probes_until: Mono,
    /// End of the initial listening period, during which a master may exist that no advert or probe has revealed.
    listen_until: Mono,
    /// Whether this node was already active, under the previous configuration or without a lease.
    was_active: bool,
    /// Whether this node was active and must now return the addresses to a foreign router.
    hand_back_pending: bool,
    /// Next timer expiry while probing, or while the addresses are occupied.
    timer_deadline: Option<Mono>,
    /// Whether another machine has the addresses although no router advertises them.
    addresses_occupied: bool,
    /// Whether a member may hold without a lease. If so, a claim requires an advert and then unanswered probes.
    unleased_holder_possible: bool,
    /// A lower-ranked master that did not yield in a contest, and when to contest it again.
    unyielding_master: Option<(IpAddr, Mono)>,
    /// When this node last replied to another machine's announcement.
    address_defended_at: Option<Mono>,
    contest: Contest,
    /// The contested master's address and the contest's start. Kept so that a late advert does not restart the contest.
    contested_master: Option<(IpAddr, Mono)>,
    /// Whether the timers are those of the lowest priority, so that a foreign master's own backups go first.
    is_deferring: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct MasterRecord {
    master: Foreign,
    last_advert_at: Mono,
    /// Expiry of the master-down timer.
    expires_at: Mono,
}

/// Progress of advertising against a lower-ranked foreign master, or of probing the addresses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Contest {
    adverts_sent: u8,
    next_advert_at: Mono,
    any_probe_answered: bool,
    /// Probes sent since the last reply.
    unanswered_probes: u8,
}

impl Coexist {
    /// Creates a machine in [`State::NoLease`]. `advert_source` and `advert_interval` are those of this node's adverts.
    #[must_use]
    pub fn new(
        coexist_policy: Policy,
        advert_priority: u8,
        version: VrrpVersion,
        advert_interval: Duration,
        advert_source: IpAddr,
    ) -> Self {
        Self {
            coexist_policy,
            advert_priority,
            advert_source,
            version,
            advert_interval,
            state: State::NoLease,
            foreign_master: None,
            skip_probes_until: Mono(0),
            listen_until: Mono(0),
            was_active: false,
            hand_back_pending: false,
            timer_deadline: None,
            addresses_occupied: false,
            unleased_holder_possible: false,
            unyielding_master: None,
            address_defended_at: None,
            contest: Contest::default(),
            contested_master: None,
            is_deferring: false,
        }
    }

    /// Inherits the observations of `old`, which ran the same virtual router and interface before a reconfiguration.
    pub fn inherit_from(&mut self, old: &Self) {
        self.foreign_master = old.foreign_master;
        self.skip_probes_until = old.skip_probes_until;
        self.listen_until = self.listen_until.min(old.listen_until);
        let active = old.state == State::Active;
        self.hand_back_pending =
            active && (old.coexist_policy, self.coexist_policy) == (Policy::Contest, Policy::Yield);
        self.was_active = active && !self.hand_back_pending;
    }

    /// Decides whether an inherited claim is handed back or kept, whatever the change of policy suggests. A contest that
    /// `old` had begun is handed back too, because the master may already have become a backup.
    pub(crate) const fn set_hand_back(&mut self, hands_back: bool, old: &Self) {
        let was_active = self.was_active || self.hand_back_pending;
        let was_contesting = matches!(old.state, State::Contesting | State::Checking);
        self.hand_back_pending = (was_active || was_contesting) && hands_back;
        self.was_active = was_active && !hands_back;
    }

    /// Records an advert from a member with a lease, so that the next claim needs no probes. Ignored while a foreign
    /// master advertises, because that master may have the addresses.
    pub(crate) fn record_member_ownership(&mut self, now: Mono) {
        if self.foreign(now).is_none() {
            self.skip_probes_until = now
                .after(MEMBER_OWNERSHIP_TTL.max(self.master_down_interval(self.advert_interval)));
        }
    }

    /// Delays the first claim by the master-down interval, like a VRRP backup. For a new group that cannot be probed.
    pub(crate) fn listen_first(&mut self, now: Mono) {
        self.listen_until = now.after(self.master_down_interval(self.advert_interval));
    }

    pub(crate) const fn set_deferring(&mut self, is_deferring: bool) {
        self.is_deferring = is_deferring;
    }

    /// Postpones a claim that has not begun yet.
    pub(crate) fn wait_until(&mut self, until: Mono) {
        self.listen_until = self.listen_until.max(until);
        if self.state == State::Yielding {
            self.timer_deadline = self.timer_deadline.max(Some(until));
        }
    }

    /// Returns when the master-down timer expires.
    pub(crate) fn foreign_expiry(&self) -> Option<Mono> {
        self.foreign_master.map(|record| record.expires_at)
    }

    /// Like [`Self::foreign_expiry`], if that master is a member without a lease.
    pub(crate) fn member_expiry(&self) -> Option<Mono> {
        self.foreign_master.filter(|record| record.master.member).map(|record| record.expires_at)
    }

    /// Sets the priority that this node advertises under a lease.
    pub const fn set_priority(&mut self, priority: u8) {
        self.advert_priority = priority;
    }

    /// Expires the record of the member at `source`, which has stopped advertising or is back at the group's priority.
    pub(crate) fn forget_member(&mut self, now: Mono, source: IpAddr) {
        if let Some(record) =
            self.foreign_master.as_mut().filter(|it| it.master.member && it.master.source == source)
        {
            record.expires_at = record.expires_at.min(now);
        }
    }

    /// Makes the next claim probe first, after an advert that may be from either a member or a foreign router.
    pub(crate) fn require_probes(&mut self) {
        self.skip_probes_until = Mono(0);
    }

    /// Probes occupied addresses again shortly, because their user has announced that it leaves.
    pub(crate) fn retry_occupied_addresses(&mut self, now: Mono) {
        if self.addresses_occupied {
            self.timer_deadline = Some(now.after(PROBE_INTERVAL));
        }
    }

    /// Returns whether to release the previous configuration's claim with a priority-0 advert and wait for a foreign
    /// backup to take the addresses back. If no backup does, they are claimed again.
    #[must_use]
    pub(crate) fn should_hand_back(&self) -> bool {
        self.hand_back_pending
    }

    #[must_use]
    pub fn state(&self) -> State {
        self.state
    }

    /// Returns the highest-ranked foreign master or unleased member whose master-down timer has not expired.
    #[must_use]
    pub fn foreign(&self, now: Mono) -> Option<Foreign> {
        self.foreign_master.filter(|record| now < record.expires_at).map(|record| record.master)
    }

    /// Marks this node as already holding without a lease, so that its next claim needs no probes.
    pub(crate) fn mark_already_active(&mut self) {
        self.was_active = true;
    }

    /// Returns whether a claim is waiting because another machine has the addresses without advertising them.
    #[must_use]
    pub fn is_occupied(&self) -> bool {
        self.addresses_occupied
    }

    /// Returns the lower-ranked foreign master that did not yield in a contest, and so must be dropping our adverts.
    #[must_use]
    pub fn unyielding_master(&self) -> Option<IpAddr> {
        self.unyielding_master.map(|(source, _)| source)
    }

    /// Returns when the next [`Input::Timer`] is due.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        match self.state {
            State::Yielding => self.foreign_expiry().max(self.timer_deadline),
            State::Contesting | State::Checking => self.timer_deadline,
            State::NoLease | State::Active => None,
        }
    }

    /// Advances the machine by one input.
    #[must_use = "a holder that should be silent must be silenced"]
    pub fn step(&mut self, now: Mono, input: Input) -> Option<Effect> {
        match input {
            Input::Heard(foreign) if foreign.priority == PRIORITY_GOODBYE => {
                self.on_priority_zero_advert(now, foreign)
            }
            Input::Heard(foreign) => self.on_advert(now, foreign),
            Input::Acquired { alone } => self.on_lease_acquired(now, alone),
            Input::Lost => {
                // The lease state machine withdraws the VIPs.
                if self.state == State::Active {
                    self.record_member_ownership(now);
                }
                self.contested_master = None;
                self.unleased_holder_possible = false;
                self.enter_state(State::NoLease);
                None
            }
            Input::Sighted => self.on_address_claimed(now),
            Input::Timer => self.on_timer(now),
        }
    }

    fn on_lease_acquired(&mut self, now: Mono, no_unleased_holder: bool) -> Option<Effect> {
        if self.state != State::NoLease {
            return None;
        }
        let was_active = std::mem::take(&mut self.was_active);
        if no_unleased_holder {
            // A member releases before it promises.
            self.foreign_master = self.foreign_master.filter(|record| !record.master.member);
        }
        if std::mem::take(&mut self.hand_back_pending) {
            self.enter_state(State::Yielding);
            self.timer_deadline = Some(now.after(self.master_down_interval(self.advert_interval)));
            return None;
        }
        match self.foreign(now) {
            Some(_) if was_active && !self.outranked(now) => self.claim(),
            Some(foreign) => self.contest_or_yield(now, foreign),
            None if was_active => self.claim(),
            None if (self.skip_probes_until..self.listen_until).contains(&now) => {
                self.enter_state(State::Yielding);
                (self.timer_deadline, self.unleased_holder_possible) =
                    (Some(self.listen_until), !no_unleased_holder);
                None
            }
            None if !no_unleased_holder => {
                self.unleased_holder_possible = true;
                self.begin_contest(now, Duration::ZERO)
            }
            None if now < self.skip_probes_until => self.claim(),
            None => self.begin_probing(now),
        }
    }

    fn on_advert(&mut self, now: Mono, sender: Foreign) -> Option<Effect> {
        // The sender may leave the address configured when it stops.
        self.require_probes();
        let replaces = self.foreign(now).is_none_or(|known| {
            known.source == sender.source
                || priority_and_address(sender) > priority_and_address(known)
        });
        if replaces {
            let expires_at = now.after(self.master_down_interval(sender.interval));
            self.foreign_master =
                Some(MasterRecord { master: sender, last_advert_at: now, expires_at });
        }
        match self.state {
            State::NoLease => None,
            State::Active if self.outranked(now) => {
                self.enter_state(State::Yielding);
                Some(Effect::Silence)
            }
            // RFC 9568 §6.4.3: the sender still acts as master, and neighbour caches point to it.
            State::Active => Some(Effect::Reassert),
            State::Checking => self.contest_or_yield(now, sender),
            // The master that we yielded to may have lowered its priority.
            State::Yielding if self.should_contest(now, sender) => {
                self.contest_or_yield(now, sender)
            }
            State::Yielding => None,
            State::Contesting => {
                self.contest.unanswered_probes = 0;
                if self.outranked(now) {
                    self.contested_master = None;
                    self.enter_state(State::Yielding);
                } else if self.is_contest_timed_out(now, sender) {
                    self.abandon_contest(now, sender);
                }
                None
            }
        }
    }

    /// Contests or yields to a live foreign master. Called only while this node is not active.
    fn contest_or_yield(&mut self, now: Mono, foreign: Foreign) -> Option<Effect> {
        if self.should_contest(now, foreign) {
            if self.contested_master.is_none_or(|(source, _)| source != foreign.source) {
                self.contested_master = Some((foreign.source, now));
            }
            if self.is_contest_timed_out(now, foreign) {
                self.abandon_contest(now, foreign);
                return None;
            }
            // Probe a foreign master before the first advert. If it yielded without ever answering a probe, only its
            // missing adverts would show that.
            let advert_delay = if foreign.member { Duration::ZERO } else { PROBE_INTERVAL };
            return self.begin_contest(now, advert_delay);
        }
        self.contested_master = None;
        self.enter_state(State::Yielding);
        None
    }

    /// Returns whether the contest has lasted three of the foreign master's advert intervals.
    fn is_contest_timed_out(&self, now: Mono, foreign: Foreign) -> bool {
        let timeout = 3 * clamp_interval(foreign.interval);
        self.contested_master.is_some_and(|(_, since)| now >= since.after(timeout))
    }

    fn abandon_contest(&mut self, now: Mono, foreign: Foreign) {
        self.unyielding_master = Some((foreign.source, now.after(CONTEST_RETRY_DELAY)));
        self.contested_master = None;
        self.enter_state(State::Yielding);
    }

    pub(crate) fn should_contest(&self, now: Mono, foreign: Foreign) -> bool {
        match self.coexist_policy {
            Policy::Yield if !foreign.member => false,
            Policy::Yield | Policy::Contest => {
                !self.outranked(now)
                    && self.unyielding_master.is_none_or(|(source, retry_at)| {
                        source != foreign.source || now >= retry_at
                    })
            }
        }
    }

    /// Starts a contest whose first advert is sent after `delay`.
    fn begin_contest(&mut self, now: Mono, delay: Duration) -> Option<Effect> {
        self.enter_state(State::Contesting);
        self.contest = Contest { next_advert_at: now.after(delay), ..Contest::default() };
        self.continue_contest(now)
    }

    /// Requests the contest's next probe, and an advert if one is due.
    fn continue_contest(&mut self, now: Mono) -> Option<Effect> {
        let advert = self.contest.next_advert_at <= now;
        if advert {
            self.contest.adverts_sent = self.contest.adverts_sent.saturating_add(1);
            let in_burst = self.contest.adverts_sent < BURST_ADVERT_COUNT;
            let pause = if in_burst {
                self.advert_interval.min(BURST_INTERVAL)
            } else {
                self.advert_interval
            };
            self.contest.next_advert_at = now.after(pause);
        }
        self.timer_deadline = Some(now.after(PROBE_INTERVAL));
        Some(Effect::Ask { advert })
    }

    fn begin_probing(&mut self, now: Mono) -> Option<Effect> {
        self.enter_state(State::Checking);
        self.contest = Contest::default();
        self.timer_deadline = Some(now.after(PROBE_INTERVAL));
        Some(Effect::Ask { advert: false })
    }

    fn claim(&mut self) -> Option<Effect> {
        (self.contested_master, self.unyielding_master) = (None, None);
        self.unleased_holder_possible = false;
        self.enter_state(State::Active);
        Some(Effect::Claim)
    }

    fn enter_state(&mut self, state: State) {
        self.state = state;
        self.timer_deadline = None;
        self.addresses_occupied = false;
    }

    fn on_priority_zero_advert(&mut self, now: Mono, leaving: Foreign) -> Option<Effect> {
        let own_skew = self.skew(leaving.interval);
        let record =
            self.foreign_master.as_mut().filter(|record| record.master.source == leaving.source);
        let was_known = record.is_some();
        if let Some(record) = record {
            // Wait for the skew time, as the master's other backups do.
            record.expires_at = record.expires_at.min(now.after(own_skew));
        }
        match self.state {
            // RFC 9568 §6.4.3: a master replies to a priority-0 advert at once, so that no backup takes over.
            State::Active => Some(Effect::Reassert),
            // Skip the skew time, because our adverts already keep the other backups from taking over.
            State::Contesting if was_known => {
                self.foreign_master = None;
                self.contested_master = None;
                self.begin_probing(now)
            }
            State::NoLease | State::Yielding | State::Contesting | State::Checking => None,
        }
    }

    fn on_address_claimed(&mut self, now: Mono) -> Option<Effect> {
        match self.state {
            State::NoLease | State::Yielding => None,
            State::Contesting => {
                self.contest.any_probe_answered = true;
                self.contest.unanswered_probes = 0;
                None
            }
            State::Checking => {
                self.enter_state(State::Yielding);
                self.addresses_occupied = true;
                self.timer_deadline = Some(now.after(OCCUPIED_RETRY_DELAY));
                None
            }
            State::Active => {
                let rate_limited =
                    self.address_defended_at.is_some_and(|at| now < at.after(MIN_DEFEND_INTERVAL));
                if rate_limited {
                    return None;
                }
                self.address_defended_at = Some(now);
                Some(Effect::Reassert)
            }
        }
    }

    fn on_timer(&mut self, now: Mono) -> Option<Effect> {
        if self.deadline().is_none_or(|deadline| now < deadline) {
            return None;
        }
        match self.state {
            State::NoLease | State::Active => None,
            // The machine that answered missed our adverts, or is not a router.
            State::Yielding if self.unleased_holder_possible => {
                self.begin_contest(now, Duration::ZERO)
            }
            State::Yielding => self.begin_probing(now),
            State::Checking => {
                self.contest.unanswered_probes += 1;
                if self.contest.unanswered_probes >= PROBE_COUNT {
                    return self.claim();
                }
                self.timer_deadline = Some(now.after(PROBE_INTERVAL));
                Some(Effect::Ask { advert: false })
            }
            State::Contesting => {
                let silent = self.foreign_master.is_none_or(|record| {
                    now >= record
                        .last_advert_at
                        .after(clamp_interval(record.master.interval) * 6 / 5)
                });
                if silent {
                    return self.begin_probing(now);
                }
                self.contest.unanswered_probes = self.contest.unanswered_probes.saturating_add(1);
                // A member answers probes while it holds, so no reply shows that it has released.
                let expects_replies = self.contest.any_probe_answered
                    || self.foreign_master.is_some_and(|record| record.master.member);
                let has_yielded =
                    expects_replies && self.contest.unanswered_probes > CONTEST_PROBE_COUNT;
                if has_yielded { self.claim() } else { self.continue_contest(now) }
            }
        }
    }

    /// Returns whether a foreign master wins by RFC 9568 §6.4.3: higher priority, then higher address.
    #[must_use]
    pub(crate) fn outranked(&self, now: Mono) -> bool {
        self.foreign(now).is_some_and(|foreign| {
            priority_and_address(foreign) > (self.advert_priority, self.advert_source)
        })
    }

    /// Returns `Master_Down_Interval` (RFC 5798 §6.1; `Active_Down_Interval` in RFC 9568).
    pub(crate) fn master_down_interval(&self, interval: Duration) -> Duration {
        let interval = clamp_interval(interval);
        3 * interval + self.skew(interval)
    }

    pub(crate) fn skew(&self, interval: Duration) -> Duration {
        let priority = if self.is_deferring { 1 } else { self.advert_priority };
        skew_time(priority, self.version, interval)
    }
}

impl Foreign {
    /// Describes the master that sent `advert` from `source`.
    #[must_use]
    pub(crate) fn from_advert(advert: &Advert, source: IpAddr) -> Self {
        Self { priority: advert.priority, source, interval: advert.interval, member: false }
    }
}

fn priority_and_address(foreign: Foreign) -> (u8, IpAddr) {
    (foreign.priority, foreign.source)
}

/// Raises an advert interval to at least 10 ms, because a master with interval zero would expire at once.
fn clamp_interval(interval: Duration) -> Duration {
    interval.max(Duration::from_millis(10))
}

/// Returns `Skew_Time`: a fraction of the interval (RFC 9568 §6.1) or of one second (RFC 3768 §6.1). A lower priority
/// waits longer.
pub(super) fn skew_time(priority: u8, version: VrrpVersion, interval: Duration) -> Duration {
    let base = match version {
        VrrpVersion::V2 => Duration::from_secs(1),
        VrrpVersion::V3 => interval,
    };
    base * (256 - u32::from(priority)) / 256
}

#[cfg(test)]
mod tests;
