//! Translates this node's IPVS table into the protocol's messages.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Instant;

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::kernel_diff::{Destination, ServiceKey, VirtualService};
use lvsmesh_kernel::KernelError;
use lvsmesh_kernel::ipvs::{Ipvs, Listing, Statistics};
use lvsmesh_proto::v1;
use tokio::sync::watch;

use crate::fleet::calls::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::fleet::local::local_service_health::ProbeTemplates;
use crate::fleet::reports::connection_count::count_connections;
use crate::fleet::sets::held_sets::groups_by_ipvs_service;
use crate::node::owned_kernel_objects::OwnerRecord;

/// Reads this node's kernel state for API requests, and identifies the objects that lvsmesh created.
#[derive(Clone, Debug)]
pub(crate) struct KernelReader {
    pub(crate) fleet: FleetHandle,
    pub(crate) owner_record: OwnerRecord,
    pub(crate) probe_templates: watch::Receiver<ProbeTemplates>,
}

/// Reads this node's IPVS table.
///
/// # Errors
///
/// [`CallError::NoIpvs`] if this kernel has no IPVS.
pub(crate) async fn read(kernel: &KernelReader) -> Result<v1::ListIpvsResponse, CallError> {
    read_table(kernel, false).await
}

/// Like [`read`]. With `counts_connections`, also reports the connections that the counters miss.
pub(crate) async fn read_table(
    kernel: &KernelReader,
    counts_connections: bool,
) -> Result<v1::ListIpvsResponse, CallError> {
    let to_call_error = |error| map_kernel_error(&kernel.fleet, "read the IPVS table", error);
    let mut ipvs = Ipvs::open().await.map_err(to_call_error)?;
    let info = ipvs.info().await.map_err(to_call_error)?;
    let mut listing = ipvs.list().await.map_err(to_call_error)?;
    subtract_probe_templates(&mut listing, &kernel.probe_templates.borrow());
    let count = match counts_connections {
        true => Some(count_connections(&kernel.fleet, &mut ipvs, &listing).await),
        false => None,
    };
    let owned = kernel.owner_record.load().map_or_default(|owned| owned.services);
    let (major, minor, patch) = info.version;
    let state = kernel.fleet.applied_state();
    let groups = groups_by_ipvs_service(state.document());
    Ok(v1::ListIpvsResponse {
        node: kernel.fleet.identity.name.clone(),
        version: format!("{major}.{minor}.{patch}"),
        connection_table_size: info.connection_table_size,
        services: services_to_proto(&listing, &owned),
        other_sets: kernel.fleet.other_set_names(),
        copied_services: kernel
            .fleet
            .connections
            .received_services()
            .iter()
            .map(ToString::to_string)
            .collect(),
        groups: groups.iter().map(|(key, vip)| (key.to_string(), vip.name.clone())).collect(),
        count: count.transpose().map_err(to_call_error)?,
    })
}

/// Subtracts the persistence templates of probes from the counters of draining real servers, because a drain waits only
/// for the templates of clients.
fn subtract_probe_templates(listing: &mut Listing, templates: &ProbeTemplates) {
    let with_templates = listing.counters.iter_mut().filter(|(_, it)| it.persistent > 0);
    for ((key, real_server), counters) in with_templates {
        let destination = listing.table.get(key).and_then(|it| it.destinations.get(real_server));
        let is_draining = destination.is_some_and(|it| it.weight == 0);
        let expiries =
            templates.get(&(*key, real_server.ip())).filter(|_| is_draining).into_iter().flatten();
        let unexpired: u32 = expiries.map(|at| u32::from(*at > Instant::now())).sum();
        counters.persistent = counters.persistent.saturating_sub(unexpired);
    }
}

pub(crate) fn map_kernel_error(
    fleet: &FleetHandle,
    operation: &'static str,
    error: KernelError,
) -> CallError {
    let (reason, hint) = (chain(&error), error.hint());
    match error {
        KernelError::IpvsMissing => {
            CallError::NoIpvs { name: fleet.identity.name.clone(), reason, hint }
        }
        KernelError::Refused { .. }
        | KernelError::TimedOut { .. }
        | KernelError::Unsteady { .. }
        | KernelError::Program { .. }
        | KernelError::Malformed { .. } => CallError::Internal { doing: operation, reason },
    }
}

fn services_to_proto(listing: &Listing, owned: &BTreeSet<ServiceKey>) -> Vec<v1::IpvsService> {
    let service = |(key, service): (&ServiceKey, &VirtualService)| v1::IpvsService {
        destinations: service
            .destinations
            .iter()
            .map(|(real_server, settings)| {
                destination_to_proto(listing, *key, *real_server, settings)
            })
            .collect(),
        owned: owned.contains(key),
        statistics: listing.services.get(key).copied().map(statistics_to_proto),
        ..(key, service).into()
    };
    listing.table.iter().map(service).collect()
}

fn destination_to_proto(
    listing: &Listing,
    key: ServiceKey,
    real_server: SocketAddr,
    settings: &Destination,
) -> v1::IpvsDestination {
    let counters = listing.counters.get(&(key, real_server)).copied().unwrap_or_default();
    v1::IpvsDestination {
        active: counters.active,
        inactive: counters.inactive,
        persistent: counters.persistent,
        connections: counters.connections,
        statistics: listing.destinations.get(&(key, real_server)).copied().map(statistics_to_proto),
        ..(&real_server, settings).into()
    }
}

fn statistics_to_proto(stats: Statistics) -> v1::IpvsStatistics {
    v1::IpvsStatistics {
        connections: stats.connections,
        packets_in: stats.packets_in,
        packets_out: stats.packets_out,
        bytes_in: stats.bytes_in,
        bytes_out: stats.bytes_out,
        connections_per_second: stats.connections_per_second,
        packets_in_per_second: stats.packets_in_per_second,
        packets_out_per_second: stats.packets_out_per_second,
        bytes_in_per_second: stats.bytes_in_per_second,
        bytes_out_per_second: stats.bytes_out_per_second,
    }
}
