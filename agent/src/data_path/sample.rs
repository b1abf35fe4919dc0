//! Reads a bounded part of the IPVS connection table.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use lvsmesh_core::kernel_diff::ServiceKey;
use lvsmesh_core::kernel_target::connection_table::mark_of_template;
use lvsmesh_core::model::Protocol;
use lvsmesh_core::verdict::data_path::{Entry, Sample};
use lvsmesh_kernel::KernelError;
use lvsmesh_kernel::ipvs::{Connection, Connections};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;

use crate::fleet::local::local_service_health::ProbeTemplates;
use crate::node::connection_scan::{Budget, Coverage, scan};

/// Maximum number of entries in a sample of the IPVS connection table. Each read of the file walks the table from its
/// start, so the cost is superlinear.
const MAX_ENTRIES: usize = 4096;

/// Samples the IPVS connection table (blocking). Also returns the persistence templates of probes from `sources`.
pub(super) fn read_connection_sample(
    sources: &BTreeSet<IpAddr>,
) -> Option<(Sample, ProbeTemplates)> {
    let started_at = thread_system_time();
    let cost = || thread_system_time().saturating_sub(started_at);
    Some(build_sample(Connections::with_origin().ok()?, sources, cost))
}

/// Returns the CPU time that this thread has spent in the kernel. Unlike elapsed time, it does not grow with the load.
fn thread_system_time() -> Duration {
    let micros =
        getrusage(UsageWho::RUSAGE_THREAD).map_or(0, |it| it.system_time().num_microseconds());
    Duration::from_micros(micros.unsigned_abs())
}

fn build_sample(
    table: impl Iterator<Item = Result<(Connection, bool), KernelError>>,
    sources: &BTreeSet<IpAddr>,
    cost: impl Fn() -> Duration,
) -> (Sample, ProbeTemplates) {
    let mut sample = Sample::default();
    let mut templates = ProbeTemplates::new();
    let budget = Budget { entries: MAX_ENTRIES, time: Sample::MAX_COST };
    let coverage = scan(table, budget, &cost, |(connection, synced)| {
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
                (_, mark) => mark_of_template(mark),
            };
            templates
                .entry((key, destination.ip()))
                .or_default()
                .push(Instant::now() + Duration::from_secs(expires));
        }
        ControlFlow::Continue(())
    });
    sample.complete = matches!(coverage, Ok(Coverage::Complete));
    sample.cost = cost();
    (sample, templates)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use lvsmesh_core::verdict::data_path::TICK;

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
            Ok((connection, false))
        };
        build_sample((1..=size).map(read_entry), &BTreeSet::new(), || cost.get()).0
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
