//! Checks, on a real server, that a process listens on each address where client traffic arrives.
//!
//! Compares the replicated state with the kernel's socket lists. An address that cannot be checked is not reported.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use lvsmesh_core::kernel_target::{ListenAddress, required_listen_addresses, socket_accepts};
use lvsmesh_core::model::{NodeId, Protocol};
use lvsmesh_core::state::State;
use lvsmesh_kernel::socket_listing::listening;

/// Time for which a result is cached, because a leader queries the status many times a second during a handover.
const CACHE_TTL: Duration = Duration::from_secs(1);

/// Finds addresses without a listening process, and caches the result. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Listeners(Arc<Mutex<Option<CachedResult>>>);

/// The time of a check, and the addresses that had no listener.
type CachedResult = (Instant, Vec<ListenAddress>);

impl Listeners {
    /// Returns the service addresses on which no local process listens. `node` is this node's ID.
    pub(crate) fn missing_listeners(&self, state: &State, node: NodeId) -> Vec<ListenAddress> {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((checked_at, missing)) = &*last
            && checked_at.elapsed() < CACHE_TTL
        {
            return missing.clone();
        }
        let listen_addresses =
            state.member(node).map_or_default(|member| required_listen_addresses(state, member));
        let mut sockets: BTreeMap<Protocol, Option<Vec<SocketAddr>>> = BTreeMap::new();
        let mut missing = Vec::new();
        for address in listen_addresses {
            let sockets = sockets
                .entry(address.protocol)
                .or_insert_with(|| listening_addresses(address.protocol));
            let Some(sockets) = sockets else { continue };
            if !sockets.iter().any(|socket| socket_accepts(*socket, address.at)) {
                missing.push(address);
            }
        }
        *last = Some((Instant::now(), missing.clone()));
        missing
    }
}

/// Returns the addresses of all listening sockets of `protocol`, or `None` if they cannot be listed.
fn listening_addresses(protocol: Protocol) -> Option<Vec<SocketAddr>> {
    match protocol {
        Protocol::Tcp => listening(true),
        Protocol::Udp => listening(false),
        Protocol::Sctp => None,
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};

    use super::*;

    #[test]
    fn open_tcp_and_udp_sockets_are_listed_until_closed() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let udp_socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let (tcp, udp) = (listener.local_addr().unwrap(), udp_socket.local_addr().unwrap());
        assert!(listening_addresses(Protocol::Tcp).unwrap().contains(&tcp));
        assert!(listening_addresses(Protocol::Udp).unwrap().contains(&udp));
        drop(listener);
        assert!(!listening_addresses(Protocol::Tcp).unwrap().contains(&tcp));
    }
}
