//! The IPv4 VRRP socket: IP protocol 112, multicast to 224.0.0.18 (RFC 9568 §5.1.1) or unicast to one router.
#![forbid(unsafe_code)]

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

use nix::errno::Errno;
use nix::libc::{in_addr, in_pktinfo};
use nix::sys::socket::{ControlMessage, MsgFlags, SockaddrIn, recv, sendmsg};
use socket2::{Domain, InterfaceIndexOrAddress, Protocol, SockAddr, Socket, Type};

use crate::error::KernelError;

/// The VRRP multicast group (RFC 9568 §5.1.1.2).
pub const GROUP: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 18);

/// The IP protocol number of VRRP.
pub(super) const PROTOCOL: i32 = 112;
/// The TTL that receivers require (RFC 9568 §5.1.1.3). A routed packet has a lower one.
pub(super) const TTL: u32 = 255;
/// Internetwork control, as keepalived sends it.
pub(crate) const TOS: u32 = 0xc0;
/// Mask of the ECN bits in the TOS byte (RFC 3168 §5). VRRP routers never set them, and switches change them only if
/// they are set.
pub(super) const ECN_MASK: u8 = 0x03;
/// ECT(1), which distinguishes an agent's adverts from those of other programs on a fleet node.
pub(super) const AGENT_ECN_MARK: u32 = 0x01;

/// A socket that sends and receives adverts on one interface. Non-blocking.
#[derive(Debug)]
pub struct VrrpSocket {
    socket: Socket,
    multicast_group: SockAddr,
    source: Option<Ipv4Addr>,
    /// Whether `source` belongs to another interface.
    source_on_other_interface: bool,
    ifindex: u32,
}

/// A received VRRP packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Received<'a> {
    pub source: IpAddr,
    /// The multicast group, or a local address.
    pub destination: IpAddr,
    /// TTL or hop limit. Any value but 255 shows that the packet crossed a router and may be spoofed.
    pub ttl: u8,
    /// Whether the packet has the ECN mark that identifies an lvsmesh agent's adverts.
    pub marked: bool,
    /// The VRRP message, without the IP header.
    pub payload: &'a [u8],
}

impl VrrpSocket {
    /// Opens the socket on an interface. The name and index must come from the same link listing.
    ///
    /// Adverts are sent from `source`, a local address that does not change as VIPs are added and removed. With `None`,
    /// the kernel uses the interface's first address.
    ///
    /// # Errors
    ///
    /// `ENODEV` if there is no such interface, `EPERM` without CAP_NET_RAW, `EADDRNOTAVAIL` if `source` is not local.
    pub fn open(
        interface: &str,
        ifindex: u32,
        source: Option<Ipv4Addr>,
    ) -> Result<Self, KernelError> {
        let mut source_on_other_interface = false;
        let mut open = || -> io::Result<Socket> {
            let socket = Socket::new(
                Domain::IPV4,
                Type::RAW.nonblocking().cloexec(),
                Some(Protocol::from(PROTOCOL)),
            )?;
            // Bind first. Packets that arrived on other interfaces before this are discarded below.
            socket.bind_device(Some(interface.as_bytes()))?;
            socket.join_multicast_v4_n(&GROUP, &InterfaceIndexOrAddress::Index(ifindex))?;
            // Otherwise the groups of every other socket of this machine are delivered here too.
            socket.set_multicast_all_v4(false)?;
            socket.set_multicast_ttl_v4(TTL)?;
            socket.set_ttl_v4(TTL)?;
            socket.set_multicast_loop_v4(false)?;
            socket.set_tos_v4(TOS | AGENT_ECN_MARK)?;
            if let Some(source) = source {
                match socket.set_multicast_if_v4(&source) {
                    Err(error) if to_errno(&error) == Errno::EINVAL => {
                        source_on_other_interface = true;
                    }
                    outcome => outcome?,
                }
            }
            discard_queued(&socket);
            Ok(socket)
        };
        let socket = open().map_err(|error| {
            KernelError::from_io("open", format!("a VRRP socket on {interface}"), &error)
        })?;
        Ok(Self {
            socket,
            multicast_group: SocketAddrV4::new(GROUP, 0).into(),
            source,
            source_on_other_interface,
            ifindex,
        })
    }

    /// Sends a VRRP message, without IP header, to all routers on the link.
    ///
    /// # Errors
    ///
    /// `ENETDOWN` or `ENETUNREACH` while the interface is down. `ENODEV` or `ENXIO` if it is gone, in which case open a
    /// new socket. `EAGAIN` or `ENOBUFS` if the transmit queue is full.
    pub fn send(&self, message: &[u8]) -> Result<(), Errno> {
        if self.source_on_other_interface {
            return self.send_to(message, GROUP);
        }
        match self.socket.send_to(message, &self.multicast_group) {
            Ok(_) => Ok(()),
            Err(error) => Err(to_errno(&error)),
        }
    }

    /// Sends a VRRP message, without IP header, to one router, through the socket's interface.
    ///
    /// # Errors
    ///
    /// As for [`send`](Self::send), and `EADDRNOTAVAIL` while `source` is not a local address.
    pub fn send_to(&self, message: &[u8], router: Ipv4Addr) -> Result<(), Errno> {
        let parts = [IoSlice::new(message)];
        // Set the source explicitly, because the route lookup might choose a VIP.
        let source = self.source.unwrap_or(Ipv4Addr::UNSPECIFIED);
        let info = in_pktinfo {
            ipi_ifindex: i32::try_from(self.ifindex).map_err(|_| Errno::ENODEV)?,
            ipi_spec_dst: in_addr { s_addr: u32::from_ne_bytes(source.octets()) },
            ipi_addr: in_addr { s_addr: 0 },
        };
        let control = [ControlMessage::Ipv4PacketInfo(&info)];
        let router = SockaddrIn::from(SocketAddrV4::new(router, 0));
        let flags = MsgFlags::empty();
        sendmsg(self.socket.as_raw_fd(), &parts, &control, flags, Some(&router)).map(drop)
    }

    /// Reads the next queued packet into `buffer`. Returns `None` if there is none, or if its IP header is incomplete.
    ///
    /// Truncates a packet that does not fit. An advert with 255 addresses has 20 + 8 + 1020 + 8 bytes.
    ///
    /// # Errors
    ///
    /// `ENETDOWN` once after the interface goes down. The socket may be used again afterwards.
    pub fn receive<'a>(&self, buffer: &'a mut [u8]) -> Result<Option<Received<'a>>, Errno> {
        loop {
            match recv(self.socket.as_raw_fd(), buffer, MsgFlags::empty()) {
                Ok(length) => {
                    let Some(packet) = buffer.get(..length) else { return Ok(None) };
                    return Ok(parse_packet(packet));
                }
                Err(Errno::EAGAIN) => return Ok(None),
                Err(Errno::EINTR) => {}
                Err(errno) => return Err(errno),
            }
        }
    }
}

impl AsFd for VrrpSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

pub(super) fn discard_queued(socket: &Socket) {
    let mut scratch = [MaybeUninit::uninit(); 1];
    while socket.recv(&mut scratch).is_ok() {}
}

pub(super) fn to_errno(error: &io::Error) -> Errno {
    error.raw_os_error().map_or(Errno::EIO, Errno::from_raw)
}

/// Parses an IPv4 packet including its header (RFC 791 §3.1), as a raw socket delivers it.
fn parse_packet(packet: &[u8]) -> Option<Received<'_>> {
    let [version_and_ihl, tos, _, _, _, _, _, _, ttl, ..] = *packet else { return None };
    let header_len = usize::from(version_and_ihl & 0x0f) * 4;
    if version_and_ihl >> 4 != 4 || header_len < 20 {
        return None;
    }
    let source: [u8; 4] = packet.get(12..16)?.try_into().ok()?;
    let destination: [u8; 4] = packet.get(16..20)?.try_into().ok()?;
    Some(Received {
        source: Ipv4Addr::from(source).into(),
        destination: Ipv4Addr::from(destination).into(),
        ttl,
        marked: tos & ECN_MASK != 0,
        payload: packet.get(header_len..)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parsing_skips_ip_options_and_detects_agent_mark() {
        // RFC 791: version 4, header of 6 words (one of options), TTL 255, protocol 112.
        let packet = [
            0x46, 0xc0, 0, 28, 0, 0, 0, 0, 255, 112, 0, 0, 192, 0, 2, 1, 224, 0, 0, 18, 1, 1, 1, 1,
            0x21, 51, 100, 1,
        ];
        let received = parse_packet(&packet).unwrap();
        assert_eq!(received.source, IpAddr::from([192, 0, 2, 1]));
        assert_eq!((received.destination, received.ttl), (GROUP.into(), 255));
        assert_eq!((received.marked, received.payload), (false, &[0x21, 51, 100, 1][..]));
        for (tos, marked) in [(0xc1, true), (0xc3, true), (0x00, false)] {
            let packet = [&[0x46, tos][..], &packet[2..]].concat();
            assert_eq!(parse_packet(&packet).unwrap().marked, marked, "{tos:#x}");
        }
    }

    #[test]
    fn truncated_or_invalid_ip_header_is_rejected() {
        let packet = [0x45; 20];
        assert!(parse_packet(&packet).is_some());
        for truncated in [&packet[..19], &packet[..8], &[]] {
            assert_eq!(parse_packet(truncated), None, "{} bytes", truncated.len());
        }
        assert_eq!(parse_packet(&[0x44; 20]), None, "a header of 16 bytes");
        assert_eq!(parse_packet(&[0x65; 20]), None, "IPv6");
        assert_eq!(parse_packet(&[0x4f; 20]), None, "a header of 60 bytes in a packet of 20");
    }
}
