//! Logs and counts the events of a group.

use lvsmesh_core::packet::arp::DisplayMac;
use lvsmesh_core::vip_engine::{AddressClaim, AdvertFault, Event};

use super::{GroupContext, VipGroup};
use crate::lease::advert_mismatch::Reason;
use crate::lease::format_addresses;

impl VipGroup {
    pub(super) fn report(&mut self, event: Event, context: &GroupContext<'_>) {
        let (vip, counters) = (&self.vip.name, context.counters);
        let addresses = || format_addresses(&self.vip);
        let set = &self.vip.failover_set;
        match event {
            // A named set never has a lease, and the counters describe the default set.
            Event::HeldWithoutLease { priority, is_takeover } if !set.is_default() => {
                let action = if is_takeover { "claiming" } else { "keeping" };
                tracing::info!(%set, %vip, priority, addresses = addresses(), "{action} the VIPs");
            }
            Event::ReleasedWithoutLease { reason } if !set.is_default() => {
                tracing::info!(%set, %vip, addresses = addresses(), reason, "released the VIPs");
            }
            Event::HeldWithoutLease { priority, is_takeover } => {
                let reason = match is_takeover {
                    true => "no other director serves them",
                    false => "this director already had them, and no_quorum allows that",
                };
                tracing::warn!(%vip, priority, addresses = addresses(), reason, "holding the VIPs without a quorum");
                if is_takeover {
                    counters.takeovers.add();
                }
            }
            Event::ReleasedWithoutLease { reason } => {
                tracing::warn!(
                    %vip,
                    addresses = addresses(),
                    reason,
                    "released the VIPs that were held without a quorum"
                );
            }
            Event::WokeLate => {
                tracing::warn!(%vip, "woke late; probing whether another node has taken over the VIPs");
            }
            Event::BlockedByForeignMaster(state) => {
                let state = state.name();
                tracing::warn!(
                    %vip,
                    state,
                    addresses = addresses(),
                    "an external VRRP master is active; keeping the lease but not claiming the VIPs"
                );
            }
            Event::YieldedToForeignMaster => {
                tracing::warn!(
                    %vip,
                    addresses = addresses(),
                    "yielding to an external VRRP master until it stops sending adverts"
                );
            }
            Event::Preempted => {
                tracing::warn!(%vip, addresses = addresses(), "preempted by a healthier director");
            }
            Event::HandedBack => {
                tracing::warn!(
                    %vip,
                    addresses = addresses(),
                    "releasing the VIPs so that an external VRRP backup can take over"
                );
            }
            Event::PriorityChanged(priority) => {
                tracing::info!(%vip, priority, "changing the VRRP priority");
            }
            Event::ForeignAdvert { source, priority } => {
                counters.foreign_adverts.add();
                if self.logged_foreign_masters.insert(source) {
                    tracing::warn!(%vip, %source, priority, "received a VRRP advert from outside the fleet");
                }
            }
            Event::InvalidAdvert { source, fault, description: text } => {
                let reason = match fault {
                    AdvertFault::Malformed => Reason::Malformed,
                    AdvertFault::Ttl => Reason::Ttl,
                    AdvertFault::Mismatch(mismatch) => mismatch.into(),
                };
                counters.odd_adverts(reason).add();
                if self.advert_mismatches.record(context.clock.now(), source, reason, &text) {
                    tracing::warn!(%vip, %source, reason = reason.name(), text, "received an invalid VRRP advert");
                }
            }
            Event::AddressClaimed => counters.sightings.add(),
            Event::AddressDefended(AddressClaim { address, mac, .. }) => {
                tracing::warn!(%vip, %address, mac = %DisplayMac(mac), "another machine announced a VIP; announcing it again");
            }
        }
    }
}
