//! A packet socket that hears what real servers answer from VIPs which this machine has, too.
//!
//! The kernel drops such packets as forged (`__fib_validate_source`, net/ipv4/fib_frontend.c), but shows them to packet sockets before.
#![forbid(unsafe_code)]

use std::io;
use std::net::IpAddr;

use socket2::{Domain, SockFilter, SockRef, Socket, Type};
use tokio::net::UdpSocket;

use super::arp::{IGNORE, JUMP_IF_EQUAL, LOAD_WORD, one_of};
use super::{ETH_P_IP, ETH_P_IPV6, link_address};
use crate::datagram_error_queue::receive;

/// Hears packets from some addresses to one of this machine's, on all interfaces.
#[derive(Debug)]
pub struct AnswerSocket {
    /// It is none of UDP, but is used as one.
    socket: UdpSocket,
    own: IpAddr,
}

impl AnswerSocket {
    /// Opens the socket for packets to the address `own`. Has to be called inside a tokio runtime.
    ///
    /// # Errors
    ///
    /// `EPERM` without CAP_NET_RAW; `EMFILE` and the like.
    pub fn open(own: IpAddr, from: &[IpAddr]) -> io::Result<Self> {
        let protocol = if own.is_ipv4() { ETH_P_IP } else { ETH_P_IPV6 };
        // For protocol 0 until it is bound, or packets that the filter keeps out would come in first. Without link headers: packets begin with that of IP.
        let socket = Socket::new(Domain::PACKET, Type::DGRAM.nonblocking().cloexec(), None)?;
        socket.attach_filter(&filter(own, from))?;
        socket.bind(&link_address(0, protocol)?)?;
        Ok(Self { socket: UdpSocket::from_std(socket.into())?, own })
    }

    /// Hears these addresses from now on. A filter that the kernel has no room for leaves the last one.
    ///
    /// # Errors
    ///
    /// `ENOMEM` where `net.core.optmem_max` is smaller than the filter.
    pub fn hear(&self, from: &[IpAddr]) -> io::Result<()> {
        SockRef::from(&self.socket).attach_filter(&filter(self.own, from))
    }

    /// Waits for the next packet, and puts it into `buffer` from its IP header on. What does not fit is cut off.
    ///
    /// # Errors
    ///
    /// What the kernel says of the socket, which goes on afterwards.
    pub async fn receive(&self, buffer: &mut [u8]) -> io::Result<usize> {
        receive(&self.socket, buffer).await
    }
}

/// Packets to others, such as clients' to VIPs, are thrown away after one comparison. Of IPv6 addresses the last 32 bits are compared.
fn filter(own: IpAddr, from: &[IpAddr]) -> Vec<SockFilter> {
    let last = |address: &IpAddr| match address {
        IpAddr::V4(address) => address.to_bits(),
        IpAddr::V6(address) => {
            let [.., a, b, c, d] = address.octets();
            u32::from_be_bytes([a, b, c, d])
        }
    };
    let (source, destination) = if own.is_ipv4() { (12, 16) } else { (8 + 12, 24 + 12) };
    let to_us = vec![
        SockFilter::new(LOAD_WORD, 0, 0, destination),
        SockFilter::new(JUMP_IF_EQUAL, 1, 0, last(&own)),
        IGNORE,
    ];
    let from: Vec<u32> = from.iter().map(last).collect();
    one_of(to_us, source, &from)
}
