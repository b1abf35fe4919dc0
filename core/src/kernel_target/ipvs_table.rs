//! Builds the IPVS table entries of a service.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use super::holdings::GroupRoles;
use super::lookup_cache::LookupCache;
use super::sorry_pools;
use super::standby_tables::StandbyService;
use super::weights::WeightScaler;
use crate::kernel_diff::{
    Destination, Method, RealServerConfig, ServiceKey, ServiceSpec, VirtualService,
};
use crate::model::{Forwarding, Listen, Pool, RealServer, Scheduler, SchedulerFlag, Service, Vip};

/// Returns a director's IPVS entries for a service. `real_server_config` is the same node's configuration as a real
/// server.
pub(super) fn virtual_services<'a>(
    lookup: &mut LookupCache<'a>,
    service: &Service,
    vip: &Vip,
    pool: &'a Pool,
    roles: &GroupRoles,
    real_server_config: &RealServerConfig,
) -> Vec<(ServiceKey, VirtualService)> {
    if roles.excludes(vip) {
        return Vec::new();
    }
    let state = lookup.state;
    let keep_connections = vip.is_routed() || state.document().fleet.ipvs.connections.are_kept();
    let as_standby = StandbyService::new(state, service, vip, roles);
    let form = |address: &IpAddr| {
        let is_standby = !roles.holds(vip) && real_server_config.addresses.contains(address);
        if is_standby { as_standby } else { StandbyService::Complete }
    };
    let served = service.served(vip).filter(|address| form(address) != StandbyService::Absent);
    let virtual_service = |address| {
        let (mut destinations, resting) = plan_destinations(lookup, service, pool, address);
        if form(&address) == StandbyService::KnownConnections {
            let own = state.member(roles.node).map(|it| state.machine_addresses(it));
            let own = own.unwrap_or_default();
            let others = destinations.iter_mut().filter(|(it, _)| !own.contains(&it.ip()));
            others.for_each(|(_, destination)| destination.weight = 0);
        }
        let has_zero_weight = destinations.values().any(|destination| destination.weight == 0);
        let spec = service_spec(service, address, keep_connections, has_zero_weight);
        (service_key(service, address), VirtualService { spec, destinations, resting })
    };
    served.map(virtual_service).collect()
}

/// Returns the IPVS key of a service for one address. A firewall mark service has one key for all addresses of a
/// family.
pub(super) fn service_key(service: &Service, address: IpAddr) -> ServiceKey {
    match service.listen {
        Listen::Port { protocol, port } => ServiceKey::Address { protocol, address, port },
        Listen::Mark { mark, .. } => ServiceKey::Mark { ipv6: address.is_ipv6(), mark },
    }
}

/// Builds the IPVS scheduler, flags and persistence settings of a service. `keep_connections` is true if connections
/// must survive a failover or drain, `has_zero_weight` if any real server has weight 0.
pub(super) fn service_spec(
    service: &Service,
    address: IpAddr,
    keep_connections: bool,
    has_zero_weight: bool,
) -> ServiceSpec {
    let persistence = &service.persistence;
    let timeout = u32::try_from(persistence.timeout.as_secs()).unwrap_or(u32::MAX);
    let mut flags = service.flags.iter().fold(0, |flags, flag| flags | flag.bit());
    if timeout != 0 {
        flags |= ServiceSpec::PERSISTENT;
    }
    // A real server with weight 0 keeps its hash table slots. Without the fallback flag, new clients that hash to it
    // are refused while it drains.
    if (keep_connections || has_zero_weight) && service.scheduler == Scheduler::Mh {
        flags |= SchedulerFlag::MhFallback.bit();
    }
    if has_zero_weight && service.scheduler == Scheduler::Sh {
        flags |= SchedulerFlag::ShFallback.bit();
    }
    if service.one_packet {
        flags |= ServiceSpec::ONE_PACKET;
    }
    ServiceSpec {
        scheduler: service.scheduler.name().to_owned(),
        flags,
        timeout,
        netmask: match address {
            IpAddr::V4(_) => persistence.netmask.to_bits(),
            IpAddr::V6(_) => persistence.prefix.into(),
        },
        engine: persistence.engine.map(|engine| engine.name().to_owned()),
    }
}

/// Returns the IPVS destinations, and the weights that `mh` hashes with for those of weight 0. Unhealthy real servers
/// and those of inactive pools have weight 0 if they stay for their open connections.
fn plan_destinations<'a>(
    lookup: &mut LookupCache<'a>,
    service: &Service,
    pool: &'a Pool,
    vip: IpAddr,
) -> (BTreeMap<SocketAddr, Destination>, BTreeMap<SocketAddr, u32>) {
    let (mut destinations, mut resting) = (BTreeMap::new(), BTreeMap::new());
    let tiers = sorry_pools::assess_tiers(lookup, service, pool, vip);
    let scalers = WeightScaler::for_tiers(lookup.state, service, &tiers);
    let (active_tiers, inactive_tiers): (Vec<_>, Vec<_>) =
        tiers.iter().zip(scalers).partition(|(tier, _)| tier.is_active);
    for (tier, weights) in active_tiers.into_iter().chain(inactive_tiers) {
        // Port 0 and the service's port are one destination, which an entry with weight 0 must not shadow.
        let serving = tier.assessments.iter().filter(|assessment| assessment.serving);
        let (weighted, idle): (Vec<_>, Vec<_>) = serving.partition(|it| it.real_server.weight > 0);
        for assessment in weighted.into_iter().chain(idle) {
            let real_server = &assessment.real_server;
            let address = service.destination(real_server.socket_addr());
            // If a real server is in several pools, the active pool's settings apply.
            destinations.entry(address).or_insert_with(|| {
                if real_server.weight == 0 && service.scheduler == Scheduler::Mh {
                    resting.insert(address, weights.resting_weight(assessment));
                }
                ipvs_destination(service, real_server, weights.ipvs_weight(real_server))
            });
        }
    }
    (destinations, resting)
}

pub(super) fn ipvs_destination(service: &Service, server: &RealServer, weight: u32) -> Destination {
    let method = match service.forwarding_to(server) {
        Forwarding::Dr => Method::Route,
        Forwarding::Nat => Method::Masq,
        Forwarding::Tunnel(encapsulation) => Method::Tunnel(encapsulation),
    };
    Destination { weight, method, upper: server.upper_threshold, lower: server.lower_threshold }
}
