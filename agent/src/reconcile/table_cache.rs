//! The IPVS table as it was last read, so that a round need not read all of it again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::time::{Duration, Instant};

use lvsmesh_core::plan::{Extent, Observed, Op, ServiceKey, ServiceSpec, Table, VirtualService};
use lvsmesh_kernel::{Kernel, KernelError, Scope};

/// How much of the kernel a round reads before it plans. All but [`ReadDepth::Change`] read addresses, sysctls and everything else beside the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ReadDepth {
    /// Nothing, if only the table has to change.
    Change,
    /// Nothing of the table, which is taken to be as it was last read or written.
    Known,
    /// The list of services, and the real servers of some of them in turn. A cleared table is noticed at once, a real server that was changed by hand when
    /// its service's turn comes. With fewer than [`SLICE`] services that is every time.
    Part,
    /// Everything.
    Whole,
}

/// Services whose real servers are read in one go; at least this many in every [`ReadDepth::Part`].
const SLICE: usize = 32;

/// A [`ReadDepth::Part`] reads further slices for this long. A change that comes meanwhile has to wait, so it must be short. Ten thousand real servers in a
/// thousand services take a tenth of a second to read, so all have had their turn after some ten looks.
const BUDGET: Duration = Duration::from_millis(10);

/// Between regular looks. `ipvsadm -C` causes no event, so its effect can last this long.
const INTERVAL: Duration = Duration::from_secs(1);

/// At most this part of the time is spent on looking: a list of a thousand services takes a while to read on a slow machine.
const EASE: u32 = 50;

/// However slow a look was, drift is repaired after this.
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

/// What is known of the table.
#[derive(Debug, Default)]
pub(super) struct TableCache {
    /// `None`: nothing is known, so the next look reads everything.
    table: Option<Table>,
    /// What was read last beside the table.
    rest: Option<Observed>,
    /// The service whose real servers were read last.
    cursor: Option<ServiceKey>,
    /// How long the last [`ReadDepth::Part`] took.
    took: Duration,
}

impl TableCache {
    pub(super) fn is_empty(&self) -> bool {
        self.table.is_none()
    }

    /// A service as it was last read or written; `None` if there is none, or nothing is known.
    pub(super) fn service(&self, key: &ServiceKey) -> Option<&VirtualService> {
        self.table.as_ref()?.get(key)
    }

    /// The table may be other than it was believed to be.
    pub(super) fn forget(&mut self) {
        self.table = None;
    }

    /// How long to wait before the next regular look.
    pub(super) fn pause(&self) -> Duration {
        (self.took * EASE).clamp(INTERVAL, LONGEST_PAUSE)
    }

    /// What the kernel has, as far as it is known. Without a table if that is unknown, or there is none.
    pub(super) fn keep(&mut self, observed: Observed) {
        let Observed { table, addresses, sysctls, globals, paths, marks } = observed;
        self.table = table;
        self.rest = Some(Observed { table: None, addresses, sysctls, globals, paths, marks });
    }

    /// Reads the kernel. The answer takes along what is known, until the caller gives it back with [`Self::keep`]. So if the caller fails, the next look
    /// reads everything.
    pub(super) async fn observe<K: Kernel>(
        &mut self,
        kernel: &mut K,
        scope: &Scope,
        look: ReadDepth,
    ) -> Result<Observed, KernelError> {
        let rest = self.rest.take().filter(|_| look == ReadDepth::Change);
        let known = self.table.take().filter(|_| scope.ipvs && look != ReadDepth::Whole);
        let Some(mut table) = known else { return kernel.observe(scope).await };
        if look == ReadDepth::Part {
            let started = Instant::now();
            let Some(services) = kernel.services().await? else {
                return kernel.observe(scope).await;
            };
            let new = refresh(&mut table, services);
            read(kernel, &mut table, &new).await?;
            self.next_slices(kernel, &mut table).await?;
            self.took = started.elapsed();
        }
        let rest = match rest {
            Some(rest) => rest,
            None => kernel.observe(&Scope { ipvs: false, ..scope.clone() }).await?,
        };
        Ok(Observed { table: Some(table), ..rest })
    }

    /// Reads the kernel again after these operations: of the table only the services that they name, or all of it if these are many or the outcome is
    /// uncertain. Returns the services that were read.
    pub(super) async fn read_back<K: Kernel>(
        &mut self,
        kernel: &mut K,
        scope: &Scope,
        before: Option<Table>,
        ops: &[Op],
        uncertain: bool,
    ) -> Result<(Observed, Extent), KernelError> {
        let touched: BTreeSet<ServiceKey> =
            ops.iter().filter_map(|op| op.action.service()).copied().collect();
        let Some(mut table) =
            before.filter(|table| !uncertain && touched.len() <= SLICE.max(table.len() / 2))
        else {
            return Ok((kernel.observe(scope).await?, Extent::All));
        };
        read(kernel, &mut table, &touched).await?;
        let rest = kernel.observe(&Scope { ipvs: false, ..scope.clone() }).await?;
        Ok((Observed { table: Some(table), ..rest }, Extent::Only(touched)))
    }

    /// Reads the real servers of the services whose turn it is.
    async fn next_slices<K: Kernel>(
        &mut self,
        kernel: &mut K,
        table: &mut Table,
    ) -> Result<(), KernelError> {
        let started = Instant::now();
        let mut left = table.len();
        while left > 0 {
            let after = self.cursor.map_or(Unbounded, Excluded);
            let onward = table.range((after, Unbounded)).map(|(key, _)| *key);
            let around = table.keys().copied();
            let slice: Vec<ServiceKey> = onward.chain(around).take(SLICE.min(left)).collect();
            left -= slice.len();
            self.cursor = slice.last().copied();
            read(kernel, table, &slice.into_iter().collect()).await?;
            if started.elapsed() >= BUDGET {
                break;
            }
        }
        Ok(())
    }
}

/// Takes over a list of services. Those that were not known before are returned: their real servers are not known either.
fn refresh(table: &mut Table, services: BTreeMap<ServiceKey, ServiceSpec>) -> BTreeSet<ServiceKey> {
    table.retain(|key, _| services.contains_key(key));
    let mut new = BTreeSet::new();
    for (key, spec) in services {
        match table.get_mut(&key) {
            Some(service) => service.spec = spec,
            None => {
                new.insert(key);
                table.insert(
                    key,
                    VirtualService { spec, destinations: BTreeMap::new(), resting: [].into() },
                );
            }
        }
    }
    new
}

/// Reads services whole; those that are gone leave the table.
async fn read<K: Kernel>(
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
