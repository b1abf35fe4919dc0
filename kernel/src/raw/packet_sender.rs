//! Sends whole IP packets that say another destination than where they go: what a director does to a client's packets.
#![forbid(unsafe_code)]

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd as _;

use socket2::{Domain, Protocol, Socket, Type};

use super::{ETH_P_IPV6, leave_alone, station_address};
use crate::neighbour::Neighbour;

/// `IPPROTO_RAW`: such a socket sends headers as they are, and receives nothing (raw(7)).
const RAW: i32 = 255;

/// Sockets for packets of both IP versions. Non-blocking.
#[derive(Debug)]
pub struct Outlet {
    v4: Socket,
    /// `None` on a kernel without IPv6.
    v6: Option<Socket>,
    frames: Socket,
}

impl Outlet {
    /// Opens the sockets.
    ///
    /// # Errors
    ///
    /// `EPERM` without CAP_NET_RAW; `EMFILE` and the like.
    pub fn open() -> io::Result<Self> {
        let raw = |domain| {
            Socket::new(domain, Type::RAW.nonblocking().cloexec(), Some(Protocol::from(RAW)))
        };
        let v4 = raw(Domain::IPV4)?;
        // This machine's IPVS has the services to which the packets seem to go, and would send them to real servers of its own choice.
        leave_alone(v4.as_fd())?;
        let frames = Socket::new(Domain::PACKET, Type::DGRAM.nonblocking().cloexec(), None)?;
        Ok(Self { v4, v6: raw(Domain::IPV6).ok(), frames })
    }

    /// Sends a packet by the route to that machine. An IPv6 packet for one of this machine's virtual services is IPVS's: use [`send_frame`](Self::send_frame).
    ///
    /// # Errors
    ///
    /// `EPERM` if this machine's firewall refuses it, `EHOSTUNREACH` and `ENETUNREACH` without a route, `ENOBUFS` when the card's queue is full.
    pub fn send(&self, machine: IpAddr, packet: &[u8]) -> io::Result<()> {
        let socket = match machine {
            IpAddr::V4(_) => &self.v4,
            IpAddr::V6(_) => {
                self.v6.as_ref().ok_or(io::Error::from(nix::errno::Errno::EAFNOSUPPORT))?
            }
        };
        socket.send_to(packet, &SocketAddr::new(machine, 0).into()).map(drop)
    }

    /// Sends an IPv6 packet to a machine on the same link.
    ///
    /// # Errors
    ///
    /// `ENETDOWN` if the interface is down, `ENXIO` if it is gone, `ENOBUFS` when the card's queue is full.
    pub fn send_frame(&self, neighbour: &Neighbour, packet: &[u8]) -> io::Result<()> {
        let Neighbour { ifindex, mac } = neighbour;
        let address = station_address(*ifindex, ETH_P_IPV6, Some(*mac))?;
        self.frames.send_to(packet, &address).map(drop)
    }
}
