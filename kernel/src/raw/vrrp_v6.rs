//! The VRRP socket over IPv6: protocol 112 to and from ff02::12 (RFC 9568 §5.1.2).
#![forbid(unsafe_code)]

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv6Addr, SocketAddrV6};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

use nix::cmsg_space;
use nix::errno::Errno;
use nix::libc::in6_pktinfo;
use nix::sys::socket::{ControlMessageOwned, MsgFlags, SockaddrIn6, recvmsg, setsockopt, sockopt};
use socket2::{Domain, Protocol, SockAddr, Socket, Type};

use super::vrrp::{PROTOCOL, Received, TOS, TTL, discard_queued, to_errno};
use crate::error::KernelError;

/// The IPv6 VRRP multicast group (RFC 9568 §5.1.2.2).
pub const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0x12);

/// A socket that sends and receives adverts over IPv6 on one interface. Non-blocking.
#[derive(Debug)]
pub struct VrrpSocketV6 {
    socket: Socket,
    multicast_group: SockAddr,
    ifindex: u32,
    /// Ancillary data buffer for the hop limit and destination, because a raw IPv6 socket does not deliver the IP
    /// header (RFC 3542 §3, §4).
    ancillary_buffer: Vec<u8>,
}

impl VrrpSocketV6 {
    /// Opens the socket on an interface. The name and index must come from the same link listing.
    ///
    /// Adverts are sent from `source`, which does not change as VIPs are added and removed. It is the interface's
    /// link-local address (RFC 9568 §5.1.2.1), or another of its addresses for unicast to off-link routers.
    ///
    /// # Errors
    ///
    /// `ENODEV` if there is no such interface, `EPERM` without CAP_NET_RAW, `EADDRNOTAVAIL` if `source` is not this
    /// interface's or still tentative, `EAFNOSUPPORT` on a kernel without IPv6.
    pub fn open(interface: &str, ifindex: u32, source: Ipv6Addr) -> Result<Self, KernelError> {
        let open = || -> io::Result<Socket> {
            let socket = Socket::new(
                Domain::IPV6,
                Type::RAW.nonblocking().cloexec(),
                Some(Protocol::from(PROTOCOL)),
            )?;
            // Bind first. Packets that arrived on other interfaces before this are discarded below.
            socket.bind_device(Some(interface.as_bytes()))?;
            socket.bind(&SocketAddrV6::new(source, 0, 0, ifindex).into())?;
            socket.join_multicast_v6(&GROUP_V6, ifindex)?;
            // Otherwise the groups of every other socket of this machine are delivered here too. Before Linux 4.20, as
            // on RHEL 8, the option is missing, and `receive` discards their packets.
            match socket.set_multicast_all_v6(false) {
                Err(error) if to_errno(&error) == Errno::ENOPROTOOPT => {}
                outcome => outcome?,
            }
            socket.set_multicast_hops_v6(TTL)?;
            socket.set_unicast_hops_v6(TTL)?;
            socket.set_multicast_loop_v6(false)?;
            socket.set_multicast_if_v6(ifindex)?;
            socket.set_tclass_v6(TOS | super::vrrp::AGENT_ECN_MARK)?;
            socket.set_recv_tclass_v6(true)?;
            setsockopt(&socket, sockopt::Ipv6RecvHopLimit, &true)?;
            setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
            discard_queued(&socket);
            Ok(socket)
        };
        let socket = open().map_err(|error| {
            KernelError::from_io("open", format!("a VRRP socket for IPv6 on {interface}"), &error)
        })?;
        Ok(Self {
            socket,
            multicast_group: SocketAddrV6::new(GROUP_V6, 0, 0, ifindex).into(),
            ifindex,
            ancillary_buffer: cmsg_space!(in6_pktinfo, i32, i32),
        })
    }

    /// Sends a VRRP message, without IP header, to all routers on the link. The caller computes the checksum.
    ///
    /// # Errors
    ///
    /// As for [`VrrpSocket::send`](super::VrrpSocket::send).
    pub fn send(&self, message: &[u8]) -> Result<(), Errno> {
        match self.socket.send_to(message, &self.multicast_group) {
            Ok(_) => Ok(()),
            Err(error) => Err(to_errno(&error)),
        }
    }

    /// Sends a VRRP message, without IP header, to one router. The caller computes the checksum.
    ///
    /// # Errors
    ///
    /// As for [`VrrpSocket::send`](super::VrrpSocket::send).
    pub fn send_to(&self, message: &[u8], router: Ipv6Addr) -> Result<(), Errno> {
        let scope = if router.is_unicast_link_local() { self.ifindex } else { 0 };
        match self.socket.send_to(message, &SocketAddrV6::new(router, 0, 0, scope).into()) {
            Ok(_) => Ok(()),
            Err(error) => Err(to_errno(&error)),
        }
    }

    /// Reads the next queued packet into `buffer`. Returns `None` if there is none, or if the kernel did not report its
    /// addresses and hop limit.
    ///
    /// Truncates a packet that does not fit. An advert with 255 addresses has 8 + 4080 bytes.
    ///
    /// # Errors
    ///
    /// `ENETDOWN` once after the interface goes down. The socket may be used again afterwards.
    pub fn receive<'a>(&mut self, buffer: &'a mut [u8]) -> Result<Option<Received<'a>>, Errno> {
        let (source, destination, hops, marked, length) = loop {
            let (mut destination, mut hops, mut marked) = (None, None, false);
            let mut parts = [IoSliceMut::new(buffer)];
            let descriptor = self.socket.as_raw_fd();
            let control = Some(self.ancillary_buffer.as_mut_slice());
            match recvmsg::<SockaddrIn6>(descriptor, &mut parts, control, MsgFlags::empty()) {
                Ok(message) => {
                    for control in message.cmsgs()? {
                        if let ControlMessageOwned::Ipv6HopLimit(limit) = control {
                            hops = u8::try_from(limit).ok();
                        } else if let ControlMessageOwned::Ipv6TClass(class) = control {
                            marked = class & i32::from(super::vrrp::ECN_MASK) != 0;
                        } else if let ControlMessageOwned::Ipv6PacketInfo(info) = control {
                            destination = Some(Ipv6Addr::from(info.ipi6_addr.s6_addr));
                        }
                    }
                    if destination.is_some_and(|it| it.is_multicast() && it != GROUP_V6) {
                        continue;
                    }
                    let source = message.address.map(|address| address.ip());
                    break (source, destination, hops, marked, message.bytes);
                }
                Err(Errno::EAGAIN) => return Ok(None),
                Err(Errno::EINTR) => {}
                Err(errno) => return Err(errno),
            }
        };
        let (Some(source), Some(destination), Some(ttl)) = (source, destination, hops) else {
            return Ok(None);
        };
        let Some(payload) = buffer.get(..length) else { return Ok(None) };
        let (source, destination) = (IpAddr::V6(source), IpAddr::V6(destination));
        Ok(Some(Received { source, destination, ttl, marked, payload }))
    }
}

impl AsFd for VrrpSocketV6 {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}
