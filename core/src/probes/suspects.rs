//! Turns hints into extra probes, and their failures into suspects (ADR 0017).
//!
//! A hint decides nothing: it starts the pool's own checks. Those probes bypass the [`ProbeScheduler`], so they never
//! count as retries. A real server is suspect from the failure of such a probe until a later probe of that check
//! passes, or until the scheduler marks it down. Meanwhile the check is repeated about once a second.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::probe_spec::passes_on_timeout;
use super::{ProbeScheduler, Query};
use crate::command::HealthChange;
use crate::model::{CheckKind, Member, NodeId, Protocol};
use crate::state::State;
use crate::time::Mono;

/// Time after which an unanswered probe makes its real server suspect. The probe goes on until its timeout.
const PATIENCE: Duration = Duration::from_secs(1);
/// The hints about one node start probes [`BURST`] times, and then once in this period.
const RATE_LIMIT_PERIOD: Duration = Duration::from_secs(10);
const BURST: u32 = 10;
/// Time from the start of a suspect's failed probe to the next one.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The budget of all suspects together: this many rechecks start in each [`RECHECK_BATCH_INTERVAL`].
const RECHECK_BATCH_SIZE: usize = 10;
const RECHECK_BATCH_INTERVAL: Duration = Duration::from_millis(50);

/// A reason to check a node's real servers now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hint {
    ListenerClosed,
    /// The node's agent has stopped responding.
    Silent,
    /// A listener has opened, or the agent responds again. Only suspects are checked.
    Recovered,
}

/// A probe that a hint started. One [`Suspects::record_hinted`] must follow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HintedProbe {
    pub query: Query,
    started_at: Mono,
}

#[derive(Clone, Copy, Debug)]
struct InFlight {
    hint: Hint,
    started_at: Mono,
    overdue_at: Option<Mono>,
}

#[derive(Debug)]
struct Failure {
    cause: String,
    /// `None` while a hinted probe is in flight.
    recheck_at: Option<Mono>,
}

/// The hints and suspects of the node that runs the health checks.
#[derive(Debug, Default)]
pub struct Suspects {
    /// The latest hint about each node that has not started probes yet.
    waiting: BTreeMap<NodeId, Hint>,
    /// When each node will have its whole burst again.
    refilled_at: BTreeMap<NodeId, Mono>,
    /// The latest hinted probe of each query. An earlier one is ignored.
    in_flight: BTreeMap<Query, InFlight>,
    /// The queries whose regular probe in flight began before the latest hinted one, so that its result is outdated.
    outdated: BTreeSet<Query>,
    /// The queries that make their real servers suspect.
    failures: BTreeMap<Query, Failure>,
    next_recheck_batch_at: Mono,
    has_adopted_state: bool,
    has_changes: bool,
}

impl Suspects {
    /// Follows [`ProbeScheduler::update`]. The first call adopts the suspects in the state, so that they outlast a
    /// change of the leader.
    pub fn update(&mut self, scheduler: &ProbeScheduler) {
        let Some(state) = &scheduler.state else { return };
        if !std::mem::replace(&mut self.has_adopted_state, true) {
            for (pool, address, cause) in state.suspects() {
                let checks = scheduler.checks_of(pool, address).iter();
                // A check that another pool shares has not failed if the server is not suspect there.
                let has_failed = |query: &&Query| {
                    let mut servers = scheduler.servers_using_query(query);
                    servers.all(|(pool, address)| {
                        state.suspicion(pool, address).is_some()
                            || !state.can_be_suspect(pool, address)
                    })
                };
                let queries = checks.map(|(query, _)| query).filter(|it| takes_hints(it));
                let failed = queries.filter(has_failed);
                let failure = || Failure { cause: cause.to_owned(), recheck_at: Some(Mono(0)) };
                self.failures.extend(failed.map(|query| (query.clone(), failure())));
            }
        }
        self.failures.retain(|query, _| {
            scheduler
                .servers_using_query(query)
                .any(|(pool, address)| state.can_be_suspect(pool, address))
        });
        self.refilled_at.retain(|node, _| state.member(*node).is_some());
        self.has_changes = !self.failures.is_empty() || state.suspects().next().is_some();
    }

    pub fn hint(&mut self, node: NodeId, hint: Hint) {
        self.waiting.insert(node, hint);
    }

    fn next_start_at(&self, node: NodeId) -> Mono {
        self.refilled_at.get(&node).map_or(Mono(0), |at| at.before(RATE_LIMIT_PERIOD * (BURST - 1)))
    }

    /// Returns when [`Self::step`] is due.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        let starts = self.waiting.keys().map(|node| self.next_start_at(*node));
        let overdue = self.in_flight.values().filter_map(|probe| probe.overdue_at);
        let rechecks = self.failures.values().filter_map(|it| it.recheck_at);
        starts.chain(overdue).chain(rechecks.map(|at| at.max(self.next_recheck_batch_at))).min()
    }

    /// Handles overdue probes, and returns at most `limit` probes to start. Hints beyond that limit are dropped.
    pub fn step(
        &mut self,
        scheduler: &ProbeScheduler,
        now: Mono,
        limit: usize,
    ) -> Vec<HintedProbe> {
        for (query, probe) in &mut self.in_flight {
            if probe.overdue_at.take_if(|at| *at <= now).is_some() {
                let cause = describe(probe.hint, query, "got no answer within 1s");
                self.failures.entry(query.clone()).or_insert(Failure { cause, recheck_at: None });
                self.has_changes = true;
            }
        }
        let due: Vec<NodeId> =
            self.waiting.keys().copied().filter(|node| self.next_start_at(*node) <= now).collect();
        let mut probes = Vec::new();
        for node in due {
            let Some(hint) = self.waiting.remove(&node) else { continue };
            let mut queries = queries_of_node(scheduler, node);
            queries.retain(|query| {
                hint != Hint::Recovered
                    || self.failures.contains_key(query)
                    || self.in_flight.contains_key(query)
            });
            if !queries.is_empty() {
                let refilled_at = self.refilled_at.entry(node).or_default();
                *refilled_at = now.max(*refilled_at).after(RATE_LIMIT_PERIOD);
            }
            if hint != Hint::Recovered {
                self.recheck_pools_now(scheduler, &queries, now);
            }
            for query in queries.into_iter().take(limit - probes.len()) {
                probes.push(self.start_probe(scheduler, query.clone(), hint, now));
            }
        }
        for query in self.take_due_rechecks(now, limit - probes.len()) {
            probes.push(self.start_probe(scheduler, query, Hint::Recovered, now));
        }
        probes
    }

    fn start_probe(
        &mut self,
        scheduler: &ProbeScheduler,
        query: Query,
        hint: Hint,
        now: Mono,
    ) -> HintedProbe {
        // With `by: both`, an agent that does not answer fails no check.
        let needs_answer =
            !passes_on_timeout(&query.settings) && query.agent.is_none_or(|it| it.alone);
        let overdue_at = (needs_answer && hint != Hint::Recovered).then(|| now.after(PATIENCE));
        self.in_flight.insert(query.clone(), InFlight { hint, started_at: now, overdue_at });
        self.outdated.extend(scheduler.in_flight.contains_key(&query).then(|| query.clone()));
        if let Some(failure) = self.failures.get_mut(&query) {
            failure.recheck_at = None;
        }
        HintedProbe { query, started_at: now }
    }

    /// Makes the rechecks due in the pools that use `queries`. Only some suspects of a pool lose their weight, and one
    /// that has recovered must not take the place of one that has just failed.
    fn recheck_pools_now(
        &mut self,
        scheduler: &ProbeScheduler,
        queries: &BTreeSet<&Query>,
        now: Mono,
    ) {
        let servers = queries.iter().flat_map(|query| scheduler.servers_using_query(query));
        let pools: BTreeSet<&str> = servers.map(|(pool, _)| pool).collect();
        for (query, failure) in &mut self.failures {
            if scheduler.servers_using_query(query).any(|(pool, _)| pools.contains(pool)) {
                failure.recheck_at = failure.recheck_at.map(|at| at.min(now));
            }
        }
    }

    /// Returns the rechecks that have been due for longest. They leave half of all slots to new hints.
    fn take_due_rechecks(&mut self, now: Mono, free_slots: usize) -> Vec<Query> {
        let waiting = self.failures.iter().filter_map(|(query, it)| Some((it.recheck_at?, query)));
        let mut due: Vec<(Mono, &Query)> = waiting.filter(|(at, _)| *at <= now).collect();
        if due.is_empty() || now < self.next_recheck_batch_at {
            return Vec::new();
        }
        self.next_recheck_batch_at = now.after(RECHECK_BATCH_INTERVAL);
        let used_slots = self.in_flight.values().filter(|it| it.hint == Hint::Recovered).count();
        let count = RECHECK_BATCH_SIZE.min(free_slots.saturating_sub(used_slots) / 2);
        due.sort_by_key(|(at, _)| *at);
        due.into_iter().take(count).map(|(_, query)| query.clone()).collect()
    }

    /// Records the result of a hinted probe. `failure` is `None` if it passed or could not run.
    pub fn record_hinted(
        &mut self,
        HintedProbe { query, started_at }: HintedProbe,
        failure: Option<&str>,
    ) {
        let Some(&InFlight { hint, .. }) =
            self.in_flight.get(&query).filter(|it| it.started_at == started_at)
        else {
            return;
        };
        self.in_flight.remove(&query);
        let Some(failure) = failure else { return self.clear(&query) };
        let recheck_at = Some(started_at.after(RECHECK_INTERVAL));
        if let Some(known) = self.failures.get_mut(&query) {
            known.recheck_at = recheck_at;
        } else if hint != Hint::Recovered {
            let cause = describe(hint, &query, &format!("failed: {failure}"));
            self.failures.insert(query, Failure { cause, recheck_at });
            self.has_changes = true;
        }
    }

    /// Records the result of a regular probe. One that cannot run has not failed.
    pub fn record_regular(&mut self, query: &Query, has_failed: bool) {
        if !self.outdated.remove(query) && !has_failed {
            self.in_flight.remove(query);
            self.clear(query);
        }
    }

    fn clear(&mut self, query: &Query) {
        self.has_changes |= self.failures.remove(query).is_some();
    }

    /// Whether [`Self::take_changes`] may return any.
    #[must_use]
    pub const fn has_changes(&self) -> bool {
        self.has_changes
    }

    /// Returns the changes to propose. If that fails, [`Self::update`] makes them pending again.
    pub fn take_changes(&mut self, scheduler: &ProbeScheduler) -> Vec<HealthChange> {
        let Some(state) =
            scheduler.state.as_ref().filter(|_| std::mem::take(&mut self.has_changes))
        else {
            return Vec::new();
        };
        let suspects = self.failures.iter().flat_map(|(query, Failure { cause, .. })| {
            scheduler
                .servers_using_query(query)
                .map(move |(pool, address)| (pool, address, cause.as_str()))
        });
        state.changes_to_suspects(
            suspects.filter(|(pool, address, _)| state.can_be_suspect(pool, *address)),
        )
    }
}

/// A script never runs more often than its interval.
fn takes_hints(query: &Query) -> bool {
    query.settings.kind != CheckKind::Command
}

/// Returns the probes of the real servers on `node` that can become suspect.
fn queries_of_node(scheduler: &ProbeScheduler, node: NodeId) -> BTreeSet<&Query> {
    let Some(state) = &scheduler.state else { return BTreeSet::new() };
    let addresses =
        state.member(node).filter(|it| it.is_real_server()).map_or(&[][..], |it| &it.addresses);
    let servers = scheduler.servers.iter().filter(|((pool, address), _)| {
        addresses.contains(&address.ip()) && state.can_be_suspect(pool, *address)
    });
    let checks = servers.flat_map(|(_, server)| &server.checks);
    checks.map(|(query, _)| query).filter(|it| takes_hints(it)).collect()
}

fn describe(hint: Hint, query: &Query, outcome: &str) -> String {
    let hint = if hint == Hint::Silent { "its agent went silent" } else { "a listener closed" };
    format!("{hint}, and the {} check {outcome}", query.settings.kind.name())
}

/// Returns the ports on which the closing of a listener of `member` is a hint: those of its real servers and checks.
#[must_use]
pub fn watched_ports(state: &State, member: &Member) -> BTreeSet<(Protocol, u16)> {
    let (document, mut ports) = (state.document(), BTreeSet::new());

    for pool in document.pools.iter().filter(|pool| pool.suspect) {
        for server in
            state.real_servers(pool).iter().filter(|it| member.addresses.contains(&it.address))
        {
            let checks = pool.checks.iter().filter(|it| it.kind != CheckKind::Command);
            for check in checks.filter(|check| check.is_for(server.socket_addr())) {
                let is_udp = matches!(check.kind, CheckKind::Udp | CheckKind::Dns);
                let protocol = if is_udp { Protocol::Udp } else { Protocol::Tcp };
                let checked_port = check.port.unwrap_or(server.port);
                ports.extend([(protocol, server.port), (protocol, checked_port)]);
            }
        }
    }
    ports
}
