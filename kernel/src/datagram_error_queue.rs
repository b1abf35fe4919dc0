//! Sending and receiving on connected datagram sockets that report ICMP errors.

use std::io;
use std::os::fd::{AsFd, AsRawFd as _};

use nix::sys::socket::sockopt::{Ipv4RecvErr, Ipv6RecvErr};
use nix::sys::socket::{MsgFlags, recv, setsockopt};
use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Sets `IP_RECVERR` or `IPV6_RECVERR`, so that the socket reports unreachable hosts and networks. By default it
/// reports only closed ports (ip(7), ipv6(7)).
///
/// # Errors
///
/// `ENOPROTOOPT` if the socket has the other IP version.
pub fn enable_icmp_errors(socket: &impl AsFd, ipv6: bool) -> io::Result<()> {
    if ipv6 {
        setsockopt(socket, Ipv6RecvErr, &true)?;
    } else {
        setsockopt(socket, Ipv4RecvErr, &true)?;
    }
    Ok(())
}

/// Sends a datagram. Unlike [`UdpSocket::send`], does not first wait for epoll to report that a new socket is writable.
///
/// # Errors
///
/// An error from the kernel, or the ICMP error of an earlier datagram.
pub async fn send(socket: &UdpSocket, datagram: &[u8]) -> io::Result<()> {
    match SockRef::from(socket).send(datagram) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => socket.send(datagram).await,
        sent => sent,
    }
    .map(drop)
}

/// Waits for a datagram or a socket error. An error alone would not wake [`UdpSocket::recv`]. Truncates a datagram that
/// does not fit in `buffer`.
///
/// # Errors
///
/// The ICMP error from a router or the peer, such as `ECONNREFUSED`.
pub async fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<usize> {
    let receive = || recv(socket.as_raw_fd(), buffer, MsgFlags::empty()).map_err(io::Error::from);
    socket.async_io(Interest::READABLE | Interest::ERROR, receive).await
}
