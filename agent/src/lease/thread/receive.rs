//! Reads lease datagrams and the packets of the groups' segments, and passes them to the engine.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use lvsmesh_core::fleet::peer_paths::open_copy;
use lvsmesh_core::lease::wire::{Header, RelinquishSender};
use lvsmesh_core::lease::{self, Message};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::vip_engine::{AddressClaim, Group, GroupId, GroupState, Input, Packet};

use super::state::LeaseThread;
use crate::lease::advert_socket::AdvertKey;
use crate::lease::segment::SegmentKey;
use crate::lease::vip_group::VipGroup;
use crate::transport::lease_hmac::DatagramError;

/// Limit on datagrams read in one loop iteration, so that a flood cannot starve the timers.
const MAX_DATAGRAMS_PER_ITERATION: usize = 128;
/// Receive buffer size, larger than any lease message, heartbeat or fitness report.
const MAX_DATAGRAM_LEN: usize = 1500;

/// Finds the groups that a packet concerns.
#[derive(Debug, Default)]
pub(super) struct Dispatch {
    by_vrid: BTreeMap<(AdvertKey, u8), Vec<GroupId>>,
    by_vip: BTreeMap<(SegmentKey, IpAddr), GroupId>,
    by_arbiter: BTreeMap<(SegmentKey, IpAddr), Vec<GroupId>>,
}

impl Dispatch {
    pub(super) fn new<'a>(groups: impl Iterator<Item = &'a VipGroup>) -> Self {
        let mut dispatch = Self::default();
        for group in groups {
            let (Some(key), Ok(interface)) = (group.segment_key(), &group.interface) else {
                continue;
            };
            if let Some(key) = interface.advert_key() {
                dispatch.by_vrid.entry((key, group.vip.vrrp.vrid)).or_default().push(group.id);
            }
            for address in &group.vip.addresses {
                dispatch.by_vip.insert((key, *address), group.id);
            }
            for arbiter in &interface.arbiters {
                dispatch.by_arbiter.entry((key, *arbiter)).or_default().push(group.id);
            }
        }
        dispatch
    }

    /// Returns the groups with this VRID, or all groups of the socket for a packet that is too short to have one.
    fn groups_with_vrid(&self, key: AdvertKey, vrid: Option<u8>) -> impl Iterator<Item = GroupId> {
        let range = (key, vrid.unwrap_or(u8::MIN))..=(key, vrid.unwrap_or(u8::MAX));
        self.by_vrid.range(range).flat_map(|(_, ids)| ids.iter().copied())
    }
}

impl LeaseThread {
    pub(super) fn receive_datagrams(&mut self) {
        let mut buffer = [0; MAX_DATAGRAM_LEN];
        for _ in 0..MAX_DATAGRAMS_PER_ITERATION {
            let length = match self.transport.socket.recv_from(&mut buffer) {
                Ok((length, _)) => length,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                // ICMP errors caused by earlier sends are reported by later calls.
                Err(_) => continue,
            };
            let own_incarnation = self.transport.spare_paths.own_incarnation;
            let Some(datagram) = open_copy(&buffer[..length], own_incarnation) else { continue };
            if let Some(probe) = self.transport.authenticator.read_path_probe(datagram) {
                self.outputs.counters.probe_senders.record(probe.sender);
                self.outputs.counters.path_probes.push(self.clock.now(), probe);
                continue;
            }
            if let Some(report) = self.transport.authenticator.read_report(datagram) {
                self.outputs.counters.report_inbox.push(report);
                continue;
            }
            if let Some(heartbeat) = self.transport.authenticator.read_set_heartbeat(datagram) {
                self.step(Input::Heartbeat(heartbeat));
                continue;
            }
            match self.transport.authenticator.read_lease_message(datagram) {
                Ok((Header { sender: from, incarnation, .. }, message)) => {
                    self.outputs.counters.datagrams_received.add();
                    let had_promise = self.has_promise_to(from);
                    self.step(Input::Lease(lease::Input::Datagram { from, message }));
                    if had_promise && let Message::Relinquish { term, by, .. } = message {
                        self.record_relinquish(from, term, by);
                    }
                    if let Message::Ack { seq, echo, .. } = message {
                        let promise = self.engine.lease().span().promise;
                        self.transport.heartbeat_loss.record_answer(from, seq, echo, promise);
                    }
                    self.notice_restart(from, incarnation);
                }
                Err(DatagramError::Unauthenticated) => self.outputs.counters.auth_failures.add(),
                Err(DatagramError::Malformed) => {
                    match self.transport.authenticator.read_probe(datagram) {
                        Some(from) => self.outputs.counters.probe_senders.record(from),
                        None => self.outputs.counters.malformed.add(),
                    }
                }
            }
        }
    }

    fn notice_restart(&mut self, node: NodeId, incarnation: u64) {
        let previous = self.transport.last_heard.insert(node, (incarnation, self.clock.now()));
        if let Some((_, last_heard_at)) = previous.filter(|(known, _)| *known != incarnation) {
            self.step(Input::PeerRestarted { last_heard_at });
        }
    }

    /// Whether this node has an unexpired promise to `node`.
    fn has_promise_to(&self, node: NodeId) -> bool {
        let now = self.clock.now();
        let promise = self.engine.lease().promise();
        promise.is_some_and(|promise| promise.to == node && promise.until > now)
    }

    /// Logs and counts a RELINQUISH from the holder or its guard, if it cancelled this node's promise.
    fn record_relinquish(&mut self, from: NodeId, term: u64, by: RelinquishSender) {
        if self.has_promise_to(from) {
            return;
        }
        let from_guard = by == RelinquishSender::Guard;
        tracing::info!(holder = %from, term, by_its_guard = from_guard, "the holder released its lease; an election can start");
        self.outputs.counters.promises_voided.add();
        if from_guard {
            self.outputs.counters.promises_voided_by_guards.add();
        }
    }

    /// Passes the queued ARP packets, neighbour advertisements and adverts to the groups that they concern.
    pub(super) fn receive_packets(&mut self) {
        let (mut packets, mut claims) = (Vec::new(), Vec::new());
        for (&key, segment) in &self.segments {
            claims.extend(segment.receive_address_claims().into_iter().map(|claim| (key, claim)));
        }
        for (&key, socket) in &mut self.advert_sockets {
            for (vrid, advert) in socket.receive_adverts() {
                let ids = self.dispatch.groups_with_vrid(key, vrid);
                packets.extend(ids.map(|id| (id, Packet::Advert(advert.clone()))));
            }
        }
        let mut seen_arbiters = BTreeSet::new();
        for (key, claim) in claims {
            if let Some(&id) = self.dispatch.by_vip.get(&(key, claim.address))
                && !self.is_own_virtual_mac(id, claim)
            {
                self.step(Input::Packet(id, Packet::AddressClaim(claim)));
            }
            if let Some(ids) = self.dispatch.by_arbiter.get(&(key, claim.address))
                && seen_arbiters.insert((key, claim.address))
            {
                packets.extend(ids.iter().map(|id| (*id, Packet::FromArbiter)));
            }
        }
        for (id, packet) in packets {
            self.step(Input::Packet(id, packet));
        }
    }

    /// Whether the frame is this node's own, which a switch port has reflected. A silent holder sends none.
    fn is_own_virtual_mac(&self, id: GroupId, claim: AddressClaim) -> bool {
        self.engine.group(id).is_some_and(|group| {
            group.is_claimed()
                && group.state() != GroupState::Verifying
                && group.vip().virtual_mac() == Some(claim.mac)
        })
    }

    /// Answers the queued ARP and NDP requests. Requests beyond the limit wait for the next iteration.
    pub(super) fn answer_requests(&mut self) {
        let mut requests = Vec::new();
        let receiving = self.segments.iter().filter(|(_, it)| it.responder.is_receiving());
        for (&key, segment) in receiving {
            for request in segment.responder.receive_requests(segment.packet_limit()) {
                let id = self.dispatch.by_vip.get(&(key, request.target()));
                requests.extend(id.map(|id| (*id, request)));
            }
        }
        for (id, request) in requests {
            self.with_group(id, |group, context| group.answer(&request, context));
        }
    }

    /// Receives ARP and NDP requests on exactly the segments that have a claimed group.
    pub(super) fn update_responders(&mut self) {
        let is_claimed = |id| self.engine.group(id).is_some_and(Group::is_claimed);
        let claimed = self.groups.values().filter(|group| is_claimed(group.id));
        let claimed: BTreeMap<SegmentKey, GroupId> =
            claimed.filter_map(|group| Some((group.segment_key()?, group.id))).collect();
        let mut errors = Vec::new();
        for (key, segment) in &mut self.segments {
            // A failure to stop is harmless, because a released group answers no requests.
            let outcome = segment.responder.set_receiving(claimed.contains_key(key));
            errors.extend(claimed.get(key).zip(outcome.err()));
        }
        for (id, error) in errors {
            self.with_group(*id, |group, context| {
                group.record_frame_error("cannot listen for ARP and NDP requests", error, context);
            });
        }
    }
}
