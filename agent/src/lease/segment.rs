//! The ARP and NDP sockets that VIP groups on the same interface share.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd};

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::model::{Attach, Vip};
use lvsmesh_core::packet::arp::{self, Mac};
use lvsmesh_core::packet::ndp;
use lvsmesh_core::vip_engine::AddressClaim;
use lvsmesh_kernel::raw::{FrameListener, FrameSender, LinkTarget};
use lvsmesh_kernel::{Errno, KernelError};
use nix::sys::socket::{getsockopt, setsockopt, sockopt};

use super::arp_responder::{Responder, by_family};
use super::interface::Interface;

/// Limit on packets read from a socket in one loop iteration, so that a flood cannot delay this node's own packets.
/// It grows by two for each group.
const MIN_PACKETS_PER_ITERATION: usize = 32;

/// Socket buffer space for each packet, because all groups may advertise, announce or probe at the same moment.
const BUFFER_BYTES_PER_PACKET: usize = 4096;

/// An interface index, and whether the groups are IPv6-only.
pub(super) type SegmentKey = (u32, bool);

pub(super) fn segment_key(vip: &Vip, interface: &Interface) -> SegmentKey {
    (interface.index, vip.is_ipv6_only())
}

/// Returns how many packets are read from a socket for these groups in one loop iteration.
pub(super) const fn packet_limit(group_count: usize) -> usize {
    MIN_PACKETS_PER_ITERATION + 2 * group_count
}

pub(super) fn enlarge_receive_buffer(socket: BorrowedFd<'_>, packet_count: usize) {
    let size = packet_count * BUFFER_BYTES_PER_PACKET;
    // Forcing the size needs CAP_NET_ADMIN on the host. Without it, `net.core.rmem_max` is the limit.
    if getsockopt(&socket, sockopt::RcvBuf).is_ok_and(|current| current < size)
        && setsockopt(&socket, sockopt::RcvBufForce, &size).is_err()
    {
        let _best_effort = setsockopt(&socket, sockopt::RcvBuf, &size);
    }
}

/// What a segment's sockets are opened for. They are reopened when it changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SegmentSpec {
    mac: Mac,
    group_count: usize,
    /// The VIPs and arbiters, whose ARP packets and neighbour advertisements are received.
    watched: BTreeSet<IpAddr>,
    /// The VIPs with `attach: responder`.
    answered: BTreeSet<IpAddr>,
}

impl SegmentSpec {
    /// Returns the segments that these groups need.
    pub(super) fn for_groups<'a>(
        groups: impl Iterator<Item = (&'a Vip, &'a Interface)>,
    ) -> BTreeMap<SegmentKey, Self> {
        let mut specs: BTreeMap<SegmentKey, Self> = BTreeMap::new();
        for (vip, interface) in groups {
            let spec = specs.entry(segment_key(vip, interface)).or_default();
            spec.mac = interface.mac;
            spec.group_count += 1;
            spec.watched.extend(vip.addresses.iter().chain(&interface.arbiters));
            spec.answered.extend(vip.addresses.iter().filter(|_| vip.attach == Attach::Responder));
        }
        specs
    }

    /// Returns a segment that only probes `watched`.
    pub(super) const fn for_probes(mac: Mac, watched: BTreeSet<IpAddr>) -> Self {
        Self { mac, group_count: 0, watched, answered: BTreeSet::new() }
    }

    /// Whether sockets that were opened for this specification can serve the group.
    pub(super) fn covers(&self, vip: &Vip) -> bool {
        let needed = if vip.attach == Attach::Responder { &self.answered } else { &self.watched };
        vip.addresses.iter().all(|address| needed.contains(address))
    }
}

/// The open sockets of one segment.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) spec: SegmentSpec,
    pub(super) responder: Responder,
    frame_sender: FrameSender,
    arp_target: LinkTarget,
    ipv4_target: LinkTarget,
    ipv6_target: LinkTarget,
    /// Receives ARP from the watched addresses. Also used to read the interface's MAC address.
    arp_listener: FrameListener,
    /// Receives neighbour advertisements for the watched IPv6 addresses, if there are any.
    ndp_listener: Option<FrameListener>,
}

impl Segment {
    /// Opens the sockets, which can block for longer than a lease. The error is one line for operators.
    pub(super) fn open(key: SegmentKey, spec: SegmentSpec) -> Result<Self, String> {
        let describe = |error: KernelError| chain(&error).to_string();
        let target = |new: fn(u32) -> Result<LinkTarget, Errno>| {
            new(key.0).map_err(|errno| errno.to_string())
        };
        let (v4, v6) = by_family(&spec.watched);
        let segment = Self {
            frame_sender: FrameSender::open().map_err(describe)?,
            arp_target: target(LinkTarget::new)?,
            ipv4_target: target(LinkTarget::ipv4)?,
            ipv6_target: target(LinkTarget::ipv6)?,
            arp_listener: FrameListener::arp_from(key.0, &v4).map_err(describe)?,
            ndp_listener: (!v6.is_empty())
                .then(|| FrameListener::neighbours(key.0, &v6))
                .transpose()
                .map_err(describe)?,
            responder: Responder::open(key.0, spec.answered.clone()).map_err(describe)?,
            spec,
        };
        for socket in segment.listener_fds().chain(segment.responder.socket_fds()) {
            enlarge_receive_buffer(socket, segment.spec.watched.len());
        }
        Ok(segment)
    }

    fn listener_fds(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let neighbours = self.ndp_listener.as_ref().map(AsFd::as_fd);
        [self.arp_listener.as_fd()].into_iter().chain(neighbours)
    }

    /// Returns the sockets to poll.
    pub(super) fn socket_fds(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.listener_fds()
            .chain(self.responder.socket_fds().filter(|_| self.responder.is_receiving()))
    }

    pub(super) const fn packet_limit(&self) -> usize {
        packet_limit(self.spec.group_count)
    }

    /// Returns the senders of the queued ARP packets and neighbour advertisements from other hosts.
    pub(super) fn receive_address_claims(&self) -> Vec<AddressClaim> {
        let (mut buffer, mut claims) = ([0; 128], Vec::new());
        let arp: fn(&[u8]) -> Option<AddressClaim> = |frame| {
            arp::Packet::decode(frame).ok().map(|packet| AddressClaim {
                address: packet.sender.into(),
                mac: packet.sender_mac,
                is_request: packet.operation == arp::Operation::Request
                    && packet.target != packet.sender,
            })
        };
        let ndp: fn(&[u8]) -> Option<AddressClaim> = |frame| {
            ndp::Advertisement::decode(frame).ok().map(|packet| AddressClaim {
                address: packet.target.into(),
                mac: packet.mac,
                is_request: false,
            })
        };
        let listeners = [(Some(&self.arp_listener), arp), (self.ndp_listener.as_ref(), ndp)];
        for (listener, decode) in listeners {
            let Some(listener) = listener else { continue };
            for _ in 0..self.packet_limit() {
                let Ok(Some(frame)) = listener.receive(&mut buffer) else { break };
                // A switch port may reflect this machine's frames.
                claims.extend(decode(frame).filter(|claim| claim.mac != self.current_mac()));
            }
        }
        claims
    }

    /// Returns the interface's current MAC address, or the one from when it was resolved if that cannot be read.
    pub(super) fn current_mac(&self) -> Mac {
        self.arp_listener.hardware_address().ok().flatten().unwrap_or(self.spec.mac)
    }

    /// Sends a gratuitous ARP or an unsolicited neighbour advertisement.
    pub(super) fn send_announcement(
        &self,
        address: IpAddr,
        mac: Mac,
        is_router: bool,
    ) -> Result<(), Errno> {
        match address {
            IpAddr::V4(vip) => self.frame_sender.send(&self.arp_target, &arp::gratuitous(mac, vip)),
            IpAddr::V6(vip) => {
                self.frame_sender.send(&self.ipv6_target, &ndp::unsolicited(mac, vip, is_router))
            }
        }
    }

    /// Sends an ARP request or neighbour solicitation for `address`. Without a `source`, it is an address probe.
    pub(super) fn send_probe(&self, address: IpAddr, source: Option<IpAddr>) -> Result<(), Errno> {
        let (sender, mac) = (&self.frame_sender, self.current_mac());
        match (address, source) {
            (IpAddr::V4(target), Some(IpAddr::V4(source))) => {
                let request = arp::Packet {
                    operation: arp::Operation::Request,
                    sender_mac: mac,
                    sender: source,
                    target_mac: [0; 6],
                    target,
                };
                sender.send(&self.arp_target, &request.encode(arp::BROADCAST))
            }
            (IpAddr::V6(target), Some(IpAddr::V6(source))) => sender.send(
                &self.ipv6_target,
                &ndp::solicitation(mac, source, ndp::solicited_node(target), target),
            ),
            (IpAddr::V4(target), _) => sender.send(&self.arp_target, &arp::probe(mac, target)),
            (IpAddr::V6(target), _) => sender.send(&self.ipv6_target, &ndp::probe(mac, target)),
        }
    }

    /// Sends an advert from `source` that is encoded as a whole Ethernet frame.
    pub(super) fn send_advert_frame(&self, source: IpAddr, frame: &[u8]) -> Result<(), Errno> {
        let target = if source.is_ipv4() { &self.ipv4_target } else { &self.ipv6_target };
        self.frame_sender.send(target, frame)
    }
}
