//! `WatchTraffic`: what the fleet carries, out of the IPVS tables of all directors.
//!
//! *In*: the status, and each director's table. *Out*: both side by side, added up for each service and real server.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{Stream, stream};
use lvsmesh_core::plan::ServiceKey;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};
use tonic::Status;

use super::ipvs_table::KernelReader;
use super::{ipvs_table, watch};
use crate::fleet::leader_forwarding::CallContext;
use crate::fleet::node_status::listing;

/// The kernel computes its averages as often.
pub(crate) const INTERVAL: Duration = Duration::from_secs(2);
/// So many of the events before are sent first.
const EVENTS: usize = 20;

/// A director's table, or why it cannot be read.
pub(crate) struct Kernel {
    pub(crate) director: String,
    pub(crate) table: Result<Vec<v1::IpvsService>, String>,
}

/// Traffic counters, and when they were read.
type TrafficSample = (Instant, Arc<v1::WatchTrafficResponse>);

/// The last figures, for everybody who watches: the directors are asked no more often however many do.
#[derive(Clone, Debug)]
pub(crate) struct TrafficCache {
    status: watch::StatusCache,
    last: Arc<Mutex<Option<TrafficSample>>>,
}

impl TrafficCache {
    pub(crate) fn new(status: watch::StatusCache) -> Self {
        Self { status, last: Arc::default() }
    }

    /// The last ones, or new ones if those are old.
    pub(crate) async fn show(&self, kernel: &KernelReader) -> Arc<v1::WatchTrafficResponse> {
        let mut last = self.last.lock().await;
        if let Some((taken, figures)) = &*last
            && taken.elapsed() < INTERVAL / 2
        {
            return Arc::clone(figures);
        }
        let (status, kernels) = tokio::join!(self.status.show(&kernel.fleet), kernels(kernel));
        let figures = Arc::new(add_up(status, &kernels, unix_ms()));
        *last = Some((Instant::now(), Arc::clone(&figures)));
        figures
    }
}

/// The figures now, and then at each interval; with each event once.
pub(crate) fn watch(
    kernel: KernelReader,
    figures: TrafficCache,
) -> impl Stream<Item = Result<v1::WatchTrafficResponse, Status>> {
    let known =
        kernel.fleet.applied().events().all().rev().nth(EVENTS).map_or(0, |event| event.number);
    let start = (kernel, figures, known, Instant::now());
    stream::unfold(start, async |(kernel, figures, known, next)| {
        sleep_until(next).await;
        let next = Instant::now() + INTERVAL;
        let mut answer = v1::WatchTrafficResponse::clone(&*figures.show(&kernel).await);
        answer.events = kernel.fleet.applied().events().after(known).map(Into::into).collect();
        let known = answer.events.last().map_or(known, |last| last.number);
        Some((Ok(answer), (kernel, figures, known, next)))
    })
}

/// What each director's kernel has.
async fn kernels(kernel: &KernelReader) -> Vec<Kernel> {
    let state = kernel.fleet.applied();
    let mut context = CallContext::own(&kernel.fleet.identity.name);
    context.deadline = Instant::now() + kernel.fleet.timeouts.answer;
    let directors = state.members().filter(|member| member.is_director()).map(async |member| {
        let read = kernel.fleet.at_node(
            &context,
            &member.name,
            async || ipvs_table::read(kernel).await,
            async |mut control, node| {
                control.list_ipvs(context.request(v1::ListIpvsRequest { node })).await
            },
        );
        let table = read.await.map(|answer| answer.services).map_err(|error| error.to_string());
        Kernel { director: member.name.clone(), table }
    });
    join_all(directors).await
}

/// Puts what the kernels count beside the services of the status.
pub(crate) fn add_up(
    status: v1::StatusResponse,
    kernels: &[Kernel],
    unix_ms: u64,
) -> v1::WatchTrafficResponse {
    let names: BTreeMap<&str, usize> = status
        .services
        .iter()
        .enumerate()
        .flat_map(|(place, service)| service.listens.iter().map(move |on| (on.as_str(), place)))
        .collect();
    let mut services: Vec<(v1::Traffic, BTreeMap<SocketAddr, v1::Traffic>)> =
        vec![Default::default(); status.services.len()];
    let mut directors = Vec::new();
    // Without synchronization, each director of a routed group has connections of its own.
    let unshared = status.vips.iter().filter_map(|vip| vip.routed.as_ref()).filter(|it| !it.sync);
    let unshared: BTreeSet<usize> = unshared
        .flat_map(|it| &it.ipvs_services)
        .filter_map(|on| names.get(on.as_str()))
        .copied()
        .collect();
    for Kernel { director, table } in kernels {
        let mut own = v1::Traffic::default();
        // A service may have several addresses. What one director knows of them adds up; what others know of the same connections does not.
        let mut counted: BTreeMap<(usize, Option<SocketAddr>), (u64, u64)> = BTreeMap::new();
        for service in table.as_deref().unwrap_or_default() {
            let Ok(key) = ServiceKey::try_from(service) else { continue };
            let Some(&place) = names.get(listing(&key).as_str()) else { continue };
            let (traffic, real_servers) = &mut services[place];
            add(traffic, service.statistics.as_ref());
            add(&mut own, service.statistics.as_ref());
            for destination in &service.destinations {
                let Some(at) = address(destination) else { continue };
                add(real_servers.entry(at).or_default(), destination.statistics.as_ref());
                let (active, inactive) =
                    (u64::from(destination.active), u64::from(destination.inactive));
                own.active += active;
                own.inactive += inactive;
                for whose in [None, Some(at)] {
                    let sum = counted.entry((place, whose)).or_default();
                    *sum = (sum.0 + active, sum.1 + inactive);
                }
            }
        }
        for ((place, whose), (active, inactive)) in counted {
            let (traffic, real_servers) = &mut services[place];
            let known = match whose {
                None => traffic,
                Some(at) => real_servers.entry(at).or_default(),
            };
            if unshared.contains(&place) {
                (known.active, known.inactive) = (known.active + active, known.inactive + inactive);
            } else if known.active + known.inactive < active + inactive {
                (known.active, known.inactive) = (active, inactive);
            }
        }
        directors.push(v1::DirectorTraffic {
            director: director.clone(),
            traffic: Some(own),
            unread: table.as_ref().err().cloned().unwrap_or_default(),
        });
    }
    let services =
        status.services.iter().zip(services).map(|(service, (traffic, real_servers))| {
            let real_servers = real_servers.into_iter().map(|(at, traffic)| {
                v1::RealServerTraffic { address: at.to_string(), traffic: Some(traffic) }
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

fn address(destination: &v1::IpvsDestination) -> Option<SocketAddr> {
    let address: IpAddr = destination.address.parse().ok()?;
    Some(SocketAddr::new(address, u16::try_from(destination.port).ok()?))
}

fn add(sum: &mut v1::Traffic, more: Option<&v1::IpvsStatistics>) {
    let Some(more) = more else { return };
    sum.connections_per_second += more.connections_per_second;
    sum.packets_in_per_second += more.packets_in_per_second;
    sum.packets_out_per_second += more.packets_out_per_second;
    sum.bytes_in_per_second += more.bytes_in_per_second;
    sum.bytes_out_per_second += more.bytes_out_per_second;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn destination(last: u8, rate: u64, active: u32, inactive: u32) -> v1::IpvsDestination {
        v1::IpvsDestination {
            address: format!("192.0.2.{last}"),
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

    fn service(last: u8, destinations: Vec<v1::IpvsDestination>) -> v1::IpvsService {
        let rate = destinations.iter().flat_map(|it| &it.statistics);
        let connections_per_second = rate.map(|rate| rate.connections_per_second).sum();
        v1::IpvsService {
            protocol: 6,
            address: format!("192.0.2.{last}"),
            port: 80,
            scheduler: "rr".into(),
            statistics: Some(v1::IpvsStatistics { connections_per_second, ..Default::default() }),
            destinations,
            ..Default::default()
        }
    }

    #[test]
    fn directors_rates_add_up_and_connections_that_several_know_count_once() {
        let listens = vec!["tcp 192.0.2.100:80".to_owned(), "tcp 192.0.2.101:80".to_owned()];
        let web = v1::ServiceStatus { name: "web".into(), listens, ..Default::default() };
        let idle = v1::ServiceStatus { name: "idle".into(), ..Default::default() };
        let status = v1::StatusResponse { services: vec![web, idle], ..Default::default() };
        let kernel = |director: &str, table| Kernel { director: director.into(), table };
        let kernels = [
            kernel(
                "lvs-1",
                Ok(vec![
                    service(100, vec![destination(3, 5, 40, 2), destination(4, 1, 1, 0)]),
                    service(101, vec![destination(3, 2, 10, 0)]),
                    // Somebody else's.
                    service(9, vec![destination(3, 1000, 1000, 0)]),
                ]),
            ),
            kernel("lvs-2", Ok(vec![service(100, vec![destination(3, 1, 0, 41)])])),
            kernel("lvs-3", Err("no answer".into())),
        ];
        let answer = add_up(status, &kernels, 7);
        let figures = |traffic: &Option<v1::Traffic>| {
            let traffic = traffic.as_ref().unwrap();
            (traffic.connections_per_second, traffic.active, traffic.inactive)
        };
        let [web, idle] = &answer.services[..] else { panic!("{answer:?}") };
        assert_eq!(figures(&web.traffic), (9, 51, 2));
        let real = web.real_servers.iter().map(|it| (it.address.as_str(), figures(&it.traffic)));
        assert_eq!(
            real.collect::<Vec<_>>(),
            [("192.0.2.3:80", (8, 50, 2)), ("192.0.2.4:80", (1, 1, 0))]
        );
        assert_eq!((figures(&idle.traffic), idle.real_servers.len()), ((0, 0, 0), 0));
        let directors = answer.directors.iter();
        let directors =
            directors.map(|it| (it.director.as_str(), figures(&it.traffic), it.unread.as_str()));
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
