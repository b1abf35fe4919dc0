//! IPVS traffic counters for each service and real server, read on demand.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::kernel_diff::{Counters, ServiceKey};
use lvsmesh_core::kernel_target::service_names_by_key;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::state::State;
use lvsmesh_kernel::KernelError;
use lvsmesh_kernel::ipvs::{Ipvs, Listing, Statistics};
use tokio::time::Instant;

use super::sample::{Labels, Sample, new_sample};

/// Minimum time between reads of the counters. The kernel's own statistics are up to two seconds old.
const CACHE_TTL: Duration = Duration::from_secs(1);

/// Cache of the most recently read IPVS counters.
#[derive(Clone, Debug)]
pub struct Traffic {
    snapshot: Arc<Mutex<Arc<TrafficSnapshot>>>,
    /// Held during a read, so that concurrent scrapes share it.
    last_read_at: Arc<tokio::sync::Mutex<Option<Instant>>>,
    /// With more real servers than this, only per-service metrics are exported.
    max_real_servers: usize,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct TrafficSnapshot {
    services: BTreeMap<String, Statistics>,
    /// Keyed by service name and real server address.
    real_servers: BTreeMap<(String, SocketAddr), RealServerCounters>,
    /// `None` until the counters have been read.
    connection_table: Option<ConnectionTable>,
}

/// The size of the connection table. The entries are summed over the real servers of all services, also foreign ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ConnectionTable {
    active: u64,
    inactive: u64,
    templates: u64,
    buckets: u32,
}

impl ConnectionTable {
    fn new(listing: &Listing, buckets: u32) -> Self {
        let sum = |count: fn(&Counters) -> u32| {
            listing.counters.values().map(|it| u64::from(count(it))).sum()
        };
        Self {
            active: sum(|it| it.active),
            inactive: sum(|it| it.inactive),
            templates: sum(|it| it.persistent),
            buckets,
        }
    }
}

/// Counters and weight of a real server within one service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RealServerCounters {
    pub(super) statistics: Statistics,
    pub(super) active_connections: u64,
    pub(super) inactive_connections: u64,
    pub(super) weight: u64,
}

impl Traffic {
    /// Creates an empty cache. With more than `max_real_servers` real servers, only services are reported.
    #[must_use]
    pub fn new(max_real_servers: usize) -> Self {
        Self { snapshot: Arc::default(), last_read_at: Arc::default(), max_real_servers }
    }

    /// Reads this director's IPVS table, unless the cache is still fresh.
    pub(super) async fn refresh(&self, state: &State, node: NodeId) {
        if !state.member(node).is_some_and(|member| member.is_director()) {
            return;
        }
        let mut last_read_at = self.last_read_at.lock().await;
        if last_read_at.is_some_and(|last_read_at| last_read_at.elapsed() < CACHE_TTL) {
            return;
        }
        let read = async {
            let mut ipvs = Ipvs::open().await?;
            Ok::<_, KernelError>((ipvs.list().await?, ipvs.info().await?))
        };
        match read.await {
            Ok((listing, info)) => {
                let names = service_names_by_key(state);
                let sums = TrafficSnapshot::aggregate(&listing, &names, self.max_real_servers);
                let table = ConnectionTable::new(&listing, info.connection_table_size);
                self.store(TrafficSnapshot { connection_table: Some(table), ..sums });
            }
            Err(error) => tracing::debug!(error = chain(&error), "cannot read the IPVS counters"),
        }
        *last_read_at = Some(Instant::now());
    }

    fn store(&self, snapshot: TrafficSnapshot) {
        *self.snapshot.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(snapshot);
    }

    fn snapshot(&self) -> Arc<TrafficSnapshot> {
        Arc::clone(&self.snapshot.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn table_entry_samples(&self) -> Vec<Sample> {
        let Some(table) = self.snapshot().connection_table else { return Vec::new() };
        [("active", table.active), ("inactive", table.inactive), ("template", table.templates)]
            .map(|(kind, entries)| new_sample(vec![("kind", kind.to_owned())], entries))
            .into()
    }

    pub(super) fn table_bucket_samples(&self) -> Vec<Sample> {
        let table = self.snapshot().connection_table;
        Vec::from_iter(table.map(|table| new_sample(Vec::new(), table.buckets.into())))
    }

    pub(super) fn service_samples(&self, value: fn(&Statistics) -> u64) -> Vec<Sample> {
        let snapshot = self.snapshot();
        let sample =
            |(name, it): (&String, &Statistics)| new_sample(service_labels(name), value(it));
        snapshot.services.iter().map(sample).collect()
    }

    /// Returns an `in` sample (from clients) and an `out` sample (to clients) for each service.
    pub(super) fn service_direction_samples(
        &self,
        values: fn(&Statistics) -> (u64, u64),
    ) -> Vec<Sample> {
        let snapshot = self.snapshot();
        let to_samples = |(name, it): (&String, &Statistics)| {
            direction_samples(&service_labels(name), values(it))
        };
        snapshot.services.iter().flat_map(to_samples).collect()
    }

    pub(super) fn real_server_samples(&self, value: fn(&RealServerCounters) -> u64) -> Vec<Sample> {
        let snapshot = self.snapshot();
        let real_servers = snapshot.real_servers.iter();
        real_servers.map(|(key, it)| new_sample(real_server_labels(key), value(it))).collect()
    }

    pub(super) fn real_server_direction_samples(
        &self,
        values: fn(&Statistics) -> (u64, u64),
    ) -> Vec<Sample> {
        let snapshot = self.snapshot();
        let real_servers = snapshot.real_servers.iter();
        real_servers
            .flat_map(|(key, it)| {
                direction_samples(&real_server_labels(key), values(&it.statistics))
            })
            .collect()
    }
}

impl TrafficSnapshot {
    /// Sums each service's counters over its addresses. Skips IPVS services that lvsmesh does not own, which are not in
    /// `names`.
    fn aggregate(
        listing: &Listing,
        names: &BTreeMap<ServiceKey, &str>,
        max_real_servers: usize,
    ) -> Self {
        let mut snapshot = Self::default();
        for (key, service) in &listing.table {
            let Some(&name) = names.get(key) else { continue };
            let statistics = listing.services.get(key).copied().unwrap_or_default();
            add_statistics(snapshot.services.entry(name.to_owned()).or_default(), statistics);
            for (&address, settings) in &service.destinations {
                let destination_key = (*key, address);
                let connections =
                    listing.counters.get(&destination_key).copied().unwrap_or_default();
                let sum = snapshot.real_servers.entry((name.to_owned(), address)).or_default();
                let statistics = listing.destinations.get(&destination_key).copied();
                add_statistics(&mut sum.statistics, statistics.unwrap_or_default());
                sum.active_connections += u64::from(connections.active);
                sum.inactive_connections += u64::from(connections.inactive);
                sum.weight = u64::from(settings.weight);
            }
        }
        if snapshot.real_servers.len() > max_real_servers {
            snapshot.real_servers.clear();
        }
        snapshot
    }
}

const fn add_statistics(sum: &mut Statistics, more: Statistics) {
    sum.connections += more.connections;
    sum.packets_in += more.packets_in;
    sum.packets_out += more.packets_out;
    sum.bytes_in += more.bytes_in;
    sum.bytes_out += more.bytes_out;
}

fn service_labels(name: &str) -> Labels {
    vec![("service", name.to_owned())]
}

fn real_server_labels((name, address): &(String, SocketAddr)) -> Labels {
    vec![("service", name.clone()), ("real_server", address.to_string())]
}

fn direction_samples(labels: &Labels, (from_clients, to_clients): (u64, u64)) -> [Sample; 2] {
    [("in", from_clients), ("out", to_clients)].map(|(direction, value)| {
        let mut labels = labels.clone();
        labels.push(("direction", direction.to_owned()));
        new_sample(labels, value)
    })
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::kernel_diff::{Destination, Method, ServiceSpec, VirtualService};
    use lvsmesh_core::model::Protocol;

    use super::*;

    fn service_key(last_octet: u8) -> ServiceKey {
        ServiceKey::Address {
            protocol: Protocol::Tcp,
            address: [192, 168, 3, last_octet].into(),
            port: 80,
        }
    }

    /// An IPVS table with two addresses of one service, and a foreign service.
    fn sample_listing() -> Listing {
        let real_server: SocketAddr = ([10, 0, 0, 1], 80).into();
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
            let destinations = BTreeMap::from([(real_server, settings)]);
            let statistics = Statistics { connections: 2, bytes_in: 500, ..Statistics::default() };
            let connections = Counters { active: 1, ..Counters::default() };
            listing.table.insert(
                service_key(last),
                VirtualService { spec, destinations, resting: [].into() },
            );
            listing.services.insert(service_key(last), statistics);
            listing.destinations.insert((service_key(last), real_server), statistics);
            listing.counters.insert((service_key(last), real_server), connections);
        }
        listing
    }

    #[test]
    fn connection_table_includes_the_entries_of_foreign_services() {
        let traffic = Traffic::new(0);
        assert_eq!(traffic.table_bucket_samples(), [], "not read yet");
        let mut listing = sample_listing();
        listing.counters.values_mut().for_each(|it| (it.inactive, it.persistent) = (2, 3));
        let connection_table = Some(ConnectionTable::new(&listing, 4096));
        traffic.store(TrafficSnapshot { connection_table, ..TrafficSnapshot::default() });
        let entries = [("active", 3), ("inactive", 6), ("template", 9)]
            .map(|(kind, entries)| new_sample(vec![("kind", kind.to_owned())], entries));
        assert_eq!(traffic.table_entry_samples(), entries);
        assert_eq!(traffic.table_bucket_samples(), [new_sample(Vec::new(), 4096)]);
    }

    #[test]
    fn service_counters_are_summed_over_its_addresses() {
        let names = BTreeMap::from([(service_key(100), "web"), (service_key(101), "web")]);
        let traffic = Traffic::new(1);
        traffic.store(TrafficSnapshot::aggregate(&sample_listing(), &names, 1));
        let web = || ("service", "web".to_owned());
        let server_labels = || vec![web(), ("real_server", "10.0.0.1:80".to_owned())];
        let direction = |direction: &str| vec![web(), ("direction", direction.to_owned())];
        assert_eq!(traffic.service_samples(|it| it.connections), [new_sample(vec![web()], 4)]);
        assert_eq!(
            traffic.service_direction_samples(|it| (it.bytes_in, it.bytes_out)),
            [new_sample(direction("in"), 1000), new_sample(direction("out"), 0)]
        );
        assert_eq!(
            traffic.real_server_samples(|it| it.active_connections),
            [new_sample(server_labels(), 2)]
        );
        assert_eq!(
            traffic.real_server_samples(|it| it.weight),
            [new_sample(server_labels(), 3)],
            "no sum"
        );

        traffic.store(TrafficSnapshot::aggregate(&sample_listing(), &names, 0));
        assert_eq!(traffic.real_server_samples(|it| it.active_connections), [], "too many");
        assert_eq!(traffic.service_samples(|it| it.connections), [new_sample(vec![web()], 4)]);
    }
}
