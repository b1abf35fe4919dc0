//! Reads a bounded part of the IPVS connection table.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use lvsmesh_core::data_path::{Entry, Sample};
use lvsmesh_core::model::Protocol;
use lvsmesh_core::plan::ServiceKey;
use lvsmesh_kernel::ipvs::{Connection, Connections};

use crate::fleet::local_service_health::ProbeTemplates;

/// Maximum number of entries in a sample of the IPVS connection table. Each read of the file walks the table from its
/// start, so the cost is superlinear.
const MAX_ENTRIES: usize = 4096;

/// Samples the IPVS connection table (blocking). Also returns the persistence templates of probes from `sources`.
pub(super) fn read_connection_sample(
    sources: &BTreeSet<IpAddr>,
) -> Option<(Sample, ProbeTemplates)> {
    let (mut table, mut sample, mut templates) =
        (Connections::with_origin().ok()?, Sample::default(), ProbeTemplates::new());
    for (connection, synced) in table.by_ref().take(MAX_ENTRIES) {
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
    sample.complete = table.next().is_none();
    Some((sample, templates))
}
