//! Packet sockets that send and receive ARP (RFC 826) and neighbour advertisements (RFC 4861).
#![forbid(unsafe_code)]

use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

use nix::errno::Errno;
use nix::sys::socket::{LinkAddr, MsgFlags, SockaddrStorage, getsockname, recv};
use socket2::{Domain, Protocol, SockAddr, SockFilter, Socket, Type};

use super::vrrp::to_errno;
use super::{ETH_P_ARP, ETH_P_IP, ETH_P_IPV6, link_address};
use crate::error::KernelError;

/// The destination interface of frames. It is built in advance, so that sending does not allocate.
#[derive(Clone, Debug)]
pub struct LinkTarget(SockAddr);

impl LinkTarget {
    /// Creates a target for ARP frames.
    ///
    /// # Errors
    ///
    /// `ENODEV` for an index above 2^31 - 1, which the kernel never assigns.
    pub fn new(ifindex: u32) -> Result<Self, Errno> {
        link_address(ifindex, ETH_P_ARP).map(Self)
    }

    /// Creates a target for IPv4 frames.
    ///
    /// # Errors
    ///
    /// As for [`new`](Self::new).
    pub fn ipv4(ifindex: u32) -> Result<Self, Errno> {
        link_address(ifindex, ETH_P_IP).map(Self)
    }

    /// Creates a target for IPv6 frames.
    ///
    /// # Errors
    ///
    /// As for [`new`](Self::new).
    pub fn ipv6(ifindex: u32) -> Result<Self, Errno> {
        link_address(ifindex, ETH_P_IPV6).map(Self)
    }
}

/// A socket that sends frames on any interface, and receives nothing. Non-blocking.
#[derive(Debug)]
pub struct FrameSender {
    socket: Socket,
}

impl FrameSender {
    /// Opens the socket.
    ///
    /// The socket uses protocol 0, for which the kernel delivers nothing (packet(7)). Otherwise every frame on the
    /// machine would fill its unread buffer.
    ///
    /// # Errors
    ///
    /// `EPERM` without CAP_NET_RAW.
    pub fn open() -> Result<Self, KernelError> {
        let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking().cloexec(), None)
            .map_err(|error| KernelError::from_io("open", "a packet socket", &error))?;
        Ok(Self { socket })
    }

    /// Sends a complete Ethernet frame. `frame` excludes padding and checksum.
    ///
    /// # Errors
    ///
    /// `ENETDOWN` if the interface is down, `ENXIO` if it is gone, `EAGAIN` and `ENOBUFS` when the card's queue is
    /// full.
    pub fn send(&self, target: &LinkTarget, frame: &[u8]) -> Result<(), Errno> {
        match self.socket.send_to(frame, &target.0) {
            Ok(_) => Ok(()),
            Err(error) => Err(to_errno(&error)),
        }
    }
}

impl AsFd for FrameSender {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// A non-blocking socket that receives one protocol's incoming frames on one interface.
#[derive(Debug)]
pub struct FrameListener {
    socket: Socket,
}

/// Classic BPF opcodes, <linux/bpf_common.h>.
pub(crate) const LOAD_BYTE: u16 = 0x30;
pub(super) const LOAD_WORD: u16 = 0x20;
pub(crate) const JUMP_IF_EQUAL: u16 = 0x15;
const RETURN: u16 = 0x06;
/// Accepts the whole frame.
pub(crate) const ACCEPT: SockFilter = SockFilter::new(RETURN, 0, 0, u32::MAX);
pub(crate) const IGNORE: SockFilter = SockFilter::new(RETURN, 0, 0, 0);

/// Maximum jump distance in classic BPF.
pub(super) const MAX_JUMP: usize = 255;

/// Appends a test to `program` that accepts a frame if the four bytes at `offset` equal one of `values`. With more than
/// [`MAX_JUMP`] values, the test accepts every frame.
pub(super) fn append_accept_if_any_matches(
    mut program: Vec<SockFilter>,
    offset: u32,
    values: &[u32],
) -> Vec<SockFilter> {
    program.push(SockFilter::new(LOAD_WORD, 0, 0, offset));
    append_accept_if_loaded_matches(program, values)
}

/// Like [`append_accept_if_any_matches`], for the word that `program` has loaded.
pub(super) fn append_accept_if_loaded_matches(
    mut program: Vec<SockFilter>,
    values: &[u32],
) -> Vec<SockFilter> {
    if values.len() > MAX_JUMP {
        program.push(ACCEPT);
        return program;
    }
    for (remaining, value) in (0..values.len()).rev().zip(values) {
        // Jump over the remaining comparisons and `IGNORE`.
        let jump = u8::try_from(remaining + 1).unwrap_or(u8::MAX);
        program.push(SockFilter::new(JUMP_IF_EQUAL, jump, 0, *value));
    }
    program.extend([IGNORE, ACCEPT]);
    program
}

/// Returns the MAC address of the interface that a packet socket is bound to, or `None` if the interface is gone or has
/// no six-byte address.
pub(super) fn hardware_address(socket: &Socket) -> Result<Option<[u8; 6]>, Errno> {
    // `packet_getname` reads the address from the interface on each call (net/packet/af_packet.c). It returns only the
    // bytes in use, and only `SockaddrStorage` accepts that shorter length.
    let address: SockaddrStorage = getsockname(socket.as_raw_fd())?;
    Ok(address.as_link_addr().and_then(LinkAddr::addr))
}

impl FrameListener {
    /// Opens the socket for ARP.
    ///
    /// # Errors
    ///
    /// `ENODEV` if there is no such interface, `EPERM` without CAP_NET_RAW.
    pub fn arp(ifindex: u32) -> Result<Self, KernelError> {
        Self::open(ifindex, ETH_P_ARP, "ARP", &[])
    }

    /// Opens the socket for ARP packets whose sender address is one of `addresses`, such as replies and gratuitous
    /// requests.
    ///
    /// # Errors
    ///
    /// As for [`arp`](Self::arp).
    pub fn arp_from(ifindex: u32, addresses: &[Ipv4Addr]) -> Result<Self, KernelError> {
        let values: Vec<u32> = addresses.iter().copied().map(u32::from).collect();
        // The sender protocol address (RFC 826), after the Ethernet header.
        Self::open(
            ifindex,
            ETH_P_ARP,
            "ARP",
            &append_accept_if_any_matches(Vec::new(), 14 + 14, &values),
        )
    }

    /// Opens the socket for neighbour advertisements (RFC 4861 §4.4) whose target matches one of `addresses` in its
    /// last 32 bits.
    ///
    /// # Errors
    ///
    /// As for [`arp`](Self::arp).
    pub fn neighbours(ifindex: u32, addresses: &[Ipv6Addr]) -> Result<Self, KernelError> {
        let low_32_bits = |address: &Ipv6Addr| {
            let [.., one, two, three, four] = address.octets();
            u32::from_be_bytes([one, two, three, four])
        };
        let values: Vec<u32> = addresses.iter().map(low_32_bits).collect();
        let (next_header, kind, target) = (14 + 6, 14 + 40, 14 + 40 + 8);
        let advertisement = vec![
            SockFilter::new(LOAD_BYTE, 0, 0, next_header),
            SockFilter::new(JUMP_IF_EQUAL, 1, 0, 58),
            IGNORE,
            SockFilter::new(LOAD_BYTE, 0, 0, kind),
            SockFilter::new(JUMP_IF_EQUAL, 1, 0, 136),
            IGNORE,
        ];
        let filter = append_accept_if_any_matches(advertisement, target + 12, &values);
        Self::open(ifindex, ETH_P_IPV6, "neighbour advertisements", &filter)
    }

    pub(super) fn open(
        ifindex: u32,
        protocol: u16,
        description: &str,
        filter: &[SockFilter],
    ) -> Result<Self, KernelError> {
        let open_error = |error: std::io::Error| {
            let object =
                format!("a packet socket for {description} on the interface with index {ifindex}");
            KernelError::from_io("open", object, &error)
        };
        let address = link_address(ifindex, protocol).map_err(|errno| open_error(errno.into()))?;
        // Use protocol 0 until `bind`, so that no unfiltered frames or frames from other interfaces are queued.
        let no_protocol: Option<Protocol> = None;
        let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking().cloexec(), no_protocol)
            .map_err(open_error)?;
        if !filter.is_empty() {
            socket.attach_filter(filter).map_err(open_error)?;
        }
        socket.bind(&address).map_err(open_error)?;
        Ok(Self { socket })
    }

    /// Returns the interface's current MAC address, or `None` if it has no six-byte address.
    ///
    /// # Errors
    ///
    /// If `getsockname` fails.
    pub fn hardware_address(&self) -> Result<Option<[u8; 6]>, Errno> {
        hardware_address(&self.socket)
    }

    /// Reads the next queued frame into `buffer`, or returns `None` if there is none. Truncates a frame that does not
    /// fit. An ARP frame has 42 bytes.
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
}

impl AsFd for FrameListener {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}
