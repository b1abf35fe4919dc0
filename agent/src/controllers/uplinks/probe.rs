//! Probes the arbiters on one interface with ARP requests and neighbour solicitations.
//!
//! Probes are sent from the interface's own address. A probe from the unspecified address would look like an address
//! conflict to an arbiter that is starting (RFC 5227 §2.1.1, RFC 4862 §5.4.3).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use lvsmesh_core::packet::arp::{Mac, Operation, Packet};
use lvsmesh_core::packet::ndp;
use lvsmesh_kernel::interface::look_up;
use lvsmesh_kernel::raw::{FrameListener, FrameSender, LinkTarget};

/// Number of consecutive unanswered probes after which the arbiters count as unreachable.
const MAX_MISSED_REPLIES: u8 = 3;

const MAX_FRAMES_PER_ROUND: usize = 64;

const BROADCAST_MAC: Mac = [0xff; 6];

/// An interface, the arbiters to probe on it, and the source address for each.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    ifindex: u32,
    mac: Mac,
    v4_source_by_arbiter: BTreeMap<Ipv4Addr, Ipv4Addr>,
    v6_source_by_arbiter: BTreeMap<Ipv6Addr, Ipv6Addr>,
}

impl Target {
    /// Selects a source address for each arbiter. Returns `None` if no arbiter can be probed from `interface`.
    pub(super) fn resolve(
        interface: &str,
        arbiters: &[IpAddr],
        vips: &BTreeSet<IpAddr>,
    ) -> Option<Self> {
        arbiters.first()?;
        let link = look_up(interface).ok()?;
        let (mut own_v4, mut link_local) = (Vec::new(), None);
        for own in link.addresses.iter().map(IpNet::addr).filter(|own| !vips.contains(own)) {
            match own {
                IpAddr::V4(own) => own_v4.push(own),
                IpAddr::V6(own) if own.is_unicast_link_local() => {
                    link_local = link_local.or(Some(own));
                }
                IpAddr::V6(_) => {}
            }
        }
        let mut target = Self {
            ifindex: link.index,
            mac: link.mac?,
            v4_source_by_arbiter: BTreeMap::new(),
            v6_source_by_arbiter: BTreeMap::new(),
        };
        for arbiter in arbiters {
            match *arbiter {
                IpAddr::V4(arbiter) => {
                    // Use the address with the longest common prefix, because routers ignore requests from other
                    // subnets.
                    let nearest = own_v4.iter().min_by_key(|own| own.to_bits() ^ arbiter.to_bits());
                    target
                        .v4_source_by_arbiter
                        .extend(nearest.filter(|own| **own != arbiter).map(|own| (arbiter, *own)));
                }
                IpAddr::V6(arbiter) => {
                    target.v6_source_by_arbiter.extend(link_local.map(|own| (arbiter, own)));
                }
            }
        }
        (!target.v4_source_by_arbiter.is_empty() || !target.v6_source_by_arbiter.is_empty())
            .then_some(target)
    }
}

/// The sockets and the probe state for one [`Target`].
#[derive(Debug)]
pub(super) struct Probe {
    sender: FrameSender,
    v4_and_v6_links: (LinkTarget, LinkTarget),
    arp_listener: FrameListener,
    ndp_listener: Option<FrameListener>,
    /// Number of probes sent since the last reply.
    unanswered_probes: u8,
    /// Whether any arbiter responds. `None` until there is a result.
    connected: Option<bool>,
}

impl Probe {
    pub(super) fn open(target: &Target) -> Result<Self, Box<dyn std::error::Error>> {
        let (v4, v6): (Vec<_>, Vec<_>) = (
            target.v4_source_by_arbiter.keys().copied().collect(),
            target.v6_source_by_arbiter.keys().copied().collect(),
        );
        let neighbours = (!v6.is_empty()).then(|| FrameListener::neighbours(target.ifindex, &v6));
        Ok(Self {
            sender: FrameSender::open()?,
            v4_and_v6_links: (LinkTarget::new(target.ifindex)?, LinkTarget::ipv6(target.ifindex)?),
            arp_listener: FrameListener::arp_from(target.ifindex, &v4)?,
            ndp_listener: neighbours.transpose()?,
            unanswered_probes: 0,
            connected: None,
        })
    }

    /// Reads the replies to the last probes, sends the next probes, and returns whether any arbiter responds.
    ///
    /// Only replies count, because a link that can receive but not send still gets the arbiters' broadcasts.
    pub(super) fn run_probe_round(&mut self, target: &Target) -> Option<bool> {
        let mut buffer = [0; 128];
        let mut replied: BTreeMap<IpAddr, Mac> = BTreeMap::new();
        for _ in 0..MAX_FRAMES_PER_ROUND {
            let Ok(Some(frame)) = self.arp_listener.receive(&mut buffer) else { break };
            let reply = Packet::decode(frame).ok().filter(|packet| {
                packet.operation == Operation::Reply && packet.target_mac == target.mac
            });
            replied.extend(reply.map(|reply| (reply.sender.into(), reply.sender_mac)));
        }
        for _ in 0..MAX_FRAMES_PER_ROUND {
            let Some(Ok(Some(frame))) =
                self.ndp_listener.as_ref().map(|socket| socket.receive(&mut buffer))
            else {
                break;
            };
            // The frame is not decoded, because routers may omit the link-layer address option. The socket's filter has
            // already matched the target address.
            if frame.starts_with(&target.mac) {
                replied.insert(Ipv6Addr::UNSPECIFIED.into(), BROADCAST_MAC);
            }
        }
        if !replied.is_empty() {
            (self.unanswered_probes, self.connected) = (0, Some(true));
        } else if self.unanswered_probes >= MAX_MISSED_REPLIES {
            self.connected = Some(false);
        }
        self.unanswered_probes = self.unanswered_probes.saturating_add(1);

        // Send errors are ignored: the probe then gets no reply, which is the correct result.
        for (&arbiter, &sender) in &target.v4_source_by_arbiter {
            let request = Packet {
                operation: Operation::Request,
                sender_mac: target.mac,
                sender,
                target_mac: [0; 6],
                target: arbiter,
            };
            // Use unicast while the arbiter replies, as the kernel does to confirm its neighbours.
            let to = replied.get(&arbiter.into()).copied().unwrap_or(BROADCAST_MAC);
            let _sent = self.sender.send(&self.v4_and_v6_links.0, &request.encode(to));
        }
        for (&arbiter, &source) in &target.v6_source_by_arbiter {
            let request =
                ndp::solicitation(target.mac, source, ndp::solicited_node(arbiter), arbiter);
            let _sent = self.sender.send(&self.v4_and_v6_links.1, &request);
        }
        self.connected
    }
}
