//! Datagram sockets that hear what became of the datagrams they have sent.

use std::io;
use std::os::fd::{AsFd, AsRawFd as _};

use nix::sys::socket::sockopt::{Ipv4RecvErr, Ipv6RecvErr};
use nix::sys::socket::{MsgFlags, recv, setsockopt};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Has a socket hear also that a machine or a network cannot be reached: without this it hears of closed ports alone (ip(7), ipv6(7)).
///
/// # Errors
///
/// `ENOPROTOOPT` if it is of the other IP version.
pub fn hear_errors(socket: &impl AsFd, ipv6: bool) -> io::Result<()> {
    if ipv6 {
        setsockopt(socket, Ipv6RecvErr, &true)?;
    } else {
        setsockopt(socket, Ipv4RecvErr, &true)?;
    }
    Ok(())
}

/// Waits for a datagram, or for an error, which does not wake [`UdpSocket::recv`]. What does not fit is cut off.
///
/// # Errors
///
/// What a router or the other end has said, such as `ECONNREFUSED`.
pub async fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<usize> {
    let receive = || recv(socket.as_raw_fd(), buffer, MsgFlags::empty()).map_err(io::Error::from);
    socket.async_io(Interest::READABLE | Interest::ERROR, receive).await
}
