//! Translates this node's IPVS table into the protocol's messages.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Instant;

use lvsmesh_core::plan::{Destination, ServiceKey, VirtualService};
use lvsmesh_kernel::ipvs::{Ipvs, Listing, Statistics};
use lvsmesh_kernel::{KernelError, chain};
use lvsmesh_proto::v1;
use tokio::sync::watch;

use crate::fleet::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::fleet::local_service_health::ProbeTemplates;
use crate::node::owned_kernel_objects::OwnerRecord;

/// Reads this node's kernel for requests, and knows which of its objects lvsmesh created.
#[derive(Clone, Debug)]
pub struct KernelReader {
    pub(crate) fleet: FleetHandle,
    pub(crate) owned: OwnerRecord,
    pub(crate) probe_templates: watch::Receiver<ProbeTemplates>,
}

/// Reads the table.
///
/// # Errors
///
/// [`CallError::NoIpvs`] if this kernel has none.
pub async fn read(kernel: &KernelReader) -> Result<v1::ListIpvsResponse, CallError> {
    let failed = |error| failed(&kernel.fleet, "read the IPVS table", error);
    let mut ipvs = Ipvs::open().await.map_err(failed)?;
    let info = ipvs.info().await.map_err(failed)?;
    let mut listing = ipvs.list().await.map_err(failed)?;
    discount_probes(&mut listing, &kernel.probe_templates.borrow());
    let owned = kernel.owned.load().map(|owned| owned.services).unwrap_or_default();
    let (major, minor, patch) = info.version;
    Ok(v1::ListIpvsResponse {
        node: kernel.fleet.identity.name.clone(),
        version: format!("{major}.{minor}.{patch}"),
        connection_table_size: info.connection_table_size,
        services: services(&listing, &owned),
    })
}

/// A drain waits for the persistence templates of clients, but not for those of probes.
fn discount_probes(listing: &mut Listing, templates: &ProbeTemplates) {
    for ((key, real), counters) in listing.counters.iter_mut().filter(|(_, it)| it.persistent > 0) {
        let drains = listing
            .table
            .get(key)
            .and_then(|it| it.destinations.get(real))
            .is_some_and(|it| it.weight == 0);
        let expiries = templates.get(&(*key, real.ip())).filter(|_| drains).into_iter().flatten();
        counters.persistent = counters
            .persistent
            .saturating_sub(expiries.map(|at| u32::from(*at > Instant::now())).sum());
    }
}

/// A refusal of this node's kernel as an error for the caller.
pub(crate) fn failed(fleet: &FleetHandle, doing: &'static str, error: KernelError) -> CallError {
    let (reason, hint) = (chain(&error), error.hint());
    match error {
        KernelError::IpvsMissing => {
            CallError::NoIpvs { name: fleet.identity.name.clone(), reason, hint }
        }
        KernelError::Refused { .. }
        | KernelError::TimedOut { .. }
        | KernelError::Unsteady { .. }
        | KernelError::Program { .. }
        | KernelError::Malformed { .. } => CallError::Internal { doing, reason },
    }
}

fn services(listing: &Listing, owned: &BTreeSet<ServiceKey>) -> Vec<v1::IpvsService> {
    let service = |(key, service): (&ServiceKey, &VirtualService)| v1::IpvsService {
        destinations: service
            .destinations
            .iter()
            .map(|(real, settings)| destination(listing, *key, *real, settings))
            .collect(),
        owned: owned.contains(key),
        statistics: listing.services.get(key).copied().map(statistics),
        ..(key, service).into()
    };
    listing.table.iter().map(service).collect()
}

fn destination(
    listing: &Listing,
    key: ServiceKey,
    real: SocketAddr,
    settings: &Destination,
) -> v1::IpvsDestination {
    let counters = listing.counters.get(&(key, real)).copied().unwrap_or_default();
    v1::IpvsDestination {
        active: counters.active,
        inactive: counters.inactive,
        persistent: counters.persistent,
        connections: counters.connections,
        statistics: listing.destinations.get(&(key, real)).copied().map(statistics),
        ..(&real, settings).into()
    }
}

fn statistics(counted: Statistics) -> v1::IpvsStatistics {
    v1::IpvsStatistics {
        connections: counted.connections,
        packets_in: counted.packets_in,
        packets_out: counted.packets_out,
        bytes_in: counted.bytes_in,
        bytes_out: counted.bytes_out,
        connections_per_second: counted.connections_per_second,
        packets_in_per_second: counted.packets_in_per_second,
        packets_out_per_second: counted.packets_out_per_second,
        bytes_in_per_second: counted.bytes_in_per_second,
        bytes_out_per_second: counted.bytes_out_per_second,
    }
}
