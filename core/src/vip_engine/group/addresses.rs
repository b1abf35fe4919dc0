//! Leaves individual addresses of a group to other hosts that use them, and reclaims them when they are free.
//!
//! Another program on this machine, such as a keepalived that lvsmesh is about to replace, neither answers the agent's
//! probes nor reaches it with adverts. It is detected by the VIP on the interface (ADR 0007).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::Group;
use crate::failover::SenderId;
use crate::model::Vip;
use crate::packet::arp::Mac;
use crate::time::Mono;
use crate::vip_engine::context::Context;
use crate::vip_engine::effect::{Event, GroupEffect};
use crate::vip_engine::input::AddressClaim;
use crate::vip_engine::pacing::Pacing;
use crate::vip_engine::settings::NodeSettings;
use crate::vrrp::address_conflicts::AddressConflicts;
use crate::vrrp::foreign_master_coexistence::{Input, State};

const CONFLICT_PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// An added address is probed like a new group: this often, and at this interval.
const ADDED_ADDRESS_PROBES: (u8, Duration) = (3, Duration::from_millis(10));

/// What is known about other users of the group's addresses.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    pub(super) conflicts: AddressConflicts,
    next_conflict_probe_at: Mono,
    /// Addresses that this node has not found free yet: they were added to the group, or were in use on this machine.
    added: BTreeMap<IpAddr, AddedAddress>,
    /// The most recent claim by another host that affected the whole group.
    pub(super) last_claim: Option<AddressClaim>,
    /// Whether that claim is known not to be a director's.
    pub(super) is_last_claim_from_outside: bool,
    /// The VIPs that another program on this machine has on the group's interface.
    pub(super) local: Vec<IpAddr>,
    /// Whether that program may hold the whole group: it has all the VIPs, or is a VRRP daemon.
    is_local_master: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct AddedAddress {
    unanswered_probes: u8,
    next_probe_at: Mono,
    /// The host that has answered for the address.
    user: Option<Mac>,
}

impl Addresses {
    /// Inherits the addresses that `old` had not found free. If `includes_new`, those that `old_vip` lacks too.
    pub(super) fn inherit_added(
        &mut self,
        old: &Self,
        (old_vip, vip): (&Vip, &Vip),
        includes_new: bool,
    ) {
        let state = |address: &IpAddr| {
            let is_new = includes_new && vip.probe && !old_vip.addresses.contains(address);
            old.added
                .get(address)
                .copied()
                .or(is_new.then(AddedAddress::default))
                .map(|state| (*address, state))
        };
        self.added = vip.addresses.iter().filter_map(state).collect();
    }
}

impl Group {
    /// Whether `address`, one of the group's, is neither left to another host nor still being probed.
    pub(super) fn may_use(&self, address: IpAddr) -> bool {
        !self.addresses.conflicts.contains(address) && !self.addresses.added.contains_key(&address)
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

    /// Returns an address that is left to another host, with that host's MAC address if it is known.
    #[must_use]
    pub fn conflicting_address(&self) -> Option<(IpAddr, Option<Mac>)> {
        let Addresses { added, conflicts, .. } = &self.addresses;
        let declined = added
            .iter()
            .find(|(_, state)| state.user.is_some())
            .map(|(address, state)| (*address, state.user));
        declined.or_else(|| {
            conflicts
                .suspects()
                .find(|address| conflicts.contains(*address))
                .map(|address| (address, None))
        })
    }

    pub(super) fn update_local_conflict(&mut self, settings: &NodeSettings) {
        let mut local = self.vip.addresses.clone();
        local.retain(|address| settings.is_used_locally(&self.vip, *address));
        self.addresses.is_local_master = !local.is_empty()
            && (local.len() == self.vip.addresses.len() || settings.has_local_vrrp_daemon);
        self.addresses.local = local;
    }

    /// Leaves the addresses that are in use on this machine out of a new claim.
    pub(super) fn exclude_local_addresses(&mut self) {
        let Addresses { added, local, .. } = &mut self.addresses;
        added.extend(local.iter().map(|address| (*address, AddedAddress::default())));
    }

    /// Whether another program on this machine rules out a new claim of the whole group.
    #[must_use]
    pub const fn is_vetoed_locally(&self) -> bool {
        self.addresses.is_local_master && !self.is_claimed()
    }

    /// Whether something that no probe can reveal rules out a new claim.
    pub(super) fn is_claim_vetoed(&self) -> bool {
        self.is_vetoed_locally() || (self.is_virtual_mac_unavailable() && !self.is_claimed())
    }

    pub(super) fn count_added_addresses(&self) -> usize {
        self.addresses.added.len()
    }

    pub(super) fn receive_address_claim(&mut self, claim: AddressClaim, context: &mut Context<'_>) {
        // The kernel also answers on this machine's other interfaces on the segment.
        let is_echo =
            self.answers_for(claim.address) && context.settings.own_macs.contains(&claim.mac);
        if !self.vip.probe || is_echo {
            return;
        }
        self.confirm_unauthenticated_advert(claim, context);
        if !self.fallback.is_testing(context.now) && !self.awaits_learning_reply(context.now) {
            context.report(Event::AddressClaimed);
        }
        if self.dismiss_claim(claim, context) {
            return;
        }
        let is_claimed = self.is_claimed();
        if let Some(added) = self.addresses.added.get_mut(&claim.address).filter(|_| is_claimed) {
            let next_probe_at = context.now.after(CONFLICT_PROBE_INTERVAL);
            *added = AddedAddress { unanswered_probes: 0, next_probe_at, user: Some(claim.mac) };
            return;
        }
        if !self.record_address_claim(claim.address, context) {
            return;
        }
        self.addresses.last_claim = Some(claim);
        self.addresses.is_last_claim_from_outside =
            self.is_outside_fleet(claim.mac, context.settings);
        self.give_up_if_unverified(context);
        if self.step_coexist(Input::Sighted, context) {
            context.report(Event::AddressDefended(claim));
        }
        self.pass_claim_to_fallback(context);
        self.defer_to_unadvertised_master(claim, context);
    }

    fn is_outside_fleet(&self, mac: Mac, settings: &NodeSettings) -> bool {
        settings.peers.owner(SenderId::of_mac(mac)).is_none()
            && !settings.own_macs.contains(&mac)
            && self.vip.virtual_mac() != Some(mac)
            && settings.possible_holders(&self.vip).all(|node| settings.peers.is_known(node))
    }

    /// Returns the MAC address that keeps this node from claiming the group, if it is no director's, and if no router
    /// advertises the group.
    #[must_use]
    pub fn outside_occupant(&self, now: Mono) -> Option<Mac> {
        let is_occupied = self.coexist.is_occupied() && self.coexist.foreign(now).is_none();
        let claim = self.addresses.last_claim?;
        (is_occupied && self.addresses.is_last_claim_from_outside).then_some(claim.mac)
    }

    /// Records that another host claims `address`. Returns whether the claim affects the whole group.
    fn record_address_claim(&mut self, address: IpAddr, context: &mut Context<'_>) -> bool {
        let is_known_conflict = self.addresses.conflicts.contains(address);
        // A holder with a lease defends the addresses that it already serves.
        let defends = self.coexist.state() == State::Active && !is_known_conflict;
        let representatives = self.vip.representatives();
        if defends
            || !representatives.contains(&address)
            || self.addresses.conflicts.record_claim(address, representatives)
        {
            return true;
        }
        if !is_known_conflict && self.is_claimed() {
            context.emit(GroupEffect::RemoveAddress(address));
        }
        false
    }

    fn conflict_probe_deadline(&self) -> Option<Mono> {
        self.addresses.conflicts.suspects().next().map(|_| self.addresses.next_conflict_probe_at)
    }

    pub(super) fn address_probe_deadline(&self) -> Option<Mono> {
        let added = self.addresses.added.values().map(|state| state.next_probe_at);
        added.chain(self.conflict_probe_deadline()).min().filter(|_| self.is_claimed())
    }

    /// Probes the addresses that are not served, and serves those that are free.
    pub(super) fn probe_doubtful_addresses(
        &mut self,
        pacing: &mut Pacing,
        context: &mut Context<'_>,
    ) {
        if self.is_claimed() {
            self.probe_added_addresses(pacing, context);
            self.probe_conflicting_addresses(context);
        }
    }

    fn probe_added_addresses(&mut self, pacing: &mut Pacing, context: &mut Context<'_>) {
        let (now, count_before, (required_probes, first_interval)) =
            (context.now, self.addresses.added.len(), ADDED_ADDRESS_PROBES);
        self.addresses.added.retain(|address, state| {
            if now < state.next_probe_at {
                return true;
            }
            if context.settings.is_used_locally(&self.vip, *address) {
                (state.unanswered_probes, state.next_probe_at) =
                    (0, now.after(CONFLICT_PROBE_INTERVAL));
                return true;
            }
            let is_free = state.unanswered_probes >= required_probes;
            if !is_free && pacing.take_packet() {
                state.unanswered_probes += 1;
                state.next_probe_at = now.after(if state.user.is_some() {
                    CONFLICT_PROBE_INTERVAL
                } else {
                    first_interval
                });
                context.emit(GroupEffect::Probe(*address));
            }
            !is_free
        });
        if self.addresses.added.len() < count_before {
            self.reassert(now);
        }
    }

    fn probe_conflicting_addresses(&mut self, context: &mut Context<'_>) {
        let now = context.now;
        if self.conflict_probe_deadline().is_none_or(|deadline| now < deadline) {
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
