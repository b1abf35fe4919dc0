//! Schedules the probes of all pools and derives each real server's health from the results.
//!
//! The inputs are the replicated state and probe results. The outputs are probes to send and health changes to propose.
//! Pools with an identical check of the same real server share its probes, but each pool decides separately.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::command::{Discovered, DynamicWeight, HealthChange};
use crate::health::{self, Check, Health, Unhealthy};
use crate::model;
use crate::state::State;
use crate::time::Mono;

use super::probe_spec::{self, Query};
use super::routed_pools::{self, RoutedPool};
use super::{forwarding_paths, probe_location};

/// Maximum delay between initial probes, so that a new leader does not open thousands of connections at once. The delay
/// is shorter if the probes would not fit into one interval.
pub(super) const MAX_PROBE_STAGGER: Duration = Duration::from_millis(5);

/// Probe rounds that a standby skips after each probe, except in routed pools.
const STANDBY_SKIPPED_ROUNDS: u32 = 9;

/// A pool name and the address of a real server in that pool.
pub(super) type ServerKey = (Arc<str>, SocketAddr);

/// A change in the health of a real server in one pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub pool: Arc<str>,
    pub real_server: SocketAddr,
    /// The reason why the server is down, or `None` if it is up.
    pub fault: Option<Unhealthy>,
}

/// Servers not known to be up may use at most `1 / LOW_PRIORITY_DIVISOR` of the in-flight probe slots. Their probes may
/// all run until the timeout, and must not delay detecting the failure of a healthy server.
const LOW_PRIORITY_DIVISOR: usize = 2;

/// Schedules the health checks of all real servers.
#[derive(Debug)]
pub struct ProbeScheduler {
    pub(super) servers: BTreeMap<ServerKey, ProbedServer>,
    /// The real servers that use each probe's result. Derived from `servers`.
    servers_by_query: BTreeMap<Query, Vec<ServerKey>>,
    /// Probes that are not in flight, ordered by deadline.
    queue: Queue,
    /// Probes in flight, each with the queue that it came from.
    pub(super) in_flight: BTreeMap<Query, Priority>,
    low_priority_in_flight: usize,
    max_in_flight: usize,
    /// Health changes that have not been proposed yet. `None` marks a recovery.
    pending_changes: BTreeMap<ServerKey, Option<Unhealthy>>,
    /// Number of check intervals skipped after each probe, which lowers a standby's probe rate. Zero on the leader.
    skipped_rounds: u32,
    /// Routed pools by name. Derived from `state`.
    pub(super) routed_pools: BTreeMap<String, RoutedPool>,
    /// The state last passed to `update`.
    pub(super) state: Option<Arc<State>>,
}

impl Default for ProbeScheduler {
    fn default() -> Self {
        Self::with_max_in_flight(usize::MAX)
    }
}

/// Probes waiting for their deadline.
#[derive(Debug, Default)]
struct Queue {
    /// Probes of real servers that are up.
    high_priority: BTreeSet<(Mono, Query)>,
    /// Probes of real servers that are down or were never probed.
    low_priority: BTreeSet<(Mono, Query)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    High,
    Low,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Disagreement<'a> {
    UpLocally { replicated_fault: &'a Unhealthy },
    DownLocally { local_fault: &'a Unhealthy },
}

/// The health checks of one real server in one pool.
#[derive(Debug)]
pub(super) struct ProbedServer {
    pub(super) checks: Vec<(Query, Check)>,
    /// The reason why the server is down in the replicated state, if it is.
    pub(super) replicated_fault: Option<Unhealthy>,
}

impl ProbedServer {
    pub(super) fn passes_all_checks(&self) -> bool {
        self.checks.iter().all(|(_, check)| check.health() == Health::Up)
    }

    fn check_mut(&mut self, query: &Query) -> Option<&mut Check> {
        self.checks.iter_mut().find(|(candidate, _)| candidate == query).map(|(_, check)| check)
    }

    /// Returns the local result if it differs from the replicated state. `Some(None)` is a recovery, which requires all
    /// checks to pass. While a check is undecided, the replicated state applies.
    fn unreplicated_health_change(&self) -> Option<Option<Unhealthy>> {
        let mut faults =
            self.checks.iter().filter_map(|(query, check)| Some((query, check.fault()?)));
        let to_unhealthy = |(query, fault): (&Query, &str)| match query.agent {
            Some(_) => Some(Unhealthy::FailedOnAgent(fault.to_owned())),
            None => Some(Unhealthy::Failed(fault.to_owned())),
        };
        match &self.replicated_fault {
            None => faults.next().map(to_unhealthy),
            Some(_) if self.passes_all_checks() => Some(None),
            Some(replicated_fault) => {
                let first = faults.next()?;
                let is_replicated =
                    |(_, fault): (&Query, &str)| Some(fault) == replicated_fault.failure();
                (!is_replicated(first) && !faults.any(is_replicated)).then(|| to_unhealthy(first))
            }
        }
    }
}

impl ProbeScheduler {
    /// Creates an empty scheduler for the leader. The caller must enforce the limit of `max_in_flight` concurrent
    /// probes.
    #[must_use]
    pub fn with_max_in_flight(max_in_flight: usize) -> Self {
        Self {
            servers: BTreeMap::new(),
            servers_by_query: BTreeMap::new(),
            queue: Queue::default(),
            in_flight: BTreeMap::new(),
            low_priority_in_flight: 0,
            max_in_flight,
            pending_changes: BTreeMap::new(),
            skipped_rounds: 0,
            routed_pools: BTreeMap::new(),
            state: None,
        }
    }

    /// Creates a scheduler for a standby, which probes a tenth as often as the leader, except in routed pools. A health
    /// change in the replicated state triggers an immediate probe.
    #[must_use]
    pub fn for_standby(max_in_flight: usize) -> Self {
        Self { skipped_rounds: STANDBY_SKIPPED_ROUNDS, ..Self::with_max_in_flight(max_in_flight) }
    }

    /// Synchronizes the checks with `state`. A check with unchanged settings keeps its progress, and a new check starts
    /// from the replicated health.
    pub fn update(&mut self, state: &Arc<State>, now: Mono) {
        let previous_state = self.state.replace(Arc::clone(state));
        if let Some(previous_state) = &previous_state
            && Arc::ptr_eq(previous_state.document(), state.document())
            && previous_state.discovery_results().eq(state.discovery_results())
            && previous_state.has_same_removals(state)
            && previous_state.members().eq(state.members())
        {
            return self.apply_health_changes(previous_state, state, now);
        }
        let mut previous_servers = std::mem::take(&mut self.servers);
        let mut new_queries: BTreeMap<Query, Vec<ServerKey>> = BTreeMap::new();
        let agents = probe_location::agent_addresses(state);
        // A real server that is down stays down in a renamed pool, or in a new one with the same check.
        let previous_checks = previous_servers.values().flat_map(|server| &server.checks);
        let down_checks: BTreeMap<Query, Check> =
            previous_checks.filter(|(_, check)| check.health() == Health::Down).cloned().collect();
        self.routed_pools = routed_pools::routed_pools_by_name(state.document());
        for pool in &state.document().pools {
            let skipped_rounds =
                if self.routed_pools.contains_key(&pool.name) { 0 } else { self.skipped_rounds };
            let requests = probe_location::probe_requests(pool, skipped_rounds + 1);
            if requests.is_empty() {
                continue;
            }
            let name: Arc<str> = pool.name.as_str().into();
            let services = forwarding_paths::services_using_pool(state.declared_document(), pool);
            for configured in state.real_servers(pool).iter() {
                let real_server = configured.socket_addr();
                let paths = forwarding_paths::paths_to_real_server(&services, configured);
                let agent = agents.get(&real_server.ip()).copied();
                let key = (Arc::clone(&name), real_server);
                let replicated_fault = state.health_fault(&name, real_server).cloned();
                // An unprobed server has no failure yet, so its first probe decides.
                let known_failure = replicated_fault.as_ref().and_then(Unhealthy::failure);
                let mut old_checks =
                    previous_servers.remove(&key).map_or_default(|server| server.checks);
                let mut checks: Vec<(Query, Check)> = Vec::new();
                // A standby skips probes by agents, because they would only repeat the leader's results.
                let queries = probe_spec::build_queries(&requests, &paths, real_server, agent);
                for query in
                    queries.filter(|query| query.agent.is_none() || self.skipped_rounds == 0)
                {
                    if let Some(index) = old_checks.iter().position(|(other, _)| *other == query) {
                        checks.push(old_checks.swap_remove(index));
                    } else if checks.iter().all(|(other, _)| *other != query) {
                        new_queries.entry(query.clone()).or_default().push(key.clone());
                        let inherited = down_checks.get(&query).and_then(Check::fault);
                        let fault = known_failure.or(inherited);
                        let check = Check::new(Arc::clone(&query.settings), fault, now);
                        checks.push((query, check));
                    }
                }
                if checks.is_empty() && self.skipped_rounds > 0 {
                    continue;
                }
                self.servers.insert(key, ProbedServer { checks, replicated_fault });
            }
        }
        if let Some(previous_state) = &previous_state {
            self.probe_reported_recoveries(previous_state, state, now);
        }
        self.stagger_first_probes(new_queries, now);
        self.rebuild_indexes();
    }

    /// Probes the servers that their source reports as healthy again, because their predecessors stop soon after.
    /// Also probes those that leave maintenance mode.
    fn probe_reported_recoveries(&mut self, previous_state: &State, state: &State, now: Mono) {
        for (pool, Discovered { unhealthy, unlisted, .. }) in state.discovery_results() {
            let Some(previous) = previous_state.discovered(pool) else { continue };
            let returned = previous.unlisted.difference(unlisted);
            let returned = returned.filter(|_| {
                state.document().pool(pool).is_some_and(model::Pool::has_maintenance_mode)
            });
            for address in previous.unhealthy.difference(unhealthy).chain(returned) {
                let server = self.servers.get_mut(&(pool.into(), *address));
                for (_, check) in server.into_iter().flat_map(|it| &mut it.checks) {
                    if check.deadline().is_some() {
                        check.reschedule(now);
                    }
                }
            }
        }
    }

    /// Applies health changes in the replicated state when the set of real servers is unchanged. This avoids rebuilding
    /// thousands of checks whenever one server flaps.
    fn apply_health_changes(&mut self, previous_state: &State, state: &State, now: Mono) {
        let mut changed: Vec<ServerKey> = Vec::new();
        for (left, right) in [(previous_state, state), (state, previous_state)] {
            let faults = left.health_faults();
            let faults = faults.filter(|(pool, address, fault)| {
                right.health_fault(pool, *address) != Some(*fault)
            });
            changed.extend(faults.map(|(pool, address, _)| (pool.into(), address)));
        }
        for key in changed {
            let Some(server) = self.servers.get_mut(&key) else { continue };
            server.replicated_fault = state.health_fault(&key.0, key.1).cloned();
            if self.skipped_rounds > 0 && server.unreplicated_health_change().is_some() {
                // The local result is stale: the server may have changed for this director too.
                self.reprobe_now(&key, now);
            }
            match self.servers.get(&key).and_then(ProbedServer::unreplicated_health_change) {
                Some(change) => self.pending_changes.insert(key, change),
                None => self.pending_changes.remove(&key),
            };
        }
    }

    /// Discards a real server's local results and probes it immediately. A failure in a routed pool remains until a
    /// probe passes, because it keeps traffic away from the server.
    fn reprobe_now(&mut self, key: &ServerKey, now: Mono) {
        let Some(server) = self.servers.get(key) else { return };
        let queries: Vec<Query> = server.checks.iter().map(|(query, _)| query.clone()).collect();
        let is_routed = self.routed_pools.contains_key(&*key.0);
        for query in queries {
            let (old_deadline, _) = self.deadline_and_priority(&query);
            if let Some(server) = self.servers.get_mut(key) {
                let known_failure = server.replicated_fault.as_ref().and_then(Unhealthy::failure);
                let new_check = Check::new(Arc::clone(&query.settings), known_failure, now);
                if let Some(check) = server.check_mut(&query) {
                    if !is_routed || check.locally_observed_fault().is_none() {
                        *check = new_check;
                    } else if check.deadline().is_some() {
                        check.reschedule(now);
                    }
                }
            }
            if !self.in_flight.contains_key(&query) {
                if let Some(old_deadline) = old_deadline {
                    let entry = (old_deadline, query.clone());
                    self.queue.high_priority.remove(&entry);
                    self.queue.low_priority.remove(&entry);
                }
                self.enqueue(&query);
            }
        }
    }

    /// Lets the first probe decide on real servers that are up only by another director's result. It waits for a
    /// second, in which an address resolution from before the repair of the network may still fail.
    pub fn spend_retries(&mut self, servers: BTreeSet<(String, SocketAddr)>, now: Mono) {
        for (pool, address) in servers {
            let server = self.servers.get_mut(&(pool.into(), address));
            for (_, check) in server.into_iter().flat_map(|it| &mut it.checks) {
                check.spend_retries();
                check.reschedule(now.after(Duration::from_secs(1)));
            }
        }
        self.rebuild_indexes();
    }

    /// Staggers the first probes of new checks. Checks with the same query start together.
    fn stagger_first_probes(&mut self, new_queries: BTreeMap<Query, Vec<ServerKey>>, now: Mono) {
        let intervals = new_queries.keys().map(|query| query.settings.interval);
        // A standby spreads its probes over the whole interval, unless its BGP routes wait for the first results.
        let max_stagger = if self.skipped_rounds > 0 && self.routed_pools.is_empty() {
            Duration::MAX
        } else {
            MAX_PROBE_STAGGER
        };
        let stagger = probe_stagger(intervals, max_stagger);
        let mut start_at = now;
        for (query, keys) in new_queries {
            for key in keys {
                if let Some(check) = self.servers.get_mut(&key).and_then(|it| it.check_mut(&query))
                {
                    check.reschedule(start_at);
                }
            }
            start_at = start_at.after(stagger);
        }
    }

    /// Rebuilds the subscribers, pending changes and queue from `servers`.
    fn rebuild_indexes(&mut self) {
        self.servers_by_query.clear();
        self.pending_changes.clear();
        for (key, server) in &self.servers {
            for (query, _) in &server.checks {
                self.servers_by_query.entry(query.clone()).or_default().push(key.clone());
            }
            self.pending_changes
                .extend(server.unreplicated_health_change().map(|change| (key.clone(), change)));
        }
        self.queue = Queue::default();
        let idle = self.servers_by_query.keys().filter(|query| !self.in_flight.contains_key(query));
        for query in idle.cloned().collect::<Vec<_>>() {
            self.enqueue(&query);
        }
    }

    /// Queues a probe that is not in flight.
    fn enqueue(&mut self, query: &Query) {
        let (Some(due), priority) = self.deadline_and_priority(query) else { return };
        let queue = match priority {
            Priority::High => &mut self.queue.high_priority,
            Priority::Low => &mut self.queue.low_priority,
        };
        queue.insert((due, query.clone()));
    }

    /// Returns the earliest deadline of a probe that may start, and that probe's priority. `High` wins a tie.
    fn peek_next_probe(&self) -> Option<(Mono, Priority)> {
        let due = |queue: &BTreeSet<(Mono, Query)>| queue.first().map(|(due, _)| *due);
        let low_priority = due(&self.queue.low_priority).filter(|_| {
            self.low_priority_in_flight < self.max_in_flight.div_ceil(LOW_PRIORITY_DIVISOR)
        });
        let high_priority = due(&self.queue.high_priority).map(|due| (due, Priority::High));
        high_priority.into_iter().chain(low_priority.map(|due| (due, Priority::Low))).min()
    }

    /// Returns the earliest deadline among the checks that use `query`, and `High` if any has the real server up.
    fn deadline_and_priority(&self, query: &Query) -> (Option<Mono>, Priority) {
        let subscribers = self.servers_by_query.get(query).into_iter().flatten();
        let checks = subscribers.filter_map(|key| self.servers.get(key)).flat_map(|it| &it.checks);
        let (mut deadline, mut priority) = (None, Priority::Low);
        for (_, check) in checks.filter(|(candidate, _)| candidate == query) {
            deadline = [deadline, check.deadline()].into_iter().flatten().min();
            if check.health() == Health::Up {
                priority = Priority::High;
            }
        }
        (deadline, priority)
    }

    /// Returns when the next probe is due, or `None` if the scheduler only waits for results.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        self.peek_next_probe().map(|(due, _)| due)
    }

    /// Starts and returns at most `limit` due probes. One [`ProbeScheduler::record`] or [`ProbeScheduler::postpone`]
    /// must follow for each.
    pub fn start(&mut self, now: Mono, limit: usize) -> Vec<Query> {
        let mut started = Vec::new();
        while started.len() < limit
            && let Some((_, priority)) = self.peek_next_probe().filter(|(due, _)| *due <= now)
        {
            let queue = match priority {
                Priority::High => &mut self.queue.high_priority,
                Priority::Low => &mut self.queue.low_priority,
            };
            let Some((_, query)) = queue.pop_first() else { break };
            self.for_each_check(&query, |check| {
                if check.deadline().is_some_and(|due| due <= now) {
                    check.start();
                }
            });
            self.in_flight.insert(query.clone(), priority);
            self.low_priority_in_flight += usize::from(priority == Priority::Low);
            started.push(query);
        }
        started
    }

    fn for_each_check(&mut self, query: &Query, mut update: impl FnMut(&mut Check)) {
        for key in self.servers_by_query.get(query).into_iter().flatten() {
            if let Some(check) =
                self.servers.get_mut(key).and_then(|server| server.check_mut(query))
            {
                update(check);
            }
        }
    }

    /// Records a probe result and returns the resulting health changes. The result is ignored if no check uses `query`
    /// any more.
    pub fn record(&mut self, query: &Query, result: &Result<(), String>, now: Mono) -> Vec<Change> {
        let mut changes = Vec::new();
        for key in self.servers_by_query.get(query).into_iter().flatten() {
            let Some(server) = self.servers.get_mut(key) else { continue };
            let (before, has_multiple_checks) =
                (server.unreplicated_health_change(), server.checks.len() > 1);
            let Some(check) = server.check_mut(query) else { continue };
            let kind_name = query.settings.kind.name();
            let label_error = |reason: &String| {
                if has_multiple_checks { format!("{kind_name}: {reason}") } else { reason.clone() }
            };
            check.record(result.as_ref().copied().map_err(label_error), now);
            let pending = server.unreplicated_health_change();
            if pending == before {
                continue;
            }
            match &pending {
                Some(pending) => self.pending_changes.insert(key.clone(), pending.clone()),
                None => self.pending_changes.remove(key),
            };
            let fault = pending.flatten();
            changes.push(Change { pool: Arc::clone(&key.0), real_server: key.1, fault });
        }
        self.finish_probe(query);
        changes
    }

    /// Returns the checks of a real server in one pool.
    #[must_use]
    pub fn checks_of(&self, pool: &str, real_server: SocketAddr) -> &[(Query, Check)] {
        self.servers.get(&(pool.into(), real_server)).map_or(&[], |server| &server.checks)
    }

    /// Returns the dynamic weight changes after a successful probe reported `weight`: one for each real server whose
    /// replicated weight differs.
    #[must_use]
    pub fn weight_changes(&self, query: &Query, weight: Option<u32>) -> Vec<DynamicWeight> {
        let (true, Some(state)) = (query.settings.dynamic, &self.state) else { return Vec::new() };
        let subscribers = self.servers_by_query.get(query).into_iter().flatten();
        let changed = subscribers
            .filter(|(pool, address)| state.dynamic_weights().get(pool, *address) != weight);
        changed
            .map(|(pool, address)| DynamicWeight {
                pool: pool.to_string(),
                real_server: *address,
                weight,
            })
            .collect()
    }

    /// Reschedules a started probe that could not be sent.
    pub fn postpone(&mut self, query: &Query, now: Mono) {
        self.for_each_check(query, |check| {
            if check.deadline().is_none() {
                check.postpone(now);
            }
        });
        self.finish_probe(query);
    }

    fn finish_probe(&mut self, query: &Query) {
        self.low_priority_in_flight -=
            usize::from(self.in_flight.remove(query) == Some(Priority::Low));
        self.enqueue(query);
    }

    /// Whether any health changes have yet to be proposed.
    #[must_use]
    pub fn has_pending_changes(&self) -> bool {
        !self.pending_changes.is_empty()
    }

    /// Removes and returns the health changes to propose.
    pub fn take_pending_changes(&mut self) -> Vec<HealthChange> {
        let changes = std::mem::take(&mut self.pending_changes).into_iter();
        changes
            .map(|((pool, real_server), fault)| HealthChange {
                pool: pool.to_string(),
                real_server,
                fault,
            })
            .collect()
    }

    /// Requeues changes whose proposal failed, using each real server's current result.
    pub fn requeue_changes(&mut self, changes: Vec<HealthChange>) {
        for change in changes {
            let key = (change.pool.into(), change.real_server);
            if let Some(pending) =
                self.servers.get(&key).and_then(ProbedServer::unreplicated_health_change)
            {
                self.pending_changes.insert(key, pending);
            }
        }
    }

    /// Returns the real servers whose local result contradicts the replicated state.
    pub(super) fn disagreements(
        &self,
    ) -> impl Iterator<Item = (&str, SocketAddr, Disagreement<'_>)> {
        self.pending_changes.iter().filter_map(|(key, local_fault)| {
            let replicated_fault = self.servers.get(key)?.replicated_fault.as_ref();
            let disagreement = match (replicated_fault, local_fault) {
                // A director cannot observe a failure that only the agent's check detects.
                (Some(Unhealthy::FailedOnAgent(_)), None) => return None,
                (Some(replicated_fault), None) => Disagreement::UpLocally { replicated_fault },
                (None, Some(local_fault)) => Disagreement::DownLocally { local_fault },
                (Some(_), Some(_)) | (None, None) => return None,
            };
            Some((&*key.0, key.1, disagreement))
        })
    }

    /// Returns how much later than this director the leader may detect a failure in `pool`.
    pub(super) fn max_leader_detection_lag(&self, pool: &str) -> Duration {
        let lag_of_check = match self.routed_pools.contains_key(pool) {
            // Both probe at the same rate.
            true => |check: &model::Check| check.interval.saturating_add(check.timeout),
            false => health::max_detection_time,
        };
        let pool = self.state.as_ref().and_then(|state| state.document().pool(pool));
        let lags = pool.into_iter().flat_map(|pool| &pool.checks).map(lag_of_check);
        lags.max().unwrap_or_default()
    }

    /// Counts, by pool, the real servers that have a check without a result or a result that is not replicated yet.
    #[must_use]
    pub fn undecided(&self) -> BTreeMap<String, usize> {
        let mut pools = BTreeMap::<String, usize>::new();
        for ((pool, _), server) in &self.servers {
            let has_unknown =
                server.checks.iter().any(|(_, check)| check.health() == Health::Unknown);
            if has_unknown || server.unreplicated_health_change().is_some() {
                *pools.entry(pool.to_string()).or_default() += 1;
            }
        }
        pools
    }

    /// Returns the pool and address of each real server that has passed all of this node's checks, in ascending order.
    pub fn passing(&self) -> impl Iterator<Item = &(Arc<str>, SocketAddr)> {
        self.servers.iter().filter(|(_, server)| server.passes_all_checks()).map(|(key, _)| key)
    }

    /// Returns the pools and real servers that use the result of `query`.
    pub fn servers_using_query(&self, query: &Query) -> impl Iterator<Item = (&str, SocketAddr)> {
        let subscribers = self.servers_by_query.get(query).into_iter().flatten();
        subscribers.map(|(pool, address)| (&**pool, *address))
    }

    /// Returns the check settings of all scheduled probes.
    pub fn settings(&self) -> impl Iterator<Item = &Arc<model::Check>> {
        self.servers_by_query.keys().map(|query| &query.settings)
    }
}

/// Returns the delay between the first probes of checks with these intervals, at most `max_stagger`.
pub(super) fn probe_stagger(
    intervals: impl Iterator<Item = Duration>,
    max_stagger: Duration,
) -> Duration {
    let (mut count, mut shortest) = (0_u32, Duration::MAX);
    for interval in intervals {
        count = count.saturating_add(1);
        shortest = shortest.min(interval);
    }
    max_stagger.min(shortest / count.max(1))
}
