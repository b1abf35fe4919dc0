//! Makes an advert that fails authentication count only if another host has the addresses (ADR 0007).
//!
//! keepalived ignores such an advert. Its sender ignores the fleet's adverts in turn, and so may be a second master. A
//! probe tells the two cases apart.

use std::net::IpAddr;
use std::time::Duration;

use super::adverts::ForeignAdvert;
use super::{Group, GroupState};
use crate::failover::SenderId;
use crate::time::Mono;
use crate::vip_engine::context::Context;
use crate::vip_engine::effect::GroupEffect;
use crate::vip_engine::input::{AddressClaim, ReceivedAdvert};
use crate::vip_engine::settings::NodeSettings;
use crate::vrrp::packet::Received;
use crate::vrrp::{Advert, PRIORITY_GOODBYE};

/// Minimum time between two probes, so that a flood of adverts causes no flood of ARP.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Time by which an advert and an answer may differ, in either order. It allows for one lost probe.
const MATCH_WINDOW: Duration = Duration::from_secs(1);
/// Time by which a new master's announcement may be read before the advert that it has sent first.
const REORDERING_WINDOW: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub(super) struct Unauthenticated {
    /// The latest advert that does not count yet, and when it arrived.
    pending: Option<(ForeignAdvert, Mono)>,
    /// When the current series of such adverts began.
    first_at: Mono,
    last_at: Option<Mono>,
    next_probe_at: Mono,
    /// The latest claim that no advert had preceded, and when it arrived.
    early_claim: Option<(AddressClaim, Mono)>,
    /// Until when such adverts count, because another host has answered.
    confirmed_until: Mono,
}

impl Group {
    /// Whether the advert counts only if another host answers for the addresses.
    pub(super) fn needs_confirmation(
        &self,
        packet: &ReceivedAdvert,
        received: &Received,
        settings: &NodeSettings,
    ) -> bool {
        let fails_authentication = received.hmac || received.advert.auth != self.vip.vrrp.auth;
        // Members differ while they apply a new password.
        let is_from_member = packet.marked
            && (self.is_learned_source(packet.source)
                || settings.peers.is_in_use(SenderId::of_source(packet.source)));
        fails_authentication && !is_from_member && self.has_fleet_certainly_served()
    }

    /// Probes for the sender of `advert`, and counts the advert if another host has just claimed an address.
    pub(super) fn receive_unauthenticated_advert(
        &mut self,
        advert: &Advert,
        foreign: ForeignAdvert,
        context: &mut Context<'_>,
    ) {
        let now = context.now;
        if advert.priority == PRIORITY_GOODBYE {
            // A master that leaves answers no probe.
            if self.foreign_master(now).is_some_and(|it| it.source == foreign.master.source) {
                self.count_foreign_advert(foreign, context);
            }
            return;
        }
        let Some(address) = self.address_to_confirm(advert) else { return };
        let is_new_series =
            self.unauthenticated.last_at.is_none_or(|at| !self.is_advert_recent(now, at));
        if is_new_series {
            self.unauthenticated.first_at = now;
        }
        self.unauthenticated.last_at = Some(now);
        if now < self.unauthenticated.confirmed_until {
            self.count_foreign_advert(foreign, context);
        } else {
            self.unauthenticated.pending = Some((foreign, now));
        }
        // The holder would otherwise defend the address until the probe is answered, and leave the clients' caches
        // pointing to itself.
        if let Some((claim, at)) = self.unauthenticated.early_claim.take()
            && now.since(at) < REORDERING_WINDOW
        {
            self.confirm_unauthenticated_advert(claim, context);
        }
        if now >= self.unauthenticated.next_probe_at {
            self.unauthenticated.next_probe_at = now.after(PROBE_INTERVAL);
            self.probe_for_sender(address, context);
        }
    }

    /// Returns the address to probe: preferably one that the advert lists. `None` if no probe can find its sender.
    fn address_to_confirm(&self, advert: &Advert) -> Option<IpAddr> {
        // The sender's answers from the same virtual MAC could not be told from the holder's own.
        if self.vip.virtual_mac().is_some() {
            return None;
        }
        let probed = self.vip.probed();
        probed.iter().find(|it| advert.addresses.contains(it)).or(probed.first()).copied()
    }

    /// Sends a probe whose replies from the holder and from strangers are no conflicts.
    fn probe_for_sender(&mut self, address: IpAddr, context: &mut Context<'_>) {
        if self.is_serving() {
            self.survey.record_probe(address, context.now);
        } else if self.state() == GroupState::Standby {
            self.learning.expect_replies(context.now);
        }
        context.emit(GroupEffect::Probe(address));
    }

    /// Counts the pending advert, if `claim` may come from its sender.
    pub(super) fn confirm_unauthenticated_advert(
        &mut self,
        claim: AddressClaim,
        context: &mut Context<'_>,
    ) {
        let now = context.now;
        // A real server without `arp_announce` sends requests from the VIP, but does not answer for it.
        if claim.is_request {
            return;
        }
        if self.unauthenticated.last_at.is_none_or(|at| now.since(at) >= MATCH_WINDOW) {
            self.unauthenticated.early_claim = Some((claim, now));
            return;
        }
        if !self.may_come_from_sender(claim, context) {
            return;
        }
        self.unauthenticated.confirmed_until = now.after(MATCH_WINDOW);
        self.strangers.record_master_mac(claim.mac);
        let pending = self.unauthenticated.pending.take();
        if let Some((foreign, _)) = pending.filter(|(_, at)| now.since(*at) < MATCH_WINDOW) {
            self.count_foreign_advert(foreign, context);
        }
    }

    /// Whether the claim is neither the holder's, nor that of a stranger that was known before these adverts.
    fn may_come_from_sender(&self, claim: AddressClaim, context: &Context<'_>) -> bool {
        let (now, settings) = (context.now, context.settings);
        let recent_holder =
            self.routers.last_sign.filter(|sign| self.is_advert_recent(now, sign.seen_at));
        let is_holders =
            settings.peers.owner(SenderId::of_mac(claim.mac)).is_some_and(|director| {
                recent_holder.map_or(self.hears_member(now), |sign| sign.holder == director)
            });
        // A master's announcement may arrive a whole interval before its first advert does.
        let series_began_at = self.unauthenticated.first_at.before(self.vip.vrrp.advert_interval);
        !is_holders && !self.strangers.was_known_before(claim.mac, series_began_at, now)
    }
}
