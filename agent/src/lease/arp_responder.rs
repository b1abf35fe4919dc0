//! Answers ARP requests and neighbour solicitations for a group's VIPs (`attach: responder`). The VIPs are on `lo`, so
//! the kernel does not answer for them.
//!
//! The sockets receive nothing while the group is not claimed. Each reply carries the interface's current MAC address.
//! It is built before the lease check, so that nothing happens between that check and `send`. A thread that is
//! suspended in between sends only that one reply late.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsFd as _, BorrowedFd};

use lvsmesh_core::model::{Attach, Vip};
use lvsmesh_core::packet::{arp, ndp};
use lvsmesh_core::vrrp::address_conflicts::AddressConflicts;
use lvsmesh_kernel::raw::NeighbourRequestSocket;
use lvsmesh_kernel::{Errno, KernelError};

use super::interface::Interface;

/// Receive buffer size: Ethernet and IPv6 headers, a solicitation, and its options (in practice one, of 8 bytes).
const MAX_REQUEST_LEN: usize = 256;

/// An encoded ARP reply or neighbour advertisement.
pub(super) enum Reply {
    Arp([u8; arp::FRAME_LEN]),
    Ndp([u8; ndp::FRAME_LEN]),
}

/// The ARP and NDP request sockets of one group, one for each address family of its VIPs.
#[derive(Debug)]
pub(super) struct Responder {
    arp_socket: Option<NeighbourRequestSocket>,
    ndp_socket: Option<NeighbourRequestSocket>,
    /// Whether the interface forwards IPv6, which sets the router flag in neighbour advertisements.
    is_router: bool,
    /// The group's VIPs. The socket filter may also pass requests for other addresses.
    vips: BTreeSet<IpAddr>,
    /// If set, replies carry this address instead of the interface's MAC address.
    virtual_mac: Option<arp::Mac>,
}

impl Responder {
    /// Opens the sockets, or returns `None` unless the group has `attach: responder`.
    pub(super) fn open(vip: &Vip, interface: &Interface) -> Result<Option<Self>, KernelError> {
        match vip.attach {
            Attach::Address | Attach::Routed => return Ok(None),
            Attach::Responder => {}
        }
        let (mut v4, mut v6): (Vec<Ipv4Addr>, Vec<Ipv6Addr>) = (vec![], vec![]);
        for address in &vip.addresses {
            match *address {
                IpAddr::V4(address) => v4.push(address),
                IpAddr::V6(address) => v6.push(address),
            }
        }
        let multicast_groups = v6.iter().copied().map(ndp::solicited_node).collect();
        let arp = (!v4.is_empty()).then(|| NeighbourRequestSocket::arp(interface.index, &v4));
        let ndp = (!v6.is_empty())
            .then(|| NeighbourRequestSocket::ndp(interface.index, &v6, &multicast_groups));
        let (arp_socket, ndp_socket) = (arp.transpose()?, ndp.transpose()?);
        let vips = vip.addresses.iter().copied().collect();
        Ok(Some(Self {
            arp_socket,
            ndp_socket,
            is_router: interface.is_router,
            vips,
            virtual_mac: vip.virtual_mac(),
        }))
    }

    fn request_sockets(&self) -> impl Iterator<Item = &NeighbourRequestSocket> {
        self.arp_socket.iter().chain(&self.ndp_socket)
    }

    pub(super) fn socket_fds(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.request_sockets().map(NeighbourRequestSocket::as_fd)
    }

    pub(super) fn start_receiving(&self) -> Result<(), Errno> {
        self.request_sockets().try_for_each(NeighbourRequestSocket::listen)
    }

    /// Stops receiving requests and discards the queued ones. An error on one socket does not skip the other.
    pub(super) fn stop_receiving(&self) -> Result<(), Errno> {
        self.request_sockets().map(NeighbourRequestSocket::ignore).fold(Ok(()), Result::and)
    }

    /// Returns the reply to the next request for a served VIP, or `None` if none is queued or `budget` is used up.
    pub(super) fn next_reply(
        &self,
        budget: &mut usize,
        conflicts: &AddressConflicts,
    ) -> Result<Option<Reply>, Errno> {
        let is_served = |vip: IpAddr| self.vips.contains(&vip) && !conflicts.contains(vip);
        let mut buffer = [0; MAX_REQUEST_LEN];
        while let Some(remaining) = budget.checked_sub(1) {
            *budget = remaining;
            if let Some(socket) = &self.arp_socket
                && let Some(frame) = socket.receive(&mut buffer)?
            {
                let request = arp::Packet::decode(frame).ok();
                let request = request.filter(|request| is_served(request.target.into()));
                let Some(request) = request else { continue };
                let Some(mac) = socket.hardware_address()? else { continue };
                if let Some(reply) = request.answer(self.virtual_mac.unwrap_or(mac)) {
                    return Ok(Some(Reply::Arp(reply)));
                }
                continue;
            }
            let Some(socket) = &self.ndp_socket else { return Ok(None) };
            let Some(frame) = socket.receive(&mut buffer)? else { return Ok(None) };
            let request = ndp::Solicitation::decode(frame).ok();
            let request = request.filter(|request| is_served(request.target.into()));
            let Some(request) = request else { continue };
            if let Some(mac) = socket.hardware_address()? {
                return Ok(Some(Reply::Ndp(
                    request.answer(self.virtual_mac.unwrap_or(mac), self.is_router),
                )));
            }
        }
        Ok(None)
    }

    pub(super) fn send(&self, reply: &Reply) -> Result<(), Errno> {
        let (socket, frame) = match reply {
            Reply::Arp(frame) => (&self.arp_socket, frame.as_slice()),
            Reply::Ndp(frame) => (&self.ndp_socket, frame.as_slice()),
        };
        socket.as_ref().map_or(Ok(()), |socket| socket.send(frame))
    }
}
