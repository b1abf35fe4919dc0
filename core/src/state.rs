//! The replicated state, and its only writer.
//!
//! *In*: committed commands, in the log's order. *Out*: the same state on every node, and the answer that the proposer gets.

mod active_alerts;
mod apply;
mod audit_log;
mod change_confirmation;
mod derive_events;
mod discovery_reported_health;
mod document_diff;
mod drains_and_overrides;
mod dynamic_weights;
mod event_log;
mod historical_state;
mod history;
mod idempotency;
mod initial_health;
mod journal_merge;
mod local_health_overlay;
mod local_journal;
mod members;
mod override_map;
mod pending_change;
mod pool_quorum_hysteresis;
mod queries;
mod readiness_reports;
mod removed_nodes;
mod route_reports;
mod slow_start;
mod snapshot;
mod snapshot_contents;
mod snapshot_error;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

pub use audit_log::{ACTS, AuditLog};

pub(crate) use document_diff::Step;
use drains_and_overrides::DrainsAndOverrides;
use dynamic_weights::Ratings;
pub use event_log::{EVENTS, Events, Known, Told};
pub use historical_state::Past;
pub use history::{Earlier, HISTORY, History, Revision};
pub use idempotency::{Answer, IdempotencyCache};
use initial_health::{Before, waits};
pub use journal_merge::{ChangeTarget, LastChange, RecentChanges};
pub use local_journal::{Journal, Pending, is_operators};
pub use pending_change::Trial;
use pool_quorum_hysteresis::Short;
pub use readiness_reports::ReadinessReports;
use removed_nodes::RemovedAddresses;
pub use route_reports::{RecordedRoute, Routes};
use slow_start::Shares;
pub use snapshot_contents::Parts;
pub use snapshot_error::Inconsistent;

use crate::command::{
    Amend, Apply, Candidate, Discovered, HealthChange, Outcome, Place, Rating, Readiness,
    Rejection, RevisionSummary, SourceStatus,
};
use crate::events::{Event, Kind};
use crate::fleet_id::FleetId;
use crate::health::{LocalFailures, Unhealthy};
use crate::model::{Discovery, Document, Member, NodeId, Pool, PoolSource, RealServer};
use crate::pki::ca_rotation::Authorities;
use crate::pki::join_tokens::JoinTokens;
use crate::pki::lease_keys::LeaseKeys;
use crate::pki::operators::Operators;
use crate::version::{Feature, LEVEL, OLDEST};

/// How many nodes that are no members any more are remembered.
pub const DEPARTED: usize = 16;

/// Everything that the fleet has agreed on.
///
/// What is large is shared, so that a copy costs little.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    applied: u64,
    fleet: String,
    fleet_id: Option<FleetId>,
    /// The document in force, and those before it.
    history: History,
    /// The cluster version, as entries have set it.
    version: u32,
    members: Arc<BTreeMap<NodeId, Member>>,
    /// Oldest first.
    departed: VecDeque<Member>,
    next_id: u64,
    /// Of members only.
    readiness: ReadinessReports,
    /// Why a real server is down; only of pools with a check, and of real servers that such a pool has.
    health: BTreeMap<(String, SocketAddr), Unhealthy>,
    /// Of real servers that are up, in pools with a slow start.
    shares: Shares,
    /// Of real servers in pools with a `dynamic` check.
    ratings: Ratings,
    /// Only of pools with a source.
    discovered: BTreeMap<String, Discovered>,
    /// Addresses that pools name and whose agents have left.
    left: RemovedAddresses,
    /// What operators say of real servers.
    said: DrainsAndOverrides,
    recent_changes: Arc<RecentChanges>,
    /// Names of pools that were below their quorum when last weighed; only of pools with a hysteresis.
    short: Short,
    /// Who may join, and by which keys members are known.
    doors: JoinTokens,
    /// Who signs certificates.
    authorities: Authorities,
    /// What seals the lease's datagrams.
    lease_keys: LeaseKeys,
    /// Certificates of operators; none in a fleet whose certificates are not its own.
    operators: Operators,
    /// What operators did lately.
    acts: AuditLog,
    /// What came of requests that have a name.
    answered: IdempotencyCache,
    /// What happened lately.
    events: Events,
    /// The document in force is taken back unless somebody confirms it.
    trial: Option<Trial>,
    /// Of routed VIP groups.
    routes: Routes,
    /// Only in the view of a director that has lost the log: the real servers that were down in the log.
    detached: Option<Arc<BTreeSet<(String, SocketAddr)>>>,
    /// Only in the view that a director programs its kernel from.
    local_failures: Arc<LocalFailures>,
    /// How the document in force differs from the one before it, if this state has seen both.
    step: Step,
}

impl Default for State {
    /// Before anything: no fleet, no members, no document; the first node to be admitted gets id 1.
    fn default() -> Self {
        Self {
            applied: 0,
            fleet: String::new(),
            fleet_id: None,
            recent_changes: Arc::default(),
            history: History::default(),
            version: OLDEST,
            members: Arc::default(),
            departed: VecDeque::new(),
            next_id: 1,
            readiness: ReadinessReports::default(),
            health: BTreeMap::new(),
            shares: Shares::default(),
            ratings: Ratings::default(),
            discovered: BTreeMap::new(),
            left: RemovedAddresses::default(),
            said: DrainsAndOverrides::default(),
            short: Short::default(),
            doors: JoinTokens::default(),
            authorities: Authorities::default(),
            lease_keys: LeaseKeys::default(),
            operators: Operators::default(),
            acts: AuditLog::default(),
            answered: IdempotencyCache::default(),
            events: Events::default(),
            trial: None,
            routes: Routes::default(),
            detached: None,
            local_failures: Arc::default(),
            step: Step::default(),
        }
    }
}

impl State {
    /// The state that a fleet starts from: its name and its first node, which has id 1, at the newest cluster version. No entry is applied yet.
    #[must_use]
    pub fn init(fleet: impl Into<String>, first: Candidate) -> Self {
        let mut state = Self { fleet: fleet.into(), version: LEVEL, ..Self::default() };
        state.admit(first);
        state
    }

    /// The same of a fleet that makes its own certificates, with its first tokens and its first node's key.
    #[must_use]
    pub fn with_doors(self, doors: JoinTokens) -> Self {
        Self { doors, ..self }
    }

    /// The same with that fleet ID.
    #[must_use]
    pub fn with_fleet_id(self, fleet_id: Option<FleetId>) -> Self {
        Self { fleet_id, ..self }
    }

    /// `None` in a fleet that was created before 0.3.0, until its upgrade is finalized.
    #[must_use]
    pub const fn fleet_id(&self) -> Option<FleetId> {
        self.fleet_id
    }

    /// Records that an entry without a command (Raft's own) was applied.
    ///
    /// # Panics
    ///
    /// As [`Self::apply`].
    pub fn skip(&mut self, index: u64) {
        assert!(index > self.applied, "entry {index} came after entry {}", self.applied);
        self.applied = index;
    }

    /// Index of the last applied entry; 0 before the first.
    #[must_use]
    pub const fn applied(&self) -> u64 {
        self.applied
    }

    /// Name of the fleet, as given when it was started.
    #[must_use]
    pub fn fleet(&self) -> &str {
        &self.fleet
    }

    /// Number of the document in force; 0 before the first.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.history.summaries().next_back().map_or(0, |last| last.revision)
    }

    /// The document in force; an empty one before the first.
    #[must_use]
    pub const fn document(&self) -> &Arc<Document> {
        self.history.document()
    }

    /// The last [`HISTORY`] revisions.
    #[must_use]
    pub const fn history(&self) -> &History {
        &self.history
    }

    /// All members, by rising id.
    pub fn members(&self) -> impl DoubleEndedIterator<Item = &Member> + ExactSizeIterator {
        self.members.values()
    }

    /// Whether both states have the same current and former members. Takes constant time for copies of one state.
    #[must_use]
    pub fn has_same_members(&self, other: &Self) -> bool {
        self.members == other.members && self.departed == other.departed
    }

    /// The member with that id.
    #[must_use]
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.members.get(&id)
    }

    /// The member of that name.
    #[must_use]
    pub fn member_by_name(&self, name: &str) -> Option<&Member> {
        self.members().find(|member| member.name == name)
    }

    /// The last node that ceased to be a member.
    #[must_use]
    pub fn last_to_leave(&self) -> Option<NodeId> {
        self.departed.back().map(|member| member.id)
    }

    /// Why the leader's probes hold a real server for down; `None` if it is up or unknown.
    #[must_use]
    pub fn health_fault(&self, pool: &str, real_server: SocketAddr) -> Option<&Unhealthy> {
        self.health.get(&(pool.to_owned(), real_server))
    }

    /// What the pool's source said last; `None` if the pool has no source, or it said nothing yet.
    #[must_use]
    pub fn discovered(&self, pool: &str) -> Option<&Discovered> {
        self.discovered.get(pool)
    }

    /// The real servers of a pool, whether they serve or not: as listed, or as its source said last.
    #[must_use]
    pub fn real_servers<'a>(&'a self, pool: &'a Pool) -> &'a [RealServer] {
        match &pool.source {
            PoolSource::Listed(listed) => listed,
            PoolSource::Discovery(_) => {
                self.discovered(&pool.name).map_or(&[], |found| &found.real_servers)
            }
        }
    }

    /// Whether an agent ran at that address, has left the fleet, and pools have named the address ever since.
    #[must_use]
    pub fn has_left(&self, address: IpAddr) -> bool {
        self.left.0.contains(&address)
    }

    fn replace(&mut self, apply: Apply) -> Result<Outcome, Rejection> {
        let actual = self.revision();
        if apply.document.fleet.name != self.fleet {
            let given = apply.document.fleet.name;
            return Err(Rejection::OtherFleet { actual: self.fleet.clone(), given });
        }
        // Before the revision is looked at: whoever repeats a call whose answer was lost gets what the first one would have said.
        if actual > 0 && apply.document == **self.document() {
            return Ok(Outcome::Unchanged { revision: actual });
        }
        if let Some(expected) = apply.expected_revision.filter(|&expected| expected != actual) {
            return Err(self.stale(expected));
        }

        let revision = actual + 1;
        let document = Arc::new(apply.document);
        let summary = RevisionSummary {
            revision,
            author: apply.author,
            from: String::new(),
            unix_ms: apply.unix_ms,
            message: apply.message,
            changes: changes(self.document(), &document),
        };
        self.step = Step::between(self.document(), &document);
        let members = self.before(&document.pools);
        let before = Arc::clone(self.document());
        self.history.push(summary, document);
        self.forget_sources(&before);
        self.keep_lists(&before);
        self.forget_health();
        self.hold_newcomers(members);
        self.forget_left();
        let services = &self.history.document().services;
        let is_there = |name: &str| services.iter().any(|service| service.name == name);
        self.said.drains.forget_services(is_there);
        Ok(Outcome::Applied { revision })
    }

    /// As [`Self::replace`], with a document that is made from the one in force.
    fn amend(&mut self, amend: Amend) -> Result<Outcome, Rejection> {
        self.raise(Feature::Deltas.level());
        let Amend { base, amendment, author, message, unix_ms } = amend;
        let document = (base == self.revision()).then(|| amendment.on(self.document())).flatten();
        let document = document.ok_or_else(|| self.stale(base))?;
        self.replace(Apply { document, expected_revision: Some(base), author, message, unix_ms })
    }

    /// Raises the cluster version. Level 3 has no entry for that: its first delta, audit record or event does it.
    fn raise(&mut self, level: u32) {
        self.version = self.version.max(level);
    }

    /// Refuses a change that was made against another revision than the one in force.
    fn stale(&self, expected: u64) -> Rejection {
        let since = self.history.summaries().filter(|summary| summary.revision > expected);
        Rejection::Stale { expected, actual: self.revision(), since: since.cloned().collect() }
    }

    fn note_readiness(&mut self, readiness: Readiness) -> Outcome {
        // A node that was removed meanwhile has nothing to say.
        if let Some(member) = self.members.get(&readiness.node) {
            let fault = readiness.fault.clone();
            let before = self.readiness.insert(readiness);
            let failed = before.is_some_and(|before| before.fault.is_some());
            if fault.is_some() != failed {
                let kind = if failed { Kind::RealServerUp } else { Kind::RealServerDown };
                let (node, reason) = (member.name.clone(), fault.unwrap_or_default());
                self.events.note(Event { node, reason, ..Event::new(kind) });
            }
        }
        Outcome::Noted
    }

    fn note_health(&mut self, changes: Vec<HealthChange>) -> Outcome {
        for HealthChange { pool, real_server, fault } in changes {
            // A probe's verdict may be committed after the document that ends the probing.
            let fault = fault.filter(|_| self.probes(&pool, real_server));
            let key = (pool, real_server);
            let rested = self.rests_at(&key);
            let known = match &fault {
                Some(fault) => self.health.insert(key.clone(), fault.clone()),
                None => self.health.remove(&key),
            };
            if let Some(rested) = rested {
                self.shares.follow(key.clone(), rested, self.rests_at(&key));
            }
            // One that was never probed was not down before.
            let failed = known.is_some_and(|known| known != Unhealthy::Unprobed);
            if failed != fault.is_some() {
                let kind = if failed { Kind::RealServerUp } else { Kind::RealServerDown };
                let (pool, real_server) = (key.0, key.1.to_string());
                let reason = fault.map(|fault| fault.to_string()).unwrap_or_default();
                self.events.note(Event { pool, real_server, reason, ..Event::new(kind) });
            }
        }
        Outcome::Noted
    }

    /// Why a real server is down, by its health check or by its discovery source.
    #[must_use]
    pub fn fault(&self, pool: &str, real_server: SocketAddr) -> Option<&Unhealthy> {
        self.health_fault(pool, real_server)
            .or_else(|| discovery_reported_health::fault(self.discovered(pool)?, real_server))
    }

    /// Takes a source's answer. A real server that changes its health gets its event and its slow start.
    fn follow_reports(&mut self, next: Discovered) {
        let pool = next.pool.clone();
        let mut changed = self
            .discovered(&pool)
            .map(|last| discovery_reported_health::changed(last, &next))
            .unwrap_or_default();
        changed.retain(|at| self.health_fault(&pool, *at).is_none());
        let rested: Vec<_> = changed.iter().map(|at| self.rests_at(&(pool.clone(), *at))).collect();
        self.discovered.insert(pool.clone(), next);
        for (at, rested) in changed.into_iter().zip(rested) {
            let key = (pool.clone(), at);
            if let Some(rested) = rested {
                let rests = self.rests_at(&key);
                self.shares.follow(key, rested, rests);
            }
            let reason = self.fault(&pool, at).map(ToString::to_string);
            let kind = if reason.is_some() { Kind::RealServerDown } else { Kind::RealServerUp };
            let (pool, real_server, reason) =
                (pool.clone(), at.to_string(), reason.unwrap_or_default());
            self.events.note(Event { pool, real_server, reason, ..Event::new(kind) });
        }
    }

    fn note_discovered(&mut self, discovered: Discovered) -> Outcome {
        if self.document().pool(&discovered.pool).is_some_and(|pool| source(pool).is_some()) {
            self.follow_reports(discovered);
            self.forget_health();
            self.forget_left();
        }
        Outcome::Noted
    }

    /// Drops what sources said of pools that no longer have one. Where a pool asks another question than before, the old answer stands,
    /// marked as such, until there is a new one: a typing error in a source's name does not empty a pool that serves.
    fn forget_sources(&mut self, before: &Document) {
        let document = Arc::clone(self.document());
        self.discovered.retain(|name, discovered| {
            let Some(asked) = document.pool(name).and_then(source) else { return false };
            let same =
                before.pool(name).and_then(source).is_some_and(|old| old.asks_the_same_as(asked));
            if !same && !discovered.real_servers.is_empty() {
                let why = "the discovery source has changed and has not responded yet";
                discovered.status = SourceStatus::Stale(why.to_owned());
            }
            same || !discovered.real_servers.is_empty()
        });
    }

    /// A pool that gets a source in place of its list keeps the listed real servers until the source answers. Earlier versions empty the pool, and all
    /// members must do the same.
    fn keep_lists(&mut self, before: &Document) {
        if self.version < Feature::Level3Keys.level() {
            return;
        }
        let document = Arc::clone(self.document());
        for pool in document.pools.iter().filter(|pool| source(pool).is_some()) {
            if !self.discovered.contains_key(&pool.name)
                && let Some(PoolSource::Listed(listed)) =
                    before.pool(&pool.name).map(|old| &old.source)
                && !listed.is_empty()
            {
                // Entries and snapshots have no more of a real server that is found.
                let found = listed.iter().map(|it| RealServer::new(it.address, it.port, it.weight));
                let mut real_servers: Vec<RealServer> = found.collect();
                real_servers.sort_unstable_by_key(RealServer::socket_addr);
                let status = SourceStatus::Stale(
                    "the discovery source is new and has not responded yet".to_owned(),
                );
                let kept = Discovered {
                    pool: pool.name.clone(),
                    status,
                    real_servers,
                    unhealthy: BTreeSet::new(),
                };
                self.discovered.insert(pool.name.clone(), kept);
            }
        }
    }

    /// Drops real servers that left, and that no pool names any more or whose machines are back.
    fn forget_left(&mut self) {
        let document = Arc::clone(self.document());
        let pools = document.pools.iter().flat_map(|pool| match &pool.source {
            PoolSource::Listed(listed) => listed.as_slice(),
            PoolSource::Discovery(_) => {
                self.discovered.get(&pool.name).map_or(&[][..], |found| &found.real_servers)
            }
        });
        self.left.keep(pools.map(|real_server| real_server.address), self.members.values());
    }

    /// Drops verdicts about real servers that nobody probes any more.
    fn forget_health(&mut self) {
        let mut health = std::mem::take(&mut self.health);
        let down: BTreeSet<&str> = health.keys().map(|(pool, _)| pool.as_str()).collect();
        let probed: BTreeSet<(String, SocketAddr)> = self
            .document()
            .pools
            .iter()
            .filter(|pool| !pool.checks.is_empty() && down.contains(pool.name.as_str()))
            .flat_map(|pool| {
                let listed = self.real_servers(pool).iter().map(RealServer::socket_addr);
                listed.map(|real_server| (pool.name.clone(), real_server))
            })
            .collect();
        health.retain(|key, _| probed.contains(key));
        self.health = health;
        self.forget_shares();
        self.note_ratings(Vec::new());
    }

    /// Takes weights that checks give, and drops those of real servers that no check weighs any more.
    fn note_ratings(&mut self, news: Vec<Rating>) {
        let mut ratings = std::mem::take(&mut self.ratings);
        ratings.take(news, |name| {
            let pool = self.document().pool(name);
            let pool = pool.filter(|pool| pool.checks.iter().any(|check| check.dynamic));
            pool.map_or(&[][..], |pool| self.real_servers(pool))
        });
        self.ratings = ratings;
    }

    /// Drops slow starts in pools that have none any more, and of real servers that are not there.
    fn forget_shares(&mut self) {
        let mut shares = std::mem::take(&mut self.shares);
        shares.0.retain(|key, _| self.rests_at(key) == Some(false));
        self.shares = shares;
    }

    /// Where real servers are before a change, if any of these pools has new ones wait for their checks.
    fn before(&self, pools: &[Pool]) -> Option<Before> {
        pools.iter().any(waits).then(|| {
            let mut before = Before::default();
            for pool in &self.document().pools {
                for at in self.real_servers(pool).iter().map(RealServer::socket_addr) {
                    before.note(&pool.name, at, self.health_fault(&pool.name, at).is_none());
                }
            }
            before
        })
    }

    /// Holds new real servers for down where their pools say so.
    fn hold_newcomers(&mut self, before: Option<Before>) {
        let Some(before) = before else { return };
        let pools = self.document().pools.iter().filter(|pool| waits(pool));
        let all = pools.flat_map(|pool| {
            let listed = self.real_servers(pool).iter().map(RealServer::socket_addr);
            listed.map(|at| (pool.name.clone(), at))
        });
        let new: Vec<_> = all.filter(|key| before.is_new(key)).collect();
        self.health.extend(new.into_iter().map(|key| (key, Unhealthy::Unprobed)));
    }

    /// Takes what operators say of these places. Whoever gets new connections again starts slowly, if its pool wants that.
    fn say(
        &mut self,
        places: &[Place],
        what: impl FnOnce(&mut DrainsAndOverrides, &mut Events),
    ) -> Outcome {
        let slow = self.document().pools.iter().filter(|pool| pool.slow_start.is_some());
        let touched = slow.flat_map(|pool| {
            let there = self.real_servers(pool).iter();
            let there = there.filter(|real| places.iter().any(|place| place.has(real)));
            there.map(|real| ((pool.name.clone(), real.socket_addr()), self.rests(pool, real)))
        });
        let touched: Vec<_> = touched.collect();
        what(&mut self.said, &mut self.events);
        for (key, rested) in touched {
            let rests = self.rests_at(&key);
            self.shares.follow(key, rested, rests);
        }
        Outcome::Noted
    }

    /// As [`Self::rests`]; `None`: it is in no pool with a slow start.
    fn rests_at(&self, (pool, at): &(String, SocketAddr)) -> Option<bool> {
        let pool = self.document().pool(pool).filter(|pool| pool.slow_start.is_some())?;
        let real = self.real_servers(pool).iter().find(|real| real.socket_addr() == *at)?;
        Some(self.rests(pool, real))
    }

    /// Whether checks or operators keep new connections of all services away from a real server.
    fn rests(&self, pool: &Pool, real: &RealServer) -> bool {
        let services = self.document().services.iter().filter(|it| it.pool == pool.name);
        !self.is_up(pool, real) || self.said.rests(real, services.map(|it| it.name.as_str()))
    }

    /// The weight that a real server has by the document or its source, unless an operator has said another or has drained it.
    pub(crate) fn weight_of(&self, real_server: &RealServer, service: Option<&str>) -> u32 {
        self.said.weight(real_server, service)
    }

    /// Whether a real server is up as far as its check and operators say.
    fn is_up(&self, pool: &Pool, real_server: &RealServer) -> bool {
        let well = self.fault(&pool.name, real_server.socket_addr()).is_none();
        self.said.is_up(real_server, well)
    }

    /// The weight of a pool's real servers that must be up for the pool to serve; 1 if nothing stands in for it.
    #[must_use]
    pub fn needed(&self, pool: &Pool) -> u64 {
        self.short.needed(pool)
    }

    /// Which pools are short with what checks, drains and departures leave. What nodes say of their sides is another matter for each service.
    fn weighed(&self) -> Short {
        self.short.weighed(&self.document().pools, |pool| self.up(pool))
    }

    /// The weight that checks, operators and departures leave of a pool.
    fn up(&self, pool: &Pool) -> u64 {
        let is_up = |real: &&RealServer| !self.has_left(real.address) && self.is_up(pool, real);
        let weights = self.real_servers(pool).iter().filter(is_up);
        let rated = weights.map(|listed| self.ratings.on(&pool.name, listed));
        rated.map(|real_server| u64::from(self.weight_of(&real_server, None))).sum()
    }

    /// Whether the pool has a check and that real server.
    fn probes(&self, pool: &str, real_server: SocketAddr) -> bool {
        let Some(pool) = self.document().pool(pool).filter(|pool| !pool.checks.is_empty()) else {
            return false;
        };
        self.real_servers(pool).iter().any(|listed| listed.socket_addr() == real_server)
    }
}

/// The pool's source, if it has one.
const fn source(pool: &Pool) -> Option<&Discovery> {
    match &pool.source {
        PoolSource::Listed(_) => None,
        PoolSource::Discovery(discovery) => Some(discovery),
    }
}

// Names of earlier releases.
#[doc(hidden)]
pub use {crate::document::changes, AuditLog as Acts, IdempotencyCache as Answered};

#[cfg(test)]
mod tests;
