//! Packet sockets that receive ARP requests (RFC 826) and neighbour solicitations (RFC 4861).
//!
//! A socket filter (`SO_ATTACH_FILTER`, socket(7), <linux/filter.h>) passes only requests for the given addresses, so
//! other traffic on the segment costs the reader nothing. While this node must not answer, the filter drops everything.
#![forbid(unsafe_code)]

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, recv};
use socket2::{Domain, SockAddr, SockFilter, Socket, Type};

use super::arp::hardware_address;
use super::vrrp::to_errno;
use super::{ETH_P_ARP, ETH_P_IPV6, link_address};
use crate::error::KernelError;

/// Receive buffer size, enough for a few hundred requests. A longer backlog would be stale, and senders retry.
const RECEIVE_BUFFER_SIZE: usize = 64 << 10;

/// Multicast memberships count against a socket's `net.core.optmem_max`, which has room for a few hundred.
const MAX_GROUPS_PER_SOCKET: usize = 128;

// <linux/bpf_common.h>, <linux/filter.h>
const LD_W_ABS: u16 = 0x20;
const LD_H_ABS: u16 = 0x28;
const LD_B_ABS: u16 = 0x30;
const JMP_JEQ: u16 = 0x15;
const JMP_JGT: u16 = 0x25;
const RET: u16 = 0x06;
/// `SKF_AD_OFF + SKF_AD_PKTTYPE`: the frame's destination type (`sll_pkttype`, packet(7)).
const PACKET_TYPE: u32 = 0xffff_f004;
/// Higher packet types are frames for other hosts, or outgoing frames.
const PACKET_MULTICAST: u32 = 2;

const DROP_ALL: [SockFilter; 1] = [SockFilter::new(RET, 0, 0, 0)];

/// A non-blocking socket that receives ARP or NDP requests for given addresses on one interface, and sends the replies.
/// It receives nothing until [`listen`](Self::listen) is called.
#[derive(Debug)]
pub struct NeighbourRequestSocket {
    socket: Socket,
    link_address: SockAddr,
    filter: Vec<SockFilter>,
    /// Keeps the interface in the addresses' solicited-node multicast groups.
    _multicast_memberships: Vec<Socket>,
}

impl NeighbourRequestSocket {
    /// Opens a socket for ARP requests.
    ///
    /// # Errors
    ///
    /// `ENODEV` if there is no such interface, `EPERM` without CAP_NET_RAW.
    pub fn arp(ifindex: u32, addresses: &[Ipv4Addr]) -> Result<Self, KernelError> {
        let filters = [arp_filter(addresses), match_arp_requests().accept_all()];
        Self::open(ifindex, ETH_P_ARP, filters, Vec::new())
    }

    /// Opens a socket for neighbour solicitations, and joins `groups`, the solicited-node multicast groups of
    /// `addresses` (RFC 4291 §2.7.1).
    ///
    /// # Errors
    ///
    /// As for [`arp`](Self::arp). Also `ENODEV` if IPv6 is disabled.
    pub fn ndp(
        ifindex: u32,
        addresses: &[Ipv6Addr],
        groups: &BTreeSet<Ipv6Addr>,
    ) -> Result<Self, KernelError> {
        let join = |groups: &[&Ipv6Addr]| {
            // The socket is not bound to a port, so it never queues anything.
            let socket = Socket::new(Domain::IPV6, Type::DGRAM.cloexec(), None)?;
            for group in groups {
                socket.join_multicast_v6(group, ifindex)?;
            }
            Ok(socket)
        };
        let groups: Vec<&Ipv6Addr> = groups.iter().collect();
        let joined: std::io::Result<Vec<Socket>> =
            groups.chunks(MAX_GROUPS_PER_SOCKET).map(join).collect();
        let joined = joined.map_err(|error| {
            let object = format!("multicast groups on the interface with index {ifindex}");
            KernelError::from_io("join", object, &error)
        })?;
        let filters = [ndp_filter(addresses), match_solicitations().accept_all()];
        Self::open(ifindex, ETH_P_IPV6, filters, joined)
    }

    fn open(
        ifindex: u32,
        protocol: u16,
        filters: [Vec<SockFilter>; 2],
        groups: Vec<Socket>,
    ) -> Result<Self, KernelError> {
        let open_error = |error: std::io::Error| {
            let object = format!(
                "a packet socket for ARP and NDP requests on the interface with index {ifindex}"
            );
            KernelError::from_io("open", object, &error)
        };
        let link_address =
            link_address(ifindex, protocol).map_err(|errno| open_error(errno.into()))?;
        // Use protocol 0 and drop everything until `bind`, so that no frames from other interfaces are queued.
        let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking().cloexec(), None)
            .map_err(open_error)?;
        socket.set_recv_buffer_size(RECEIVE_BUFFER_SIZE).map_err(open_error)?;
        // A filter is limited to 4096 instructions and to `net.core.optmem_max` (20 kB before Linux 6.8, a few hundred
        // addresses). With the coarse fallback, the reader must check the target address itself. Attach `DROP_ALL`
        // first, because later attachments must also fit beside an existing filter.
        let [exact, coarse] = filters;
        socket.attach_filter(&DROP_ALL).map_err(open_error)?;
        let filter = if socket.attach_filter(&exact).is_ok() { exact } else { coarse };
        socket.attach_filter(&DROP_ALL).map_err(open_error)?;
        socket.bind(&link_address).map_err(open_error)?;
        Ok(Self { socket, link_address, filter, _multicast_memberships: groups })
    }

    /// Discards queued requests, and starts receiving new ones. If the addresses do not fit in a filter, requests for
    /// other addresses are received too.
    ///
    /// # Errors
    ///
    /// `ENOMEM`, in which case the socket still receives nothing.
    pub fn listen(&self) -> Result<(), Errno> {
        // A frame that had passed the filter on another CPU may have been queued after the last `ignore`.
        self.discard_queued();
        self.socket.attach_filter(&self.filter).map_err(|error| to_errno(&error))
    }

    /// Stops receiving requests and discards queued ones.
    ///
    /// # Errors
    ///
    /// `ENOMEM`, in which case the socket keeps receiving.
    pub fn ignore(&self) -> Result<(), Errno> {
        self.socket.attach_filter(&DROP_ALL).map_err(|error| to_errno(&error))?;
        self.discard_queued();
        Ok(())
    }

    fn discard_queued(&self) {
        while let Ok(Some(_)) | Err(Errno::ENETDOWN) = self.receive(&mut [0; 1]) {}
    }

    /// Reads the next queued request into `buffer` as a whole frame, or returns `None` if there is none. Truncates a
    /// frame that does not fit.
    ///
    /// # Errors
    ///
    /// `ENETDOWN` once after the interface goes down. The socket remains usable.
    pub fn receive<'a>(&self, buffer: &'a mut [u8]) -> Result<Option<&'a [u8]>, Errno> {
        loop {
            match recv(self.socket.as_raw_fd(), buffer, MsgFlags::empty()) {
                Ok(length) => return Ok(buffer.get(..length)),
                Err(Errno::EAGAIN) => return Ok(None),
                Err(Errno::EINTR) => {}
                Err(errno) => return Err(errno),
            }
        }
    }

    /// Returns the interface's current MAC address (`packet_getname`, net/packet/af_packet.c), or `None` if the
    /// interface is gone or is not Ethernet.
    ///
    /// # Errors
    ///
    /// None are expected for a packet socket.
    pub fn hardware_address(&self) -> Result<Option<[u8; 6]>, Errno> {
        hardware_address(&self.socket)
    }

    /// Sends a complete Ethernet frame. `frame` excludes padding and checksum.
    ///
    /// # Errors
    ///
    /// As for [`FrameSender::send`](super::FrameSender::send).
    pub fn send(&self, frame: &[u8]) -> Result<(), Errno> {
        match self.socket.send_to(frame, &self.link_address) {
            Ok(_) => Ok(()),
            Err(error) => Err(to_errno(&error)),
        }
    }
}

impl AsFd for NeighbourRequestSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// Builds a classic BPF filter that drops a packet when a comparison fails.
struct FilterBuilder(Vec<SockFilter>);

impl FilterBuilder {
    /// Starts a filter that admits only frames for this host, broadcasts and multicasts.
    fn new() -> Self {
        let mut program = Self(Vec::new());
        program.load(LD_B_ABS, PACKET_TYPE);
        program.0.push(SockFilter::new(JMP_JGT, 0, 1, PACKET_MULTICAST));
        program.drop_packet();
        program
    }

    fn load(&mut self, code: u16, offset: u32) {
        self.0.push(SockFilter::new(code, 0, 0, offset));
    }

    fn drop_packet(&mut self) {
        self.0.push(SockFilter::new(RET, 0, 0, 0));
    }

    fn drop_unless_equal(&mut self, code: u16, offset: u32, value: u32) {
        self.load(code, offset);
        self.0.push(SockFilter::new(JMP_JEQ, 1, 0, value));
        self.drop_packet();
    }

    /// Finishes the filter, accepting every packet that has not been dropped.
    fn accept_all(mut self) -> Vec<SockFilter> {
        self.0.push(SockFilter::new(RET, 0, 0, u32::MAX));
        self.0
    }

    /// Finishes the filter, accepting a packet if the 32-bit words at `offset` equal one of `patterns`.
    fn accept_matching<const N: usize>(
        mut self,
        offset: u32,
        patterns: &[[u32; N]],
    ) -> Vec<SockFilter> {
        for words in patterns {
            for (index, word) in (0..).zip(words) {
                self.load(LD_W_ABS, offset + 4 * index);
                // On a mismatch, jump to the next pattern or to the final drop.
                let jump = u8::try_from(2 * (N - 1) + 1).unwrap_or(u8::MAX);
                let jump = jump - u8::try_from(2 * index).unwrap_or(u8::MAX);
                self.0.push(SockFilter::new(JMP_JEQ, 0, jump, *word));
            }
            self.0.push(SockFilter::new(RET, 0, 0, u32::MAX));
        }
        self.drop_packet();
        self.0
    }
}

/// Starts a filter for ARP requests (operation 1).
fn match_arp_requests() -> FilterBuilder {
    let mut program = FilterBuilder::new();
    program.drop_unless_equal(LD_H_ABS, 20, 1);
    program
}

/// Starts a filter for neighbour solicitations (ICMPv6 type 135, directly after the IPv6 header).
fn match_solicitations() -> FilterBuilder {
    let mut program = FilterBuilder::new();
    program.drop_unless_equal(LD_B_ABS, 20, 58);
    program.drop_unless_equal(LD_B_ABS, 54, 135);
    program
}

/// Builds a filter for ARP requests whose target is one of `addresses`.
fn arp_filter(addresses: &[Ipv4Addr]) -> Vec<SockFilter> {
    let targets: Vec<[u32; 1]> = addresses.iter().map(|address| [address.to_bits()]).collect();
    match_arp_requests().accept_matching(38, &targets)
}

/// Builds a filter for neighbour solicitations whose target is one of `addresses`.
fn ndp_filter(addresses: &[Ipv6Addr]) -> Vec<SockFilter> {
    let to_words = |address: &Ipv6Addr| {
        let octets = address.octets();
        [0, 4, 8, 12].map(|at| {
            u32::from_be_bytes([octets[at], octets[at + 1], octets[at + 2], octets[at + 3]])
        })
    };
    let targets: Vec<[u32; 4]> = addresses.iter().map(to_words).collect();
    match_solicitations().accept_matching(62, &targets)
}
