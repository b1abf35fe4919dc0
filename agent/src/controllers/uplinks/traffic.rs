//! Watches what still arrives on an interface on which no member answers.

use std::net::IpAddr;

use lvsmesh_core::failover::Traffic;
use lvsmesh_core::packet::arp::Mac;
use lvsmesh_kernel::FrameWatch;

/// The VIPs that this director holds on the interface, and the known MAC addresses of the other directors.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct WatchedAddresses {
    pub(super) vips: Vec<IpAddr>,
    pub(super) directors: Vec<Mac>,
}

/// Two sockets, so that a flood of the clients cannot hide the directors.
#[derive(Debug)]
pub(super) struct TrafficSockets {
    pub(super) watched: WatchedAddresses,
    clients: FrameWatch,
    directors: FrameWatch,
}

impl TrafficSockets {
    pub(super) fn open(ifindex: u32, watched: WatchedAddresses) -> Option<Self> {
        let sockets = FrameWatch::for_addresses(ifindex, &watched.vips).and_then(|clients| {
            Ok((clients, FrameWatch::for_senders(ifindex, &watched.directors)?))
        });
        let (clients, directors) = sockets
            .inspect_err(|error| tracing::debug!(%error, "cannot watch for the clients' traffic"))
            .ok()?;
        Some(Self { watched, clients, directors })
    }

    /// Returns what has arrived since the last call.
    pub(super) fn read(&self) -> Traffic {
        Traffic {
            from_clients: self.clients.take_arrival(),
            from_directors: self.directors.take_arrival(),
        }
    }
}
