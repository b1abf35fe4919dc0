//! The client networks and the directors' kernels. Performs the VIP engine's effects, and delivers its packets.

use std::net::{IpAddr, Ipv4Addr};

use lvsmesh_core::model::{Attach, Checksum, NodeId, Vip};
use lvsmesh_core::time::Mono;
use lvsmesh_core::vip_engine::internal::{
    AddressClaim, AdvertKind, Engine, GroupEffect, GroupId, Input, Link, Packet, ReceivedAdvert,
};
use lvsmesh_core::vrrp::packet::Received;
use lvsmesh_core::vrrp::{Advert, GROUP, TTL};

use super::World;
use super::sets::network_of;
use crate::fleet;
use crate::site::{Accident, NETWORK_COUNT};

/// The kernel state of one VIP group on a director.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Interface {
    has_vip: bool,
    /// The deadline of the egress filter, after which the kernel's ARP replies are dropped.
    filter_open_until: Mono,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transition {
    Claimed,
    Released,
}

/// Returns a VIP group, as a member of the default failover set.
pub(super) fn vip_group(group: usize) -> Vip {
    let (network, index) = (network_of(group), u8::try_from(group / NETWORK_COUNT).unwrap());
    let address = Ipv4Addr::new(10, 1, u8::try_from(network).unwrap(), 100 + index);
    Vip {
        attach: Attach::Address,
        ..Vip::new(&group.to_string(), &format!("eth{network}"), 51 + index, vec![address.into()])
    }
}

impl World {
    pub(super) fn local_time(&self, node: usize) -> Mono {
        self.machines[node].clock.local_time(self.now)
    }

    pub(super) fn engine(&self, node: usize) -> &Engine {
        &self.machines[node].agent.as_ref().expect("it runs").engine
    }

    /// Configures the engine of an agent that has just started.
    pub(super) fn configure_groups(&mut self, node: usize) {
        let site = self.liveness_state().site.clone();
        let other_directors =
            (0..site.directors).filter(|it| *it != node).map(|it| NodeId(it as u64 + 1)).collect();
        let rank = u8::try_from(node).unwrap();
        self.queue_engine_input(
            node,
            Input::MemberAddresses((0..site.voters).map(fleet::node_address).collect()),
        );
        self.queue_engine_input(
            node,
            Input::NoQuorumPolicy { policy: site.policy, rank, other_directors },
        );
        self.configure_named_sets(node);
        for group in self.groups().filter(|_| node < site.directors) {
            let link = Link {
                ifindex: u32::try_from(network_of(group)).unwrap(),
                advert_source: fleet::node_address(node),
                is_numbered: true,
                has_arbiters: true,
            };
            let vip = self.named_sets.as_ref().map_or_else(
                || vip_group(group),
                |sets| sets.state().document().vips[group].clone(),
            );
            let (id, vip) = (GroupId(group), Box::new(vip));
            self.queue_engine_input(node, Input::SetGroup { id, vip, link: Some(link) });
        }
    }

    /// Whether the node's kernel answers for the group's VIP.
    pub(super) fn claims_group(&self, node: usize, group: usize) -> bool {
        let tasks = self.liveness_state().agents[node]
            .as_ref()
            .filter(|_| self.machines[node].agent.is_some());
        let interface = tasks.map(|tasks| tasks.interfaces[group]).unwrap_or_default();
        interface.has_vip && self.local_time(node) < interface.filter_open_until
    }

    /// Whether a client with an ARP cache is served on every network. The egress filter does not affect it.
    pub(super) fn are_cached_clients_served(&self) -> bool {
        let state = self.liveness_state();
        state.cached_holders.iter().enumerate().all(|(network, cached)| {
            cached.is_some_and(|node| {
                state.site.reaches_clients(node, network)
                    && state.agents[node]
                        .as_ref()
                        .is_some_and(|tasks| tasks.interfaces[network].has_vip)
            })
        })
    }

    /// Moves the egress filter's deadlines to the end of the permission to emit.
    pub(super) fn extend_filter_deadlines(&mut self, node: usize) {
        for group in self.groups() {
            if let Some(until) =
                self.engine(node).may_emit_until(GroupId(group), self.local_time(node))
            {
                self.tasks_mut(node).interfaces[group].filter_open_until = until;
            }
        }
    }

    pub(super) fn handle_group_effect(&mut self, node: usize, group: usize, effect: GroupEffect) {
        let now = self.local_time(node);
        let may_emit = self.engine(node).may_emit_until(GroupId(group), now).is_some();
        if matches!(effect, GroupEffect::Claim | GroupEffect::Release | GroupEffect::Report(_)) {
            self.trace_event(node, || format!("group {group}: {effect:?}"));
        }
        self.named_sets.iter_mut().for_each(|sets| sets.record_effect(node, group, &effect));
        let is_in_default_set = group < NETWORK_COUNT;
        match effect {
            GroupEffect::Claim
            | GroupEffect::UpdateFence
            | GroupEffect::UpdateAdvertDestinations
            | GroupEffect::Report(_) => {}
            GroupEffect::Mute => {
                self.tasks_mut(node).interfaces[group].filter_open_until = Mono(0);
            }
            GroupEffect::AddAddress(_) | GroupEffect::RenewAddress(_) => {
                if may_emit
                    && !std::mem::replace(&mut self.tasks_mut(node).interfaces[group].has_vip, true)
                    && is_in_default_set
                {
                    self.liveness_state_mut().transitions.push((node, Transition::Claimed));
                }
            }
            GroupEffect::Release | GroupEffect::RemoveAddress(_) => {
                self.tasks_mut(node).interfaces[group] = Interface::default();
                if is_in_default_set {
                    self.liveness_state_mut().transitions.push((node, Transition::Released));
                }
            }
            GroupEffect::Announce(address) => {
                if may_emit
                    && is_in_default_set
                    && self.liveness_state().site.can_send(node, network_of(group))
                {
                    self.liveness_state_mut().cached_holders[group] = Some(node);
                }
                for other in
                    self.directors_receiving_from(node, group).into_iter().filter(|_| may_emit)
                {
                    self.deliver_address_claim((node, other), group, address);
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
                for other in self.directors_receiving_from(node, group) {
                    if self.claims_group(other, group)
                        && self.directors_receiving_from(other, group).contains(&node)
                    {
                        self.deliver_address_claim((other, node), group, address);
                    }
                }
            }
            GroupEffect::ProbeArbiters => {
                if self.liveness_state().site.reaches_gateway(node, network_of(group)) {
                    self.queue_engine_input(
                        node,
                        Input::Packet(GroupId(group), Packet::FromArbiter),
                    );
                }
            }
        }
    }

    fn directors_receiving_from(&self, node: usize, group: usize) -> Vec<usize> {
        let site = &self.liveness_state().site;
        (0..site.directors)
            .filter(|it| {
                *it != node
                    && site.can_send(node, network_of(group))
                    && site.can_receive(*it, network_of(group))
            })
            .collect()
    }

    fn deliver_address_claim(&mut self, (from, to): (usize, usize), group: usize, address: IpAddr) {
        let claim = AddressClaim { address, mac: [2, 0, 0, 0, 0, u8::try_from(from).unwrap()] };
        self.queue_engine_input(to, Input::Packet(GroupId(group), Packet::AddressClaim(claim)));
    }

    fn send_advert(&mut self, sender: usize, group: usize, advert: &Advert) {
        let packet = Packet::Advert(ReceivedAdvert {
            source: fleet::node_address(sender),
            destination: GROUP.into(),
            ttl: TTL,
            marked: true,
            decoded: Ok(Received {
                advert: advert.clone(),
                checksum: Checksum::Plain,
                hmac: false,
            }),
        });
        for node in self.directors_receiving_from(sender, group) {
            if !self.liveness_state().site.has_accident(Accident::AdvertsBlocked { node }) {
                self.queue_engine_input(node, Input::Packet(GroupId(group), packet.clone()));
            }
        }
    }
}
