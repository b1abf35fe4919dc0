//! Services as directors have them in their IPVS tables.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use super::lookup_cache::Lookup;
use super::sorry_pools;
use super::weights::Weights;
use crate::model::{Connections, Forwarding, Listen, Pool, Scheduler, SchedulerFlag, Service, Vip};
use crate::plan::{Destination, Method, RealServerSide, ServiceKey, ServiceSpec, VirtualService};

/// What a service is in the tables of directors, on one whose own realserver side is `own`.
pub(super) fn virtual_services<'a>(
    lookup: &mut Lookup<'a>,
    service: &Service,
    vip: &Vip,
    pool: &'a Pool,
    holding: bool,
    own: &RealServerSide,
) -> Vec<(ServiceKey, VirtualService)> {
    // Forwarding for a VIP that is also on one's own `lo` sends packets round in circles, unless one holds it.
    let holding = holding && !vip.is_routed();
    let keeps =
        vip.is_routed() || lookup.state.document().fleet.ipvs.connections == Connections::Keep;
    let served = service.served(vip).filter(|address| holding || !own.addresses.contains(address));
    let virtual_service = |address| {
        let (destinations, resting) = destinations(lookup, service, pool, address);
        let idle = destinations.values().any(|destination| destination.weight == 0);
        let spec = spec(service, address, keeps, idle);
        (key(service, address), VirtualService { spec, destinations, resting })
    };
    served.map(virtual_service).collect()
}

/// What a service is in the kernel, for one address of its VIP group. Those of a firewall mark are the same for all addresses of a family.
pub(super) fn key(service: &Service, address: IpAddr) -> ServiceKey {
    match service.listen {
        Listen::Port { protocol, port } => ServiceKey::Address { protocol, address, port },
        Listen::Mark { mark, .. } => ServiceKey::Mark { ipv6: address.is_ipv6(), mark },
    }
}

/// `keeps`: connections are to survive a failover and a drain. `idle`: a real server has weight 0.
fn spec(service: &Service, address: IpAddr, keeps: bool, idle: bool) -> ServiceSpec {
    let persistence = &service.persistence;
    let timeout = u32::try_from(persistence.timeout.as_secs()).unwrap_or(u32::MAX);
    let mut flags = service.flags.iter().fold(0, |flags, flag| flags | flag.bit());
    if timeout != 0 {
        flags |= ServiceSpec::PERSISTENT;
    }
    // A real server of weight 0 keeps its part of a hash's table. Without this its new clients would be refused for as long as it drains.
    if (keeps || idle) && service.scheduler == Scheduler::Mh {
        flags |= SchedulerFlag::MhFallback.bit();
    }
    if idle && service.scheduler == Scheduler::Sh {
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

/// The real servers of the pool that serves, and with weight 0 those of another and failing ones that have open connections; and their resting weights.
fn destinations<'a>(
    lookup: &mut Lookup<'a>,
    service: &Service,
    pool: &'a Pool,
    vip: IpAddr,
) -> (BTreeMap<SocketAddr, Destination>, BTreeMap<SocketAddr, u32>) {
    let (mut destinations, mut resting) = (BTreeMap::new(), BTreeMap::new());
    let tiers = sorry_pools::assess(lookup, service, pool, vip);
    let (serving, others): (Vec<_>, Vec<_>) = tiers.into_iter().partition(|tier| tier.serves);
    for tier in serving.into_iter().chain(others) {
        let weights = Weights::of(lookup.state, service, &tier);
        for assessment in tier.assessments.iter().filter(|assessment| assessment.serving) {
            let real_server = &assessment.real_server;
            // One that is in both pools does what the pool that serves says.
            destinations.entry(real_server.socket_addr()).or_insert_with(|| {
                if real_server.weight == 0 && service.scheduler == Scheduler::Mh {
                    resting.insert(
                        real_server.socket_addr(),
                        weights.resting(assessment.grounds.listed),
                    );
                }
                Destination {
                    weight: weights.weight(real_server),
                    method: method(service.forwarding_to(real_server)),
                    upper: real_server.upper_threshold,
                    lower: real_server.lower_threshold,
                }
            });
        }
    }
    (destinations, resting)
}

const fn method(forwarding: Forwarding) -> Method {
    match forwarding {
        Forwarding::Dr => Method::Route,
        Forwarding::Nat => Method::Masq,
        Forwarding::Tunnel(encapsulation) => Method::Tunnel(encapsulation),
    }
}
