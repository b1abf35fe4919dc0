//! What is to be checked, from the replicated state.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use crate::kernel_planner::{ServiceView, explain};
use crate::model::{Forwarding, Listen, NodeName, Persistence, Protocol, RealServer, Service};
use crate::state::State;

/// A real server that gets new connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    /// As in its pool.
    pub address: SocketAddr,
    /// How packets reach it.
    pub forwarding: Forwarding,
    /// Its agent, if it has one.
    pub node: Option<NodeName>,
}

/// A service on one of its addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The service.
    pub service: Service,
    /// The address.
    pub vip: IpAddr,
    /// Those behind that address.
    pub servers: Vec<Server>,
    /// The service has real servers, but none of an address family that this address can use.
    pub stranded: bool,
    /// One of its real servers has weight 0.
    pub draining: bool,
}

impl Listener {
    /// A TCP port that the real servers must listen on.
    #[must_use]
    pub fn port(&self) -> Option<u16> {
        match &self.service.listen {
            Listen::Port { protocol: Protocol::Tcp, port: port @ 1.. } => Some(*port),
            Listen::Mark { marking: Some(marking), .. } if marking.protocol == Protocol::Tcp => {
                marking
                    .ports
                    .iter()
                    .find(|range| range.first == range.last)
                    .map(|range| range.first)
            }
            Listen::Port { .. } | Listen::Mark { .. } => None,
        }
    }

    /// Where to send a probe through IPVS. It must not prolong a persistence template that is in use or draining.
    #[must_use]
    pub fn probe_address(&self) -> Option<SocketAddr> {
        let (own, single) = (&self.service.persistence, Persistence::default());
        let shared = (own.netmask, own.prefix) != (single.netmask, single.prefix);
        let harmless = own.timeout.is_zero() || !(shared || self.draining);
        self.port()
            .filter(|_| harmless && !self.servers.is_empty())
            .map(|port| SocketAddr::new(self.vip, port))
    }

    /// Where a packet for that port arrives on a real server.
    #[must_use]
    pub fn arrival(&self, server: &Server, port: u16) -> SocketAddr {
        match (server.forwarding.keeps_ports(), server.address.port()) {
            (true, _) => SocketAddr::new(self.vip, port),
            (false, 0) => SocketAddr::new(server.address.ip(), port),
            (false, _) => server.address,
        }
    }

    /// The real server of an IPVS entry, which may have the client's port.
    #[must_use]
    pub fn server(&self, destination: SocketAddr) -> Option<&Server> {
        let same_host = self.servers.iter().filter(|it| it.address.ip() == destination.ip());
        same_host.min_by_key(|it| it.address != destination)
    }

    /// The port if it has a single one, and otherwise 0.
    pub(super) const fn listen_port(&self) -> u16 {
        if let Listen::Port { port, .. } = self.service.listen { port } else { 0 }
    }

    /// Whether it may get the TCP connections to that port.
    pub(super) fn matches(&self, port: u16) -> bool {
        match &self.service.listen {
            Listen::Port { protocol, port: own } => {
                *protocol == Protocol::Tcp && [0, port].contains(own)
            }
            Listen::Mark { marking, .. } => marking.as_ref().is_none_or(|marking| {
                marking.protocol == Protocol::Tcp
                    && marking.ports.iter().any(|it| (it.first..=it.last).contains(&port))
            }),
        }
    }
}

/// Of all services, in the document's order.
#[must_use]
pub fn listeners(state: &State) -> Vec<Listener> {
    let document = state.document();
    let pools: BTreeMap<&String, _> =
        document.pools.iter().map(|it| (&it.name, state.real_servers(it))).collect();
    let mut all = Vec::new();
    for (service, view) in document.services.iter().zip(explain(state)) {
        let pool = pools
            .get(view.active_sorry_pool().map_or(&view.pool, |sorry| &sorry.pool))
            .copied()
            .unwrap_or_default();
        for vip in document.vip(&service.vip).into_iter().flat_map(|group| service.served(group)) {
            let behind = document
                .real_servers_for_vip(service, pool, vip)
                .map(|it| (it.socket_addr(), it))
                .collect();
            all.push(listener(service, vip, &view, &behind));
        }
    }
    all
}

fn listener(
    service: &Service,
    vip: IpAddr,
    view: &ServiceView,
    behind: &BTreeMap<SocketAddr, &RealServer>,
) -> Listener {
    let views = view.active_sorry_pool().map_or(&view.real_servers, |sorry| &sorry.real_servers);
    let servers = views.iter().filter(|it| it.is_ready()).filter_map(|it| {
        let forwarding = service.forwarding_to(behind.get(&it.address)?);
        Some(Server { address: it.address, forwarding, node: it.node.clone() })
    });
    Listener {
        service: service.clone(),
        vip,
        servers: servers.collect(),
        stranded: behind.is_empty() && view.ready() > 0 && view.active_sorry_pool().is_none(),
        draining: view.real_servers.iter().any(|it| it.serving && it.weight == 0),
    }
}
