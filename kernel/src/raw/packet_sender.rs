//! Sends complete IP packets to a next hop other than their destination address, as a director does when it forwards.
#![forbid(unsafe_code)]

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd as _;

use socket2::{Domain, Protocol, Socket, Type};

use super::{ETH_P_IPV6, link_address_with_mac, set_nodefrag};
use crate::neighbour::Neighbour;

/// Protocol of a raw socket that sends IP headers unchanged and receives nothing (raw(7)).
const IPPROTO_RAW: i32 = 255;

/// Non-blocking sockets that send complete IPv4 and IPv6 packets.
#[derive(Debug)]
pub(crate) struct PacketSender {
    ipv4_socket: Socket,
    /// `None` on a kernel without IPv6.
    ipv6_socket: Option<Socket>,
    packet_socket: Socket,
}

impl PacketSender {
    /// Opens the sockets.
    ///
    /// # Errors
    ///
    /// `EPERM` without CAP_NET_RAW, or a resource error such as `EMFILE`.
    pub(crate) fn open() -> io::Result<Self> {
        let open_raw = |domain| {
            Socket::new(
                domain,
                Type::RAW.nonblocking().cloexec(),
                Some(Protocol::from(IPPROTO_RAW)),
            )
        };
        let ipv4_socket = open_raw(Domain::IPV4)?;
        // The packets are addressed to local virtual services, so IPVS would otherwise schedule them to a real server
        // of its own choice.
        set_nodefrag(ipv4_socket.as_fd())?;
        let packet_socket = Socket::new(Domain::PACKET, Type::DGRAM.nonblocking().cloexec(), None)?;
        Ok(Self { ipv4_socket, ipv6_socket: open_raw(Domain::IPV6).ok(), packet_socket })
    }

    /// Sends a packet along the route to `host`. IPVS intercepts IPv6 packets for local virtual services, so use
    /// [`send_frame`](Self::send_frame) for those.
    ///
    /// # Errors
    ///
    /// `EPERM` if the local firewall rejects the packet, `EHOSTUNREACH` or `ENETUNREACH` without a route, `ENOBUFS` if
    /// the transmit queue is full.
    pub(crate) fn send(&self, host: IpAddr, packet: &[u8]) -> io::Result<()> {
        let socket = match host {
            IpAddr::V4(_) => &self.ipv4_socket,
            IpAddr::V6(_) => {
                self.ipv6_socket.as_ref().ok_or(io::Error::from(nix::errno::Errno::EAFNOSUPPORT))?
            }
        };
        socket.send_to(packet, &SocketAddr::new(host, 0).into()).map(drop)
    }

    /// Sends an IPv6 packet to a machine on the same link.
    ///
    /// # Errors
    ///
    /// `ENETDOWN` if the interface is down, `ENXIO` if it is gone, `ENOBUFS` when the card's queue is full.
    pub(crate) fn send_frame(&self, neighbour: &Neighbour, packet: &[u8]) -> io::Result<()> {
        let Neighbour { ifindex, mac } = neighbour;
        let address = link_address_with_mac(*ifindex, ETH_P_IPV6, Some(*mac))?;
        self.packet_socket.send_to(packet, &address).map(drop)
    }
}
