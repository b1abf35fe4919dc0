//! Sends a group's adverts, announcements, probes and ARP or NDP replies. The permission is checked immediately before
//! each packet that claims an address.

use std::net::IpAddr;

use lvsmesh_core::model::Peers;
use lvsmesh_core::vip_engine::{AdvertKind, GroupEffect};
use lvsmesh_core::vrrp::packet::frame;
use lvsmesh_core::vrrp::{Advert, PRIORITY_GOODBYE, group};
use lvsmesh_kernel::Errno;

use super::{GroupContext, Operation, VipGroup, Withheld};
use crate::crash_guard::Goodbye;
use crate::lease::advert_socket::AdvertSocket;
use crate::lease::arp_responder::Request;
use crate::lease::interface::{Interface, unicast_destinations};
use crate::lease::work_budget::Work;

impl VipGroup {
    /// Returns the destinations of the group's adverts. `None` is the multicast group.
    pub(super) fn advert_destinations(&self, context: &GroupContext<'_>) -> Vec<Option<IpAddr>> {
        let Ok(Interface { advert_link: Ok(link), .. }) = &self.interface else {
            return Vec::new();
        };
        let unicast = match &self.vip.vrrp.peers {
            Peers::Multicast if !self.is_diverted() => return vec![None],
            // Members receive IPv6 adverts only at their link-local addresses, which are not known.
            Peers::Multicast if self.vip.is_ipv6_only() => return Vec::new(),
            Peers::Multicast => unicast_destinations(link, context.directors, []),
            Peers::Unicast(peers) => {
                // Over IPv6, a director receives unicast adverts only at its source address.
                let listed = peers.iter().chain(&self.vip.vrrp.sources).copied();
                unicast_destinations(link, context.directors, listed)
            }
        };
        unicast.into_iter().map(Some).collect()
    }

    /// Whether multicast adverts are sent by unicast for now, because the VRID may be another router's.
    fn is_diverted(&self) -> bool {
        self.vip.vrrp.peers == Peers::Multicast && !self.may_multicast
    }

    /// Encodes an advert for one destination, because the VRRPv3 checksum covers the destination address.
    fn encode(&self, advert: &Advert, source: IpAddr, destination: Option<IpAddr>) -> Vec<u8> {
        advert.encode(source, destination.unwrap_or_else(|| group(source)), self.vip.vrrp.checksum)
    }

    /// Gives the guard the priority-0 adverts that it sends if the agent dies, if the group is claimed.
    pub(in crate::lease) fn register_priority_zero_adverts(&self, context: &GroupContext<'_>) {
        let Some(guard) = context.guard.filter(|_| self.is_claimed(context)) else { return };
        let Some(((ifindex, source), advert)) = self.advert_key().zip(self.holder_advert(context))
        else {
            return guard.unregister_priority_zero_adverts(&self.vip.name);
        };
        let advert = advert.goodbye();
        let goodbye = |to: Option<IpAddr>| Goodbye {
            group: self.vip.name.clone(),
            interface: self.vip.advert_interface().to_owned(),
            ifindex,
            source,
            to,
            advert: self.encode(&advert, source, to),
        };
        let goodbyes = self.advert_destinations(context).into_iter().map(goodbye).collect();
        guard.register_priority_zero_adverts(&self.vip.name, goodbyes);
    }

    pub(super) fn advertise(
        &mut self,
        advert: &Advert,
        kind: AdvertKind,
        context: &mut GroupContext<'_>,
    ) {
        let Some(key @ (_, source)) = self.advert_key() else { return };
        let (Some(segment), Some(AdvertSocket { socket, .. })) =
            (self.segment(context), context.advert_sockets.get(&key))
        else {
            return;
        };
        // Only a holder's adverts come from the virtual MAC, because others would draw traffic to this node.
        let virtual_mac = self.vip.virtual_mac().filter(|_| kind == AdvertKind::Holder);
        let mut outcome = Ok(());
        for destination in self.advert_destinations(context) {
            let message = self.encode(advert, source, destination);
            let whole_frame = virtual_mac
                .filter(|_| destination.is_none())
                .map(|mac| frame(mac, source, &message));
            let is_permitted = match kind {
                AdvertKind::Holder => self.may_emit(context),
                AdvertKind::Contest => self.has_valid_lease(context),
                AdvertKind::Notice => true,
            };
            if !is_permitted {
                return;
            }
            // An unreachable router must not keep the advert from the others.
            outcome = outcome.and(match whole_frame {
                Some(whole_frame) => segment.send_advert_frame(source, &whole_frame),
                None => socket.send(&message, destination),
            });
        }
        match outcome {
            Ok(()) if advert.priority == PRIORITY_GOODBYE => {}
            Ok(()) => {
                context.counters.adverts_sent.add();
                self.errors.remove(&Operation::Advertise);
                if self.vip.separate_advert_interface().is_none() {
                    // The interface works, and the next announcement may be far off.
                    self.errors.remove(&Operation::SendFrame);
                }
            }
            // A director may have no address on this network.
            Err(error) if kind == AdvertKind::Holder && !self.is_diverted() => {
                // The interface may have lost its address. The group is then released without a priority-0 advert,
                // which must happen before it answers a standby's probes, or the standby waits for the advert timeout.
                *context.is_interface_poll_due |= !self.errors.contains_key(&Operation::Advertise);
                let message = format!("sending an advert: {error}");
                self.record_error(Operation::Advertise, message, context);
            }
            Err(error) => {
                tracing::debug!(vip = %self.vip.name, %error, "cannot send a VRRP advert");
            }
        }
    }

    pub(super) fn announce(
        &mut self,
        address: IpAddr,
        context: &mut GroupContext<'_>,
    ) -> Result<(), Withheld> {
        let (Some(segment), Ok(interface)) = (self.segment(context), &self.interface) else {
            return Ok(());
        };
        if segment.responder.fault(address).is_some() {
            return Ok(());
        }
        let started_at = context.clock.now();
        let mac = self.vip.virtual_mac().unwrap_or_else(|| segment.current_mac());
        let is_ready = !context.withheld.contains(&(self.id, GroupEffect::AddAddress(address)))
            && !context.removals.contains(address);
        if !(is_ready && context.budget.has_time_for(Work::Announcements) && self.may_emit(context))
        {
            return Err(Withheld);
        }
        match segment.send_announcement(address, mac, interface.is_router) {
            Ok(()) => {
                context.counters.garps_sent.add();
                self.record_frame_sent();
            }
            Err(error) => self.record_frame_error(&format!("announcing {address}"), error, context),
        }
        context.budget.spend(Work::Announcements, context.clock.now().since(started_at));
        Ok(())
    }

    /// Answers an ARP request or neighbour solicitation for one of the group's addresses, if this node serves it.
    pub(in crate::lease) fn answer(&mut self, request: &Request, context: &GroupContext<'_>) {
        let (Some(segment), Ok(interface)) = (self.segment(context), &self.interface) else {
            return;
        };
        if !context.engine.group(self.id).is_some_and(|group| group.answers_for(request.target())) {
            return;
        }
        let mac = self.vip.virtual_mac().unwrap_or_else(|| segment.current_mac());
        if let Some(reply) = request.reply(mac, interface.is_router)
            && self.may_emit(context)
        {
            match segment.responder.send(&reply) {
                Ok(()) => {
                    context.counters.answers_sent.add();
                    self.record_frame_sent();
                }
                Err(error) => self.record_frame_error("answering for the VIPs", error, context),
            }
        }
    }

    /// Clears the error of a group that may send no adverts on its interface, which would otherwise clear it.
    fn record_frame_sent(&mut self) {
        if self.vip.vrrp.interface.is_some() {
            self.errors.remove(&Operation::SendFrame);
        }
    }

    /// Reports that `action` failed on the segment's sockets.
    pub(in crate::lease) fn record_frame_error(
        &mut self,
        action: &str,
        error: Errno,
        context: &GroupContext<'_>,
    ) {
        self.record_error(Operation::SendFrame, format!("{action}: {error}"), context);
    }

    pub(super) fn probe(
        &self,
        address: IpAddr,
        source: Option<IpAddr>,
        context: &GroupContext<'_>,
    ) {
        let Some(segment) = self.segment(context) else { return };
        if let Err(error) = segment.send_probe(address, source) {
            tracing::debug!(vip = %self.vip.name, %address, %error, "cannot send an ARP or NDP probe");
        }
    }

    pub(super) fn probe_arbiters(&self, context: &mut GroupContext<'_>) {
        let (Some(key), Ok(interface)) = (self.segment_key(), &self.interface) else { return };
        for &arbiter in &interface.arbiters {
            if context.probed_arbiters.insert((key, arbiter)) {
                self.probe(arbiter, interface.probe_sources.get(&arbiter).copied(), context);
            }
        }
    }
}
