//! Gives lease datagrams the priority of VRRP adverts, so that queues can prefer them to the clients' traffic.

use std::io;
use std::net::{SocketAddr, UdpSocket};

use socket2::SockRef;

use crate::raw::TOS;

/// Binds a UDP socket whose datagrams are marked as network control traffic (DSCP CS6).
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
