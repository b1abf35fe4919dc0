//! Probes the neighbours on one interface with ARP requests and neighbour solicitations.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use lvsmesh_core::failover::{Inquiries, MAX_OWN_PACKETS, Uplink};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::packet::arp::{Mac, Operation, Packet};
use lvsmesh_core::packet::ndp;
use lvsmesh_kernel::ShortFrameCounter;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_kernel::interface::received_packets;
use lvsmesh_kernel::raw::{FrameListener, FrameSender, LinkTarget};

use super::segment::Segment;
use super::traffic::{TrafficSockets, WatchedAddresses};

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
    /// The MAC address from which each neighbour last replied, or else that of its first ARP request.
    macs: BTreeMap<IpAddr, Mac>,
    /// The neighbours that have replied to their last probe.
    replied: BTreeSet<IpAddr>,
    traffic: Option<TrafficSockets>,
    own_packets: Option<ShortFrameCounter>,
}

impl Probe {
    /// Continues the `previous` probe of the interface, and keeps its results unless the gateways have changed.
    pub(super) fn open(
        segment: Segment,
        previous: Option<Self>,
    ) -> Result<Self, Box<dyn std::error::Error>> {
        let gateways = |it: &Segment| {
            let references = it.neighbours.has_gateway.then(|| it.neighbours.references.clone());
            (it.ifindex, it.mac, references)
        };
        let (mut uplink, macs) = match previous {
            Some(previous) if previous.segment == segment => return Ok(previous),
            Some(mut previous) if gateways(&previous.segment) == gateways(&segment) => {
                previous.read_replies();
                (previous.uplink, previous.macs)
            }
            Some(_) | None => Default::default(),
        };
        uplink.neighbours = segment.neighbours.clone();
        uplink.is_anonymous = segment.sources.values().any(IpAddr::is_unspecified);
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
            macs,
            replied: BTreeSet::new(),
            traffic: None,
            own_packets: None,
        })
    }

    pub(super) const fn has_gateway(&self) -> bool {
        self.segment.neighbours.has_gateway
    }

    /// Whether the references are silent, and may simply ignore this director.
    pub(super) fn may_be_ignored(&self) -> bool {
        (self.segment.has_route_gateway || self.uplink.is_anonymous)
            && self.uplink.is_connected() == Some(false)
    }

    /// Reads the replies to the last probes, and sends the next probes if they are due.
    pub(super) fn step(
        &mut self,
        interface: &str,
        is_round: bool,
        inquiries: (NodeId, &Inquiries),
    ) {
        self.read_replies();
        if let Some(sockets) = &self.traffic {
            self.uplink.record_traffic(raw_now(), sockets.read());
        }
        if let Some(counter) = &self.own_packets {
            self.uplink.record_own_packets(counter.take_count());
        }
        let received = || {
            received_packets().ok().and_then(|all| all.get(interface).copied()).unwrap_or_default()
        };
        if self.uplink.step((raw_now(), is_round), inquiries, received) {
            self.send_probes();
        }
        self.count_own_packets_if_needed();
    }

    /// Opens or closes the counter of the fleet's own packets. The lease, Raft, gRPC and health checks all arrive as
    /// short packets for the director's own addresses. Without a counter, they count as load.
    fn count_own_packets_if_needed(&mut self) {
        if !self.uplink.counts_own_packets() {
            if let Some(counter) = self.own_packets.take() {
                // Closing a packet socket waits for an RCU grace period, which is long under load.
                tokio::task::spawn_blocking(move || drop(counter));
            }
        } else if self.own_packets.is_none() {
            let Segment { ifindex, own_addresses, .. } = &self.segment;
            self.own_packets = ShortFrameCounter::open(*ifindex, own_addresses, MAX_OWN_PACKETS)
                .inspect_err(
                    |error| tracing::debug!(%error, "cannot count the fleet's own packets"),
                )
                .ok();
        }
    }

    /// Opens or closes the sockets for the traffic to the VIPs that this director holds on the interface.
    pub(super) fn watch_traffic(&mut self, held_vips: impl FnOnce() -> Vec<IpAddr>) {
        let vips = self.uplink.watches_traffic().then(held_vips).filter(|it| !it.is_empty());
        let directors = self.segment.neighbours.directors.iter().filter_map(|it| self.macs.get(it));
        let watched =
            vips.map(|vips| WatchedAddresses { vips, directors: directors.copied().collect() });
        if watched.as_ref() != self.traffic.as_ref().map(|it| &it.watched) {
            self.traffic = watched.and_then(|it| TrafficSockets::open(self.segment.ifindex, it));
        }
    }

    /// Only replies count, because a link that can receive but not send still gets the neighbours' broadcasts.
    fn read_replies(&mut self) {
        let (mut buffer, mut senders, mac) = ([0; 128], BTreeMap::new(), self.segment.mac);
        for _ in 0..MAX_FRAMES_PER_STEP {
            let Ok(Some(frame)) = self.arp_listener.receive(&mut buffer) else { break };
            let Ok(packet) = Packet::decode(frame) else { continue };
            if packet.operation == Operation::Reply && packet.target_mac == mac {
                senders.insert(packet.sender.into(), packet.sender_mac);
            } else {
                // A link that has never been able to send must recognise the other directors' frames too.
                self.macs.entry(packet.sender.into()).or_insert(packet.sender_mac);
                if self.segment.neighbours.references.contains(&packet.sender.into()) {
                    self.uplink.record_running_reference();
                }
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
            let source = frame.strip_prefix(&mac).and_then(<[u8]>::first_chunk::<6>);
            senders
                .extend(advertised.zip(source).map(|(octets, mac)| (IpAddr::from(*octets), *mac)));
        }
        senders.retain(|sender, _| self.segment.sources.contains_key(sender));
        self.uplink.record_replies(raw_now(), senders.keys().copied());
        self.replied.extend(senders.keys());
        self.macs.extend(senders);
    }

    /// Send errors are ignored: the probe then gets no reply, which is the correct result.
    fn send_probes(&mut self) {
        let (mac, targets) = (self.segment.mac, self.uplink.targets());
        for (&neighbour, &source) in
            self.segment.sources.iter().filter(|(it, _)| targets.contains(it))
        {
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
                    let known =
                        self.macs.get(&neighbour).filter(|_| self.replied.remove(&neighbour));
                    let to = known.copied().unwrap_or(BROADCAST_MAC);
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
