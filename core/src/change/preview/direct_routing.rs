//! Finds the direct-routing servers that a change adds, and on which no agent sets up the VIP.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use super::client_effects::by_name;
use super::services::ports;
use crate::model::PoolIndex;
use crate::model::{Forwarding, Pool, PoolSource, Protocol, RealServer, Service, Vip};
use crate::state::State;

/// The servers that are new at one address of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NewServers {
    pub(super) service: String,
    pub(super) group: String,
    /// The VIP and the service's port.
    pub(super) address: SocketAddr,
    pub(super) servers: Vec<NewServer>,
    /// Whether a service had this address before the change.
    pub(super) had_service: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NewServer {
    pub(super) address: SocketAddr,
    pub(super) pool: String,
    /// Whether the pool is one of the service's sorry pools.
    pub(super) is_sorry: bool,
}

/// Returns the new servers of the services that allow probes and have exactly one TCP port.
pub(super) fn new_servers(old: &State, new: &State) -> Vec<NewServers> {
    let before = Services::new(old);
    let after = Services::new(new);
    let reported = new.reported_owners();
    let mut with_agent: BTreeSet<&IpAddr> =
        new.members().filter(|it| it.is_real_server()).flat_map(|it| &it.addresses).collect();
    with_agent
        .extend(reported.iter().filter(|(_, it)| it.is_real_server()).map(|(address, _)| address));
    let mut found = Vec::new();
    for (address, (service, vip)) in after.by_address.iter().filter(|(_, (it, _))| it.probe) {
        let previous = before.by_address.get(address).map(|(service, _)| *service);
        let is_unchanged = |old: &Service| {
            old == *service && before.pools.tiers(old).eq(after.pools.tiers(service))
        };
        if previous.is_some_and(is_unchanged) {
            continue;
        }
        let known = previous.into_iter().flat_map(|it| before.direct_servers(it, address.ip()));
        let mut known: BTreeSet<IpAddr> = known.map(|(_, server)| server.address).collect();
        let servers = after.direct_servers(service, address.ip()).filter(|(pool, server)| {
            !with_agent.contains(&server.address)
                && !before.has_other_source(pool)
                && known.insert(server.address)
        });
        let servers = servers.map(|(pool, server)| NewServer {
            address: server.socket_addr(),
            pool: pool.name.clone(),
            is_sorry: pool.name != service.pool,
        });
        found.push(NewServers {
            service: service.name.clone(),
            group: vip.name.clone(),
            address: *address,
            servers: servers.collect(),
            had_service: previous.is_some(),
        });
    }
    found.retain(|it| !it.servers.is_empty());
    found
}

/// Returns the service's port if it has exactly one, and that is a TCP port.
fn only_tcp_port(service: &Service) -> Option<u16> {
    let (protocol, ranges) = ports(service)?;
    let [range] = ranges.as_slice() else { return None };
    (protocol == Protocol::Tcp && range.first == range.last).then_some(range.first)
}

/// Whether `new` discovers its real servers in another way than `old`, or only one of them lists its own.
pub(super) fn source_changes(old: &Pool, new: &Pool) -> bool {
    let is_listed = |pool: &Pool| matches!(pool.source, PoolSource::Listed(_));
    !(is_listed(old) && is_listed(new)) && old.source != new.source
}

/// The services of a state that have exactly one TCP port.
struct Services<'a> {
    state: &'a State,
    pools: PoolIndex<'a>,
    by_address: BTreeMap<SocketAddr, (&'a Service, &'a Vip)>,
}

impl<'a> Services<'a> {
    fn new(state: &'a State) -> Self {
        let document = state.document();
        let groups = by_name(&document.vips, |vip| &vip.name);
        let mut by_address = BTreeMap::new();
        for service in &document.services {
            if let Some((vip, port)) = groups.get(&service.vip).zip(only_tcp_port(service)) {
                let addresses = service.served(vip).map(|it| SocketAddr::new(it, port));
                by_address.extend(addresses.map(|it| (it, (service, *vip))));
            }
        }
        Self { state, pools: PoolIndex::new(document), by_address }
    }

    fn has_other_source(&self, pool: &Pool) -> bool {
        self.pools.get(&pool.name).is_some_and(|old| source_changes(old, pool))
    }

    /// Returns the servers with a weight to which the service routes packets for `vip` directly.
    fn direct_servers(
        &self,
        service: &'a Service,
        vip: IpAddr,
    ) -> impl Iterator<Item = (&'a Pool, &'a RealServer)> {
        let state = self.state;
        let with_pool = move |pool| state.real_servers(pool).iter().map(move |it| (pool, it));
        self.pools.tiers(service).flat_map(with_pool).filter(move |(_, server)| {
            server.weight > 0
                && service.forwarding_to(server) == Forwarding::Dr
                && server.address.is_ipv6() == vip.is_ipv6()
        })
    }
}
