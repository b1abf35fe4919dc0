//! Asks the arbiters on one interface for their hardware addresses.
//!
//! Requests come from the interface's own address. A request from no address would look like a conflict to an arbiter that is starting (RFC 5227
//! §2.1.1, RFC 4862 §5.4.3).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use lvsmesh_core::packet::arp::{Mac, Operation, Packet};
use lvsmesh_core::packet::ndp;
use lvsmesh_kernel::interface::look_up;
use lvsmesh_kernel::raw::{FrameListener, FrameSender, LinkTarget};

/// The arbiters are silent after so many requests in a row without a reply.
const MISSES: u8 = 3;

/// Frames that are read at one go.
const AT_ONCE: usize = 64;

const BROADCAST: Mac = [0xff; 6];

/// An interface, and whom to ask there from which address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    ifindex: u32,
    mac: Mac,
    /// By arbiter, the source address.
    v4: BTreeMap<Ipv4Addr, Ipv4Addr>,
    v6: BTreeMap<Ipv6Addr, Ipv6Addr>,
}

impl Target {
    /// `None` if no arbiter can be asked from that interface.
    pub(super) fn find(
        interface: &str,
        arbiters: &[IpAddr],
        vips: &BTreeSet<IpAddr>,
    ) -> Option<Self> {
        arbiters.first()?;
        let found = look_up(interface).ok()?;
        let (mut own_v4, mut link_local) = (Vec::new(), None);
        for own in found.addresses.iter().map(IpNet::addr).filter(|own| !vips.contains(own)) {
            match own {
                IpAddr::V4(own) => own_v4.push(own),
                IpAddr::V6(own) if own.is_unicast_link_local() => {
                    link_local = link_local.or(Some(own));
                }
                IpAddr::V6(_) => {}
            }
        }
        let mut target = Self {
            ifindex: found.index,
            mac: found.mac?,
            v4: BTreeMap::new(),
            v6: BTreeMap::new(),
        };
        for arbiter in arbiters {
            match *arbiter {
                IpAddr::V4(arbiter) => {
                    // The longest common prefix: routers ignore requests from other subnets.
                    let nearest = own_v4.iter().min_by_key(|own| own.to_bits() ^ arbiter.to_bits());
                    target
                        .v4
                        .extend(nearest.filter(|own| **own != arbiter).map(|own| (arbiter, *own)));
                }
                IpAddr::V6(arbiter) => target.v6.extend(link_local.map(|own| (arbiter, own))),
            }
        }
        (!target.v4.is_empty() || !target.v6.is_empty()).then_some(target)
    }
}

/// The sockets for one [`Target`], and what was heard.
#[derive(Debug)]
pub(super) struct Probe {
    sender: FrameSender,
    links: (LinkTarget, LinkTarget),
    arp: FrameListener,
    neighbours: Option<FrameListener>,
    /// Requests since the last reply.
    unanswered: u8,
    /// `None` until there is a result.
    connected: Option<bool>,
}

impl Probe {
    pub(super) fn open(target: &Target) -> Result<Self, Box<dyn std::error::Error>> {
        let (v4, v6): (Vec<_>, Vec<_>) =
            (target.v4.keys().copied().collect(), target.v6.keys().copied().collect());
        let neighbours = (!v6.is_empty()).then(|| FrameListener::neighbours(target.ifindex, &v6));
        Ok(Self {
            sender: FrameSender::open()?,
            links: (LinkTarget::new(target.ifindex)?, LinkTarget::ipv6(target.ifindex)?),
            arp: FrameListener::arp_from(target.ifindex, &v4)?,
            neighbours: neighbours.transpose()?,
            unanswered: 0,
            connected: None,
        })
    }

    /// Reads the replies to the last requests, sends the next ones, and returns whether any arbiter answers.
    ///
    /// Only replies count: a link that receives and cannot send still gets the arbiters' broadcasts.
    pub(super) fn step(&mut self, target: &Target) -> Option<bool> {
        let mut buffer = [0; 128];
        let mut replied: BTreeMap<IpAddr, Mac> = BTreeMap::new();
        for _ in 0..AT_ONCE {
            let Ok(Some(frame)) = self.arp.receive(&mut buffer) else { break };
            let reply = Packet::decode(frame).ok().filter(|packet| {
                packet.operation == Operation::Reply && packet.target_mac == target.mac
            });
            replied.extend(reply.map(|reply| (reply.sender.into(), reply.sender_mac)));
        }
        for _ in 0..AT_ONCE {
            let Some(Ok(Some(frame))) =
                self.neighbours.as_ref().map(|socket| socket.receive(&mut buffer))
            else {
                break;
            };
            // Routers may leave the link-layer address option out, so the frame is not decoded: the socket's filter has matched its target.
            if frame.starts_with(&target.mac) {
                replied.insert(Ipv6Addr::UNSPECIFIED.into(), BROADCAST);
            }
        }
        if !replied.is_empty() {
            (self.unanswered, self.connected) = (0, Some(true));
        } else if self.unanswered >= MISSES {
            self.connected = Some(false);
        }
        self.unanswered = self.unanswered.saturating_add(1);

        // A request that cannot be sent gets no reply, which is the right result.
        for (&arbiter, &sender) in &target.v4 {
            let request = Packet {
                operation: Operation::Request,
                sender_mac: target.mac,
                sender,
                target_mac: [0; 6],
                target: arbiter,
            };
            // By unicast while that is answered, as the kernel confirms its neighbours.
            let to = replied.get(&arbiter.into()).copied().unwrap_or(BROADCAST);
            let _sent = self.sender.send(&self.links.0, &request.encode(to));
        }
        for (&arbiter, &source) in &target.v6 {
            let request =
                ndp::solicitation(target.mac, source, ndp::solicited_node(arbiter), arbiter);
            let _sent = self.sender.send(&self.links.1, &request);
        }
        self.connected
    }
}
