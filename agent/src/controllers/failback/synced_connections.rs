//! Checks that a standby has the holder's IPVS connections.
//!
//! Each read of the kernel's connection list walks it from the start, so only a bounded part is read. If a list is
//! longer, the services' counters of active connections are compared. A standby that is also a real server has no
//! counters, so both directors then read a larger part.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::failover::failback::{
    Sample, check_sync_counters, check_sync_ratio, digest, lacks_sync_counters,
};
use lvsmesh_core::kernel_diff::SyncRole;
use lvsmesh_core::kernel_target::service_keys;
use lvsmesh_core::model::{Document, Member, SetName, VipIndex};
use lvsmesh_kernel::KernelError;
use lvsmesh_kernel::ipvs::{Connection, Connections, Ipvs};
use lvsmesh_proto::internal::v1::{CompareRequest, CompareResponse};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::fleet::handle::FleetHandle;
use crate::node::connection_scan::{Budget, Coverage, scan};
use crate::transport::channels::one_line;

/// A standby without counters reads up to [`MAX_ENTRIES_WITHOUT_COUNTERS`] entries.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of entries that a comparison reads on each director.
const MAX_ENTRIES: usize = 8192;
/// The same if the standby lacks counters. The time is quadratic, and 150,000 entries exceed [`COMPARE_TIMEOUT`].
const MAX_ENTRIES_WITHOUT_COUNTERS: usize = 65_536;

/// The digests of some connections at the start of the kernel's list.
#[derive(Default)]
struct Excerpt {
    digests: BTreeSet<u64>,
    is_partial: bool,
}

/// What one reading of both lists has left open.
#[derive(Debug)]
enum Comparison {
    Complete,
    /// A list was too long. Has the standby's counters.
    Partial(BTreeMap<String, u64>),
}

/// Checks that `director` has this node's IPVS connections in `set`, so that a handover breaks none.
pub(super) async fn check_connections_synced(
    fleet: &FleetHandle,
    set: &SetName,
    director: &Member,
) -> Result<(), String> {
    let own_counters = || async {
        let services = services_in_set(fleet.applied_state().document(), set);
        let mut counters = active_connections().await.map_err(|error| unreadable(&error))?;
        counters.retain(|service, _| services.contains(service));
        Ok(counters)
    };
    check_lists_and_counters(|request| compare_lists(fleet, set, director, request), own_counters)
        .await
}

/// Compares as little of the lists as the counters allow.
async fn check_lists_and_counters<L, C>(
    compare_lists: impl Fn(CompareRequest) -> L,
    own_counters: impl FnOnce() -> C,
) -> Result<(), String>
where
    L: Future<Output = Result<Comparison, String>>,
    C: Future<Output = Result<BTreeMap<String, u64>, String>>,
{
    let request = CompareRequest::default();
    let Comparison::Partial(standby) = compare_lists(request.clone()).await? else { return Ok(()) };
    let own = own_counters().await?;
    check_sync_counters(&own, &standby)?;
    if lacks_sync_counters(&own, &standby) {
        // If the lists are still too long, the failback goes ahead, because it would otherwise wait for ever.
        compare_lists(CompareRequest { reads_more: true, ..request }).await?;
    }
    Ok(())
}

/// Adds a sample of this node's connections to `request`. Fails if the director's whole list has too few of them.
async fn compare_lists(
    fleet: &FleetHandle,
    set: &SetName,
    director: &Member,
    mut request: CompareRequest,
) -> Result<Comparison, String> {
    let state = fleet.applied_state();
    let other_groups = state.document().held().filter(|vip| vip.failover_set != *set);
    let other_vips: BTreeSet<IpAddr> = other_groups.flat_map(|vip| vip.addresses.clone()).collect();
    let would_break = move |it: &Connection| {
        it.state == "ESTABLISHED" && !other_vips.contains(&it.virtual_address.ip())
    };
    let own =
        read_excerpt(max_entries(&request), would_break).await.map_err(|it| unreadable(&it))?;
    let mut sample = Sample::default();
    own.digests.into_iter().for_each(|it| sample.insert(it));
    request.digests = sample.digests();
    let sample_len = request.digests.len();
    let response = request_comparison(fleet, director, request).await?;
    if !response.receiving {
        return Err("its IPVS sync daemon is not running".to_owned());
    }
    if !response.is_partial {
        check_sync_ratio(usize::try_from(response.known).unwrap_or(usize::MAX), sample_len)?;
    }
    Ok(match own.is_partial || response.is_partial {
        true => Comparison::Partial(response.active_connections.into_iter().collect()),
        false => Comparison::Complete,
    })
}

fn unreadable(error: &KernelError) -> String {
    format!("cannot read the holder's connections: {}", chain(error))
}

/// Returns how many entries each director reads for this request.
pub(crate) const fn max_entries(request: &CompareRequest) -> usize {
    if request.reads_more { MAX_ENTRIES_WITHOUT_COUNTERS } else { MAX_ENTRIES }
}

async fn request_comparison(
    fleet: &FleetHandle,
    director: &Member,
    request: CompareRequest,
) -> Result<CompareResponse, String> {
    let mut peer = fleet.channels.peer_client(director);
    match timeout(COMPARE_TIMEOUT, peer.compare(request)).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(format!(
            "cannot check whether IPVS connections are synced to it: {}",
            one_line(&status)
        )),
        Err(_) => Err("cannot compare its connections: request timed out".to_owned()),
    }
}

/// Handles a `Compare` request: counts how many of the given connections are among this node's first `limit`.
///
/// # Errors
///
/// If the kernel has no IPVS, or the query fails.
pub(crate) async fn handle_compare_request(
    digests: BTreeSet<u64>,
    limit: usize,
) -> Result<CompareResponse, KernelError> {
    let daemons = Ipvs::open().await?.daemons().await?;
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
        let (started_at, mut digests) = (Instant::now(), BTreeSet::new());
        let budget = Budget { entries: limit, time: COMPARE_TIMEOUT };
        let visit = |connection: Connection| {
            if is_wanted(&connection) {
                digests.insert(digest_of(&connection));
            }
            ControlFlow::Continue(())
        };
        let coverage = scan(Connections::open()?, budget, || started_at.elapsed(), visit)?;
        Ok(Excerpt { digests, is_partial: coverage == Coverage::Partial })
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
    let groups = VipIndex::new(document);
    let services = document.services.iter().filter(|it| groups.set_of(it) == Some(set));
    let keys = services.filter_map(|it| Some(service_keys(it, groups.get(&it.vip)?)));
    keys.flatten().map(|key| key.to_string()).collect()
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    /// Checks a standby whose list has this length, but none of the holder's connections. Its counters are right.
    async fn waits(entries: usize, counted_services: &[&str]) -> bool {
        let counters = |services: &[&str]| -> BTreeMap<String, u64> {
            services.iter().map(|it| ((*it).to_owned(), 0)).collect()
        };
        let compare_lists = |request: CompareRequest| {
            ready(match entries > max_entries(&request) {
                true => Ok(Comparison::Partial(counters(counted_services))),
                false => Err("connections are missing".to_owned()),
            })
        };
        let own_counters = || ready(Ok(counters(&["mail", "web"])));
        check_lists_and_counters(compare_lists, own_counters).await.is_err()
    }

    #[tokio::test]
    async fn longer_list_is_read_only_for_a_standby_that_lacks_counters() {
        assert!(waits(8192, &["mail", "web"]).await);
        assert!(!waits(8193, &["mail", "web"]).await);
        for counted_services in [&[][..], &["mail"], &["of another set"]] {
            assert!(waits(8193, counted_services).await);
            assert!(waits(65_536, counted_services).await);
            assert!(!waits(65_537, counted_services).await);
        }
    }
}
