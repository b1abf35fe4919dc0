//! Whether programs listen where clients' packets arrive, if this machine is a real server.
//!
//! *In*: the state, and the kernel's lists of sockets. *Out*: where nothing listens. What cannot be found out is not missed.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use lvsmesh_core::kernel_planner::{ListenAddress, doors, takes};
use lvsmesh_core::model::{NodeId, Protocol};
use lvsmesh_core::state::State;
use lvsmesh_kernel::socket_listing::listening;

/// What was found stands for so long: a leader that moves the VIPs asks many times a second.
const FRESH: Duration = Duration::from_secs(1);

/// What was found last. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Listeners(Arc<Mutex<Option<Found>>>);

/// Where nothing listened at that moment.
type Found = (Instant, Vec<ListenAddress>);

impl Listeners {
    /// Where nothing listens on that node, which is this one.
    pub(crate) fn unheard(&self, state: &State, node: NodeId) -> Vec<ListenAddress> {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((at, unheard)) = &*last
            && at.elapsed() < FRESH
        {
            return unheard.clone();
        }
        let doors = state.member(node).map(|member| doors(state, member)).unwrap_or_default();
        let mut sockets: BTreeMap<Protocol, Option<Vec<SocketAddr>>> = BTreeMap::new();
        let mut unheard = Vec::new();
        for door in doors {
            let sockets = sockets.entry(door.protocol).or_insert_with(|| open(door.protocol));
            let Some(sockets) = sockets else { continue };
            if !sockets.iter().any(|socket| takes(*socket, door.at)) {
                unheard.push(door);
            }
        }
        *last = Some((Instant::now(), unheard.clone()));
        unheard
    }
}

/// Every socket that takes what clients send; `None`: the kernel does not say.
fn open(protocol: Protocol) -> Option<Vec<SocketAddr>> {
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
    fn the_kernel_says_where_programs_listen() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let datagrams = UdpSocket::bind("127.0.0.1:0").unwrap();
        let (tcp, udp) = (listener.local_addr().unwrap(), datagrams.local_addr().unwrap());
        assert!(open(Protocol::Tcp).unwrap().contains(&tcp));
        assert!(open(Protocol::Udp).unwrap().contains(&udp));
        drop(listener);
        assert!(!open(Protocol::Tcp).unwrap().contains(&tcp));
    }
}
