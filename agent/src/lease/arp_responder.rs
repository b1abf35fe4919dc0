//! Answers ARP requests and neighbour solicitations for the VIPs with `attach: responder`. They are on `lo`, so the
//! kernel does not answer for them.
//!
//! The sockets receive nothing while no group is claimed. A reply is built before the lease check, so that nothing
//! happens between that check and `send`. A thread that is suspended in between sends only that one reply late.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsFd as _, BorrowedFd};

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::packet::{arp, ndp};
use lvsmesh_kernel::raw::NeighbourRequestSocket;
use lvsmesh_kernel::{Errno, KernelError};

/// Receive buffer size: Ethernet and IPv6 headers, a solicitation, and its options (in practice one, of 8 bytes).
const MAX_REQUEST_LEN: usize = 256;

/// An encoded ARP reply or neighbour advertisement.
pub(super) enum Reply {
    Arp([u8; arp::FRAME_LEN]),
    Ndp([u8; ndp::FRAME_LEN]),
}

/// An ARP request or neighbour solicitation.
pub(super) enum Request {
    Arp(arp::Packet),
    Ndp(ndp::Solicitation),
}

impl Request {
    pub(super) fn target(&self) -> IpAddr {
        match self {
            Self::Arp(packet) => packet.target.into(),
            Self::Ndp(solicitation) => solicitation.target.into(),
        }
    }

    /// Returns the reply, unless the request is an announcement. `is_router` sets NDP's router flag.
    pub(super) fn reply(&self, mac: arp::Mac, is_router: bool) -> Option<Reply> {
        match self {
            Self::Arp(packet) => packet.answer(mac).map(Reply::Arp),
            Self::Ndp(solicitation) => Some(Reply::Ndp(solicitation.answer(mac, is_router))),
        }
    }
}

/// The ARP and NDP request sockets of one interface, one for each address family of its VIPs.
#[derive(Debug)]
pub(super) struct Responder {
    arp_socket: Option<NeighbourRequestSocket>,
    ndp_socket: Option<NeighbourRequestSocket>,
    ndp_error: Option<String>,
    /// The socket filter may also pass requests for other addresses.
    vips: BTreeSet<IpAddr>,
    is_receiving: bool,
}

/// Splits addresses by family.
pub(super) fn by_family(addresses: &BTreeSet<IpAddr>) -> (Vec<Ipv4Addr>, Vec<Ipv6Addr>) {
    let (mut v4, mut v6) = (Vec::new(), Vec::new());
    for address in addresses {
        match *address {
            IpAddr::V4(address) => v4.push(address),
            IpAddr::V6(address) => v6.push(address),
        }
    }
    (v4, v6)
}

impl Responder {
    /// Opens the sockets that `vips` need, which are none if it is empty. An error of the NDP socket, as on a kernel
    /// without IPv6, costs only the IPv6 addresses.
    pub(super) fn open(ifindex: u32, vips: BTreeSet<IpAddr>) -> Result<Self, KernelError> {
        let (v4, v6) = by_family(&vips);
        let multicast_groups = v6.iter().copied().map(ndp::solicited_node).collect();
        let arp = (!v4.is_empty()).then(|| NeighbourRequestSocket::arp(ifindex, &v4));
        let ndp =
            (!v6.is_empty()).then(|| NeighbourRequestSocket::ndp(ifindex, &v6, &multicast_groups));
        Ok(Self {
            arp_socket: arp.transpose()?,
            ndp_error: ndp.as_ref().and_then(|it| it.as_ref().err()).map(|error| chain(error)),
            ndp_socket: ndp.and_then(Result::ok),
            vips,
            is_receiving: false,
        })
    }

    /// Returns why requests for `address` are not received, although it is one of the VIPs.
    pub(super) fn fault(&self, address: IpAddr) -> Option<&str> {
        self.ndp_error.as_deref().filter(|_| address.is_ipv6() && self.vips.contains(&address))
    }

    pub(super) const fn has_fault(&self) -> bool {
        self.ndp_error.is_some()
    }

    fn request_sockets(&self) -> impl Iterator<Item = &NeighbourRequestSocket> {
        self.arp_socket.iter().chain(&self.ndp_socket)
    }

    pub(super) fn socket_fds(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.request_sockets().map(NeighbourRequestSocket::as_fd)
    }

    /// Starts or stops receiving requests. An error on one socket does not skip the other.
    pub(super) fn set_receiving(&mut self, is_receiving: bool) -> Result<(), Errno> {
        if self.is_receiving != is_receiving {
            let switch = if is_receiving {
                NeighbourRequestSocket::listen
            } else {
                NeighbourRequestSocket::ignore
            };
            self.request_sockets().map(switch).fold(Ok(()), Result::and)?;
            self.is_receiving = is_receiving;
        }
        Ok(())
    }

    /// Returns the requests for the VIPs among the next `limit` frames of each socket.
    pub(super) fn receive_requests(&self, limit: usize) -> Vec<Request> {
        let (mut buffer, mut requests) = ([0; MAX_REQUEST_LEN], Vec::new());
        let arp: fn(&[u8]) -> Option<Request> =
            |frame| arp::Packet::decode(frame).ok().map(Request::Arp);
        let ndp: fn(&[u8]) -> Option<Request> =
            |frame| ndp::Solicitation::decode(frame).ok().map(Request::Ndp);
        for (socket, decode) in [(&self.arp_socket, arp), (&self.ndp_socket, ndp)] {
            let Some(socket) = socket else { continue };
            for _ in 0..limit {
                let Ok(Some(frame)) = socket.receive(&mut buffer) else { break };
                requests
                    .extend(decode(frame).filter(|request| self.vips.contains(&request.target())));
            }
        }
        requests
    }

    pub(super) const fn is_receiving(&self) -> bool {
        self.is_receiving
    }

    pub(super) fn send(&self, reply: &Reply) -> Result<(), Errno> {
        let (socket, frame) = match reply {
            Reply::Arp(frame) => (&self.arp_socket, frame.as_slice()),
            Reply::Ndp(frame) => (&self.ndp_socket, frame.as_slice()),
        };
        socket.as_ref().map_or(Ok(()), |socket| socket.send(frame))
    }
}
