//! A packet socket that receives real servers' replies from VIPs that are also local addresses.
//!
//! The kernel drops such packets as spoofed (`__fib_validate_source`, net/ipv4/fib_frontend.c), but delivers them to
//! packet sockets first.
#![forbid(unsafe_code)]

use std::io;
use std::net::IpAddr;

use socket2::{Domain, SockFilter, SockRef, Socket, Type};
use tokio::net::UdpSocket;

use super::arp::{IGNORE, JUMP_IF_EQUAL, LOAD_WORD, append_accept_if_any_matches};
use super::{ETH_P_IP, ETH_P_IPV6, link_address};
use crate::datagram_error_queue::receive;

/// Receives packets from given source addresses to one local address, on all interfaces.
#[derive(Debug)]
pub(crate) struct ProbeReplySocket {
    /// A packet socket, wrapped in `UdpSocket` for async I/O.
    socket: UdpSocket,
    local_address: IpAddr,
}

impl ProbeReplySocket {
    /// Opens the socket for packets from `sources` to `local_address`. Must be called inside a tokio runtime.
    ///
    /// # Errors
    ///
    /// `EPERM` without CAP_NET_RAW, or a resource error such as `EMFILE`.
    pub(crate) fn open(local_address: IpAddr, sources: &[IpAddr]) -> io::Result<Self> {
        let protocol = if local_address.is_ipv4() { ETH_P_IP } else { ETH_P_IPV6 };
        // Use protocol 0 until `bind`, so that no unfiltered packets are queued. `SOCK_DGRAM` strips the link header.
        let socket = Socket::new(Domain::PACKET, Type::DGRAM.nonblocking().cloexec(), None)?;
        socket.attach_filter(&build_filter(local_address, sources))?;
        socket.bind(&link_address(0, protocol)?)?;
        Ok(Self { socket: UdpSocket::from_std(socket.into())?, local_address })
    }

    /// Replaces the accepted source addresses. On failure, the previous filter stays in place.
    ///
    /// # Errors
    ///
    /// `ENOMEM` where `net.core.optmem_max` is smaller than the filter.
    pub(crate) fn set_sources(&self, sources: &[IpAddr]) -> io::Result<()> {
        SockRef::from(&self.socket).attach_filter(&build_filter(self.local_address, sources))
    }

    /// Waits for the next packet and reads it into `buffer`, starting at its IP header. Truncates a packet that does
    /// not fit.
    ///
    /// # Errors
    ///
    /// A socket error from the kernel. The socket remains usable.
    pub(crate) async fn receive(&self, buffer: &mut [u8]) -> io::Result<usize> {
        receive(&self.socket, buffer).await
    }
}

/// Builds the socket filter. Packets to other addresses, such as client traffic to VIPs, are dropped after one
/// comparison. Only the last 32 bits of an IPv6 address are compared.
fn build_filter(local_address: IpAddr, sources: &[IpAddr]) -> Vec<SockFilter> {
    let low_32_bits = |address: &IpAddr| match address {
        IpAddr::V4(address) => address.to_bits(),
        IpAddr::V6(address) => {
            let [.., a, b, c, d] = address.octets();
            u32::from_be_bytes([a, b, c, d])
        }
    };
    let (source, destination) = if local_address.is_ipv4() { (12, 16) } else { (8 + 12, 24 + 12) };
    let destination_check = vec![
        SockFilter::new(LOAD_WORD, 0, 0, destination),
        SockFilter::new(JUMP_IF_EQUAL, 1, 0, low_32_bits(&local_address)),
        IGNORE,
    ];
    let sources: Vec<u32> = sources.iter().map(low_32_bits).collect();
    append_accept_if_any_matches(destination_check, source, &sources)
}
