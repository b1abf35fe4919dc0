//! Checks that a standby has the holder's IPVS connections.
//!
//! Each read of the kernel's connection list walks it from the start, so only a bounded part is read. If a list is
//! longer, the services' counters of active connections are compared.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::failback::{Sample, check_sync_counters, check_sync_ratio, digest};
use lvsmesh_core::kernel_planner::service_keys;
use lvsmesh_core::model::internal::SetName;
use lvsmesh_core::model::{Document, Member};
use lvsmesh_core::plan::SyncRole;
use lvsmesh_kernel::ipvs::{Connection, Connections, Ipvs};
use lvsmesh_kernel::{KernelError, chain};
use lvsmesh_proto::internal::v1::{CompareRequest, CompareResponse};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::fleet::handle::FleetHandle;
use crate::transport::channels::one_line;

/// Before 0.7.0, a standby reads its whole list.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of entries that a comparison reads on each director.
const MAX_ENTRIES: usize = 8192;

/// The digests of some connections at the start of the kernel's list.
#[derive(Default)]
struct Excerpt {
    digests: BTreeSet<u64>,
    is_partial: bool,
}

/// Checks that `director` has this node's IPVS connections in `set`, so that a handover breaks none.
pub(super) async fn check_connections_synced(
    fleet: &FleetHandle,
    set: &SetName,
    director: &Member,
) -> Result<(), String> {
    let unreadable =
        |error: KernelError| format!("cannot read the holder's connections: {}", chain(&error));
    let state = fleet.applied_state();
    let other_groups = state.document().held().filter(|vip| vip.failover_set != *set);
    let other_vips: BTreeSet<IpAddr> = other_groups.flat_map(|vip| vip.addresses.clone()).collect();
    let would_break = move |it: &Connection| {
        it.state == "ESTABLISHED" && !other_vips.contains(&it.virtual_address.ip())
    };
    let own = read_excerpt(MAX_ENTRIES, would_break).await.map_err(unreadable)?;
    let mut sample = Sample::default();
    own.digests.into_iter().for_each(|it| sample.insert(it));
    let digests = sample.digests();
    let sample_len = digests.len();
    let response = request_comparison(fleet, director, digests).await?;
    if !response.receiving {
        return Err("its IPVS sync daemon is not running".to_owned());
    }
    if !response.is_partial {
        check_sync_ratio(usize::try_from(response.known).unwrap_or(usize::MAX), sample_len)?;
    }
    if own.is_partial || response.is_partial {
        let services = services_in_set(state.document(), set);
        let mut counters = active_connections().await.map_err(unreadable)?;
        counters.retain(|service, _| services.contains(service));
        check_sync_counters(&counters, &response.active_connections.into_iter().collect())?;
    }
    Ok(())
}

async fn request_comparison(
    fleet: &FleetHandle,
    director: &Member,
    digests: Vec<u64>,
) -> Result<CompareResponse, String> {
    let mut peer = fleet.channels.peer_client(director);
    let request = CompareRequest { digests, accepts_partial: true };
    match timeout(COMPARE_TIMEOUT, peer.compare(request)).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(format!(
            "cannot check whether IPVS connections are synced to it: {}",
            one_line(&status)
        )),
        Err(_) => Err("cannot compare its connections: request timed out".to_owned()),
    }
}

/// Handles a `Compare` request: counts how many of the given connections this node's IPVS has.
///
/// # Errors
///
/// If the kernel has no IPVS, or the query fails.
pub(crate) async fn handle_compare_request(
    digests: BTreeSet<u64>,
    accepts_partial: bool,
) -> Result<CompareResponse, KernelError> {
    let daemons = Ipvs::open().await?.daemons().await?;
    let limit = if accepts_partial { MAX_ENTRIES } else { usize::MAX };
    let known = read_excerpt(limit, move |it| digests.contains(&digest_of(it))).await?;
    Ok(CompareResponse {
        known: u32::try_from(known.digests.len()).unwrap_or(u32::MAX),
        receiving: daemons.iter().any(|daemon| daemon.role == SyncRole::Backup),
        is_partial: known.is_partial,
        active_connections: active_connections().await?.into_iter().collect(),
    })
}

fn digest_of(connection: &Connection) -> u64 {
    digest(&connection.protocol, connection.client, connection.virtual_address)
}

async fn read_excerpt(
    limit: usize,
    is_wanted: impl Fn(&Connection) -> bool + Send + 'static,
) -> Result<Excerpt, KernelError> {
    let read = move || {
        let mut connections = Connections::open()?;
        let mut digests = BTreeSet::new();
        for connection in connections.by_ref().take(limit) {
            let connection = connection?;
            if is_wanted(&connection) {
                digests.insert(digest_of(&connection));
            }
        }
        Ok(Excerpt { digests, is_partial: connections.next().is_some() })
    };
    spawn_blocking(read).await.unwrap_or_else(|error| {
        tracing::error!(%error, "reading the IPVS connections panicked");
        Ok(Excerpt { is_partial: true, ..Excerpt::default() })
    })
}

/// Returns the number of active connections of each IPVS service.
async fn active_connections() -> Result<BTreeMap<String, u64>, KernelError> {
    let mut by_service = BTreeMap::new();
    for ((service, _), counters) in Ipvs::open().await?.list().await?.counters {
        *by_service.entry(service.to_string()).or_default() += u64::from(counters.active);
    }
    Ok(by_service)
}

fn services_in_set(document: &Document, set: &SetName) -> BTreeSet<String> {
    let services = document.services.iter().filter(|it| document.set_of(it) == Some(set));
    let keys = services.filter_map(|it| Some(service_keys(it, document.vip(&it.vip)?)));
    keys.flatten().map(|key| key.to_string()).collect()
}
