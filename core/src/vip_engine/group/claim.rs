//! Claims and releases a group, and schedules the address refreshes, adverts and announcements of a claimed one.

use std::collections::BTreeMap;

use super::Group;
use crate::model::Attach;
use crate::time::Mono;
use crate::vip_engine::context::Context;
use crate::vip_engine::effect::{AdvertKind, GroupEffect};
use crate::vip_engine::schedule::Schedule;
use crate::vrrp::{Advert, PRIORITY_GOODBYE};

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
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Sending {
    schedule: Schedule,
    /// The rest of an announcement that `garp.interval` spreads out.
    announcement: Option<Announcement>,
}

#[derive(Clone, Copy, Debug)]
struct Announcement {
    next_address_index: usize,
    due_at: Mono,
}

impl Claim {
    pub(super) fn deadline(&self) -> Option<Mono> {
        match self {
            Self::Released | Self::Silent(Awaiting::LeasedClaim | Awaiting::Reclaim) => None,
            Self::Starting { since, .. } | Self::Silent(Awaiting::Poll { since }) => Some(*since),
            Self::Serving(Sending { schedule, announcement: None }) => {
                Some(schedule.deadline(false))
            }
            Self::Serving(Sending { schedule, announcement: Some(rest) }) => {
                Some(schedule.deadline(true).min(rest.due_at))
            }
        }
    }

    /// Whether the first announcements have yet to be sent.
    pub(super) fn is_announcing(&self) -> bool {
        match self {
            Self::Released | Self::Silent(_) => false,
            Self::Starting { .. } => true,
            Self::Serving(sending) => {
                sending.announcement.is_some()
                    || sending.schedule.next_burst_announcement_at().is_some()
            }
        }
    }
}

impl Group {
    /// Starts to serve, or registers and announces a claimed group again.
    pub(super) fn serve(&mut self, now: Mono) {
        if self.link.is_some() {
            self.claim = Claim::Starting { since: now, is_renewal: self.is_claimed() };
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
        if let Claim::Serving(sending) = &mut self.claim {
            sending.schedule.restart(now);
        }
    }

    /// Makes an advert due now, without announcements. Returns whether the group is served.
    pub(super) fn advertise_now(&mut self, now: Mono) -> bool {
        let Claim::Serving(sending) = &mut self.claim else { return false };
        sending.schedule.advertise_now(now);
        true
    }

    /// Returns the group's advert, with the priority that applies to its state.
    #[must_use]
    pub fn advert(&self) -> Advert {
        Advert { priority: self.advert_priority(), ..Advert::from_vip(&self.vip) }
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
    pub(super) fn send_due(
        &mut self,
        last_announced_at: &mut BTreeMap<u32, Mono>,
        context: &mut Context<'_>,
    ) {
        let now = context.now;
        if self.fallback.is_master() && !self.fallback.may_emit(now) {
            // The actions stay due until the next step, before which the caller reads from the segment.
            return;
        }
        let mut sending = match self.claim {
            Claim::Released | Claim::Silent(_) => return,
            Claim::Serving(sending) => sending,
            Claim::Starting { .. } => {
                context.emit(GroupEffect::Claim);
                let needs_refresh = self.vip.attach != Attach::Responder;
                let schedule =
                    Schedule::new(now, self.vip.vrrp.advert_interval, self.vip.garp, needs_refresh);
                Sending { schedule, announcement: None }
            }
        };
        let due = sending.schedule.take_due_actions(now, sending.announcement.is_some());
        if due.refresh_addresses {
            self.served_addresses()
                .for_each(|address| context.emit(GroupEffect::AddAddress(address)));
        }
        if due.send_advert {
            self.routers.last_advert_at = now;
            context.emit(GroupEffect::Advertise(self.advert(), AdvertKind::Holder));
        }
        if due.send_announcement {
            sending.announcement = Some(Announcement { next_address_index: 0, due_at: now });
        }
        if let Some(rest) = sending.announcement.filter(|rest| rest.due_at <= now) {
            sending.announcement =
                self.announce(rest.next_address_index, last_announced_at, context);
        }
        self.claim = Claim::Serving(sending);
    }

    /// Announces the addresses from `first_index` on, as fast as `garp.interval` allows. Returns what remains.
    fn announce(
        &self,
        first_index: usize,
        last_announced_at: &mut BTreeMap<u32, Mono>,
        context: &mut Context<'_>,
    ) -> Option<Announcement> {
        let (ifindex, now) = (self.link?.ifindex, context.now);
        let remaining = self.vip.addresses.iter().enumerate().skip(first_index);
        for (next_address_index, address) in
            remaining.filter(|(_, address)| self.may_use(**address))
        {
            let due_at = last_announced_at
                .get(&ifindex)
                .map_or(now, |last| last.after(self.vip.garp.interval));
            if due_at > now {
                return Some(Announcement { next_address_index, due_at });
            }
            context.emit(GroupEffect::Announce(*address));
            last_announced_at.insert(ifindex, now);
        }
        None
    }
}
