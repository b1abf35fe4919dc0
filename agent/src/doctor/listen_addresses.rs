//! Whether the agent could listen where it is to.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, UdpSocket};

use lvsmesh_core::doctor::ports::{Obstacle, Port};
use lvsmesh_kernel::socket_listing;

use crate::config::Listen;

/// Tries each address for a moment, as the agent would take it.
#[must_use]
pub fn obstacles(listen: &Listen) -> Vec<Port> {
    let tcp = |key, address| try_out(key, true, address, TcpListener::bind(address).map(drop));
    let udp = |key, address| try_out(key, false, address, UdpSocket::bind(address).map(drop));
    let page = listen.page.and_then(|page| tcp("listen.page", page));
    let tried = [
        page,
        tcp("listen.grpc", listen.grpc),
        udp("listen.lease", listen.lease),
        tcp("listen.metrics", listen.metrics),
    ];
    tried.into_iter().flatten().collect()
}

fn try_out(
    key: &'static str,
    tcp: bool,
    address: SocketAddr,
    outcome: io::Result<()>,
) -> Option<Port> {
    let error = outcome.err()?;
    let obstacle = if error.kind() == ErrorKind::AddrInUse {
        Obstacle::Taken(socket_listing::holder(tcp, address.port()))
    } else if error.kind() == ErrorKind::AddrNotAvailable {
        Obstacle::NoAddress
    } else {
        Obstacle::Other(error.to_string())
    };
    Some(Port { key, protocol: if tcp { "TCP" } else { "UDP" }, address, obstacle })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_in_the_way_is_named() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let free = SocketAddr::from(([127, 0, 0, 1], 0));
        let nowhere = SocketAddr::from(([192, 0, 2, 1], 7401));
        let grpc = taken.local_addr().unwrap();
        let found = obstacles(&Listen { grpc, lease: nowhere, metrics: free, page: None });
        let [taken, nowhere] = found.as_slice() else { panic!("{found:?}") };
        assert!(
            matches!(&taken.obstacle, Obstacle::Taken(Some((_, pid))) if *pid == std::process::id())
        );
        assert_eq!((nowhere.key, &nowhere.obstacle), ("listen.lease", &Obstacle::NoAddress));
    }
}
