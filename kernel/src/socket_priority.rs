//! Gives lease datagrams the priority of VRRP adverts, so that queues can prefer them to the clients' traffic.

use std::io;
use std::net::{SocketAddr, UdpSocket};

use nix::sys::socket::{setsockopt, sockopt};
use socket2::SockRef;

use crate::raw::TOS;

/// Linux queues up to `unres_qlen_bytes` (208 KiB) for each dead neighbour, and charges them to the socket. The default
/// buffer has that same size, and a full one blocks the datagrams to live peers too. The kernel doubles this value.
const SEND_BUFFER_BYTES: usize = 2 << 20;

/// Binds a UDP socket whose datagrams are marked as network control traffic (DSCP CS6), and are not held up by those to
/// dead peers.
///
/// # Errors
///
/// If the address cannot be bound.
pub fn bind_with_priority(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind(address)?;
    // An IPv6 socket uses this for IPv4 peers.
    SockRef::from(&socket).set_tos_v4(TOS)?;
    if address.is_ipv6() {
        SockRef::from(&socket).set_tclass_v6(TOS)?;
    }
    // Forcing the size needs CAP_NET_ADMIN on the host. Without it, `net.core.wmem_max` is the limit.
    setsockopt(&socket, sockopt::SndBufForce, &SEND_BUFFER_BYTES)
        .or_else(|_| setsockopt(&socket, sockopt::SndBuf, &SEND_BUFFER_BYTES))?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn socket_marks_its_datagrams_as_network_control() {
        let socket = bind_with_priority((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        assert_eq!(SockRef::from(&socket).tos_v4().unwrap() >> 2, 48);
    }
}
