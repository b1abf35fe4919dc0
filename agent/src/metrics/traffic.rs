//! What IPVS counts for each service and real server, read when somebody wants to know.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use lvsmesh_core::kernel_planner::service_names_by_key;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::plan::ServiceKey;
use lvsmesh_core::state::State;
use lvsmesh_kernel::chain;
use lvsmesh_kernel::ipvs::{Ipvs, Listing, Statistics};
use tokio::time::Instant;

use super::sample::Sample;

/// The kernel's own figures are up to two seconds old.
const FRESH: Duration = Duration::from_secs(1);

/// What was counted last.
#[derive(Clone, Debug)]
pub struct Traffic {
    counted: Arc<Mutex<Arc<Counted>>>,
    reading: Arc<tokio::sync::Mutex<Option<Instant>>>,
    /// So many real servers have metrics of their own.
    most: usize,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Counted {
    services: BTreeMap<String, Statistics>,
    /// By service and address.
    real_servers: BTreeMap<(String, SocketAddr), RealServer>,
}

/// One real server of one service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RealServer {
    pub(super) statistics: Statistics,
    pub(super) active: u64,
    pub(super) inactive: u64,
    pub(super) weight: u64,
}

impl Traffic {
    /// Nothing is counted yet. Of a table with more real servers than `most` only services are told.
    #[must_use]
    pub fn new(most: usize) -> Self {
        Self { counted: Arc::default(), reading: Arc::default(), most }
    }

    /// Reads the table of this director, unless somebody has just done so.
    pub(super) async fn count(&self, state: &State, node: NodeId) {
        if !state.member(node).is_some_and(|member| member.is_director()) {
            return;
        }
        let mut read = self.reading.lock().await;
        if read.is_some_and(|read| read.elapsed() < FRESH) {
            return;
        }
        let listing = match Ipvs::open().await {
            Ok(mut ipvs) => ipvs.list().await,
            Err(error) => Err(error),
        };
        match listing {
            Ok(listing) => {
                self.keep(Counted::sum(&listing, &service_names_by_key(state), self.most))
            }
            Err(error) => tracing::debug!(error = chain(&error), "cannot read the IPVS counters"),
        }
        *read = Some(Instant::now());
    }

    fn keep(&self, counted: Counted) {
        *self.counted.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(counted);
    }

    fn counted(&self) -> Arc<Counted> {
        Arc::clone(&self.counted.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn services(&self, value: fn(&Statistics) -> u64) -> Vec<Sample> {
        let counted = self.counted();
        let sample = |(name, it): (&String, &Statistics)| sample(service(name), value(it));
        counted.services.iter().map(sample).collect()
    }

    /// What came from clients, and what went to them.
    pub(super) fn service_ways(&self, values: fn(&Statistics) -> (u64, u64)) -> Vec<Sample> {
        let counted = self.counted();
        let ways = |(name, it): (&String, &Statistics)| ways(&service(name), values(it));
        counted.services.iter().flat_map(ways).collect()
    }

    pub(super) fn real_servers(&self, value: fn(&RealServer) -> u64) -> Vec<Sample> {
        let counted = self.counted();
        let real_servers = counted.real_servers.iter();
        real_servers.map(|(key, it)| sample(real_server(key), value(it))).collect()
    }

    pub(super) fn real_server_ways(&self, values: fn(&Statistics) -> (u64, u64)) -> Vec<Sample> {
        let counted = self.counted();
        let real_servers = counted.real_servers.iter();
        real_servers.flat_map(|(key, it)| ways(&real_server(key), values(&it.statistics))).collect()
    }
}

impl Counted {
    /// Adds up what a service has at each of its addresses. Services that are not ours have no name.
    fn sum(listing: &Listing, names: &BTreeMap<ServiceKey, &str>, most: usize) -> Self {
        let mut counted = Self::default();
        for (key, service) in &listing.table {
            let Some(&name) = names.get(key) else { continue };
            let of_service = listing.services.get(key).copied().unwrap_or_default();
            add(counted.services.entry(name.to_owned()).or_default(), of_service);
            for (&address, settings) in &service.destinations {
                let at = (*key, address);
                let open = listing.counters.get(&at).copied().unwrap_or_default();
                let sum = counted.real_servers.entry((name.to_owned(), address)).or_default();
                add(
                    &mut sum.statistics,
                    listing.destinations.get(&at).copied().unwrap_or_default(),
                );
                sum.active += u64::from(open.active);
                sum.inactive += u64::from(open.inactive);
                sum.weight = u64::from(settings.weight);
            }
        }
        if counted.real_servers.len() > most {
            counted.real_servers.clear();
        }
        counted
    }
}

const fn add(sum: &mut Statistics, more: Statistics) {
    sum.connections += more.connections;
    sum.packets_in += more.packets_in;
    sum.packets_out += more.packets_out;
    sum.bytes_in += more.bytes_in;
    sum.bytes_out += more.bytes_out;
}

type Labels = Vec<(&'static str, String)>;

fn service(name: &str) -> Labels {
    vec![("service", name.to_owned())]
}

fn real_server((name, address): &(String, SocketAddr)) -> Labels {
    vec![("service", name.clone()), ("real_server", address.to_string())]
}

#[expect(
    clippy::cast_precision_loss,
    reason = "both exporters carry doubles; a count is exact up to 2^53"
)]
const fn sample(labels: Labels, value: u64) -> Sample {
    Sample { labels, value: value as f64 }
}

fn ways(labels: &Labels, (from_clients, to_clients): (u64, u64)) -> [Sample; 2] {
    [("in", from_clients), ("out", to_clients)].map(|(direction, value)| {
        let mut labels = labels.clone();
        labels.push(("direction", direction.to_owned()));
        sample(labels, value)
    })
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::Protocol;
    use lvsmesh_core::plan::{Counters, Destination, Method, ServiceSpec, VirtualService};

    use super::*;

    fn key(last: u8) -> ServiceKey {
        ServiceKey::Address {
            protocol: Protocol::Tcp,
            address: [192, 168, 3, last].into(),
            port: 80,
        }
    }

    /// Two addresses of one service, and a service of somebody else.
    fn listing() -> Listing {
        let real: SocketAddr = ([10, 0, 0, 1], 80).into();
        let mut listing = Listing::default();
        for last in [100, 101, 102] {
            let spec = ServiceSpec {
                scheduler: "wlc".into(),
                flags: 0,
                timeout: 0,
                netmask: u32::MAX,
                engine: None,
            };
            let settings = Destination { weight: 3, method: Method::Route, upper: 0, lower: 0 };
            let destinations = BTreeMap::from([(real, settings)]);
            let counted = Statistics { connections: 2, bytes_in: 500, ..Statistics::default() };
            let open = Counters { active: 1, ..Counters::default() };
            listing
                .table
                .insert(key(last), VirtualService { spec, destinations, resting: [].into() });
            listing.services.insert(key(last), counted);
            listing.destinations.insert((key(last), real), counted);
            listing.counters.insert((key(last), real), open);
        }
        listing
    }

    #[test]
    fn a_service_has_the_sum_of_its_addresses() {
        let names = BTreeMap::from([(key(100), "web"), (key(101), "web")]);
        let traffic = Traffic::new(1);
        traffic.keep(Counted::sum(&listing(), &names, 1));
        let web = || ("service", "web".to_owned());
        let both = || vec![web(), ("real_server", "10.0.0.1:80".to_owned())];
        let way = |way: &str| vec![web(), ("direction", way.to_owned())];
        assert_eq!(traffic.services(|it| it.connections), [sample(vec![web()], 4)]);
        assert_eq!(
            traffic.service_ways(|it| (it.bytes_in, it.bytes_out)),
            [sample(way("in"), 1000), sample(way("out"), 0)]
        );
        assert_eq!(traffic.real_servers(|it| it.active), [sample(both(), 2)]);
        assert_eq!(traffic.real_servers(|it| it.weight), [sample(both(), 3)], "no sum");

        traffic.keep(Counted::sum(&listing(), &names, 0));
        assert_eq!(traffic.real_servers(|it| it.active), [], "too many");
        assert_eq!(traffic.services(|it| it.connections), [sample(vec![web()], 4)]);
    }
}
