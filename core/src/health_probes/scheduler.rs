//! The probes of all pools: whom to ask what and when, and what the answers mean for each real server.
//!
//! *In*: the state, and results of probes. *Out*: probes to make, and real servers of which the fleet knows something else than was found.
//! Pools that ask the same of the same real server share its probes; each decides for itself.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::command::{DynamicWeight, HealthChange};
use crate::health::{self, Check, Health, Unhealthy};
use crate::model;
use crate::state::State;
use crate::time::Mono;

use super::probe_spec::{self, Query};
use super::routed_pools::{self, RoutedPool};
use super::{forwarding_paths, probe_location};

/// First probes are this far apart, so that a new leader does not open thousands of connections at once; closer if they would not fit into one interval.
pub(super) const SPREAD: Duration = Duration::from_millis(5);

/// A director that does not lead leaves so many rounds out between two, unless it forwards to the pool all the time.
const LEFT_OUT: u32 = 9;

/// A real server of a pool.
pub(super) type Key = (Arc<str>, SocketAddr);

/// What the fleet should know of a real server in a pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// Name of the pool.
    pub pool: Arc<str>,
    /// Address and port in that pool.
    pub real_server: SocketAddr,
    /// Why it is down; `None`: it is up.
    pub fault: Option<Unhealthy>,
}

/// Of the probes that may be under way, those of real servers that are not known to be up take one in so many: they may all be silent, and each takes as long as
/// it may. The others must not wait behind them, or nobody would see in time that one has died.
const SHARE: usize = 2;

/// Every check of every real server.
#[derive(Debug)]
pub struct ProbeScheduler {
    pub(super) asked: BTreeMap<Key, ProbedServer>,
    /// Who wants to know; follows from `asked`.
    askers: BTreeMap<Query, Vec<Key>>,
    /// By when the next probe is due; of those that are not under way.
    queue: Queue,
    /// Whether each is of `queue.others`.
    under_way: BTreeMap<Query, bool>,
    /// How many are.
    others: usize,
    /// So many may be under way.
    room: usize,
    /// What is still to be told.
    news: BTreeMap<Key, Option<Unhealthy>>,
    /// Rounds that are left out between two.
    left_out: u32,
    /// By name; follows from `state`.
    pub(super) routed: BTreeMap<String, RoutedPool>,
    /// The last one that was taken.
    pub(super) state: Option<Arc<State>>,
}

impl Default for ProbeScheduler {
    fn default() -> Self {
        Self::with_room(usize::MAX)
    }
}

/// Probes that wait for their time.
#[derive(Debug, Default)]
struct Queue {
    /// Of real servers that are up.
    first: BTreeSet<(Mono, Query)>,
    /// Of those that are down, or were never asked.
    others: BTreeSet<(Mono, Query)>,
}

/// A real server of a pool, and what is known of it.
#[derive(Debug)]
pub(super) struct ProbedServer {
    pub(super) checks: Vec<(Query, Check)>,
    /// Why the fleet holds it for down, if it does.
    pub(super) known: Option<Unhealthy>,
}

impl ProbedServer {
    fn check(&mut self, query: &Query) -> Option<&mut Check> {
        self.checks.iter_mut().find(|(own, _)| own == query).map(|(_, check)| check)
    }

    /// What was found and the fleet does not know. All checks must pass; while one of them has not decided, what is known stands.
    fn news(&self) -> Option<Option<Unhealthy>> {
        let mut faults =
            self.checks.iter().filter_map(|(query, check)| Some((query, check.fault()?)));
        let typed = |(query, fault): (&Query, &str)| match query.agent {
            Some(_) => Some(Unhealthy::FailedOnAgent(fault.to_owned())),
            None => Some(Unhealthy::Failed(fault.to_owned())),
        };
        match &self.known {
            None => faults.next().map(typed),
            Some(_) if self.checks.iter().all(|(_, check)| check.health() == Health::Up) => {
                Some(None)
            }
            Some(known) => {
                let first = faults.next()?;
                let is_known = |(_, fault): (&Query, &str)| Some(fault) == known.failure();
                (!is_known(first) && !faults.any(is_known)).then(|| typed(first))
            }
        }
    }
}

impl ProbeScheduler {
    /// No checks yet. `room`: so many probes may be under way, which the caller sees to.
    #[must_use]
    pub fn with_room(room: usize) -> Self {
        Self {
            asked: BTreeMap::new(),
            askers: BTreeMap::new(),
            queue: Queue::default(),
            under_way: BTreeMap::new(),
            others: 0,
            room,
            news: BTreeMap::new(),
            left_out: 0,
            routed: BTreeMap::new(),
            state: None,
        }
    }

    /// For a director that does not lead: it asks as the leader does, but a tenth as often (routed pools just as often). If the fleet learns something of a real server, it asks at once.
    #[must_use]
    pub fn sparse(room: usize) -> Self {
        Self { left_out: LEFT_OUT, ..Self::with_room(room) }
    }

    /// Takes what a state asks for and knows. A check whose settings stay goes on where it was; a new one knows what the fleet does.
    pub fn update(&mut self, state: &Arc<State>, now: Mono) {
        let last = self.state.replace(Arc::clone(state));
        if let Some(last) = last
            && Arc::ptr_eq(last.document(), state.document())
            && last.discoveries().eq(state.discoveries())
            && last.members().eq(state.members())
        {
            return self.learn(&last, state, now);
        }
        let mut before = std::mem::take(&mut self.asked);
        let mut new: BTreeMap<Query, Vec<Key>> = BTreeMap::new();
        let agents = probe_location::agents(state);
        // A real server that is down stays down in a renamed pool, or in a new one with the same check.
        let all = before.values().flat_map(|asked| &asked.checks);
        let down: BTreeMap<Query, Check> =
            all.filter(|(_, check)| check.health() == Health::Down).cloned().collect();
        self.routed = routed_pools::of(state.document());
        for pool in &state.document().pools {
            let left_out = if self.routed.contains_key(&pool.name) { 0 } else { self.left_out };
            let wishes = probe_location::wishes(pool, left_out + 1);
            if wishes.is_empty() {
                continue;
            }
            let name: Arc<str> = pool.name.as_str().into();
            let services = forwarding_paths::services(state.document(), pool);
            for listed in state.real_servers(pool).iter() {
                let real_server = listed.socket_addr();
                let ways = forwarding_paths::of(&services, listed);
                let own = agents.get(&real_server.ip()).copied();
                let key = (Arc::clone(&name), real_server);
                let known = state.health_fault(&name, real_server).cloned();
                // Of a new one nothing was found yet, so that its first probe decides.
                let found = known.as_ref().and_then(Unhealthy::failure);
                let mut had = before.remove(&key).map(|asked| asked.checks).unwrap_or_default();
                let mut checks: Vec<(Query, Check)> = Vec::new();
                // To a director that does not lead, an agent would only say the same again.
                let queries = probe_spec::all(&wishes, &ways, real_server, own);
                for query in queries.filter(|query| query.agent.is_none() || self.left_out == 0) {
                    if let Some(place) = had.iter().position(|(other, _)| *other == query) {
                        checks.push(had.swap_remove(place));
                    } else if checks.iter().all(|(other, _)| *other != query) {
                        new.entry(query.clone()).or_default().push(key.clone());
                        let inherited = down.get(&query).and_then(Check::fault);
                        let check =
                            Check::new(Arc::clone(&query.settings), found.or(inherited), now);
                        checks.push((query, check));
                    }
                }
                if checks.is_empty() && self.left_out > 0 {
                    continue;
                }
                self.asked.insert(key, ProbedServer { checks, known });
            }
        }
        self.spread(new, now);
        self.arrange();
    }

    /// Takes what the fleet has learned of real servers, while these are the same. Thousands of them are not gone through for each that flaps.
    fn learn(&mut self, last: &State, state: &State, now: Mono) {
        let mut changed: Vec<Key> = Vec::new();
        for (one, other) in [(last, state), (state, last)] {
            let faults = one.faults();
            let faults =
                faults.filter(|(pool, at, fault)| other.health_fault(pool, *at) != Some(*fault));
            changed.extend(faults.map(|(pool, at, _)| (pool.into(), at)));
        }
        for key in changed {
            let Some(asked) = self.asked.get_mut(&key) else { continue };
            asked.known = state.health_fault(&key.0, key.1).cloned();
            if self.left_out > 0 && asked.news().is_some() {
                // What was found is old, and may have changed for this director, too.
                self.ask_again(&key, now);
            }
            match self.asked.get(&key).and_then(ProbedServer::news) {
                Some(news) => self.news.insert(key, news),
                None => self.news.remove(&key),
            };
        }
    }

    /// Probes a real server at once, and forgets what was found. A failure in a routed pool stands until a probe passes, because it keeps traffic away.
    fn ask_again(&mut self, key: &Key, now: Mono) {
        let Some(asked) = self.asked.get(key) else { return };
        let queries: Vec<Query> = asked.checks.iter().map(|(query, _)| query.clone()).collect();
        let routed = self.routed.contains_key(&*key.0);
        for query in queries {
            let before = self.due(&query);
            if let Some(asked) = self.asked.get_mut(key) {
                let known = asked.known.as_ref().and_then(Unhealthy::failure).map(str::to_owned);
                if let Some(check) = asked.check(&query) {
                    if !routed || check.own_fault().is_none() {
                        *check = Check::new(Arc::clone(&query.settings), known.as_deref(), now);
                    } else if check.deadline().is_some() {
                        check.wait_until(now);
                    }
                }
            }
            if !self.under_way.contains_key(&query) {
                if let Some(before) = before {
                    let place = (before, query.clone());
                    self.queue.first.remove(&place);
                    self.queue.others.remove(&place);
                }
                self.wait(&query);
            }
        }
    }

    /// Sets when checks begin. Those that ask the same begin together.
    fn spread(&mut self, new: BTreeMap<Query, Vec<Key>>, now: Mono) {
        let intervals = new.keys().map(|query| query.settings.interval);
        // A standby is in no hurry, unless its routes wait for the first results.
        let most = if self.left_out > 0 && self.routed.is_empty() { Duration::MAX } else { SPREAD };
        let spread = spread(intervals, most);
        let mut first = now;
        for (query, keys) in new {
            for key in keys {
                if let Some(check) = self.asked.get_mut(&key).and_then(|it| it.check(&query)) {
                    check.wait_until(first);
                }
            }
            first = first.after(spread);
        }
    }

    /// Makes everything that follows from `asked`.
    fn arrange(&mut self) {
        self.askers.clear();
        self.news.clear();
        for (key, asked) in &self.asked {
            for (query, _) in &asked.checks {
                self.askers.entry(query.clone()).or_default().push(key.clone());
            }
            self.news.extend(asked.news().map(|news| (key.clone(), news)));
        }
        self.queue = Queue::default();
        let idle = self.askers.keys().filter(|query| !self.under_way.contains_key(query));
        for query in idle.cloned().collect::<Vec<_>>() {
            self.wait(&query);
        }
    }

    /// Puts a query that is not under way where it waits for its time.
    fn wait(&mut self, query: &Query) {
        let Some(due) = self.due(query) else { return };
        let queue = if self.is_up(query) { &mut self.queue.first } else { &mut self.queue.others };
        queue.insert((due, query.clone()));
    }

    /// Whether a probe has found that real server up, and none has decided otherwise.
    fn is_up(&self, query: &Query) -> bool {
        let askers = self.askers.get(query).into_iter().flatten();
        let mut checks = askers.filter_map(|key| self.asked.get(key)).flat_map(|it| &it.checks);
        checks.any(|(own, check)| own == query && check.health() == Health::Up)
    }

    /// The queue that is to be served next.
    fn next(&self) -> Option<(Mono, bool)> {
        let due = |queue: &BTreeSet<(Mono, Query)>| queue.first().map(|(due, _)| *due);
        let others = due(&self.queue.others).filter(|_| self.others < self.room.div_ceil(SHARE));
        let first = due(&self.queue.first).map(|due| (due, false));
        first.into_iter().chain(others.map(|due| (due, true))).min()
    }

    /// When the first of those who ask it wants to know.
    fn due(&self, query: &Query) -> Option<Mono> {
        let askers = self.askers.get(query)?.iter();
        let checks = askers.filter_map(|key| self.asked.get(key)).flat_map(|it| &it.checks);
        checks.filter(|(own, _)| own == query).filter_map(|(_, check)| check.deadline()).min()
    }

    /// When the next probe is due; `None` while there is nothing to wait for but results.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        self.next().map(|(due, _)| due)
    }

    /// Takes the probes that are due, but no more than `most`. For each, one [`ProbeScheduler::record`] or [`ProbeScheduler::postpone`] follows.
    pub fn start(&mut self, now: Mono, most: usize) -> Vec<Query> {
        let mut started = Vec::new();
        while started.len() < most
            && let Some((_, other)) = self.next().filter(|(due, _)| *due <= now)
        {
            let queue = if other { &mut self.queue.others } else { &mut self.queue.first };
            let Some((_, query)) = queue.pop_first() else { break };
            self.each(&query, |check| {
                if check.deadline().is_some_and(|due| due <= now) {
                    check.start();
                }
            });
            self.under_way.insert(query.clone(), other);
            self.others += usize::from(other);
            started.push(query);
        }
        started
    }

    fn each(&mut self, query: &Query, mut change: impl FnMut(&mut Check)) {
        for key in self.askers.get(query).into_iter().flatten() {
            if let Some(check) = self.asked.get_mut(key).and_then(|asked| asked.check(query)) {
                change(check);
            }
        }
    }

    /// Takes a result, and says of which real servers there is news. Nobody may want to know any more.
    pub fn record(&mut self, query: &Query, result: &Result<(), String>, now: Mono) -> Vec<Change> {
        let mut changes = Vec::new();
        for key in self.askers.get(query).into_iter().flatten() {
            let Some(asked) = self.asked.get_mut(key) else { continue };
            let (before, several) = (asked.news(), asked.checks.len() > 1);
            let Some(check) = asked.check(query) else { continue };
            let which = query.settings.kind.name();
            let said = |why: &String| if several { format!("{which}: {why}") } else { why.clone() };
            check.record(result.as_ref().copied().map_err(said), now);
            let news = asked.news();
            if news == before {
                continue;
            }
            match &news {
                Some(news) => self.news.insert(key.clone(), news.clone()),
                None => self.news.remove(key),
            };
            let fault = news.flatten();
            changes.push(Change { pool: Arc::clone(&key.0), real_server: key.1, fault });
        }
        self.resume(query);
        changes
    }

    /// A probe has passed and gives that weight, or none. Returns the real servers for which the fleet has another.
    #[must_use]
    pub fn ratings(&self, query: &Query, weight: Option<u32>) -> Vec<DynamicWeight> {
        let (true, Some(state)) = (query.settings.dynamic, &self.state) else { return Vec::new() };
        let askers = self.askers.get(query).into_iter().flatten();
        let news = askers.filter(|(pool, at)| state.dynamic_weights().get(pool, *at) != weight);
        news.map(|(pool, at)| DynamicWeight { pool: pool.to_string(), real_server: *at, weight })
            .collect()
    }

    /// Takes back a probe that could not be made.
    pub fn postpone(&mut self, query: &Query, now: Mono) {
        self.each(query, |check| {
            if check.deadline().is_none() {
                check.postpone(now);
            }
        });
        self.resume(query);
    }

    fn resume(&mut self, query: &Query) {
        self.others -= usize::from(self.under_way.remove(query).unwrap_or_default());
        self.wait(query);
    }

    /// Whether there is something that the fleet does not know.
    #[must_use]
    pub fn has_news(&self) -> bool {
        !self.news.is_empty()
    }

    /// Takes what the fleet is to be told.
    pub fn take_news(&mut self) -> Vec<HealthChange> {
        let news = std::mem::take(&mut self.news).into_iter();
        news.map(|((pool, real_server), fault)| HealthChange {
            pool: pool.to_string(),
            real_server,
            fault,
        })
        .collect()
    }

    /// Takes back what the fleet was not told. What is news by now is told the next time.
    pub fn not_told(&mut self, changes: Vec<HealthChange>) {
        for change in changes {
            let key = (change.pool.into(), change.real_server);
            if let Some(news) = self.asked.get(&key).and_then(ProbedServer::news) {
                self.news.insert(key, news);
            }
        }
    }

    /// Real servers of which something else was found than the fleet knows, by pool: why the fleet holds it for down, or as an error why it is down here.
    pub(super) fn differing(
        &self,
    ) -> impl Iterator<Item = (&str, SocketAddr, Result<&Unhealthy, &Unhealthy>)> {
        self.news.iter().filter_map(|(key, found)| {
            let known = self.asked.get(key)?.known.as_ref();
            let differs = match (known, found) {
                // Nothing that this director could see.
                (Some(Unhealthy::FailedOnAgent(_)), None) => return None,
                (Some(known), None) => Ok(known),
                (None, Some(fault)) => Err(fault),
                (Some(_), Some(_)) | (None, None) => return None,
            };
            Some((&*key.0, key.1, differs))
        })
    }

    /// How much later than this director the leader may find what is wrong with a real server of that pool.
    pub(super) fn patience(&self, pool: &str) -> Duration {
        let bound = match self.routed.contains_key(pool) {
            // Both probe at the same rate.
            true => |check: &model::Check| check.interval.saturating_add(check.timeout),
            false => health::bound,
        };
        let pool = self.state.as_ref().and_then(|state| state.document().pool(pool));
        let bounds = pool.into_iter().flat_map(|pool| &pool.checks).map(bound);
        bounds.max().unwrap_or_default()
    }

    /// By pool, how many real servers have a check without a result, or with one that the state lacks.
    #[must_use]
    pub fn undecided(&self) -> BTreeMap<String, usize> {
        let mut pools = BTreeMap::<String, usize>::new();
        for ((pool, _), asked) in &self.asked {
            let unknown = asked.checks.iter().any(|(_, check)| check.health() == Health::Unknown);
            if unknown || asked.news().is_some() {
                *pools.entry(pool.to_string()).or_default() += 1;
            }
        }
        pools
    }

    /// The pools and real servers that a probe is for.
    pub fn askers(&self, query: &Query) -> impl Iterator<Item = (&str, SocketAddr)> {
        self.askers.get(query).into_iter().flatten().map(|(pool, at)| (&**pool, *at))
    }

    /// Every real server that is asked for, once for each pool.
    pub(super) fn real_servers(&self) -> impl Iterator<Item = SocketAddr> {
        self.asked.keys().map(|(_, at)| *at)
    }

    /// Settings of which anybody wants to know something.
    pub fn settings(&self) -> impl Iterator<Item = &Arc<model::Check>> {
        self.askers.keys().map(|query| &query.settings)
    }
}

/// How far apart first probes are, of checks with these intervals; no more than `most`.
pub(super) fn spread(intervals: impl Iterator<Item = Duration>, most: Duration) -> Duration {
    let (mut count, mut shortest) = (0_u32, Duration::MAX);
    for interval in intervals {
        count = count.saturating_add(1);
        shortest = shortest.min(interval);
    }
    most.min(shortest / count.max(1))
}
