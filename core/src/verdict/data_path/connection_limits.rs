//! Finds the IPVS services that refuse new connections, because every real server is at its connection limit.
//!
//! The kernel marks a real server as overloaded at its upper threshold, and clears the mark below the lower one. It
//! does not show the mark, and a sample seldom meets the peak. Between the thresholds, a server therefore counts as
//! full if its last new connections may have reached the limit, and it has had none since.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use crate::kernel_diff::{Counters, Destination, ServiceKey, Table};
use crate::model::{Document, Pool, PoolIndex, PoolSource, Scheduler, Service};
use crate::time::Mono;

/// A service is reported for this long after it was last full, because its servers take turns to admit a few clients.
const REPORT_TIME: Duration = Duration::from_secs(10);

/// Returns the services that can be full.
pub fn limited_services(document: &Document) -> impl Iterator<Item = &Service> {
    let pools = PoolIndex::new(document);
    let has_threshold = |pool: &Pool| match &pool.source {
        PoolSource::Listed(servers) => servers.iter().any(|it| it.upper_threshold > 0),
        PoolSource::Discovery(_) => false,
    };
    document.services.iter().filter(move |service| {
        service.scheduler == Scheduler::Ovf || pools.tiers(service).any(has_threshold)
    })
}

/// What the samples so far say about the kernel's mark on a real server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Load {
    Open,
    /// The server has had new connections since the previous sample, and they may have reached its limit.
    MaybeFull,
    Full,
}

/// Follows the connection counts of one director.
#[derive(Debug, Default)]
pub struct ConnectionLimits {
    /// The previous sample of each real server that has a weight.
    servers: BTreeMap<(ServiceKey, SocketAddr), (Counters, Load)>,
    last_full_at: BTreeMap<ServiceKey, Mono>,
}

impl ConnectionLimits {
    /// Records a sample. Samples must be over two seconds apart, because [`Counters::connections`] can be that old.
    pub fn observe(
        &mut self,
        now: Mono,
        table: &Table,
        counters: &BTreeMap<(ServiceKey, SocketAddr), Counters>,
    ) {
        let previous = std::mem::take(&mut self.servers);
        self.last_full_at.retain(|key, at| table.contains_key(key) && now.since(*at) < REPORT_TIME);
        for (key, service) in table {
            let is_ovf = service.spec.scheduler == Scheduler::Ovf.name();
            let mut are_full = Vec::new();
            for (address, settings) in service.destinations.iter().filter(|(_, it)| it.weight > 0) {
                let server = (*key, *address);
                let current = counters.get(&server).copied().unwrap_or_default();
                let load = next_load(settings, previous.get(&server).copied(), current);
                self.servers.insert(server, (current, load));
                are_full.push(load == Load::Full || (is_ovf && current.active > settings.weight));
            }
            if !are_full.is_empty() && !are_full.contains(&false) {
                self.last_full_at.insert(*key, now);
            }
        }
    }

    pub fn full_services(&self) -> impl Iterator<Item = &ServiceKey> {
        self.last_full_at.keys()
    }
}

fn next_load(
    settings: &Destination,
    previous: Option<(Counters, Load)>,
    current: Counters,
) -> Load {
    let total = |it: Counters| u64::from(it.active) + u64::from(it.inactive);
    let upper = u64::from(settings.upper);
    let lower = if settings.lower == 0 { (upper * 3).div_ceil(4) } else { settings.lower.into() };
    if upper == 0 || total(current) < lower {
        return Load::Open;
    }
    if total(current) >= upper {
        return Load::Full;
    }
    let Some((before, load)) = previous else { return Load::Open };
    match current.connections.saturating_sub(before.connections) {
        0 if load != Load::Open => Load::Full,
        new if new > 0 && total(before) + new >= upper => Load::MaybeFull,
        _ => Load::Open,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kernel_diff::{Method, ServiceSpec, VirtualService};

    const KEY: ServiceKey = ServiceKey::Mark { ipv6: false, mark: 1 };

    const fn server(weight: u32, upper: u32, lower: u32) -> Destination {
        Destination { weight, method: Method::Route, upper, lower }
    }

    /// Takes samples `seconds` apart, and returns whether the service is full after each. A sample has the active,
    /// inactive and scheduled connections, which are the same for all `servers`.
    fn fullness(
        scheduler: &str,
        servers: &[Destination],
        seconds: u64,
        samples: &[(u32, u32, u64)],
    ) -> Vec<bool> {
        let addresses = || (1..).map(|port| SocketAddr::from(([192, 0, 2, 1], port)));
        let scheduler = scheduler.to_owned();
        let spec = ServiceSpec { scheduler, flags: 0, timeout: 0, netmask: 0, engine: None };
        let destinations = addresses().zip(servers.to_vec()).collect();
        let table = [(KEY, VirtualService { spec, destinations, resting: [].into() })].into();
        let mut limits = ConnectionLimits::default();
        let observe = |(&(active, inactive, connections), index): (&(u32, u32, u64), u64)| {
            let counters = Counters { active, inactive, persistent: 0, connections };
            let counters = addresses().take(servers.len()).map(|it| ((KEY, it), counters));
            limits.observe(Mono(index * seconds * 1_000_000_000), &table, &counters.collect());
            limits.full_services().count() == 1
        };
        samples.iter().zip(0..).map(observe).collect()
    }

    #[test]
    fn server_is_full_from_its_upper_threshold_until_it_is_below_the_lower_one() {
        let samples = [(99, 0, 99), (60, 40, 100), (0, 75, 100), (0, 74, 100), (0, 49, 100)];
        let with_lower = |lower| fullness("wlc", &[server(1, 100, lower)], 10, &samples);
        assert_eq!(with_lower(0), [false, true, true, false, false]);
        assert_eq!(with_lower(50), [false, true, true, true, false]);
    }

    #[test]
    fn peak_between_two_samples_counts_only_if_new_connections_then_stop() {
        let after = |samples: &[_]| fullness("wlc", &[server(1, 100, 0)], 10, samples);
        assert_eq!(after(&[(70, 0, 70), (95, 0, 105), (90, 0, 105)]), [false, false, true]);
        assert_eq!(after(&[(70, 0, 70), (95, 0, 105), (90, 0, 120)]), [false; 3]);
        assert_eq!(after(&[(70, 0, 70), (95, 0, 99), (90, 0, 99)]), [false; 3]);
    }

    #[test]
    fn service_is_full_only_if_every_server_with_a_weight_is() {
        let is_full = |scheduler, servers: &[_]| fullness(scheduler, servers, 10, &[(5, 0, 5)])[0];
        assert!(is_full("wlc", &[server(1, 5, 0), server(0, 0, 0)]));
        assert!(!is_full("wlc", &[server(1, 5, 0), server(1, 6, 0)]));
        assert!(!is_full("wlc", &[server(1, 5, 0), server(1, 0, 0)]));
        assert!(!is_full("wlc", &[server(0, 5, 0)]));
        assert!(is_full("ovf", &[server(4, 0, 0), server(9, 5, 0)]));
        assert!(!is_full("ovf", &[server(5, 0, 0)]));
    }

    #[test]
    fn short_dip_does_not_end_the_report() {
        let samples = [(4, 0, 4), (0, 0, 4), (4, 0, 8), (0, 0, 8), (0, 0, 8)];
        assert_eq!(
            fullness("wlc", &[server(1, 4, 0)], 5, &samples),
            [true, true, true, true, false]
        );
    }
}
