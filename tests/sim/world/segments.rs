//! The client networks. Performs the VIP engine's effects, delivers its packets, and checks who would answer.

use std::net::IpAddr;

use lvsmesh_core::model::{Attach, Checksum, Vip};
use lvsmesh_core::packet::arp::Mac;
use lvsmesh_core::time::Mono;
use lvsmesh_core::vip_engine::{
    AddressClaim, AdvertKind, Engine, GroupEffect, GroupId, GroupState, Input, Packet,
    ReceivedAdvert,
};
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use lvsmesh_core::vrrp::packet::Received;
use lvsmesh_core::vrrp::{Advert, GROUP, TTL};
use lvsmesh_tests::split_brain::MARKER;

use super::groups::possible_addresses;
use super::hosts::{HOST_MAC, Host};
use super::sets::network_of;
use super::slow_kernel::SlowKernel;
use super::{MS, Time, Violation, World};
use crate::fleet;
use crate::site::{Accident, NETWORK_COUNT};

/// Time after a segment's repair within which the second holder of a named set must give way.
const MERGE_TIMEOUT: Time = 4_000 * MS;

/// The VIP groups of a run, and what is on their networks besides the directors.
#[derive(Default)]
pub(super) struct Segments {
    /// The groups in the newest document. The first [`NETWORK_COUNT`] are the default set's.
    pub(super) vips: Vec<Vip>,
    /// The number of directors, which have the lowest node indices.
    pub(super) directors: usize,
    pub(super) policy: Policy,
    /// Whether each node follows the policy of its own replicated state instead.
    pub(super) follows_state: bool,
    pub(super) has_gateway: bool,
    pub(super) host: Option<Host>,
    pub(super) host_generation: u64,
    /// A proxy that puts its own MAC address into the directors' ARP packets.
    pub(super) arp_proxy: Option<Mac>,
    /// Whether the default set must have one holder even without `strict`.
    pub(super) expects_one_holder: bool,
    /// Set if the kernels are so slow that claims and releases are cut short.
    pub(super) slow_kernel: Option<SlowKernel>,
    /// For each network: from when on it counts as whole.
    pub(super) whole_from: [Time; NETWORK_COUNT],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transition {
    Claimed,
    Released,
}

pub(super) fn advert_packet(source: IpAddr, marked: bool, advert: &Advert) -> Packet {
    let decoded = Ok(Received { advert: advert.clone(), checksum: Checksum::Plain, hmac: false });
    Packet::Advert(ReceivedAdvert { source, destination: GROUP.into(), ttl: TTL, marked, decoded })
}

impl World {
    pub(super) fn local_time(&self, node: usize) -> Mono {
        self.machines[node].clock.local_time(self.now)
    }

    pub(super) fn engine(&self, node: usize) -> &Engine {
        &self.machines[node].agent.as_ref().expect("it runs").engine
    }

    /// Whether the node would answer a request for `address`: its kernel for an agent's address, or its responder.
    pub(super) fn answers_for(&self, node: usize, group: usize, address: IpAddr) -> bool {
        let (machine, local, id) = (&self.machines[node], self.local_time(node), GroupId(group));
        let responds = |engine: &Engine| {
            engine.group(id).is_some_and(|it| {
                let is_served = it.vip().attach == Attach::Responder
                    && it.vip().addresses.contains(&address)
                    && it.answers_for(address);
                // A request wakes the thread, and its poll renews the permission of a holder without a lease. After a
                // stall, that step decides first whether a named set is still held.
                let is_undecided = || {
                    group >= NETWORK_COUNT
                        && local.since(engine.deadline()) > engine.lease().span().promise
                };
                is_served
                    && (engine.may_emit_until(id, local).is_some()
                        || (it.state() == GroupState::HoldingWithoutLease && !is_undecided()))
            })
        };
        machine.kernel.answers_for(address, self.now, local)
            || machine
                .agent
                .as_ref()
                .is_some_and(|agent| !machine.paused && responds(&agent.engine))
    }

    /// Whether the node answers for the group's first address.
    pub(super) fn claims_group(&self, node: usize, group: usize) -> bool {
        self.answers_for(node, group, possible_addresses(group)[0])
    }

    pub(super) fn note_broken_segments(&mut self) {
        for network in 0..NETWORK_COUNT {
            let site = &self.liveness_state().site;
            let is_cut_off = |node| {
                !site.has_accident(Accident::Off { node }) && !site.reaches_clients(node, network)
            };
            if (0..site.directors).any(is_cut_off) {
                self.segments.whole_from[network] = self.now + MERGE_TIMEOUT;
            }
        }
    }

    /// Checks that no two directors would answer for one address: in the default set if the run requires that, and in a
    /// named set while its segment is whole.
    pub(super) fn check_single_answer(&self) -> Result<(), Violation> {
        let Segments { directors, policy, expects_one_holder, .. } = self.segments;
        let has_vips = |node: &usize| {
            let machine = &self.machines[*node];
            !machine.kernel.addresses.is_empty()
                || machine.agent.as_ref().is_some_and(|it| it.engine.is_holding())
        };
        let suspects = || (0..directors).filter(has_vips);
        if suspects().count() < 2 {
            return Ok(());
        }
        let is_checked = |group: &usize| match *group < NETWORK_COUNT {
            true => policy == Policy::Strict || expects_one_holder,
            false => self.now >= self.segments.whole_from[network_of(*group)],
        };
        for group in self.groups().filter(is_checked) {
            let further = self.segments.vips[group].addresses.iter().skip(3).copied();
            for address in possible_addresses(group).into_iter().chain(further) {
                let mut answering = suspects()
                    .filter(|node| self.answers_for(*node, group, address))
                    .map(|node| node + 1);
                if let Some((first, second)) = answering.next().zip(answering.next()) {
                    return Err(Violation(format!(
                        "{MARKER}: nodes {first} and {second} both answer for {address}"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Whether a client with an ARP cache is served on every network. The egress filter does not affect it.
    pub(super) fn are_cached_clients_served(&self) -> bool {
        let state = self.liveness_state();
        state.cached_holders.iter().enumerate().all(|(network, cached)| {
            cached.is_some_and(|node| {
                state.site.reaches_clients(node, network)
                    && self.machines[node]
                        .kernel
                        .get(possible_addresses(network)[0], self.now)
                        .is_some()
            })
        })
    }

    /// Moves the egress filter's deadlines to the end of the permission to emit.
    pub(super) fn extend_filter_deadlines(&mut self, node: usize) {
        let (local, machine) = (self.local_time(node), &mut self.machines[node]);
        let engine = &machine.agent.as_ref().expect("it runs").engine;
        for (group, deadline) in &mut machine.kernel.filter {
            *deadline = engine.may_emit_until(GroupId(*group), local).unwrap_or(*deadline);
        }
    }

    /// Does what the guard does once the agent is dead, apart from RELINQUISH, which `lease_exhaustive` covers.
    pub(super) fn run_guard(&mut self, node: usize) {
        let Some(agent) = &self.machines[node].agent else { return };
        let claimed = agent.engine.groups().enumerate().filter(|(_, group)| group.is_claimed());
        let goodbyes: Vec<_> = claimed.map(|(group, it)| (group, it.advert().goodbye())).collect();
        let kernel = &mut self.machines[node].kernel;
        kernel.remove_blocked(usize::MAX);
        for (group, _) in &goodbyes {
            kernel.remove_group(*group);
            kernel.filter.remove(group);
        }
        goodbyes.iter().for_each(|(group, advert)| self.send_advert(node, *group, advert));
    }

    pub(super) fn handle_group_effect(&mut self, node: usize, group: usize, effect: GroupEffect) {
        let now = self.local_time(node);
        let may_emit = self.engine(node).may_emit_until(GroupId(group), now).is_some();
        if matches!(effect, GroupEffect::Claim | GroupEffect::Release | GroupEffect::Report(_)) {
            self.trace_event(node, || format!("group {group}: {effect:?}"));
        }
        self.named_sets.iter_mut().for_each(|sets| sets.record_effect(node, group, &effect));
        let kernel = &mut self.machines[node].kernel;
        match effect {
            GroupEffect::UpdateFence
            | GroupEffect::UpdateAdvertDestinations
            | GroupEffect::UpdateAdvertiser
            | GroupEffect::Report(_) => {}
            GroupEffect::Claim | GroupEffect::Mute if kernel.has_egress_filter => {
                let deadline = kernel.filter.entry(group).or_default();
                if effect == GroupEffect::Mute {
                    *deadline = Mono(0);
                }
            }
            GroupEffect::Claim => {}
            GroupEffect::Mute => kernel.remove_group(group),
            GroupEffect::AddAddress(address) | GroupEffect::RenewAddress(address) => {
                if may_emit && kernel.add(group, address, self.now) {
                    self.record_transition(node, group, Transition::Claimed);
                }
            }
            GroupEffect::RemoveAddress(address) => {
                kernel.addresses.remove(&address);
                self.record_transition(node, group, Transition::Released);
            }
            GroupEffect::Release => {
                if self.segments.slow_kernel.is_some() && kernel.has_egress_filter {
                    kernel.block_group(group);
                } else {
                    kernel.remove_group(group);
                }
                kernel.filter.remove(&group);
                self.record_transition(node, group, Transition::Released);
            }
            GroupEffect::Announce(address) => {
                if may_emit && self.can_send(node, group) {
                    self.announce(node, group, address);
                }
            }
            GroupEffect::Advertise(advert, kind) => {
                let is_permitted = match kind {
                    AdvertKind::Holder => may_emit,
                    AdvertKind::Contest => self.engine(node).leased_until(now).is_some(),
                    AdvertKind::Notice => true,
                };
                if is_permitted {
                    self.send_advert(node, group, &advert);
                }
            }
            GroupEffect::Probe(address) => {
                if self.can_send(node, group) {
                    self.probe(node, group, address);
                }
            }
            GroupEffect::ProbeArbiters => {
                let is_down = self
                    .has_accident(Accident::GatewayDown { network: network_of(group) })
                    || self.is_beyond_split(node, group);
                if self.segments.has_gateway && !is_down && self.can_send(node, group) {
                    self.deliver(node, group, Packet::FromArbiter);
                }
            }
        }
    }

    fn record_transition(&mut self, node: usize, group: usize, transition: Transition) {
        if let Some(state) = self.liveness_state.as_mut().filter(|_| group < NETWORK_COUNT) {
            state.transitions.push((node, transition));
        }
    }

    fn has_accident(&self, accident: Accident) -> bool {
        self.liveness_state.as_ref().is_some_and(|state| state.site.has_accident(accident))
    }

    fn can_send(&self, node: usize, group: usize) -> bool {
        let site = self.liveness_state.as_ref().map(|state| &state.site);
        site.map_or(self.machines[node].has_carrier, |site| site.can_send(node, network_of(group)))
    }

    fn can_receive(&self, node: usize, group: usize) -> bool {
        let site = self.liveness_state.as_ref().map(|state| &state.site);
        site.map_or(self.machines[node].has_carrier, |site| {
            site.can_receive(node, network_of(group))
        })
    }

    fn is_beyond_split(&self, node: usize, group: usize) -> bool {
        self.liveness_state
            .as_ref()
            .is_some_and(|it| it.site.is_beyond_split(node, network_of(group)))
    }

    /// Returns the other directors on the node's side of the group's network.
    fn other_directors(&self, node: usize, group: usize) -> Vec<usize> {
        let side = self.is_beyond_split(node, group);
        (0..self.segments.directors)
            .filter(|other| *other != node && self.is_beyond_split(*other, group) == side)
            .collect()
    }

    /// Passes a packet to a director's engine, unless it is lost on the way.
    pub(super) fn deliver(&mut self, node: usize, group: usize, packet: Packet) {
        let is_blocked = matches!(packet, Packet::Advert(_))
            && self.has_accident(Accident::AdvertsBlocked { node });
        if self.can_receive(node, group) && !is_blocked {
            self.queue_engine_input(node, Input::Packet(GroupId(group), packet));
        }
    }

    fn claim_from(&self, node: usize, group: usize, address: IpAddr) -> Packet {
        let mac = self
            .segments
            .arp_proxy
            .or(self.segments.vips[group].virtual_mac())
            .unwrap_or(self.machines[node].kernel.mac);
        Packet::AddressClaim(AddressClaim { address, mac, is_request: false })
    }

    fn announce(&mut self, node: usize, group: usize, address: IpAddr) {
        let updates_cache = group < NETWORK_COUNT && !self.is_beyond_split(node, group);
        if let Some(state) = self.liveness_state.as_mut().filter(|_| updates_cache) {
            state.cached_holders[group] = Some(node);
        }
        for other in self.other_directors(node, group) {
            self.deliver(other, group, self.claim_from(node, group, address));
        }
    }

    fn probe(&mut self, node: usize, group: usize, address: IpAddr) {
        for other in self.other_directors(node, group) {
            let answers = self.answers_for(other, group, address)
                || self.machines[other].kernel.permanent_addresses.contains(&address);
            if answers && self.can_receive(other, group) && self.can_send(other, group) {
                self.deliver(node, group, self.claim_from(other, group, address));
            }
        }
        if self.host_answers_for(address) {
            self.deliver(
                node,
                group,
                Packet::AddressClaim(AddressClaim { address, mac: HOST_MAC, is_request: false }),
            );
        }
    }

    fn send_advert(&mut self, sender: usize, group: usize, advert: &Advert) {
        if !self.can_send(sender, group) {
            return;
        }
        for node in self.other_directors(sender, group) {
            self.deliver(node, group, advert_packet(fleet::node_address(sender), true, advert));
        }
        if group == 0 {
            self.pass_advert_to_host(advert);
        }
    }
}
