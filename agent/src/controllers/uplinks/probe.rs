//! Probes the neighbours on one interface with ARP requests and neighbour solicitations.

use std::collections::BTreeMap;
use std::net::IpAddr;

use lvsmesh_core::failover::internal::{Inquiries, Uplink};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::packet::arp::{Mac, Operation, Packet};
use lvsmesh_core::packet::ndp;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_kernel::interface::received_packets;
use lvsmesh_kernel::raw::{FrameListener, FrameSender, LinkTarget};

use super::segment::Segment;

const MAX_FRAMES_PER_STEP: usize = 64;

const BROADCAST_MAC: Mac = [0xff; 6];

/// Offset of the target address in the frame of a neighbour advertisement (RFC 4861 §4.4).
const ADVERTISED_ADDRESS_OFFSET: usize = 14 + 40 + 8;

/// The sockets and the probe state for one [`Segment`].
#[derive(Debug)]
pub(super) struct Probe {
    segment: Segment,
    pub(super) uplink: Uplink,
    sender: FrameSender,
    v4_and_v6_links: (LinkTarget, LinkTarget),
    arp_listener: FrameListener,
    ndp_listener: Option<FrameListener>,
    /// The MAC addresses of the IPv4 neighbours that have replied since the last probes.
    replied: BTreeMap<IpAddr, Mac>,
}

impl Probe {
    /// Continues the `previous` probe of the interface, and keeps its results unless the gateways have changed.
    pub(super) fn open(
        segment: Segment,
        previous: Option<Self>,
    ) -> Result<Self, Box<dyn std::error::Error>> {
        let gateways = |it: &Segment| {
            (it.ifindex, it.mac, it.has_gateway.then(|| it.neighbours.references.clone()))
        };
        let mut uplink = match previous {
            Some(previous) if previous.segment == segment => return Ok(previous),
            Some(mut previous) if gateways(&previous.segment) == gateways(&segment) => {
                previous.read_replies();
                previous.uplink
            }
            Some(_) | None => Uplink::default(),
        };
        uplink.neighbours = segment.neighbours.clone();
        let (mut v4, mut v6) = (Vec::new(), Vec::new());
        for neighbour in segment.sources.keys() {
            match *neighbour {
                IpAddr::V4(neighbour) => v4.push(neighbour),
                IpAddr::V6(neighbour) => v6.push(neighbour),
            }
        }
        let ifindex = segment.ifindex;
        Ok(Self {
            segment,
            uplink,
            sender: FrameSender::open()?,
            v4_and_v6_links: (LinkTarget::new(ifindex)?, LinkTarget::ipv6(ifindex)?),
            arp_listener: FrameListener::arp_from(ifindex, &v4)?,
            ndp_listener: (!v6.is_empty())
                .then(|| FrameListener::neighbours(ifindex, &v6))
                .transpose()?,
            replied: BTreeMap::new(),
        })
    }

    pub(super) const fn has_gateway(&self) -> bool {
        self.segment.has_gateway
    }

    /// Reads the replies to the last probes, and sends the next probes if they are due.
    pub(super) fn step(
        &mut self,
        interface: &str,
        is_round: bool,
        inquiries: (NodeId, &Inquiries),
    ) {
        self.read_replies();
        let received = || {
            received_packets().ok().and_then(|all| all.get(interface).copied()).unwrap_or_default()
        };
        if self.uplink.step((raw_now(), is_round), inquiries, received) {
            self.send_probes();
        }
    }

    /// Only replies count, because a link that can receive but not send still gets the neighbours' broadcasts.
    fn read_replies(&mut self) {
        let (mut buffer, mut senders, mac) = ([0; 128], Vec::new(), self.segment.mac);
        for _ in 0..MAX_FRAMES_PER_STEP {
            let Ok(Some(frame)) = self.arp_listener.receive(&mut buffer) else { break };
            let is_reply =
                |packet: &Packet| packet.operation == Operation::Reply && packet.target_mac == mac;
            if let Some(reply) = Packet::decode(frame).ok().filter(is_reply) {
                self.replied.insert(reply.sender.into(), reply.sender_mac);
                senders.push(reply.sender.into());
            }
        }
        for _ in 0..MAX_FRAMES_PER_STEP {
            let Some(Ok(Some(frame))) =
                self.ndp_listener.as_ref().map(|socket| socket.receive(&mut buffer))
            else {
                break;
            };
            // The frame is not decoded, because routers may omit the link-layer address option.
            let advertised =
                frame.get(ADVERTISED_ADDRESS_OFFSET..).and_then(<[u8]>::first_chunk::<16>);
            senders.extend(
                advertised.filter(|_| frame.starts_with(&mac)).map(|octets| IpAddr::from(*octets)),
            );
        }
        senders.retain(|sender| self.segment.sources.contains_key(sender));
        self.uplink.record_replies(raw_now(), senders);
    }

    /// Send errors are ignored: the probe then gets no reply, which is the correct result.
    fn send_probes(&mut self) {
        let (mac, replied) = (self.segment.mac, std::mem::take(&mut self.replied));
        for (&neighbour, &source) in &self.segment.sources {
            match (neighbour, source) {
                (IpAddr::V4(target), IpAddr::V4(sender)) => {
                    let request = Packet {
                        operation: Operation::Request,
                        sender_mac: mac,
                        sender,
                        target_mac: [0; 6],
                        target,
                    };
                    // Use unicast while the neighbour replies, as the kernel does to confirm its neighbours.
                    let to = replied.get(&neighbour).copied().unwrap_or(BROADCAST_MAC);
                    let _sent = self.sender.send(&self.v4_and_v6_links.0, &request.encode(to));
                }
                (IpAddr::V6(target), IpAddr::V6(source)) => {
                    let request =
                        ndp::solicitation(mac, source, ndp::solicited_node(target), target);
                    let _sent = self.sender.send(&self.v4_and_v6_links.1, &request);
                }
                (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => {}
            }
        }
    }
}
