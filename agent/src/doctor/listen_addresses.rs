//! Checks whether the agent can bind its listen addresses.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, UdpSocket};

use lvsmesh_core::doctor::ports::{Obstacle, Port};
use lvsmesh_kernel::socket_listing;

use crate::config::Listen;

/// Briefly binds each address as the agent would, and returns those that fail.
#[must_use]
pub(crate) fn obstacles(listen: &Listen) -> Vec<Port> {
    let tcp = |key, address| {
        classify_bind_error(key, true, address, TcpListener::bind(address).map(drop))
    };
    let udp =
        |key, address| classify_bind_error(key, false, address, UdpSocket::bind(address).map(drop));
    let web_ui = listen.page.and_then(|web_ui| tcp("listen.page", web_ui));
    let results = [
        web_ui,
        tcp("listen.grpc", listen.grpc),
        udp("listen.lease", listen.lease),
        tcp("listen.metrics", listen.metrics),
    ];
    results.into_iter().flatten().collect()
}

fn classify_bind_error(
    key: &'static str,
    tcp: bool,
    address: SocketAddr,
    outcome: io::Result<()>,
) -> Option<Port> {
    let error = outcome.err()?;
    let obstacle = if error.kind() == ErrorKind::AddrInUse {
        Obstacle::Taken(socket_listing::port_owner(tcp, address.port()))
    } else if error.kind() == ErrorKind::AddrNotAvailable {
        Obstacle::NoAddress
    } else {
        Obstacle::Other(error.to_string())
    };
    Some(Port { key, protocol: if tcp { "TCP" } else { "UDP" }, address, obstacle })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn bind_failures_name_their_cause() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let free = SocketAddr::from(([127, 0, 0, 1], 0));
        let not_local = SocketAddr::from(([192, 0, 2, 1], 7401));
        let grpc = taken.local_addr().unwrap();
        let ports = obstacles(&Listen { grpc, lease: not_local, metrics: free, page: None });
        let [taken, not_local] = ports.as_slice() else { panic!("{ports:?}") };
        assert_matches!(&taken.obstacle, Obstacle::Taken(Some((_, pid))) if *pid == std::process::id());
        assert_eq!((not_local.key, &not_local.obstacle), ("listen.lease", &Obstacle::NoAddress));
    }
}
