//! Caches the IPVS table, so that a round need not read all of it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::time::{Duration, Instant};

use lvsmesh_core::kernel_diff::{
    Action, Extent, Observed, Op, ServiceKey, ServiceSpec, Table, VirtualService,
};
use lvsmesh_kernel::{Kernel, KernelError, Scope};

use super::conntrack_cache::ConntrackCache;

/// How much kernel state a round reads before it diffs. Every depth except [`ReadDepth::CacheOnly`] reads all non-table
/// state, such as addresses and sysctls, apart from what [`ConntrackCache`] has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ReadDepth {
    /// Reads nothing. Used if only the IPVS table has to change.
    CacheOnly,
    /// Uses the cached IPVS table.
    SkipTable,
    /// Reads the service list, and the real servers of some services in rotation. A cleared table is detected
    /// immediately, and a modified real server when its service is next read. With fewer than
    /// [`SERVICES_PER_READ_BATCH`] services, all are read every time.
    PartialTable,
    FullTable,
}

/// Number of services whose real servers are read together. A [`ReadDepth::PartialTable`] read covers at least one such
/// batch.
const SERVICES_PER_READ_BATCH: usize = 32;

/// Time after which a [`ReadDepth::PartialTable`] read starts no further batch. It is short because the read delays
/// pending changes. Reading 10,000 real servers in 1,000 services takes about 100 ms, or about ten drift checks.
const PARTIAL_READ_BUDGET: Duration = Duration::from_millis(10);

/// Minimum interval between drift checks. `ipvsadm -C` causes no event, so its effect can last this long.
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Ratio of the drift check interval to the duration of one check. It limits the share of time spent on checks, which
/// are slow with thousands of services.
const INTERVAL_TO_CHECK_TIME_RATIO: u32 = 50;

/// Maximum interval between drift checks, however slow they are.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The kernel state as it was last read or written.
#[derive(Debug, Default)]
pub(super) struct TableCache {
    /// `None` forces the next read to fetch everything.
    table: Option<Table>,
    /// The last observed state other than the IPVS table.
    non_table_state: Option<Observed>,
    conntrack: ConntrackCache,
    last_read_service: Option<ServiceKey>,
    last_partial_read_duration: Duration,
}

impl TableCache {
    pub(super) fn is_empty(&self) -> bool {
        self.table.is_none()
    }

    /// Returns the cached service, or `None` if it does not exist or the cache is empty.
    pub(super) fn service(&self, key: &ServiceKey) -> Option<&VirtualService> {
        self.table.as_ref()?.get(key)
    }

    /// Discards the cached table, for when it may be stale.
    pub(super) fn invalidate(&mut self) {
        self.table = None;
    }

    pub(super) fn expire_nft_rules(&mut self) {
        self.conntrack.expire();
    }

    pub(super) fn drift_check_interval(&self) -> Duration {
        (self.last_partial_read_duration * INTERVAL_TO_CHECK_TIME_RATIO)
            .clamp(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL)
    }

    /// Caches an observation. Its table is `None` if the table is unknown or the kernel has none.
    pub(super) fn store(&mut self, mut observed: Observed) {
        self.table = observed.table.take();
        self.non_table_state = Some(observed);
    }

    /// Reads the kernel state. The cached table moves into the result until the caller returns it with [`Self::store`],
    /// so the next read fetches everything if the caller fails.
    pub(super) async fn observe<K: Kernel>(
        &mut self,
        kernel: &mut K,
        scope: &Scope,
        depth: ReadDepth,
    ) -> Result<Observed, KernelError> {
        match depth {
            ReadDepth::CacheOnly | ReadDepth::SkipTable => {}
            ReadDepth::PartialTable => self.conntrack.expire_if_due(Instant::now()),
            ReadDepth::FullTable => self.conntrack.expire(),
        }
        let non_table_state = self.non_table_state.take().filter(|_| depth == ReadDepth::CacheOnly);
        let cached = self.table.take().filter(|_| scope.ipvs && depth != ReadDepth::FullTable);
        let Some(mut table) = cached else { return self.conntrack.observe(kernel, scope).await };
        if depth == ReadDepth::PartialTable {
            let started_at = Instant::now();
            let Some(services) = kernel.services().await? else {
                return self.conntrack.observe(kernel, scope).await;
            };
            let new_keys = merge_service_list(&mut table, services);
            reload_services(kernel, &mut table, &new_keys).await?;
            self.reload_services_in_rotation(kernel, &mut table).await?;
            self.last_partial_read_duration = started_at.elapsed();
        }
        let non_table_state = match non_table_state {
            Some(non_table_state) => non_table_state,
            None => self.conntrack.observe(kernel, &Scope { ipvs: false, ..scope.clone() }).await?,
        };
        Ok(Observed { table: Some(table), ..non_table_state })
    }

    /// Reads the kernel state after `ops`. Reads only the services that they affect, or the whole table if there are
    /// many or `is_uncertain` is set. Also returns which services were read.
    pub(super) async fn read_back<K: Kernel>(
        &mut self,
        kernel: &mut K,
        scope: &Scope,
        before: Option<Table>,
        ops: &[Op],
        is_uncertain: bool,
    ) -> Result<(Observed, Extent), KernelError> {
        if ops.iter().any(|op| matches!(op.action, Action::Conntrack(_))) {
            self.conntrack.invalidate();
        }
        let touched: BTreeSet<ServiceKey> =
            ops.iter().filter_map(|op| op.action.service()).copied().collect();
        let Some(mut table) = before.filter(|table| {
            !is_uncertain && touched.len() <= SERVICES_PER_READ_BATCH.max(table.len() / 2)
        }) else {
            return Ok((self.conntrack.observe(kernel, scope).await?, Extent::All));
        };
        reload_services(kernel, &mut table, &touched).await?;
        let non_table_state =
            self.conntrack.observe(kernel, &Scope { ipvs: false, ..scope.clone() }).await?;
        Ok((Observed { table: Some(table), ..non_table_state }, Extent::Only(touched)))
    }

    /// Reads the real servers of the next services in rotation, until the time budget is used up.
    async fn reload_services_in_rotation<K: Kernel>(
        &mut self,
        kernel: &mut K,
        table: &mut Table,
    ) -> Result<(), KernelError> {
        let started_at = Instant::now();
        let mut remaining = table.len();
        while remaining > 0 {
            let after = self.last_read_service.map_or(Unbounded, Excluded);
            let after_cursor = table.range((after, Unbounded)).map(|(key, _)| *key);
            let wrapped = table.keys().copied();
            let slice: Vec<ServiceKey> =
                after_cursor.chain(wrapped).take(SERVICES_PER_READ_BATCH.min(remaining)).collect();
            remaining -= slice.len();
            self.last_read_service = slice.last().copied();
            reload_services(kernel, table, &slice.into_iter().collect()).await?;
            if started_at.elapsed() >= PARTIAL_READ_BUDGET {
                break;
            }
        }
        Ok(())
    }
}

/// Updates `table` from a service listing. Returns the keys of new services, whose real servers have not been read yet.
fn merge_service_list(
    table: &mut Table,
    services: BTreeMap<ServiceKey, ServiceSpec>,
) -> BTreeSet<ServiceKey> {
    table.retain(|key, _| services.contains_key(key));
    let mut new_keys = BTreeSet::new();
    for (key, spec) in services {
        match table.get_mut(&key) {
            Some(service) => service.spec = spec,
            None => {
                new_keys.insert(key);
                table.insert(
                    key,
                    VirtualService { spec, destinations: BTreeMap::new(), resting: [].into() },
                );
            }
        }
    }
    new_keys
}

/// Re-reads the services with their real servers. Removes those that no longer exist from `table`.
async fn reload_services<K: Kernel>(
    kernel: &mut K,
    table: &mut Table,
    keys: &BTreeSet<ServiceKey>,
) -> Result<(), KernelError> {
    if keys.is_empty() {
        return Ok(());
    }
    let found = kernel.read_services(keys).await?.unwrap_or_default();
    for key in keys {
        table.remove(key);
    }
    table.extend(found);
    Ok(())
}
