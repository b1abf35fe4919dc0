//! Leaves individual addresses of a group to other hosts that use them, and reclaims them when they are free.
//!
//! Another program on this machine, such as a keepalived that lvsmesh is about to replace, neither answers the agent's
//! probes nor reaches it with adverts. It is detected by the VIP on the interface (ADR 0007).

use std::net::IpAddr;
use std::time::Duration;

use super::Group;
use crate::time::Mono;
use crate::vip_engine::context::Context;
use crate::vip_engine::effect::{Event, GroupEffect};
use crate::vip_engine::input::AddressClaim;
use crate::vip_engine::settings::NodeSettings;
use crate::vrrp::address_conflicts::AddressConflicts;
use crate::vrrp::foreign_master_coexistence::{Input, State};

const CONFLICT_PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// What is known about other users of the group's addresses.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    pub(super) conflicts: AddressConflicts,
    next_conflict_probe_at: Mono,
    /// The most recent claim by another host that affected the whole group.
    pub(super) last_claim: Option<AddressClaim>,
    /// A VIP that another program on this machine has on the group's interface.
    pub(super) local_conflict: Option<IpAddr>,
}

impl Group {
    /// Whether `address`, one of the group's, is not left to another host.
    pub(super) fn may_use(&self, address: IpAddr) -> bool {
        !self.addresses.conflicts.contains(address)
    }

    /// Returns the addresses that this node serves while it has claimed the group.
    pub fn served_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.vip.addresses.iter().copied().filter(|address| self.may_use(*address))
    }

    /// Whether ARP and NDP requests for `address`, one of the group's, are to be answered. Each reply also needs
    /// permission to emit.
    #[must_use]
    pub fn answers_for(&self, address: IpAddr) -> bool {
        self.is_claimed() && self.may_use(address)
    }

    /// Returns an address that is left to another host.
    #[must_use]
    pub fn conflicting_address(&self) -> Option<IpAddr> {
        self.addresses.conflicts.suspects().find(|address| !self.may_use(*address))
    }

    pub(in crate::vip_engine) fn update_local_conflict(&mut self, settings: &NodeSettings) {
        self.addresses.local_conflict = self
            .vip
            .addresses
            .iter()
            .copied()
            .find(|address| settings.is_used_locally(&self.vip, *address));
    }

    /// Whether something that no probe can reveal rules out a new claim.
    pub(super) fn is_claim_vetoed(&self) -> bool {
        self.addresses.local_conflict.is_some() && !self.is_claimed()
    }

    pub(super) fn receive_address_claim(&mut self, claim: AddressClaim, context: &mut Context<'_>) {
        if !self.vip.probe {
            return;
        }
        if !self.fallback.is_testing(context.now) {
            context.report(Event::AddressClaimed);
        }
        if !self.record_address_claim(claim.address, context) {
            return;
        }
        self.addresses.last_claim = Some(claim);
        self.give_up_if_unverified(context);
        if self.step_coexist(Input::Sighted, context) {
            context.report(Event::AddressDefended(claim));
        }
        self.pass_claim_to_fallback(context);
    }

    /// Records that another host claims `address`. Returns whether the claim affects the whole group.
    fn record_address_claim(&mut self, address: IpAddr, context: &mut Context<'_>) -> bool {
        let is_known_conflict = self.addresses.conflicts.contains(address);
        // A holder with a lease defends the addresses that it already serves.
        let defends = self.coexist.state() == State::Active && !is_known_conflict;
        let advertised = self.vip.advertised();
        if defends
            || !advertised.contains(&address)
            || self.addresses.conflicts.record_claim(address, advertised)
        {
            return true;
        }
        if !is_known_conflict && self.is_claimed() {
            context.emit(GroupEffect::RemoveAddress(address));
        }
        false
    }

    pub(super) fn address_probe_deadline(&self) -> Option<Mono> {
        (self.is_claimed() && self.addresses.conflicts.suspects().next().is_some())
            .then_some(self.addresses.next_conflict_probe_at)
    }

    /// Probes the addresses that another host has claimed, and serves those that are free again.
    pub(super) fn probe_doubtful_addresses(&mut self, context: &mut Context<'_>) {
        let now = context.now;
        if self.address_probe_deadline().is_none_or(|deadline| now < deadline) {
            return;
        }
        self.addresses.next_conflict_probe_at = now.after(CONFLICT_PROBE_INTERVAL);
        if self.addresses.conflicts.record_probe_round() {
            self.reassert(now);
        }
        self.addresses
            .conflicts
            .suspects()
            .for_each(|address| context.emit(GroupEffect::Probe(address)));
    }
}
