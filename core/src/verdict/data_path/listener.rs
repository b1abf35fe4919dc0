//! Derives the service addresses and real servers to check from the replicated state.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use crate::kernel_target::{ServiceView, explain};
use crate::model::{
    Forwarding, Listen, NodeName, Persistence, Protocol, RealServer, Service, VipIndex,
};
use crate::state::State;

/// A real server that gets new connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    /// The address and port configured in the pool.
    pub address: SocketAddr,
    pub forwarding: Forwarding,
    /// The node on the real server, if it runs an agent.
    pub node: Option<NodeName>,
}

/// An IPVS service on one VIP, with the real servers behind it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    pub service: Service,
    pub vip: IpAddr,
    /// The real servers behind `vip` that get new connections.
    pub servers: Vec<Server>,
    /// Whether the service has real servers, but none of an address family that `vip` can forward to.
    pub stranded: bool,
    /// Whether one of the service's real servers has weight 0.
    pub draining: bool,
}

impl Listener {
    /// Returns a TCP port that the real servers must listen on, if the service has one.
    #[must_use]
    pub fn port(&self) -> Option<u16> {
        match &self.service.listen {
            Listen::Port { protocol: Protocol::Tcp, port: port @ 1.. } => Some(*port),
            Listen::Mark { marking: Some(marking), .. } if marking.protocol == Protocol::Tcp => {
                let single_port = marking.ports.iter().find(|range| range.first == range.last);
                single_port.map(|range| range.first)
            }
            Listen::Port { .. } | Listen::Mark { .. } => None,
        }
    }

    /// Returns the address for a probe through IPVS. `None` if there is nothing to probe, or if the probe would keep
    /// alive a persistence template that clients share or that delays a drain.
    #[must_use]
    pub fn probe_address(&self) -> Option<SocketAddr> {
        let (persistence, per_client) = (&self.service.persistence, Persistence::default());
        let is_shared =
            (persistence.netmask, persistence.prefix) != (per_client.netmask, per_client.prefix);
        let is_harmless = persistence.timeout.is_zero() || !(is_shared || self.draining);
        self.port()
            .filter(|_| is_harmless && !self.servers.is_empty())
            .map(|port| SocketAddr::new(self.vip, port))
    }

    /// Returns the destination address that a client packet for `port` has when it reaches `server`.
    #[must_use]
    pub fn arrival(&self, server: &Server, port: u16) -> SocketAddr {
        match (server.forwarding.keeps_ports(), server.address.port()) {
            (true, _) => SocketAddr::new(self.vip, port),
            (false, 0) => SocketAddr::new(server.address.ip(), port),
            (false, _) => server.address,
        }
    }

    /// Returns the real server for an IPVS entry's destination, whose port may be the one that the client used.
    #[must_use]
    pub fn server(&self, destination: SocketAddr) -> Option<&Server> {
        let same_host = self.servers.iter().filter(|it| it.address.ip() == destination.ip());
        same_host.min_by_key(|it| self.service.destination(it.address) != destination)
    }

    /// Whether TCP connections to `port` may belong to this listener.
    pub(super) fn matches_tcp_port(&self, port: u16) -> bool {
        match &self.service.listen {
            Listen::Port { protocol, port: service_port } => {
                *protocol == Protocol::Tcp && [0, port].contains(service_port)
            }
            Listen::Mark { marking, .. } => marking.as_ref().is_none_or(|marking| {
                marking.protocol == Protocol::Tcp
                    && marking.ports.iter().any(|it| (it.first..=it.last).contains(&port))
            }),
        }
    }
}

/// Returns the listeners of all services, in document order.
#[must_use]
pub fn listeners(state: &State) -> Vec<Listener> {
    let document = state.document();
    let pools: BTreeMap<&String, _> =
        document.pools.iter().map(|it| (&it.name, state.real_servers(it))).collect();
    let groups = VipIndex::new(document);
    let mut result = Vec::new();
    for (service, view) in document.services.iter().zip(explain(state)) {
        let pool = pools
            .get(view.active_sorry_pool().map_or(&view.pool, |sorry| &sorry.pool))
            .copied()
            .unwrap_or_default();
        for vip in groups.get(&service.vip).into_iter().flat_map(|group| service.served(group)) {
            let real_servers = document
                .real_servers_for_vip(service, pool, vip)
                .map(|it| (it.socket_addr(), it))
                .collect();
            result.push(build_listener(service, vip, &view, &real_servers));
        }
    }
    result
}

fn build_listener(
    service: &Service,
    vip: IpAddr,
    view: &ServiceView,
    real_servers: &BTreeMap<SocketAddr, &RealServer>,
) -> Listener {
    let views = view.active_sorry_pool().map_or(&view.real_servers, |sorry| &sorry.real_servers);
    let servers = views.iter().filter(|it| it.is_ready()).filter_map(|it| {
        let forwarding = service.forwarding_to(real_servers.get(&it.address)?);
        Some(Server { address: it.address, forwarding, node: it.node.clone() })
    });
    Listener {
        service: service.clone(),
        vip,
        servers: servers.collect(),
        stranded: real_servers.is_empty() && view.ready() > 0 && view.active_sorry_pool().is_none(),
        draining: view.real_servers.iter().any(|it| it.serving && it.weight == 0),
    }
}
