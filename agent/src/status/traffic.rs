//! `WatchTraffic`: the fleet's traffic, summed from all directors' IPVS tables for each service and real server, and
//! sent with the fleet status.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{Stream, stream};
use lvsmesh_core::kernel_diff::ServiceKey;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};
use tonic::Status;

use super::ipvs_table::KernelReader;
use super::{ipvs_table, watch};
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::reports::node_status::format_service_key;

/// Interval between traffic updates. The kernel updates its rate estimates at the same interval.
pub(crate) const UPDATE_INTERVAL: Duration = Duration::from_secs(2);
/// Number of past events in the first response.
const INITIAL_EVENT_COUNT: usize = 20;

/// A director's IPVS table, or why it cannot be read.
pub(crate) struct DirectorTable {
    pub(crate) director: String,
    pub(crate) table: Result<Vec<v1::IpvsService>, String>,
}

/// Traffic counters, and when they were read.
type TrafficSample = (Instant, Arc<v1::WatchTrafficResponse>);

/// The latest traffic sample, shared by all watchers so that more watchers do not cause more queries to the directors.
#[derive(Clone, Debug)]
pub(crate) struct TrafficCache {
    status_cache: watch::StatusCache,
    last_sample: Arc<Mutex<Option<TrafficSample>>>,
}

impl TrafficCache {
    pub(crate) fn new(status_cache: watch::StatusCache) -> Self {
        Self { status_cache, last_sample: Arc::default() }
    }

    /// Returns the cached traffic sample, or reads a new one if it is too old.
    pub(crate) async fn get_or_refresh(
        &self,
        kernel: &KernelReader,
    ) -> Arc<v1::WatchTrafficResponse> {
        let mut last = self.last_sample.lock().await;
        if let Some((sampled_at, sample)) = &*last
            && sampled_at.elapsed() < UPDATE_INTERVAL / 2
        {
            return Arc::clone(sample);
        }
        let (status, tables) = tokio::join!(
            self.status_cache.get_or_refresh(&kernel.fleet),
            read_director_tables(kernel)
        );
        let status = Arc::unwrap_or_clone(status.status);
        let sample = Arc::new(aggregate_traffic(status, &tables, unix_ms()));
        *last = Some((Instant::now(), Arc::clone(&sample)));
        sample
    }
}

/// Streams a traffic sample immediately and then at each interval. Each event is sent once.
pub(crate) fn watch_traffic(
    kernel: KernelReader,
    cache: TrafficCache,
) -> impl Stream<Item = Result<v1::WatchTrafficResponse, Status>> {
    let state = kernel.fleet.applied_state();
    let last_event = state.events().all().rev().nth(INITIAL_EVENT_COUNT).map_or(0, |it| it.number);
    let start = (kernel, cache, last_event, Instant::now());
    stream::unfold(start, async |(kernel, cache, last_event, next_sample_at)| {
        sleep_until(next_sample_at).await;
        let next_sample_at = Instant::now() + UPDATE_INTERVAL;
        let mut response = v1::WatchTrafficResponse::clone(&*cache.get_or_refresh(&kernel).await);
        response.events =
            kernel.fleet.applied_state().events().after(last_event).map(Into::into).collect();
        let last_event = response.events.last().map_or(last_event, |last| last.number);
        Some((Ok(response), (kernel, cache, last_event, next_sample_at)))
    })
}

async fn read_director_tables(kernel: &KernelReader) -> Vec<DirectorTable> {
    let state = kernel.fleet.applied_state();
    let mut context = CallContext::for_node(&kernel.fleet.identity.name);
    context.deadline = Instant::now() + kernel.fleet.timeouts.answer;
    let directors = state.members().filter(|member| member.is_director()).map(async |member| {
        let read = kernel.fleet.call_node(
            &context,
            &member.name,
            async || ipvs_table::read(kernel).await,
            async |mut control, node| {
                let message = v1::ListIpvsRequest { node, count_connections: false };
                control.list_ipvs(context.request(message)).await
            },
        );
        let table = read.await.map(|response| response.services).map_err(|error| error.to_string());
        DirectorTable { director: member.name.clone(), table }
    });
    join_all(directors).await
}

/// Sums the directors' counters for each service in `status`.
pub(crate) fn aggregate_traffic(
    status: v1::StatusResponse,
    tables: &[DirectorTable],
    unix_ms: u64,
) -> v1::WatchTrafficResponse {
    let mut service_indexes = BTreeMap::<&str, usize>::new();
    for (index, service) in status.services.iter().enumerate() {
        service_indexes.extend(service.listens.iter().map(|listen| (listen.as_str(), index)));
    }
    let mut services: Vec<(v1::Traffic, BTreeMap<SocketAddr, v1::Traffic>)> =
        vec![Default::default(); status.services.len()];
    let listed: Vec<BTreeSet<SocketAddr>> = status.services.iter().map(listed_servers).collect();
    let mut directors = Vec::new();
    // Without synchronization, each director of a routed group has connections of its own.
    let unshared = status.vips.iter().filter_map(|vip| vip.routed.as_ref()).filter(|it| !it.sync);
    let unshared: BTreeSet<usize> = unshared
        .flat_map(|it| &it.ipvs_services)
        .filter_map(|listen| service_indexes.get(listen.as_str()))
        .copied()
        .collect();
    for DirectorTable { director, table } in tables {
        let mut director_total = v1::Traffic::default();
        // A service may have several addresses. Sum one director's connections over them, but not across directors,
        // which count the same connections.
        let mut connection_counts: BTreeMap<(usize, Option<SocketAddr>), (u64, u64)> =
            BTreeMap::new();
        for service in table.as_deref().unwrap_or_default() {
            let Ok(key) = ServiceKey::try_from(service) else { continue };
            let Some(&index) = service_indexes.get(format_service_key(&key).as_str()) else {
                continue;
            };
            let (traffic, real_servers) = &mut services[index];
            add_rates(traffic, service.statistics.as_ref());
            add_rates(&mut director_total, service.statistics.as_ref());
            for destination in &service.destinations {
                let Some(address) = destination_address(destination) else { continue };
                let real_server =
                    key.listed_as(address).find(|it| listed[index].contains(it)).unwrap_or(address);
                let server_traffic = real_servers.entry(real_server).or_default();
                add_rates(server_traffic, destination.statistics.as_ref());
                let (active, inactive) =
                    (u64::from(destination.active), u64::from(destination.inactive));
                director_total.active += active;
                director_total.inactive += inactive;
                for scope in [None, Some(real_server)] {
                    let sum = connection_counts.entry((index, scope)).or_default();
                    *sum = (sum.0 + active, sum.1 + inactive);
                }
            }
        }
        for ((index, scope), (active, inactive)) in connection_counts {
            let (traffic, real_servers) = &mut services[index];
            let total = match scope {
                None => traffic,
                Some(real_server) => real_servers.entry(real_server).or_default(),
            };
            if unshared.contains(&index) {
                (total.active, total.inactive) = (total.active + active, total.inactive + inactive);
            } else if total.active + total.inactive < active + inactive {
                (total.active, total.inactive) = (active, inactive);
            }
        }
        directors.push(v1::DirectorTraffic {
            director: director.clone(),
            traffic: Some(director_total),
            unread: table.as_ref().err().cloned().unwrap_or_default(),
        });
    }
    let services =
        status.services.iter().zip(services).map(|(service, (traffic, real_servers))| {
            let real_servers = real_servers.into_iter().map(|(real_server, traffic)| {
                v1::RealServerTraffic { address: real_server.to_string(), traffic: Some(traffic) }
            });
            v1::ServiceTraffic {
                service: service.name.clone(),
                traffic: Some(traffic),
                real_servers: real_servers.collect(),
            }
        });
    let services = services.collect();
    v1::WatchTrafficResponse {
        unix_ms,
        status: Some(status),
        services,
        directors,
        events: Vec::new(),
    }
}

fn listed_servers(service: &v1::ServiceStatus) -> BTreeSet<SocketAddr> {
    let sorry_servers = service.sorry.iter().flat_map(|sorry| &sorry.real_servers);
    let servers = service.real_servers.iter().chain(sorry_servers);
    servers.filter_map(|it| it.address.parse().ok()).collect()
}

fn destination_address(destination: &v1::IpvsDestination) -> Option<SocketAddr> {
    let address: IpAddr = destination.address.parse().ok()?;
    Some(SocketAddr::new(address, u16::try_from(destination.port).ok()?))
}

fn add_rates(sum: &mut v1::Traffic, stats: Option<&v1::IpvsStatistics>) {
    let Some(stats) = stats else { return };
    sum.connections_per_second += stats.connections_per_second;
    sum.packets_in_per_second += stats.packets_in_per_second;
    sum.packets_out_per_second += stats.packets_out_per_second;
    sum.bytes_in_per_second += stats.bytes_in_per_second;
    sum.bytes_out_per_second += stats.bytes_out_per_second;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_destination(
        last_octet: u8,
        rate: u64,
        active: u32,
        inactive: u32,
    ) -> v1::IpvsDestination {
        v1::IpvsDestination {
            address: format!("192.0.2.{last_octet}"),
            port: 80,
            active,
            inactive,
            statistics: Some(v1::IpvsStatistics {
                connections_per_second: rate,
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    fn sample_service(last_octet: u8, destinations: Vec<v1::IpvsDestination>) -> v1::IpvsService {
        let rate = destinations.iter().flat_map(|it| &it.statistics);
        let connections_per_second = rate.map(|rate| rate.connections_per_second).sum();
        v1::IpvsService {
            protocol: 6,
            address: format!("192.0.2.{last_octet}"),
            port: 80,
            scheduler: "rr".into(),
            statistics: Some(v1::IpvsStatistics { connections_per_second, ..Default::default() }),
            destinations,
            ..Default::default()
        }
    }

    #[test]
    fn traffic_of_a_real_server_with_port_0_is_reported_under_its_address_in_the_status() {
        let server = v1::RealServerStatus { address: "192.0.2.3:0".into(), ..Default::default() };
        let listens = vec!["tcp 192.0.2.100:80".to_owned()];
        let web = v1::ServiceStatus { listens, real_servers: vec![server], ..Default::default() };
        let status = v1::StatusResponse { services: vec![web], ..Default::default() };
        let table = Ok(vec![sample_service(100, vec![sample_destination(3, 5, 40, 2)])]);
        let response =
            aggregate_traffic(status, &[DirectorTable { director: "lvs-1".into(), table }], 7);
        assert_eq!(response.services[0].real_servers[0].address, "192.0.2.3:0");
    }

    #[test]
    fn aggregation_sums_director_rates_without_double_counting_synced_connections() {
        let listens = vec!["tcp 192.0.2.100:80".to_owned(), "tcp 192.0.2.101:80".to_owned()];
        let web = v1::ServiceStatus { name: "web".into(), listens, ..Default::default() };
        let idle = v1::ServiceStatus { name: "idle".into(), ..Default::default() };
        let status = v1::StatusResponse { services: vec![web, idle], ..Default::default() };
        let director_table =
            |director: &str, table| DirectorTable { director: director.into(), table };
        let tables = [
            director_table(
                "lvs-1",
                Ok(vec![
                    sample_service(
                        100,
                        vec![sample_destination(3, 5, 40, 2), sample_destination(4, 1, 1, 0)],
                    ),
                    sample_service(101, vec![sample_destination(3, 2, 10, 0)]),
                    // A service that lvsmesh does not manage.
                    sample_service(9, vec![sample_destination(3, 1000, 1000, 0)]),
                ]),
            ),
            director_table(
                "lvs-2",
                Ok(vec![sample_service(100, vec![sample_destination(3, 1, 0, 41)])]),
            ),
            director_table("lvs-3", Err("no answer".into())),
        ];
        let response = aggregate_traffic(status, &tables, 7);
        let counters = |traffic: &Option<v1::Traffic>| {
            let traffic = traffic.as_ref().unwrap();
            (traffic.connections_per_second, traffic.active, traffic.inactive)
        };
        let [web, idle] = &response.services[..] else { panic!("{response:?}") };
        assert_eq!(counters(&web.traffic), (9, 51, 2));
        let real_servers =
            web.real_servers.iter().map(|it| (it.address.as_str(), counters(&it.traffic)));
        assert_eq!(
            real_servers.collect::<Vec<_>>(),
            [("192.0.2.3:80", (8, 50, 2)), ("192.0.2.4:80", (1, 1, 0))]
        );
        assert_eq!((counters(&idle.traffic), idle.real_servers.len()), ((0, 0, 0), 0));
        let directors = response.directors.iter();
        let directors =
            directors.map(|it| (it.director.as_str(), counters(&it.traffic), it.unread.as_str()));
        assert_eq!(
            directors.collect::<Vec<_>>(),
            [
                ("lvs-1", (8, 51, 2), ""),
                ("lvs-2", (1, 0, 41), ""),
                ("lvs-3", (0, 0, 0), "no answer")
            ]
        );
    }
}
