//! Finds the connections of this director that the kernel's counters miss.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use lvsmesh_core::kernel_diff::{ServiceKey, Sysctl};
use lvsmesh_core::kernel_target::connection_table::{
    ScannedConnections, ServiceIndex, may_inherit_connections,
    services_with_uncounted_idle_connections,
};
use lvsmesh_core::kernel_target::service_names_by_key;
use lvsmesh_core::model::{PoolIndex, SetName};
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_kernel::ipvs::{Connection, Connections, Ipvs, Listing};
use lvsmesh_kernel::{KernelError, sysctl};
use lvsmesh_proto::v1;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use crate::fleet::handle::FleetHandle;
use crate::lease::Tenure;
use crate::node::connection_scan::{Budget, Coverage, scan};

const BUDGET: Budget = Budget::of_time(Duration::from_secs(2));

/// A scan is reused for this many times its duration, and at least for [`MIN_REUSE_TIME`]. No connection is inherited
/// during a tenure, so an old scan can only count too many.
const REUSE_FACTOR: u32 = 4;
const MIN_REUSE_TIME: Duration = Duration::from_millis(500);

/// Locked during a scan, so that one runs at a time and all callers share it.
static LAST_SCAN: Mutex<Option<Scan>> = Mutex::const_new(None);

#[derive(Debug)]
struct Scan {
    tenures: BTreeMap<SetName, Tenure>,
    expires_at: Instant,
    connections: ScannedConnections,
    coverage: Coverage,
}

/// The open connections that were synced from another director and are in no counter.
#[derive(Debug, Default)]
struct Inherited {
    connections: BTreeMap<(ServiceKey, SocketAddr), u64>,
    /// Whether there may be more, because the table was not read to its end.
    is_incomplete: bool,
}

/// Returns the inherited connections that `listing` does not count. Scans the table only on a holder that can have any.
async fn inherited_connections(
    fleet: &FleetHandle,
    listing: &Listing,
) -> Result<Inherited, KernelError> {
    let (state, tenures) = (fleet.applied_state(), fleet.lease.tenures());
    let member = state.member(fleet.identity.id);
    if tenures.is_empty() || !member.is_some_and(|it| may_inherit_connections(&state, it)) {
        return Ok(Inherited::default());
    }
    let mut last_scan = LAST_SCAN.lock().await;
    let counters = listing.counters.clone();
    // The thread keeps the lock, because it goes on if the caller gives up.
    let count = spawn_blocking(move || {
        let reusable =
            last_scan.take().filter(|it| it.tenures == tenures && Instant::now() < it.expires_at);
        let scan = last_scan.insert(match reusable {
            Some(scan) => scan,
            None => scan_table(&ServiceIndex::new(state.document()), tenures)?,
        });
        let connections = scan.connections.inherited(&counters);
        Ok(Inherited { connections, is_incomplete: scan.coverage == Coverage::Partial })
    });
    count.await.unwrap_or_else(|error| {
        tracing::error!(%error, "reading the IPVS connections panicked");
        Ok(Inherited { is_incomplete: true, ..Inherited::default() })
    })
}

fn scan_table(
    services: &ServiceIndex,
    tenures: BTreeMap<SetName, Tenure>,
) -> Result<Scan, KernelError> {
    let (started_at, mut connections) = (Instant::now(), ScannedConnections::default());
    let visit = |(entry, is_synced): (Connection, bool)| {
        // An inherited persistence template binds no client, because the kernel discards it at its next use.
        if entry.client.port() != 0
            && let Some(service) = services.service_of(&entry.protocol, entry.virtual_address)
        {
            connections.add(service, entry.destination, &entry.state, is_synced);
        }
        ControlFlow::Continue(())
    };
    let coverage = scan(Connections::with_origin()?, BUDGET, || started_at.elapsed(), visit)?;
    let expires_at = Instant::now() + (started_at.elapsed() * REUSE_FACTOR).max(MIN_REUSE_TIME);
    Ok(Scan { tenures, expires_at, connections, coverage })
}

/// Returns the services whose idle connections this director may not know yet, after a takeover without sync.
async fn services_missing_idle_connections(
    fleet: &FleetHandle,
    ipvs: &mut Ipvs,
) -> Result<BTreeSet<ServiceKey>, KernelError> {
    // Without this sysctl, the takeover has ended the connections that were not copied.
    if !fleet.connections.may_lack_connections()
        || sysctl::read(&Sysctl("net/ipv4/vs/sloppy_tcp".to_owned()))? != Some(1)
    {
        return Ok(BTreeSet::new());
    }
    let tcp_timeout = Duration::from_secs(ipvs.timeouts().await?.tcp.into());
    let (state, uncommitted) = (fleet.applied_state(), fleet.uncommitted_events());
    let events = state.events().all().chain(&uncommitted);
    Ok(services_with_uncounted_idle_connections(state.document(), events, unix_ms(), tcp_timeout))
}

/// Returns the pools in which a count of zero does not prove that a real server is idle, for the same reason.
pub(crate) async fn pools_missing_idle_connections(fleet: &FleetHandle) -> BTreeSet<String> {
    let services =
        async { services_missing_idle_connections(fleet, &mut Ipvs::open().await?).await };
    // If IPVS cannot be read, neither can its counters.
    let keys = services.await.unwrap_or_default();
    let state = fleet.applied_state();
    let names = service_names_by_key(&state);
    let names: BTreeSet<&str> = keys.iter().filter_map(|key| names.get(key).copied()).collect();
    let pools = PoolIndex::new(state.document());
    let services = state.document().services.iter().filter(|it| names.contains(it.name.as_str()));
    services.flat_map(|service| pools.tiers(service)).map(|pool| pool.name.clone()).collect()
}

/// Lists the IPVS table, and counts inherited connections as active. Returns `None` if they cannot all be found.
pub(crate) async fn list_with_inherited(fleet: &FleetHandle, ipvs: &mut Ipvs) -> Option<Listing> {
    let mut listing = ipvs.list().await.ok()?;
    let inherited = inherited_connections(fleet, &listing).await.ok()?;
    for (key, connections) in inherited.connections {
        let active = &mut listing.counters.entry(key).or_default().active;
        *active = active.saturating_add(connections.try_into().unwrap_or(u32::MAX));
    }
    (!inherited.is_incomplete).then_some(listing)
}

/// Reports what the counters in `listing` miss.
pub(crate) async fn count_connections(
    fleet: &FleetHandle,
    ipvs: &mut Ipvs,
    listing: &Listing,
) -> Result<v1::ConnectionCount, KernelError> {
    let inherited = inherited_connections(fleet, listing).await?;
    let missing_idle = services_missing_idle_connections(fleet, ipvs).await?;
    let state = fleet.applied_state();
    let udp_services = state.document().services.iter().filter(|it| it.is_udp());
    let udp_names: BTreeSet<&str> = udp_services.map(|it| it.name.as_str()).collect();
    let mut count = v1::ConnectionCount { incomplete: inherited.is_incomplete, ..<_>::default() };
    for (key, name) in service_names_by_key(&state) {
        let service = v1::CountedService {
            name: name.to_owned(),
            udp: udp_names.contains(name),
            misses_idle: missing_idle.contains(&key),
            ..v1::CountedService::default()
        };
        count.services.insert(key.to_string(), service);
    }
    for ((key, real_server), connections) in inherited.connections {
        if let Some(service) = count.services.get_mut(&key.to_string()) {
            service.inherited.insert(real_server.to_string(), connections);
        }
    }
    Ok(count)
}
