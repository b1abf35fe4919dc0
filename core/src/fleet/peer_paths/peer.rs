//! Both paths to one peer.

use std::net::IpAddr;
use std::time::Duration;

use super::link::Link;
use super::networks::Networks;
use super::wire::{Path, Probe};
use crate::time::Mono;

/// How long the registered path must work before gRPC returns to it.
pub(super) const RETURN_DELAY: Duration = Duration::from_secs(3);
/// How many probes must confirm the spare after the last one on the registered path, before gRPC moves. The first is of
/// the same round, and a stall or a returning peer can separate the two probes of one more round.
const MIN_SPARE_LEAD: u8 = 3;
/// Consecutive failed tests after which a spare is no longer used. One may be a busy machine.
const MAX_FAILED_TESTS: u8 = 2;
/// Consecutive failed calls, beside a working spare, after which the registered path is down although probes pass.
const MAX_FAILED_LEARNS: u8 = 3;
/// How long a spare must fail beside a working registered path before that is reported.
const REPORT_DELAY: Duration = Duration::from_secs(5);

/// A member's response at its registered address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offer {
    /// `None` if it uses no spares.
    pub incarnation: Option<u64>,
    pub addresses: Vec<IpAddr>,
}

/// What is kept of a spare across restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownSpare {
    /// The member's registered address, at which the spare was learnt.
    pub registered: IpAddr,
    pub address: IpAddr,
    pub has_worked: bool,
}

/// A spare at which TCP has reached this run of the member's agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerifiedSpare {
    pub address: IpAddr,
    pub incarnation: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathFault {
    /// Only the spare works.
    RegisteredIsDown,
    SpareHasStopped,
    SpareHasNeverWorked,
}

#[derive(Clone, Copy, Debug)]
struct Spare {
    address: IpAddr,
    has_worked: bool,
    /// The incarnation that the last successful test has reached.
    tested_incarnation: Option<u64>,
    failed_tests: u8,
    /// When it last worked, or else when it became known.
    worked_at: Mono,
}

impl Spare {
    fn new(now: Mono, address: IpAddr, has_worked: bool) -> Self {
        Self { address, has_worked, tested_incarnation: None, failed_tests: 0, worked_at: now }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) registered: IpAddr,
    pub(super) registered_link: Link,
    pub(super) spare_link: Link,
    spare: Option<Spare>,
    /// The incarnation that the last call to the registered address has reached, if it succeeded.
    learnt_incarnation: Option<u64>,
    /// An incarnation at the spare that a later call to the registered address did not reach: a clone, or a past run.
    disproved_incarnation: Option<u64>,
    /// Consecutive calls to the registered address that failed while both paths seemed to work. Probes show gaps, but
    /// neither a steady delay nor a filter for TCP.
    failed_learns: u8,
    /// Probes that have confirmed the spare since one confirmed the registered path.
    spare_lead: u8,
    /// Whether gRPC uses the spare.
    has_chosen_spare: bool,
}

impl Peer {
    pub(super) fn new(now: Mono, registered: IpAddr, cached: Option<KnownSpare>) -> Self {
        let cached = cached.filter(|it| it.registered == registered);
        Self {
            registered,
            registered_link: Link::default(),
            spare_link: Link::default(),
            spare: cached.map(|it| Spare::new(now, it.address, it.has_worked)),
            learnt_incarnation: None,
            disproved_incarnation: None,
            failed_learns: 0,
            spare_lead: 0,
            has_chosen_spare: false,
        }
    }

    pub(super) fn known_spare(&self) -> Option<KnownSpare> {
        let Spare { address, has_worked, .. } = self.spare?;
        Some(KnownSpare { registered: self.registered, address, has_worked })
    }

    /// Returns the spare if it may be used. Another incarnation at the registered address shows that it leads to a
    /// clone, or that the peer has restarted.
    pub(super) fn verified_spare(&self) -> Option<VerifiedSpare> {
        let spare = self.spare?;
        let incarnation = spare.tested_incarnation?;
        let at_registered = [self.registered_link.incarnation, self.learnt_incarnation];
        let is_original = at_registered.into_iter().flatten().all(|it| it == incarnation)
            && self.disproved_incarnation != Some(incarnation);
        is_original.then_some(VerifiedSpare { address: spare.address, incarnation })
    }

    fn spare_works(&self, now: Mono) -> bool {
        self.verified_spare().is_some() && self.spare_link.works(now)
    }

    pub(super) fn chosen_spare(&self) -> Option<VerifiedSpare> {
        self.verified_spare().filter(|_| self.has_chosen_spare)
    }

    pub(super) fn receive_probe(&mut self, now: Mono, probe: &Probe) {
        let is_verified =
            self.verified_spare().is_some_and(|it| Some(it.incarnation) == probe.incarnation);
        let link = match probe.path {
            Path::Registered => &mut self.registered_link,
            Path::Spare => &mut self.spare_link,
        };
        let is_too_slow = probe.path == Path::Registered && self.failed_learns >= MAX_FAILED_LEARNS;
        let is_new_run =
            probe.incarnation.is_some_and(|it| link.incarnation.replace(it) != Some(it));
        let has_returned = !link.is_heard(now) && !is_verified;
        link.record_probe(now, probe.hears_recipient);
        // A clone's probes arrive too, and it hears nothing.
        if is_too_slow || (is_verified && !probe.hears_recipient) {
            link.record_denial();
        }
        if probe.hears_recipient && !is_too_slow {
            self.spare_lead = match probe.path {
                Path::Registered => 0,
                Path::Spare => self.spare_lead.saturating_add(1),
            };
        }
        if is_new_run || has_returned {
            self.registered_link.call.expedite();
            self.spare_link.call.expedite();
        }
    }

    /// Records the result of a call to the registered address.
    pub(super) fn record_offer(&mut self, now: Mono, offer: Option<&Offer>, networks: &Networks) {
        self.registered_link.call.finish();
        self.learnt_incarnation = offer.and_then(|it| it.incarnation);
        let Some(offer) = offer else {
            if !self.registered_link.is_heard(now) {
                self.registered_link.incarnation = None;
            } else if self.failed_learns < MAX_FAILED_LEARNS
                && self.registered_link.works(now)
                && self.spare.is_some_and(|it| it.failed_tests == 0)
                && self.spare_works(now)
            {
                self.failed_learns += 1;
                self.registered_link.call.expedite();
                self.spare_link.call.expedite();
            }
            return;
        };
        self.failed_learns = 0;
        self.registered_link.incarnation = offer.incarnation;
        let tested = self.spare.and_then(|it| it.tested_incarnation);
        self.disproved_incarnation = [tested, self.disproved_incarnation]
            .into_iter()
            .flatten()
            .find(|it| Some(*it) != offer.incarnation);
        let current = self.spare.map(|it| it.address);
        let selected = networks.select_spare(self.registered, &offer.addresses, current);
        if selected != current {
            self.spare = selected.map(|address| Spare::new(now, address, false));
            self.spare_link.record_denial();
            self.spare_link.call.expedite();
        }
    }

    /// Records which incarnation of the peer a call to `address` has reached, if any.
    pub(super) fn record_test(&mut self, address: IpAddr, incarnation: Option<u64>) {
        self.spare_link.call.finish();
        let Some(spare) = self.spare.as_mut().filter(|it| it.address == address) else { return };
        spare.failed_tests =
            if incarnation.is_some() { 0 } else { spare.failed_tests.saturating_add(1) };
        if spare.failed_tests == 1 {
            self.spare_link.call.expedite();
        }
        if incarnation.is_some() && incarnation != spare.tested_incarnation {
            self.registered_link.call.expedite();
        }
        if incarnation.is_some() || spare.failed_tests >= MAX_FAILED_TESTS {
            spare.tested_incarnation = incarnation;
        }
    }

    pub(super) fn apply_networks(&mut self, networks: &Networks) {
        self.spare.take_if(|it| networks.forbids(it.address));
        self.registered_link.call.expedite();
    }

    /// Follows the probes, and chooses the path for gRPC.
    pub(super) fn update(&mut self, now: Mono) {
        // The peer may be gone from that address, or may have another spare.
        if self.registered_link.take_silence(now) | self.spare_link.take_silence(now) {
            self.registered_link.call.expedite();
        }
        let is_verified = self.verified_spare().is_some();
        let spare_works = self.spare_works(now);
        if !spare_works {
            self.failed_learns = 0;
        }
        if let Some(spare) = self.spare.as_mut().filter(|_| spare_works) {
            (spare.has_worked, spare.worked_at) = (true, now);
        }
        self.has_chosen_spare = is_verified
            && match (self.has_chosen_spare, self.registered_link.works(now)) {
                (false, true) => false,
                (false, false) => spare_works && self.spare_lead >= MIN_SPARE_LEAD,
                (true, true) => {
                    spare_works && !self.registered_link.has_worked_for(now, RETURN_DELAY)
                }
                (true, false) => true,
            };
    }

    /// Returns the fault of one path while the other works. A peer that is silent on both is not a fault of a path.
    pub(super) fn fault(&self, now: Mono) -> Option<PathFault> {
        let spare = self.spare?;
        if self.chosen_spare().is_some() {
            return self.spare_link.works(now).then_some(PathFault::RegisteredIsDown);
        }
        let has_failed = now.since(spare.worked_at) >= REPORT_DELAY
            && self.registered_link.has_worked_for(now, REPORT_DELAY);
        has_failed.then_some(match spare.has_worked {
            true => PathFault::SpareHasStopped,
            false => PathFault::SpareHasNeverWorked,
        })
    }
}
