//! `virtualServerTable` and `realServerTable`: one virtual server for each IPVS service.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::kernel_diff::ServiceKey;
use lvsmesh_core::kernel_target::service_keys;
use lvsmesh_core::model::{
    Forwarding, OnFailure, Persistence, Pool, PoolSource, Protocol, Scheduler, Service,
};
use lvsmesh_proto::internal::status::RealServerState;
use lvsmesh_proto::v1;

use super::indexes::Numbering;
use super::table::Column;
use super::{Mib, Sample, Value};

#[derive(Debug)]
pub(super) struct VirtualServer {
    key: ServiceKey,
    service: Service,
    check_interval: Option<Duration>,
    quorum: u32,
    hysteresis: u32,
    is_alive: bool,
    has_quorum: bool,
    /// Number of real servers, without sorry servers.
    total: usize,
    up: usize,
    counters: Option<v1::IpvsStatistics>,
}

impl VirtualServer {
    pub(super) const fn mark_stale(&mut self) {
        (self.is_alive, self.has_quorum, self.up, self.counters) = (false, false, 0, None);
    }

    const fn mark(&self) -> Option<u32> {
        match self.key {
            ServiceKey::Mark { mark, .. } => Some(mark),
            ServiceKey::Address { .. } => None,
        }
    }

    const fn endpoint(&self) -> Option<SocketAddr> {
        match self.key {
            ServiceKey::Address { address, port, .. } => Some(SocketAddr::new(address, port)),
            ServiceKey::Mark { .. } => None,
        }
    }

    fn persistence(&self) -> Option<&Persistence> {
        Some(&self.service.persistence).filter(|it| !it.timeout.is_zero())
    }
}

#[rustfmt::skip]
pub(super) const VIRTUAL_SERVER_COLUMNS: &[Column<VirtualServer>] = &[
    (2, |it| Some(Value::Integer(if it.mark().is_some() { 1 } else { 2 }))),                // Type
    (4, |it| it.mark().map(Value::Gauge)),                                                  // FwMark
    (5, |it| Some(Value::address_type(is_ipv6(it.key)))),                                   // AddrType
    (6, |it| Some(Value::address(it.endpoint()?.ip()))),                                    // Address
    (7, |it| Some(Value::gauge(it.endpoint()?.port()))),                                    // Port
    (8, |it| protocol(it.key)),                                                             // Protocol
    (9, |it| Some(algorithm(it.service.scheduler))),                                        // LoadBalancingAlgo
    (10, |it| Some(method(it.service.forwarding))),                                         // LoadBalancingKind
    (11, |it| Some(Value::truth(it.is_alive))),                                             // Status
    (13, |it| Some(Value::truth(it.persistence().is_some()))),                              // Persist
    (14, |it| Some(Value::gauge(it.persistence()?.timeout.as_secs()))),                     // PersistTimeout
    (16, |it| Some(Value::gauge(it.check_interval?.as_secs()))),                            // DelayLoop
    (20, |it| Some(Value::gauge(it.total))),                                                // RealServersTotal
    (21, |it| Some(Value::gauge(it.up))),                                                   // RealServersUp
    (22, |it| Some(Value::Gauge(it.quorum))),                                               // Quorum
    (23, |it| Some(Value::truth(it.has_quorum))),                                           // QuorumStatus
    (26, |it| Some(Value::Gauge(it.hysteresis))),                                           // Hysteresis
    (27, |it| Some(Value::Gauge(low(it.counters?.connections)))),                           // StatsConns
    (28, |it| Some(Value::Counter32(low(it.counters?.packets_in)))),                        // StatsInPkts
    (29, |it| Some(Value::Counter32(low(it.counters?.packets_out)))),                       // StatsOutPkts
    (30, |it| Some(Value::Counter64(it.counters?.bytes_in))),                               // StatsInBytes
    (31, |it| Some(Value::Counter64(it.counters?.bytes_out))),                              // StatsOutBytes
    (32, |it| Some(Value::gauge(it.counters?.connections_per_second))),                     // RateCps
    (33, |it| Some(Value::gauge(it.counters?.packets_in_per_second))),                      // RateInPPS
    (34, |it| Some(Value::gauge(it.counters?.packets_out_per_second))),                     // RateOutPPS
    (35, |it| Some(Value::gauge(it.counters?.bytes_in_per_second))),                        // RateInBPS
    (36, |it| Some(Value::gauge(it.counters?.bytes_out_per_second))),                       // RateOutBPS
    (37, |it| Some(Value::truth(it.service.one_packet))),                                   // OPS
    (38, |it| Some(Value::Counter64(it.counters?.connections))),                            // StatsConns64
    (39, |it| Some(Value::Counter64(it.counters?.packets_in))),                             // StatsInPkts64
    (40, |it| Some(Value::Counter64(it.counters?.packets_out))),                            // StatsOutPkts64
    (41, |it| Some(Value::Gauge(low(it.counters?.connections_per_second)))),                // RateCpsLow
    (42, |it| Some(Value::Gauge(high(it.counters?.connections_per_second)))),               // RateCpsHigh
    (43, |it| Some(Value::Gauge(low(it.counters?.packets_in_per_second)))),                 // RateInPPSLow
    (44, |it| Some(Value::Gauge(high(it.counters?.packets_in_per_second)))),                // RateInPPSHigh
    (45, |it| Some(Value::Gauge(low(it.counters?.packets_out_per_second)))),                // RateOutPPSLow
    (46, |it| Some(Value::Gauge(high(it.counters?.packets_out_per_second)))),               // RateOutPPSHigh
    (47, |it| Some(Value::Gauge(low(it.counters?.bytes_in_per_second)))),                   // RateInBPSLow
    (48, |it| Some(Value::Gauge(high(it.counters?.bytes_in_per_second)))),                  // RateInBPSHigh
    (49, |it| Some(Value::Gauge(low(it.counters?.bytes_out_per_second)))),                  // RateOutBPSLow
    (50, |it| Some(Value::Gauge(high(it.counters?.bytes_out_per_second)))),                 // RateOutBPSHigh
    (71, |it| Some(Value::text(&it.service.name))),                                         // Name
];

#[derive(Debug)]
pub(super) struct RealServer {
    address: SocketAddr,
    is_sorry: bool,
    is_alive: bool,
    weight: u32,
    upper_threshold: u32,
    lower_threshold: u32,
    on_failure: OnFailure,
    forwarding: Forwarding,
    load: Option<Load>,
}

/// A real server's counters in the kernel.
#[derive(Clone, Copy, Debug, Default)]
struct Load {
    active: u32,
    inactive: u32,
    persistent: u32,
    counters: v1::IpvsStatistics,
}

impl RealServer {
    pub(super) const fn mark_stale(&mut self) {
        (self.is_alive, self.load) = (false, None);
    }

    /// Returns the row unless it is a sorry server's, for which keepalived omits some columns.
    fn regular(&self) -> Option<&Self> {
        (!self.is_sorry).then_some(self)
    }
}

#[rustfmt::skip]
pub(super) const REAL_SERVER_COLUMNS: &[Column<RealServer>] = &[
    (2, |it| Some(Value::truth(!it.is_sorry))),                                             // Type
    (3, |it| Some(Value::address_type(it.address.is_ipv6()))),                              // AddrType
    (4, |it| Some(Value::address(it.address.ip()))),                                        // Address
    (5, |it| Some(Value::gauge(it.address.port()))),                                        // Port
    (6, |it| Some(Value::truth(it.regular()?.is_alive))),                                   // Status
    (7, |it| Some(Value::Integer(it.regular()?.weight.try_into().ok()?))),                  // Weight
    (8, |it| limit(it.regular()?.upper_threshold)),                                         // UpperConnectionLimit
    (9, |it| limit(it.regular()?.lower_threshold)),                                         // LowerConnectionLimit
    (10, |it| Some(Value::truth(it.regular()?.on_failure == OnFailure::Remove))),           // ActionWhenDown
    (14, |it| Some(Value::Gauge(low(it.load?.counters.connections)))),                      // StatsConns
    (15, |it| Some(Value::Gauge(it.load?.active))),                                         // StatsActiveConns
    (16, |it| Some(Value::Gauge(it.load?.inactive))),                                       // StatsInactiveConns
    (17, |it| Some(Value::Gauge(it.load?.persistent))),                                     // StatsPersistentConns
    (18, |it| Some(Value::Counter32(low(it.load?.counters.packets_in)))),                   // StatsInPkts
    (19, |it| Some(Value::Counter32(low(it.load?.counters.packets_out)))),                  // StatsOutPkts
    (20, |it| Some(Value::Counter64(it.load?.counters.bytes_in))),                          // StatsInBytes
    (21, |it| Some(Value::Counter64(it.load?.counters.bytes_out))),                         // StatsOutBytes
    (22, |it| Some(Value::gauge(it.load?.counters.connections_per_second))),                // RateCps
    (23, |it| Some(Value::gauge(it.load?.counters.packets_in_per_second))),                 // RateInPPS
    (24, |it| Some(Value::gauge(it.load?.counters.packets_out_per_second))),                // RateOutPPS
    (25, |it| Some(Value::gauge(it.load?.counters.bytes_in_per_second))),                   // RateInBPS
    (26, |it| Some(Value::gauge(it.load?.counters.bytes_out_per_second))),                  // RateOutBPS
    (27, |it| Some(Value::Counter64(it.load?.counters.connections))),                       // StatsConns64
    (28, |it| Some(Value::Counter64(it.load?.counters.packets_in))),                        // StatsInPkts64
    (29, |it| Some(Value::Counter64(it.load?.counters.packets_out))),                       // StatsOutPkts64
    (30, |it| Some(Value::Gauge(low(it.load?.counters.connections_per_second)))),           // RateCpsLow
    (31, |it| Some(Value::Gauge(high(it.load?.counters.connections_per_second)))),          // RateCpsHigh
    (32, |it| Some(Value::Gauge(low(it.load?.counters.packets_in_per_second)))),            // RateInPPSLow
    (33, |it| Some(Value::Gauge(high(it.load?.counters.packets_in_per_second)))),           // RateInPPSHigh
    (34, |it| Some(Value::Gauge(low(it.load?.counters.packets_out_per_second)))),           // RateOutPPSLow
    (35, |it| Some(Value::Gauge(high(it.load?.counters.packets_out_per_second)))),          // RateOutPPSHigh
    (36, |it| Some(Value::Gauge(low(it.load?.counters.bytes_in_per_second)))),              // RateInBPSLow
    (37, |it| Some(Value::Gauge(high(it.load?.counters.bytes_in_per_second)))),             // RateInBPSHigh
    (38, |it| Some(Value::Gauge(low(it.load?.counters.bytes_out_per_second)))),             // RateOutBPSLow
    (39, |it| Some(Value::Gauge(high(it.load?.counters.bytes_out_per_second)))),            // RateOutBPSHigh
    (40, |it| Some(method(it.forwarding))),                                                 // ForwardingMethod
];

fn low(value: u64) -> u32 {
    u32::try_from(value & u64::from(u32::MAX)).unwrap_or_default()
}

fn high(value: u64) -> u32 {
    low(value >> 32)
}

fn limit(threshold: u32) -> Option<Value> {
    (threshold > 0).then_some(Value::Gauge(threshold))
}

const fn is_ipv6(key: ServiceKey) -> bool {
    match key {
        ServiceKey::Address { address, .. } => address.is_ipv6(),
        ServiceKey::Mark { ipv6, .. } => ipv6,
    }
}

const fn protocol(key: ServiceKey) -> Option<Value> {
    let ServiceKey::Address { protocol, .. } = key else { return None };
    Some(Value::Integer(match protocol {
        Protocol::Tcp => 1,
        Protocol::Udp => 2,
        Protocol::Sctp => 3,
    }))
}

const fn algorithm(scheduler: Scheduler) -> Value {
    Value::Integer(match scheduler {
        Scheduler::Rr => 1,
        Scheduler::Wrr => 2,
        Scheduler::Lc => 3,
        Scheduler::Wlc => 4,
        Scheduler::Lblc => 5,
        Scheduler::Lblcr => 6,
        Scheduler::Dh => 7,
        Scheduler::Sh => 8,
        Scheduler::Sed => 9,
        Scheduler::Nq => 10,
        Scheduler::Fo => 11,
        Scheduler::Ovf => 12,
        Scheduler::Mh => 13,
    })
}

const fn method(forwarding: Forwarding) -> Value {
    Value::Integer(match forwarding {
        Forwarding::Nat => 1,
        Forwarding::Dr => 2,
        Forwarding::Tunnel(_) => 3,
    })
}

pub(super) fn add_rows(
    mib: &mut Mib,
    sample: &Sample<'_>,
    indexes: &mut Numbering<ServiceKey, Numbering<(String, SocketAddr)>>,
) {
    let groups: BTreeMap<&str, _> = sample.groups().map(|it| (it.name.as_str(), it)).collect();
    let pools: BTreeMap<&str, &Pool> =
        sample.document.pools.iter().map(|it| (it.name.as_str(), it)).collect();
    let statuses: BTreeMap<&str, &v1::ServiceStatus> =
        sample.status.services.iter().map(|it| (it.name.as_str(), it)).collect();
    let kernel: Option<BTreeMap<ServiceKey, &v1::IpvsService>> = sample.ipvs.map(|services| {
        services.iter().filter_map(|it| Some((ServiceKey::try_from(it).ok()?, it))).collect()
    });
    // A standby that is also a real server lacks the service, and has forwarded nothing.
    let absent = v1::IpvsService::default();
    indexes.begin_sample();
    for service in &sample.document.services {
        let (Some(vip), Some(status), Some(pool)) = (
            groups.get(service.vip.as_str()),
            statuses.get(service.name.as_str()),
            pools.get(service.pool.as_str()),
        ) else {
            continue;
        };
        let sorry_tiers = status.sorry.iter().filter_map(|sorry| {
            let pool = pools.get(sorry.pool.as_str())?;
            Some(Tier { pool, servers: &sorry.real_servers, is_sorry: true })
        });
        // keepalived lists the sorry server first.
        let mut tiers: Vec<Tier<'_>> = sorry_tiers.collect();
        tiers.push(Tier { pool, servers: &status.real_servers, is_sorry: false });
        let has_reason = |kind: &str| status.reasons.iter().any(|reason| reason.kind == kind);
        for key in service_keys(service, vip) {
            let in_kernel = kernel.as_ref().map(|it| it.get(&key).copied().unwrap_or(&absent));
            let loads = in_kernel.map(loads_by_address);
            let (index, server_indexes) = indexes.index_of(key);
            server_indexes.begin_sample();
            let (mut total, mut up) = (0, 0);
            for tier in &tiers {
                for row in tier.rows(service, key, loads.as_ref()) {
                    total += usize::from(!row.is_sorry);
                    up += usize::from(!row.is_sorry && row.is_alive);
                    let (own, _) = server_indexes.index_of((tier.pool.name.clone(), row.address));
                    mib.real_servers.rows.insert(vec![index, own], row);
                }
            }
            let row = VirtualServer {
                key,
                service: service.clone(),
                check_interval: pool.checks.iter().map(|check| check.interval).min(),
                quorum: pool.sorry.as_ref().map_or(1, |it| it.quorum),
                hysteresis: pool.sorry.as_ref().map_or(0, |it| it.hysteresis),
                is_alive: !vip.trial && !has_reason("not-in-kernel"),
                has_quorum: up > 0 && status.ready > 0 && !has_reason("below-quorum"),
                total,
                up,
                counters: in_kernel.map(|it| it.statistics.unwrap_or_default()),
            };
            mib.virtual_servers.rows.insert(vec![index], row);
        }
    }
}

fn loads_by_address(service: &v1::IpvsService) -> BTreeMap<SocketAddr, Load> {
    let entry = |it: &v1::IpvsDestination| {
        let address = SocketAddr::new(it.address.parse().ok()?, it.port.try_into().ok()?);
        let (active, inactive, persistent) = (it.active, it.inactive, it.persistent);
        let counters = it.statistics.unwrap_or_default();
        Some((address, Load { active, inactive, persistent, counters }))
    };
    service.destinations.iter().filter_map(entry).collect()
}

/// A service's own pool, or one of its sorry pools.
struct Tier<'a> {
    pool: &'a Pool,
    servers: &'a [v1::RealServerStatus],
    is_sorry: bool,
}

impl Tier<'_> {
    /// Returns the rows of the real servers to which the IPVS service `key` can forward.
    fn rows(
        &self,
        service: &Service,
        key: ServiceKey,
        loads: Option<&BTreeMap<SocketAddr, Load>>,
    ) -> Vec<RealServer> {
        let listed: BTreeMap<SocketAddr, _> = match &self.pool.source {
            PoolSource::Listed(servers) => {
                servers.iter().map(|it| (it.socket_addr(), it)).collect()
            }
            PoolSource::Discovery(_) => BTreeMap::new(),
        };
        let row = |status: &v1::RealServerStatus| {
            let address: SocketAddr = status.address.parse().ok()?;
            let settings = listed.get(&address);
            let address = key.destination(address);
            let forwarding = settings.map_or(service.forwarding, |it| service.forwarding_to(it));
            let is_tunnel = matches!(forwarding, Forwarding::Tunnel(_));
            (is_tunnel || address.is_ipv6() == is_ipv6(key)).then(|| RealServer {
                address,
                is_sorry: self.is_sorry,
                is_alive: is_alive(status),
                weight: weight(status, settings.map(|it| it.weight)),
                upper_threshold: settings.map_or(0, |it| it.upper_threshold),
                lower_threshold: settings.map_or(0, |it| it.lower_threshold),
                on_failure: self.pool.on_failure,
                forwarding,
                load: loads.map(|it| it.get(&address).copied().unwrap_or_default()),
            })
        };
        self.servers.iter().filter_map(row).collect()
    }
}

/// As in keepalived, a healthy real server is alive also with weight 0, and while a sorry server replaces it.
fn is_alive(status: &v1::RealServerStatus) -> bool {
    match status.serving_state() {
        Some(RealServerState::Serving | RealServerState::Idle | RealServerState::Standby) => true,
        Some(RealServerState::Drained) => status.serving,
        Some(RealServerState::Down | RealServerState::Suspect) | None => false,
    }
}

/// As in keepalived, neither a failure nor a sorry server changes the reported weight.
fn weight(status: &v1::RealServerStatus, listed: Option<u32>) -> u32 {
    match status.serving_state() {
        Some(RealServerState::Serving | RealServerState::Idle | RealServerState::Drained) => {
            status.weight
        }
        Some(RealServerState::Standby | RealServerState::Down | RealServerState::Suspect)
        | None => listed.unwrap_or(status.weight),
    }
}
