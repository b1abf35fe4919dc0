//! Claims and releases a group, and schedules the address refreshes, adverts and announcements of a claimed one.

use std::time::Duration;

use super::Group;
use super::bursts::{Burst, Refresh};
use super::first_claim::FOUND_TABLE_TIMEOUT;
use crate::model::Attach;
use crate::time::Mono;
use crate::vip_engine::context::Context;
use crate::vip_engine::effect::{AdvertKind, GroupEffect};
use crate::vip_engine::pacing::Pacing;
use crate::vip_engine::route_progress::MAX_ROUTE_DELAY;
use crate::vip_engine::schedule::Schedule;
use crate::vrrp::{Advert, PRIORITY_GOODBYE};

/// Interval at which a holder probes its arbiters until one shows that its announcements reach the network.
const REACH_PROBE_INTERVAL: Duration = Duration::from_millis(400);
/// Minimum time between two bursts of announcements for a cause that may repeat with every packet.
const MIN_REANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);

/// Whether this node has the group's addresses.
#[derive(Clone, Copy, Debug)]
pub(super) enum Claim {
    Released,
    /// The decision to claim is made, and [`GroupEffect::Claim`] is due.
    Starting {
        since: Mono,
        /// Whether the group was claimed before, and only has to be registered and announced again.
        is_renewal: bool,
    },
    Serving(Sending),
    /// The group is still claimed, but emits nothing until it is known that no other host has taken over.
    Silent(Awaiting),
}

/// What ends the silence of a claimed group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Awaiting {
    /// The renewal of an expired lease, or the probes that follow it or a change of the virtual router.
    LeasedClaim,
    /// The packets that were queued when the lease expired.
    Poll { since: Mono },
    /// The probes of a holder that has woken late.
    Reclaim,
    /// The heartbeat of the director to which a named set is being handed over.
    Successor,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Sending {
    pub(super) schedule: Schedule,
    pub(super) refresh: Option<Refresh>,
    pub(super) announcement: Option<Burst>,
    /// Set from the start of the announcements until an arbiter answers.
    reach_test: Option<ReachTest>,
}

/// Tests whether announcements reach the network. A switch port may still be blocked although it has carrier.
#[derive(Clone, Copy, Debug)]
struct ReachTest {
    next_probe_at: Mono,
    probes_sent: u8,
}

impl Claim {
    fn deadline(&self) -> Option<Mono> {
        match self {
            Self::Released
            | Self::Silent(Awaiting::LeasedClaim | Awaiting::Reclaim | Awaiting::Successor) => None,
            Self::Starting { since, .. } | Self::Silent(Awaiting::Poll { since }) => Some(*since),
            Self::Serving(Sending { schedule, refresh, announcement, reach_test }) => {
                let others = [
                    refresh.map(|it| it.rest.due_at),
                    announcement.map(|rest| rest.due_at),
                    reach_test.map(|test| test.next_probe_at),
                ];
                Some(
                    others
                        .into_iter()
                        .flatten()
                        .fold(schedule.deadline(announcement.is_some()), Mono::min),
                )
            }
        }
    }
}

impl Group {
    /// Returns when the claim's next effect is due. A new claim waits until found services have been taken over.
    pub(super) fn claim_deadline(&self) -> Option<Mono> {
        let awaits_table = self.history.has_found_services && !self.is_claimed();
        let delay = if awaits_table { FOUND_TABLE_TIMEOUT } else { Duration::ZERO };
        self.claim.deadline().map(|deadline| deadline.after(delay))
    }

    /// Starts to serve, or registers and announces a claimed group again.
    pub(super) fn serve(&mut self, now: Mono) {
        if self.link.is_some() {
            if !self.is_claimed() {
                self.exclude_local_addresses();
            }
            self.claim = Claim::Starting { since: now, is_renewal: self.is_claimed() };
            self.has_changed_set = false;
        }
    }

    pub(super) fn fall_silent(&mut self, awaiting: Awaiting) {
        self.claim = if self.is_claimed() { Claim::Silent(awaiting) } else { Claim::Released };
    }

    pub(super) fn release(&mut self, context: &mut Context<'_>) {
        if self.is_claimed() {
            context.emit(GroupEffect::Release);
        }
        self.claim = Claim::Released;
    }

    /// Makes the address refresh, an advert and the announcements due now, if the group is served.
    pub(in crate::vip_engine) fn reassert(&mut self, now: Mono) {
        let reach_test = self.new_reach_test(now);
        if let Claim::Serving(sending) = &mut self.claim {
            sending.schedule.restart(now);
            sending.reach_test = reach_test;
        }
    }

    /// Like [`Self::reassert`], unless a burst of announcements has only just begun.
    pub(in crate::vip_engine) fn reannounce(&mut self, now: Mono) {
        let is_old = |sending: &Sending| {
            now.since(sending.schedule.announcements_started_at()) >= MIN_REANNOUNCE_INTERVAL
        };
        if matches!(&self.claim, Claim::Serving(sending) if is_old(sending)) {
            self.reassert(now);
        }
    }

    /// Makes a delayed first announcement due, if the group's failover set now has its routes.
    pub(in crate::vip_engine) fn end_wait_for_routes(&mut self, context: &mut Context<'_>) {
        if let Claim::Serving(sending) = &mut self.claim
            && !context.settings.routes.is_pending(&self.vip.failover_set)
        {
            sending.schedule.end_delay(context.now);
        }
    }

    fn new_reach_test(&self, now: Mono) -> Option<ReachTest> {
        self.link
            .filter(|link| link.has_arbiters)
            .map(|_| ReachTest { next_probe_at: now, probes_sent: 0 })
    }

    /// Ends the reach test. If a probe was lost, the announcements probably were too.
    pub(super) fn record_network_reached(&mut self, now: Mono) {
        if let Claim::Serving(sending) = &mut self.claim
            && sending.reach_test.take().is_some_and(|test| test.probes_sent > 1)
        {
            sending.schedule.restart(now);
        }
    }

    /// Makes an advert due now, without announcements. Returns whether the group is served.
    pub(in crate::vip_engine) fn advertise_now(&mut self, now: Mono) -> bool {
        let Claim::Serving(sending) = &mut self.claim else { return false };
        sending.schedule.advertise_now(now);
        true
    }

    /// Returns the group's advert, with the priority that applies to its state.
    #[must_use]
    pub fn advert(&self) -> Advert {
        Advert { priority: self.advert_priority(), ..self.configured_advert() }
    }

    pub(super) fn advert_priority(&self) -> u8 {
        if self.leased_since.is_some() {
            self.leased_priority
        } else {
            self.fallback.config().priority
        }
    }

    /// Tells the backups of a claimed group to take over without waiting for their timers.
    pub(in crate::vip_engine) fn send_priority_zero(&self, context: &mut Context<'_>) {
        if self.is_claimed() {
            context.emit(GroupEffect::Advertise(
                Advert { priority: PRIORITY_GOODBYE, ..self.advert() },
                AdvertKind::Notice,
            ));
        }
    }

    /// Emits the claim, address refreshes, advert and announcements that are due.
    pub(super) fn send_due(&mut self, pacing: &mut Pacing, context: &mut Context<'_>) {
        let now = context.now;
        if self.fallback.is_master() && !self.fallback.may_emit(now) {
            // The actions stay due until the next step, before which the caller reads from the segment.
            return;
        }
        let mut sending = match self.claim {
            Claim::Released | Claim::Silent(_) => return,
            Claim::Serving(mut sending) => {
                self.complete_claim(&mut sending);
                sending
            }
            Claim::Starting { .. } if self.claim_deadline() > Some(now) => return,
            Claim::Starting { is_renewal, .. } => {
                self.record_served_by_fleet();
                context.emit(GroupEffect::Claim);
                self.survey.postpone(now, is_renewal);
                let needs_refresh = self.vip.attach != Attach::Responder;
                self.is_partial = needs_refresh && (self.is_partial || !is_renewal);
                let mut schedule =
                    Schedule::new(now, self.vip.vrrp.advert_interval, self.vip.garp, needs_refresh);
                if !is_renewal && context.settings.routes.is_pending(&self.vip.failover_set) {
                    // An advert from a virtual MAC moves the traffic too.
                    schedule.delay_until(now.after(MAX_ROUTE_DELAY), self.vip.vrrp.virtual_mac);
                }
                Sending {
                    schedule,
                    refresh: None,
                    announcement: None,
                    reach_test: self.new_reach_test(now),
                }
            }
        };
        let is_addition = !sending.schedule.has_refreshed_addresses();
        let due = sending.schedule.take_due_actions(now, sending.announcement.is_some());
        if due.refresh_addresses && (is_addition || sending.refresh.is_none()) {
            sending.refresh = Some(Refresh { rest: Burst::starting(now), is_addition });
        }
        self.continue_refresh(&mut sending, pacing, context);
        if due.send_advert {
            self.routers.last_advert_at = Some(now);
            context.emit(GroupEffect::Advertise(self.advert(), AdvertKind::Holder));
        }
        if due.send_announcement {
            if self.foreign_master(now).is_none() {
                self.strangers.record_served(Vec::from_iter(self.served_addresses()));
            }
            sending.announcement = Some(Burst::starting(now));
        }
        self.continue_announcement(&mut sending, pacing, context);
        if let Some(test) = sending.reach_test.as_mut().filter(|test| test.next_probe_at <= now) {
            *test = ReachTest {
                next_probe_at: now.after(REACH_PROBE_INTERVAL),
                probes_sent: test.probes_sent.saturating_add(1),
            };
            context.emit(GroupEffect::ProbeArbiters);
        }
        self.claim = Claim::Serving(sending);
    }
}
