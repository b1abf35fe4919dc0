//! Evaluates a director's own probe results for the routed VIP groups and failover sets that it may forward.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use super::routed_pools::routed_groups;
use super::{HealthView, HealthViewTracker, ProbeScheduler};
use crate::health::{LocalFailures, Unhealthy};
use crate::model::SetName;
use crate::time::Mono;

/// One director's health check results for its routed VIP groups, or for all groups if there are named failover sets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoutedResults {
    /// Real servers that get no new connections from this director.
    pub failures: Arc<LocalFailures>,
    /// Reachability by VIP group name. A missing group has not been evaluated yet.
    pub groups: BTreeMap<String, Reach>,
    /// Groups with a pool whose real servers all fail this director's checks, regardless of the replicated health
    /// state.
    pub with_failed_pool: BTreeSet<String>,
    /// The results in the pools of each failover set, including the default set. Empty without named sets.
    pub by_set: BTreeMap<SetName, HealthView>,
}

/// Whether a director reaches the real servers of a VIP group. The group's worst pool decides.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    /// More than half of the healthy real servers have passed this director's checks.
    Good,
    /// Not known yet. Holds the reason.
    Pending(String),
    /// At least half of the healthy real servers fail here, and the leader has had time to detect the same failures.
    CutOff(String),
}

/// Local results for those real servers of a pool that are healthy in the replicated state.
#[derive(Default)]
struct PoolCounts<'a> {
    /// The first real server that fails locally, and the reason.
    first_failure: Option<(SocketAddr, &'a str)>,
    healthy_in_replicated_state: usize,
    passing_locally: usize,
    persistently_failing_locally: usize,
}

impl HealthViewTracker {
    /// Computes the results for routed VIP groups. Call it after [`Self::update`]. `previous_failures` persist until
    /// their checks pass, even though a restart resets those checks.
    #[must_use]
    pub fn routed(
        &self,
        scheduler: &ProbeScheduler,
        previous_failures: &LocalFailures,
        now: Mono,
    ) -> RoutedResults {
        let vips = scheduler.state.iter().flat_map(|state| routed_groups(state.document()));
        let mut groups: BTreeMap<_, _> = vips.map(|vip| (vip.name.clone(), Reach::Good)).collect();
        let (mut pool_counts, mut failures) =
            (BTreeMap::<&str, PoolCounts<'_>>::new(), LocalFailures::new());
        let mut usable_pools = BTreeSet::<&str>::new();
        for ((pool, address), server) in &scheduler.servers {
            if !scheduler.routed_pools.contains_key(&**pool) {
                continue;
            }
            // Also record failures of a server that is down, so that it gets no traffic if it recovers for other
            // directors first.
            let fault = server.checks.iter().find_map(|(_, check)| check.locally_observed_fault());
            let passed = server.passes_all_checks();
            let fault = fault.or_else(|| {
                previous_failures.get(&**pool)?.get(address)?.failure().filter(|_| !passed)
            });
            if let Some(fault) = fault {
                let pool_failures = failures.entry(pool.to_string()).or_default();
                pool_failures.insert(*address, Unhealthy::Failed(fault.to_owned()));
            } else {
                usable_pools.insert(pool);
            }
            if server.replicated_fault.is_some() {
                continue;
            }
            let counts = pool_counts.entry(pool).or_default();
            counts.healthy_in_replicated_state += 1;
            if let Some(fault) = fault {
                counts.first_failure.get_or_insert((*address, fault));
                counts.persistently_failing_locally +=
                    usize::from(self.is_disagreement_persistent(scheduler, pool, *address, now));
            } else if passed {
                counts.passing_locally += 1;
            }
        }
        for (pool, counts) in pool_counts {
            let healthy = counts.healthy_in_replicated_state;
            let failing = counts.persistently_failing_locally;
            let reach = match counts.first_failure {
                Some((address, fault)) if failing * 2 >= healthy => Reach::CutOff(format!(
                    "it does not reach {failing} of {healthy} real servers of pool {pool}, such as {address}: {fault}"
                )),
                _ if counts.passing_locally * 2 <= healthy => {
                    Reach::Pending(format!("its health checks of pool {pool} have not passed yet"))
                }
                _ => continue,
            };
            for group in scheduler.routed_pools.get(pool).into_iter().flat_map(|it| &it.groups) {
                groups.entry(group.clone()).and_modify(|it| *it = reach.clone().max(it.clone()));
            }
        }
        let with_failed_pool = failures
            .keys()
            .filter(|pool| !usable_pools.contains(pool.as_str()))
            .filter_map(|pool| scheduler.routed_pools.get(pool.as_str()))
            .flat_map(|pool| pool.groups.iter().cloned())
            .collect();
        let by_set = self.views_by_set(scheduler, now);
        RoutedResults { failures: Arc::new(failures), groups, with_failed_pool, by_set }
    }

    fn views_by_set(&self, scheduler: &ProbeScheduler, now: Mono) -> BTreeMap<SetName, HealthView> {
        let Some(state) = &scheduler.state else { return BTreeMap::new() };
        let document = state.document();
        let mut sets: Vec<SetName> = document.named_sets().cloned().collect();
        if !sets.is_empty() {
            sets.push(SetName::DEFAULT);
        }
        let mut views = BTreeMap::new();
        for set in sets {
            let groups: BTreeSet<String> =
                document.groups_in(&set).map(|vip| vip.name.clone()).collect();
            let view = self.view_of_pools(scheduler, now, |pool| {
                scheduler.routed_pools.get(pool).is_some_and(|it| !it.groups.is_disjoint(&groups))
            });
            views.insert(set, view);
        }
        views
    }
}
