//! The sockets through which the agent talks to its kernel's sync daemons on `lo`.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use lvsmesh_core::kernel_diff::LOOPBACK;
use lvsmesh_core::kernel_diff::ipvs_settings::{COPY_GROUP, COPY_MASTER_PORT};
use nix::sys::socket::{setsockopt, sockopt};
use nix::unistd::geteuid;
use socket2::{Domain, Socket, Type};
use tokio::net::UdpSocket;

/// The kernel doubles it, and then has room for about 130,000 records.
const LISTENER_BUFFER_LEN: usize = 4 << 20;

/// Opens a socket that receives the messages of the master daemon.
///
/// # Errors
///
/// If another program has the port.
pub fn open_listener() -> io::Result<UdpSocket> {
    let socket = bind_to_loopback(SocketAddrV4::new(COPY_GROUP, COPY_MASTER_PORT))?;
    socket.join_multicast_v4(&COPY_GROUP, &Ipv4Addr::LOCALHOST)?;
    // In a user namespace, the system's maximum applies.
    if setsockopt(&socket, sockopt::RcvBufForce, &LISTENER_BUFFER_LEN).is_err() {
        socket.set_recv_buffer_size(LISTENER_BUFFER_LEN)?;
    }
    UdpSocket::from_std(socket.into())
}

/// Opens a socket that sends to the backup daemon, and to its own port at any loopback address.
///
/// # Errors
///
/// If a system call fails.
pub fn open_sender() -> io::Result<UdpSocket> {
    let socket = bind_to_loopback(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0))?;
    socket.set_multicast_if_v4(&Ipv4Addr::LOCALHOST)?;
    // `lo` delivers what is sent anyway.
    socket.set_multicast_loop_v4(false)?;
    UdpSocket::from_std(socket.into())
}

fn bind_to_loopback(address: SocketAddrV4) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM.nonblocking(), None)?;
    socket.bind_device(Some(LOOPBACK.as_bytes()))?;
    socket.bind(&SocketAddr::V4(address).into())?;
    Ok(socket)
}

/// The receive queue of a socket. The sync protocol has no sequence numbers, so only this shows a loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Queue {
    pub is_empty: bool,
    /// The datagrams that did not fit since the socket was opened.
    pub drops: u64,
}

/// Returns the queue of the socket on this `port` of the copy's group, which may be the kernel's own.
///
/// # Errors
///
/// [`io::ErrorKind::NotFound`] if there is no such socket.
pub fn read_queue(port: u16) -> io::Result<Queue> {
    let listing = fs::read_to_string("/proc/thread-self/net/udp")?;
    let missing = || io::Error::new(io::ErrorKind::NotFound, "the sync daemon does not run");
    parse_queue(&listing, port, geteuid().as_raw()).ok_or_else(missing)
}

/// Finds a socket in the output of `udp4_format_sock`. Other users can share the backup daemon's port.
fn parse_queue(listing: &str, port: u16, user: u32) -> Option<Queue> {
    let local = format!("{:08X}:{port:04X}", u32::from_ne_bytes(COPY_GROUP.octets()));
    listing.lines().filter(|line| line.contains(&local)).find_map(|line| {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        let [_, address, _, _, queues, _, _, owner, .., drops] = fields[..] else { return None };
        let is_ours = address == local && [0, user].contains(&owner.parse().ok()?);
        let queue = Queue { is_empty: queues.ends_with(":00000000"), drops: drops.parse().ok()? };
        is_ours.then_some(queue)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_of_another_users_socket_on_the_same_port_is_ignored() {
        let group = u32::from_ne_bytes(COPY_GROUP.octets());
        let line = |user: u32, queued: u32, drops: u32| {
            format!(
                " 5: {group:08X}:1CF1 00000000:0000 07 00000000:{queued:08X} 00:00000000 00000000 {user:5} 0 1234 2 \
                 0000000000000000 {drops}\n"
            )
        };
        let listing = line(1000, 4096, 99) + &line(0, 0, 3);
        assert_eq!(parse_queue(&listing, 7409, 0), Some(Queue { is_empty: true, drops: 3 }));
        assert_eq!(parse_queue(&listing, 7409, 1000), Some(Queue { is_empty: false, drops: 99 }));
        assert_eq!(parse_queue(&listing, 7408, 0), None);
    }
}
