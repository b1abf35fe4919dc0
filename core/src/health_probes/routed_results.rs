//! What a director's own probes mean for the routed VIP groups that it forwards.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use super::{HealthViewTracker, ProbeScheduler};
use crate::health::{Health, LocalFailures, Unhealthy};

use crate::time::Mono;

/// Of one director.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoutedResults {
    /// Real servers that get no new connections from this director.
    pub failures: Arc<LocalFailures>,
    /// By group. One that is missing has not been looked at yet.
    pub groups: BTreeMap<String, Reach>,
    /// Groups with a pool whose real servers all fail this director's checks, whatever the fleet knows about them.
    pub with_failed_pool: BTreeSet<String>,
}

/// Whether a director reaches the real servers of a group. The worst of its pools counts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    /// More than half of those that are up have passed.
    Good,
    /// Not yet known, and why.
    Pending(String),
    /// Half or more of those that are up fail, and the leader has had the time to find the same.
    CutOff(String),
}

/// The real servers of a pool that are up for the fleet.
#[derive(Default)]
struct Tally<'a> {
    /// The first that fails here, and why.
    first: Option<(SocketAddr, &'a str)>,
    up: usize,
    passed: usize,
    missed: usize,
}

impl HealthViewTracker {
    /// Follows [`Self::look`]. `earlier` failures last until their checks pass, although a restart resets those checks.
    #[must_use]
    pub fn routed(
        &self,
        rounds: &ProbeScheduler,
        earlier: &LocalFailures,
        now: Mono,
    ) -> RoutedResults {
        let vips = rounds.state.iter().flat_map(|state| state.document().routed());
        let mut groups: BTreeMap<_, _> = vips.map(|vip| (vip.name.clone(), Reach::Good)).collect();
        let (mut tallies, mut failures) =
            (BTreeMap::<&str, Tally<'_>>::new(), LocalFailures::new());
        let mut usable_pools = BTreeSet::<&str>::new();
        for ((pool, at), asked) in &rounds.asked {
            if !rounds.routed.contains_key(&**pool) {
                continue;
            }
            // Also of one that is down, so that it gets no traffic when it returns for other directors first.
            let fault = asked.checks.iter().find_map(|(_, check)| check.own_fault());
            let passed = asked.checks.iter().all(|(_, check)| check.health() == Health::Up);
            let fault =
                fault.or_else(|| earlier.get(&**pool)?.get(at)?.failure().filter(|_| !passed));
            if let Some(fault) = fault {
                let of_pool = failures.entry(pool.to_string()).or_default();
                of_pool.insert(*at, Unhealthy::Failed(fault.to_owned()));
            } else {
                usable_pools.insert(pool);
            }
            if asked.known.is_some() {
                continue;
            }
            let tally = tallies.entry(pool).or_default();
            tally.up += 1;
            if let Some(fault) = fault {
                tally.first.get_or_insert((*at, fault));
                tally.missed += usize::from(self.has_lasted(rounds, pool, *at, now));
            } else if passed {
                tally.passed += 1;
            }
        }
        for (pool, Tally { first, up, passed, missed }) in tallies {
            let reach = match first {
                Some((at, fault)) if missed * 2 >= up => Reach::CutOff(format!(
                    "it does not reach {missed} of {up} real servers of pool {pool}, such as {at}: {fault}"
                )),
                _ if passed * 2 <= up => {
                    Reach::Pending(format!("its health checks of pool {pool} have not passed yet"))
                }
                _ => continue,
            };
            for group in rounds.routed.get(pool).into_iter().flat_map(|it| &it.groups) {
                groups.entry(group.clone()).and_modify(|it| *it = reach.clone().max(it.clone()));
            }
        }
        let with_failed_pool = failures
            .keys()
            .filter(|pool| !usable_pools.contains(pool.as_str()))
            .filter_map(|pool| rounds.routed.get(pool.as_str()))
            .flat_map(|pool| pool.groups.iter().cloned())
            .collect();
        RoutedResults { failures: Arc::new(failures), groups, with_failed_pool }
    }
}
