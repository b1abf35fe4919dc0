//! Reads a bounded part of the IPVS connection table.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use lvsmesh_core::health::data_path::{Entry, Sample};
use lvsmesh_core::kernel_diff::ServiceKey;
use lvsmesh_core::model::Protocol;
use lvsmesh_kernel::ipvs::{Connection, Connections};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;

use crate::fleet::local::local_service_health::ProbeTemplates;

/// Maximum number of entries in a sample of the IPVS connection table. Each read of the file walks the table from its
/// start, so the cost is superlinear.
const MAX_ENTRIES: usize = 4096;

/// Number of entries between checks of the cost. One read of the file returns at least as many.
const COST_CHECK_ENTRIES: usize = 16;

/// Samples the IPVS connection table (blocking). Also returns the persistence templates of probes from `sources`.
pub(super) fn read_connection_sample(
    sources: &BTreeSet<IpAddr>,
) -> Option<(Sample, ProbeTemplates)> {
    let started_at = thread_system_time();
    let cost = || thread_system_time().saturating_sub(started_at);
    build_sample(Connections::with_origin().ok()?, sources, cost)
}

/// Returns the CPU time that this thread has spent in the kernel. Unlike elapsed time, it does not grow with the load.
fn thread_system_time() -> Duration {
    let micros =
        getrusage(UsageWho::RUSAGE_THREAD).map_or(0, |it| it.system_time().num_microseconds());
    Duration::from_micros(micros.unsigned_abs())
}

fn build_sample(
    table: impl Iterator<Item = (Connection, bool)>,
    sources: &BTreeSet<IpAddr>,
    cost: impl Fn() -> Duration,
) -> Option<(Sample, ProbeTemplates)> {
    let mut sample = Sample { complete: true, ..Sample::default() };
    let mut templates = ProbeTemplates::new();
    for (count, (connection, synced)) in table.enumerate() {
        if count == MAX_ENTRIES
            || (count.is_multiple_of(COST_CHECK_ENTRIES) && cost() >= Sample::MAX_COST)
        {
            sample.complete = false;
            break;
        }
        let Connection { protocol, client, virtual_address, destination, state, expires, .. } =
            connection;
        // A synced connection is evidence about another director.
        if client.port() != 0 && protocol == "TCP" && !synced {
            let entry = Entry { destination, state, expires, position: sample.entries.len() };
            sample.entries.insert((client, virtual_address), entry);
        } else if client.port() == 0 && sources.contains(&client.ip()) {
            let key = match (protocol.as_str(), virtual_address.ip()) {
                ("TCP", address) => ServiceKey::Address {
                    protocol: Protocol::Tcp,
                    address,
                    port: virtual_address.port(),
                },
                (_, IpAddr::V4(mark)) => ServiceKey::Mark { ipv6: false, mark: mark.to_bits() },
                (_, IpAddr::V6(mark)) => {
                    ServiceKey::Mark { ipv6: true, mark: (mark.to_bits() >> 96).try_into().ok()? }
                }
            };
            templates
                .entry((key, destination.ip()))
                .or_default()
                .push(Instant::now() + Duration::from_secs(expires));
        }
    }
    sample.cost = cost();
    Some((sample, templates))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use lvsmesh_core::health::data_path::TICK;

    use super::*;

    fn sample_of_table(size: u16, cost_per_entry: Duration) -> Sample {
        let cost = Cell::new(Duration::ZERO);
        let read_entry = |port: u16| {
            cost.set(cost.get() + cost_per_entry);
            let connection = Connection {
                protocol: "TCP".into(),
                client: ([192, 0, 2, 200], port).into(),
                virtual_address: ([192, 0, 2, 100], 80).into(),
                destination: ([192, 0, 2, 1], 80).into(),
                state: "ESTABLISHED".into(),
                expires: 900,
                engine: None,
            };
            (connection, false)
        };
        build_sample((1..=size).map(read_entry), &BTreeSet::new(), || cost.get()).unwrap().0
    }

    #[test]
    fn cheap_sample_is_limited_by_its_entries() {
        for (size, complete) in [(4096, true), (4097, false)] {
            let sample = sample_of_table(size, Duration::from_micros(5));
            assert_eq!(
                (sample.entries.len(), sample.complete, sample.interval()),
                (MAX_ENTRIES, complete, TICK)
            );
        }
    }

    #[test]
    fn expensive_sample_ends_early_and_delays_the_next_one() {
        let sample = sample_of_table(4000, Duration::from_millis(1));
        assert_eq!(
            (sample.entries.len(), sample.complete, sample.interval()),
            (256, false, Duration::from_millis(25_700))
        );
    }
}
