//! Work with one effect for each of a group's addresses, which may take several steps: adding or renewing them, and
//! announcing them.

use std::net::IpAddr;
use std::ops::Range;

use super::Group;
use super::claim::{Claim, Sending};
use crate::time::Mono;
use crate::vip_engine::context::Context;
use crate::vip_engine::effect::GroupEffect;
use crate::vip_engine::pacing::Pacing;

/// The rest of a burst with one effect for each address.
#[derive(Clone, Copy, Debug)]
pub(super) struct Burst {
    pub(super) next_address_index: usize,
    pub(super) due_at: Mono,
}

impl Burst {
    pub(super) const fn starting(now: Mono) -> Self {
        Self { next_address_index: 0, due_at: now }
    }
}

/// The rest of a burst that puts the addresses on the interface.
#[derive(Clone, Copy, Debug)]
pub(super) struct Refresh {
    pub(super) rest: Burst,
    /// Whether the addresses may be missing. Otherwise only their lifetime is extended.
    pub(super) is_addition: bool,
}

impl Group {
    /// Emits as much of the refresh as fits into this step.
    pub(super) fn continue_refresh(
        &self,
        sending: &mut Sending,
        pacing: &mut Pacing,
        context: &mut Context<'_>,
    ) {
        let Some(Refresh { rest, is_addition }) = sending.refresh else { return };
        let effect = if is_addition { GroupEffect::AddAddress } else { GroupEffect::RenewAddress };
        let mut next_address_index = rest.next_address_index;
        while let Some(&address) = self.vip.addresses.get(next_address_index)
            && pacing.take_address()
        {
            if self.may_use(address) {
                context.emit(effect(address));
            }
            next_address_index += 1;
        }
        // A claim stays partial until the next step, because the caller may still return the last addresses.
        let is_unfinished = next_address_index < self.vip.addresses.len() || self.is_partial;
        let rest = Burst { next_address_index, due_at: context.now };
        sending.refresh = is_unfinished.then_some(Refresh { rest, is_addition });
        if self.is_partial {
            sending.schedule.postpone_repeated_announcements(context.now);
        }
    }

    /// Ends a partial claim if the previous step has added its last address.
    pub(super) fn complete_claim(&mut self, sending: &mut Sending) {
        let address_count = self.vip.addresses.len();
        if sending.refresh.take_if(|it| it.rest.next_address_index >= address_count).is_some() {
            self.is_partial = false;
        }
    }

    /// Emits as much of the announcement as fits into this step. An address is announced only after it was added.
    pub(super) fn continue_announcement(
        &self,
        sending: &mut Sending,
        pacing: &mut Pacing,
        context: &mut Context<'_>,
    ) {
        let Some(rest) = sending.announcement.filter(|it| it.due_at <= context.now) else { return };
        let address_count = self.vip.addresses.len();
        let addition = sending.refresh.filter(|it| it.is_addition);
        let added_count = addition.map_or(address_count, |it| it.rest.next_address_index);
        let end = added_count.max(rest.next_address_index);
        let announce = |address| self.may_use(address).then_some(GroupEffect::Announce(address));
        let unsent = self.send_paced(rest.next_address_index..end, announce, pacing, context);
        let not_added = Burst { next_address_index: end, due_at: context.now };
        sending.announcement = unsent.or((end < address_count).then_some(not_added));
    }

    /// Emits the `packet` of each address in `indexes`, as fast as `garp.interval` and the step allow. Returns what
    /// remains of them.
    pub(super) fn send_paced(
        &self,
        indexes: Range<usize>,
        packet: impl Fn(IpAddr) -> Option<GroupEffect>,
        pacing: &mut Pacing,
        context: &mut Context<'_>,
    ) -> Option<Burst> {
        let ifindex = self.link?.ifindex;
        for next_address_index in indexes {
            let Some(effect) = packet(self.vip.addresses[next_address_index]) else { continue };
            match pacing.take_spaced_packet(context.now, ifindex, self.vip.garp.interval) {
                Ok(()) => context.emit(effect),
                Err(due_at) => return Some(Burst { next_address_index, due_at }),
            }
        }
        None
    }

    /// Makes a burst continue at an effect that the caller has not performed.
    pub(in crate::vip_engine) fn take_back(&mut self, effect: &GroupEffect, now: Mono) {
        let Claim::Serving(sending) = &mut self.claim else { return };
        let rewind = |rest: Option<Burst>, address: IpAddr| {
            let index = self.vip.addresses.iter().position(|it| *it == address)?;
            let next_address_index = rest.map_or(index, |it| it.next_address_index.min(index));
            Some(Burst { next_address_index, due_at: now })
        };
        if let GroupEffect::Announce(address) = *effect {
            sending.announcement = rewind(sending.announcement, address);
        } else if let GroupEffect::AddAddress(address) | GroupEffect::RenewAddress(address) =
            *effect
        {
            let is_addition = matches!(effect, GroupEffect::AddAddress(_));
            let rest = rewind(sending.refresh.map(|it| it.rest), address);
            sending.refresh = rest.map(|rest| Refresh { rest, is_addition });
        }
    }
}
