//! The replicated state machine.
//!
//! *In*: committed commands, in log order. *Out*: the same state on every node, and an outcome for the proposer.

mod active_alerts;
mod adaptive_policy;
mod apply;
mod audit_log;
mod change_confirmation;
mod derive_events;
mod discovery_reported_health;
mod discovery_results;
mod document_diff;
mod drains_and_overrides;
mod dynamic_weights;
mod ephemeral_nodes;
mod event_log;
mod historical_state;
mod history;
mod idempotency;
mod initial_health;
mod ip_forward;
mod journal_merge;
mod local_health_overlay;
mod local_journal;
mod members;
mod override_map;
mod pending_change;
mod pool_quorum_hysteresis;
mod port_changes;
mod queries;
mod readiness_reports;
mod removals;
mod removed_nodes;
mod replay_rules;
mod reported_addresses;
mod route_reports;
mod slow_start;
mod snapshot;
mod snapshot_contents;
mod snapshot_error;
mod suspects;
mod trials;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

pub use adaptive_policy::{AdaptivePolicy, StrictRollout};
pub(crate) use audit_log::AuditLog;

use derive_events::server_event;
pub(crate) use document_diff::DocumentDiff;
use drains_and_overrides::DrainsAndOverrides;
use dynamic_weights::DynamicWeights;
pub use ephemeral_nodes::ExpelledNodes;
use event_log::AffectedPools;
pub use event_log::{Events, MAX_EVENTS, NotificationProgress, ReportedState};
pub use historical_state::{HistoricalState, PastNode, PastServer, ServerCondition};
pub use history::{EarlierRevision, History, MAX_REVISIONS, Revision};
pub use idempotency::CachedOutcome;
pub(crate) use idempotency::IdempotencyCache;
pub use journal_merge::{ChangeTarget, LastChange, RecentChanges};
pub use local_journal::{Journal, Pending, is_drain_or_override};
pub use pending_change::PendingChange;
use pool_quorum_hysteresis::PoolsBelowQuorum;
pub use readiness_reports::ReadinessReports;
use removals::DrainingPools;
pub use removals::Removal;
use removed_nodes::RemovedAddresses;
pub use replay_rules::{FIRST_VERSION, IMPLIED_VERSION, Rules};
pub use route_reports::{RecordedRoute, Routes};
use slow_start::SlowStarts;
pub use snapshot_contents::Parts;
pub use snapshot_error::Inconsistent;

use crate::command::{
    Amend, Apply, Candidate, Discovered, DynamicWeight, HealthChange, Outcome, Place, Readiness,
    Rejection, RemovalDrain, RevisionSummary,
};
use crate::document::stored_changes;
use crate::events::{Event, Kind};
use crate::fleet_id::FleetId;
use crate::health::{LocalFailures, Unhealthy};
use crate::model::{Document, Member, NodeId, Pool, PoolSource, RealServer};
use crate::pki::ca_rotation::Authorities;
use crate::pki::join_tokens::JoinTokens;
use crate::pki::lease_keys::LeaseKeys;
use crate::pki::operators::Operators;
use crate::version::LEVEL;

/// Maximum number of removed members that the state keeps.
pub const MAX_FORMER_MEMBERS: usize = 16;

/// The fleet's replicated state.
///
/// Large fields are behind an `Arc`, so cloning is cheap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    applied_index: u64,
    fleet_name: String,
    fleet_id: Option<FleetId>,
    /// The current document and earlier revisions.
    history: History,
    cluster_version: u32,
    /// Whether the fleet had NAT when it reached cluster version 11: see [`Self::ip_forward`].
    inherits_full_forwarding: bool,
    adaptive_policy: AdaptivePolicy,
    members: Arc<BTreeMap<NodeId, Member>>,
    /// Recently removed members, oldest first.
    former_members: VecDeque<Member>,
    next_node_id: u64,
    /// The ephemeral nodes that an admin has removed.
    expelled_nodes: Arc<ExpelledNodes>,
    /// The further addresses that current members have reported. No set is empty.
    reported_addresses: Arc<BTreeMap<NodeId, BTreeSet<IpAddr>>>,
    /// The directors that an admin has declared down, until they vote again.
    down_directors: BTreeSet<NodeId>,
    /// Latest readiness report of each current member.
    readiness: ReadinessReports,
    /// Health check failures by pool and real server. Only for current real servers of pools with a health check.
    health_faults: BTreeMap<(String, SocketAddr), Unhealthy>,
    /// Why each suspect real server is suspect. Never has a key of `health_faults`.
    suspects: BTreeMap<(String, SocketAddr), String>,
    /// Slow start progress of real servers that are up.
    slow_starts: SlowStarts,
    /// Weights reported by `dynamic` health checks.
    dynamic_weights: DynamicWeights,
    /// Latest discovery result of each pool that has a discovery source.
    discovered: BTreeMap<String, Discovered>,
    /// The real servers that drain after their removal from a list.
    draining_pools: DrainingPools,
    /// Addresses of removed nodes that are still listed in a pool.
    removed_addresses: RemovedAddresses,
    drains_and_overrides: DrainsAndOverrides,
    recent_changes: Arc<RecentChanges>,
    /// Pools with hysteresis that were below their quorum after the last entry.
    pools_below_quorum: PoolsBelowQuorum,
    /// Join tokens, and the key that identifies each member.
    join_tokens: JoinTokens,
    /// The CAs that sign certificates.
    authorities: Authorities,
    /// HMAC keys for lease datagrams.
    lease_keys: LeaseKeys,
    /// Operator certificates. Empty unless the fleet uses the built-in CA.
    operators: Operators,
    audit_log: AuditLog,
    idempotency_cache: IdempotencyCache,
    events: Events,
    /// Set while the current revision awaits confirmation.
    pending_change: Option<PendingChange>,
    /// Route reports and director drains for routed VIP groups.
    routes: Routes,
    /// Real servers that were down when this director lost contact with the Raft log. `None` in the replicated state.
    down_when_detached: Option<Arc<BTreeSet<(String, SocketAddr)>>>,
    /// Failures of this director's own health checks. Set only in the local copy that it programs its kernel from.
    local_failures: Arc<LocalFailures>,
    /// The pools and services changed by the current revision; absent after a restore from a snapshot.
    document_diff: DocumentDiff,
}

impl Default for State {
    /// Returns a state without a fleet name, members or document. The first admitted node gets ID 1.
    fn default() -> Self {
        Self {
            applied_index: 0,
            fleet_name: String::new(),
            fleet_id: None,
            recent_changes: Arc::default(),
            history: History::default(),
            cluster_version: FIRST_VERSION,
            inherits_full_forwarding: false,
            adaptive_policy: AdaptivePolicy::default(),
            members: Arc::default(),
            former_members: VecDeque::new(),
            next_node_id: 1,
            expelled_nodes: Arc::default(),
            reported_addresses: Arc::default(),
            down_directors: BTreeSet::new(),
            readiness: ReadinessReports::default(),
            health_faults: BTreeMap::new(),
            suspects: BTreeMap::new(),
            slow_starts: SlowStarts::default(),
            dynamic_weights: DynamicWeights::default(),
            discovered: BTreeMap::new(),
            draining_pools: DrainingPools::default(),
            removed_addresses: RemovedAddresses::default(),
            drains_and_overrides: DrainsAndOverrides::default(),
            pools_below_quorum: PoolsBelowQuorum::default(),
            join_tokens: JoinTokens::default(),
            authorities: Authorities::default(),
            lease_keys: LeaseKeys::default(),
            operators: Operators::default(),
            audit_log: AuditLog::default(),
            idempotency_cache: IdempotencyCache::default(),
            events: Events::default(),
            pending_change: None,
            routes: Routes::default(),
            down_when_detached: None,
            local_failures: Arc::default(),
            document_diff: DocumentDiff::default(),
        }
    }
}

impl State {
    /// Creates the initial state of a fleet at the newest cluster version. The first node gets ID 1. No entry is
    /// applied yet.
    #[must_use]
    pub fn init(fleet: impl Into<String>, first_node: Candidate) -> Self {
        let mut state =
            Self { fleet_name: fleet.into(), cluster_version: LEVEL, ..Self::default() };
        state.admit_member(first_node, false);
        state
    }

    /// Sets the initial join tokens and the first node's key, for a fleet that uses the built-in CA.
    #[must_use]
    pub fn with_join_tokens(self, join_tokens: JoinTokens) -> Self {
        Self { join_tokens, ..self }
    }

    #[must_use]
    pub fn with_fleet_id(self, fleet_id: Option<FleetId>) -> Self {
        Self { fleet_id, ..self }
    }

    /// Returns the fleet ID. `None` until a leader has assigned one, if the fleet was created without.
    #[must_use]
    pub const fn fleet_id(&self) -> Option<FleetId> {
        self.fleet_id
    }

    /// Advances the applied index past a Raft-internal entry, which has no command.
    ///
    /// # Panics
    ///
    /// If `index` is not greater than the last applied index.
    pub fn skip(&mut self, index: u64) {
        assert!(
            index > self.applied_index,
            "entry {index} came after entry {}",
            self.applied_index
        );
        self.applied_index = index;
    }

    /// Index of the last applied entry; 0 before the first.
    #[must_use]
    pub const fn applied(&self) -> u64 {
        self.applied_index
    }

    /// Returns the name that the fleet was initialized with.
    #[must_use]
    pub fn fleet(&self) -> &str {
        &self.fleet_name
    }

    /// Returns the current revision number, or 0 before the first document.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.history.summaries().next_back().map_or(0, |last| last.revision)
    }

    /// Returns the active document: the current one without its groups on trial and their services. It is empty before
    /// the first revision.
    ///
    /// Whatever claims, programs a kernel or publishes reads this document, and so cannot act on a group on trial. To
    /// show, change or store the document, use [`Self::declared_document`].
    #[must_use]
    pub const fn document(&self) -> &Arc<Document> {
        self.history.active_document()
    }

    /// Returns the last [`MAX_REVISIONS`] revisions.
    #[must_use]
    pub const fn history(&self) -> &History {
        &self.history
    }

    /// Returns all members in ascending order of ID.
    pub fn members(&self) -> impl DoubleEndedIterator<Item = &Member> + ExactSizeIterator + Clone {
        self.members.values()
    }

    /// Whether both states have the same current and former members. Takes constant time for copies of one state.
    #[must_use]
    pub fn has_same_members(&self, other: &Self) -> bool {
        self.members == other.members && self.former_members == other.former_members
    }

    #[must_use]
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.members.get(&id)
    }

    #[must_use]
    pub fn member_by_name(&self, name: &str) -> Option<&Member> {
        self.members().find(|member| member.name == name)
    }

    /// Returns the ID of the most recently removed member.
    #[must_use]
    pub fn last_to_leave(&self) -> Option<NodeId> {
        self.former_members.back().map(|member| member.id)
    }

    /// Returns why a real server fails the leader's health checks, or `None` if it is healthy or unknown.
    #[must_use]
    pub fn health_fault(&self, pool: &str, real_server: SocketAddr) -> Option<&Unhealthy> {
        self.health_faults.get(&(pool.to_owned(), real_server))
    }

    /// Returns a pool's latest discovery result, or `None` if the pool has no discovery source or no result yet.
    #[must_use]
    pub fn discovered(&self, pool: &str) -> Option<&Discovered> {
        self.discovered.get(pool)
    }

    /// Returns a pool's listed or discovered real servers, regardless of their health, and the removed ones that drain.
    #[must_use]
    pub fn real_servers<'a>(&'a self, pool: &'a Pool) -> &'a [RealServer] {
        match &pool.source {
            PoolSource::Listed(listed) => self.with_draining_servers(&pool.name, listed),
            PoolSource::Discovery(_) => {
                self.discovered(&pool.name).map_or(&[], |discovered| &discovered.real_servers)
            }
        }
    }

    /// Whether the address belongs to a removed node and has stayed in a pool since. Such an address gets no traffic.
    #[must_use]
    pub(crate) fn has_left(&self, address: IpAddr) -> bool {
        self.removed_addresses.0.contains(&address)
    }

    fn replace_document(
        &mut self,
        apply: Apply,
        drain: RemovalDrain,
    ) -> Result<Outcome, Rejection> {
        let actual = self.revision();
        if apply.document.fleet.name != self.fleet_name {
            let given = apply.document.fleet.name;
            return Err(Rejection::OtherFleet { actual: self.fleet_name.clone(), given });
        }
        // Checked before the expected revision, so that a retry after a lost response succeeds instead of being stale.
        if actual > 0 && apply.document == **self.declared_document() {
            return Ok(Outcome::Unchanged { revision: actual });
        }
        if let Some(expected) = apply.expected_revision.filter(|&expected| expected != actual) {
            return Err(self.stale_rejection(expected));
        }

        let revision = actual + 1;
        let document = Arc::new(apply.document);
        let summary = RevisionSummary {
            revision,
            author: apply.author,
            from: String::new(),
            unix_ms: apply.unix_ms,
            message: apply.message,
            changes: stored_changes(self.declared_document(), &document),
        };
        let unprobed =
            self.find_unprobed(document.pools.iter().map(|it| (it, self.real_servers(it))));
        let before = Arc::clone(self.document());
        let removals =
            self.removals_after(document.without_trials().as_ref().unwrap_or(&document), drain);
        self.history.push(summary, document);
        self.document_diff = DocumentDiff::between(&before, self.document());
        self.prune_discovery_results(&before);
        self.seed_discovery_from_static_servers(&before);
        self.set_removals(removals);
        self.follow_port_changes(&before);
        self.prune_health();
        self.mark_unprobed(unprobed);
        self.prune_removed_addresses();
        let services = &self.history.document().services;
        let service_exists = |name: &str| services.iter().any(|service| service.name == name);
        self.drains_and_overrides.drains.retain_services(service_exists);
        Ok(Outcome::Applied { revision })
    }

    /// Applies a delta to the current document and stores the result with [`Self::replace_document`].
    fn apply_document_delta(&mut self, amend: Amend) -> Result<Outcome, Rejection> {
        self.raise_cluster_version(IMPLIED_VERSION);
        let Amend { base, amendment, cleared, drain, author, message, unix_ms } = amend;
        let document = (base == self.revision())
            .then(|| amendment.apply_to(self.declared_document()))
            .flatten();
        let document = document.ok_or_else(|| self.stale_rejection(base))?;
        let apply = Apply { document, expected_revision: Some(base), author, message, unix_ms };
        let outcome = self.replace_document(apply, drain)?;
        if !cleared.is_empty() {
            self.update_drains_and_overrides(&cleared, |drains_and_overrides, events| {
                drains_and_overrides.remove_exactly(&cleared, events);
            });
        }
        Ok(outcome)
    }

    fn raise_cluster_version(&mut self, level: u32) {
        self.cluster_version = self.cluster_version.max(level);
    }

    /// Returns the rejection for a change that is not based on the current revision.
    fn stale_rejection(&self, expected: u64) -> Rejection {
        let since = self.history.summaries().filter(|summary| summary.revision > expected);
        Rejection::Stale { expected, actual: self.revision(), since: since.cloned().collect() }
    }

    fn record_readiness(&mut self, readiness: Readiness) {
        // Ignore reports from a node that has since been removed.
        if let Some(member) = self.members.get(&readiness.node) {
            let fault = readiness.fault.clone();
            let previous = self.readiness.insert(readiness);
            let was_failing = previous.is_some_and(|previous| previous.fault.is_some());
            if fault.is_some() != was_failing {
                let kind = if was_failing { Kind::RealServerUp } else { Kind::RealServerDown };
                let (node, reason) = (member.name.clone(), fault.unwrap_or_default());
                self.events.emit(Event { node, reason, ..Event::new(kind) });
            }
        }
    }

    fn record_health(&mut self, changes: Vec<HealthChange>) {
        for HealthChange { pool, real_server, fault } in changes {
            // A health result may be committed after the document that removes the health check.
            let fault = fault.filter(|_| self.is_health_checked(&pool, real_server));
            let key = (pool, real_server);
            let was_inactive = self.is_inactive_in_slow_start_pool(&key);
            let previous = match &fault {
                Some(fault) => {
                    self.suspects.remove(&key);
                    self.health_faults.insert(key.clone(), fault.clone())
                }
                None => self.health_faults.remove(&key),
            };
            if let Some(was_inactive) = was_inactive {
                self.update_slow_start(key.clone(), was_inactive);
            }
            // A real server that was never probed does not count as previously failing.
            let was_failing = previous.is_some_and(|previous| previous != Unhealthy::Unprobed);
            let is_removed =
                self.rules().ignores_removed_servers && self.removal(&key.0, key.1).is_some();
            if was_failing != fault.is_some() && !is_removed {
                let kind = if was_failing { Kind::RealServerUp } else { Kind::RealServerDown };
                self.events.emit(server_event(kind, key, fault.map(|fault| fault.to_string())));
            }
        }
    }

    /// Returns why a real server is down, according to its health check or its discovery source.
    #[must_use]
    pub fn fault(&self, pool: &str, real_server: SocketAddr) -> Option<&Unhealthy> {
        self.health_fault(pool, real_server).or_else(|| {
            discovery_reported_health::reported_fault(self.discovered(pool)?, real_server)
        })
    }

    /// Forgets removed nodes' addresses that are no longer in any pool or that belong to a member again.
    fn prune_removed_addresses(&mut self) {
        let mut removed = std::mem::take(&mut self.removed_addresses);
        let pools = self.document().pools.iter().flat_map(|pool| self.real_servers(pool));
        let registered = self.members.values().flat_map(|member| &member.addresses);
        let of_members = registered.chain(self.reported_addresses.values().flatten());
        removed.prune(pools.map(|real_server| real_server.address), of_members);
        self.removed_addresses = removed;
    }

    /// Drops health results, suspects, slow starts and dynamic weights that no longer apply to any real server.
    fn prune_health(&mut self) {
        let mut health = std::mem::take(&mut self.health_faults);
        let pools_with_faults: BTreeSet<&str> =
            health.keys().map(|(pool, _)| pool.as_str()).collect();
        let mut probed = BTreeSet::new();
        for pool in &self.document().pools {
            if !pool.checks.is_empty() && pools_with_faults.contains(pool.name.as_str()) {
                let listed = self.real_servers(pool).iter().map(RealServer::socket_addr);
                probed.extend(listed.map(|real_server| (pool.name.clone(), real_server)));
            }
        }
        health.retain(|key, _| probed.contains(key));
        self.health_faults = health;
        self.prune_suspects();
        self.prune_slow_starts(&AffectedPools::All);
        self.prune_dynamic_weights(self.dynamic_weights.pools());
    }

    /// Stores new dynamic weights, except those of real servers that have no `dynamic` check.
    fn record_dynamic_weights(&mut self, updates: Vec<DynamicWeight>) {
        let pools = updates.iter().map(|it| it.pool.clone()).collect();
        self.dynamic_weights.update(updates);
        self.prune_dynamic_weights(pools);
    }

    /// Drops the weights of the real servers in `pools` that no longer have a `dynamic` check.
    fn prune_dynamic_weights(&mut self, pools: BTreeSet<String>) {
        let mut weights = std::mem::take(&mut self.dynamic_weights);
        for name in pools {
            let pool = self.document().pool(&name);
            let pool = pool.filter(|pool| pool.checks.iter().any(|check| check.dynamic));
            weights.retain_servers(&name, pool.map_or(&[][..], |pool| self.real_servers(pool)));
        }
        self.dynamic_weights = weights;
    }

    /// Begins a server's slow start if it has become active, and cancels it if the server is inactive.
    fn update_slow_start(&mut self, key: (String, SocketAddr), was_inactive: bool) {
        let is_inactive = self.is_inactive_in_slow_start_pool(&key);
        self.slow_starts.begin_or_cancel(key, was_inactive, is_inactive);
    }

    /// Ends the slow start of real servers that are removed or inactive, or whose pool no longer has a slow start.
    fn prune_slow_starts(&mut self, affected: &AffectedPools) {
        let mut slow_starts = std::mem::take(&mut self.slow_starts);
        slow_starts.0.retain(|key, _| {
            !affected.contains(&key.0) || self.is_inactive_in_slow_start_pool(key) == Some(false)
        });
        self.slow_starts = slow_starts;
    }

    /// Runs `update`, and begins the slow start of the real servers in `places` that it makes active again.
    fn update_drains_and_overrides(
        &mut self,
        places: &[Place],
        update: impl FnOnce(&mut DrainsAndOverrides, &mut Events),
    ) {
        let mut affected = Vec::new();
        for pool in self.document().pools.iter().filter(|pool| pool.slow_start.is_some()) {
            for real_server in self.real_servers(pool) {
                if places.iter().any(|place| place.has_in(&pool.name, real_server)) {
                    let key = (pool.name.clone(), real_server.socket_addr());
                    affected.push((key, self.is_inactive(pool, real_server)));
                }
            }
        }
        update(&mut self.drains_and_overrides, &mut self.events);
        for (key, was_inactive) in affected {
            self.update_slow_start(key, was_inactive);
        }
    }

    /// Whether the real server gets no new connections. `None` if it is not in a pool with a slow start.
    fn is_inactive_in_slow_start_pool(
        &self,
        (pool, address): &(String, SocketAddr),
    ) -> Option<bool> {
        let pool = self.document().pool(pool).filter(|pool| pool.slow_start.is_some())?;
        let real_server = self.real_servers(pool).iter().find(|it| it.socket_addr() == *address)?;
        Some(self.is_inactive(pool, real_server))
    }

    /// Whether a real server gets no new connections in any service, because it is down or has weight 0.
    fn is_inactive(&self, pool: &Pool, real_server: &RealServer) -> bool {
        let services = self.document().services.iter().filter(|it| it.pool == pool.name);
        let names = services.map(|it| it.name.as_str());
        !self.is_up(pool, real_server)
            || self.drains_and_overrides.has_zero_weight(&pool.name, real_server, names)
    }

    /// Returns a real server's weight after drains and overrides.
    pub(crate) fn weight_after_overrides(
        &self,
        pool: &str,
        real_server: &RealServer,
        service: Option<&str>,
    ) -> u32 {
        self.drains_and_overrides.weight(pool, real_server, service)
    }

    /// Whether a real server is up, considering its health and any override.
    fn is_up(&self, pool: &Pool, real_server: &RealServer) -> bool {
        let is_healthy = self.fault(&pool.name, real_server.socket_addr()).is_none();
        self.drains_and_overrides.is_up(&pool.name, real_server, is_healthy)
    }

    /// Returns the total weight that must be up for a pool to meet its quorum, or 1 if it has no sorry settings.
    #[must_use]
    pub(crate) fn required_weight(&self, pool: &Pool) -> u64 {
        self.pools_below_quorum.required_weight(pool)
    }

    /// Recomputes which of the `affected` pools are below their quorum. Ignores readiness reports, because those apply
    /// per service.
    fn update_pool_quorums(&mut self, affected: &AffectedPools) {
        let mut below_quorum = std::mem::take(&mut self.pools_below_quorum);
        below_quorum.update(self.document(), affected, |pool| self.available_weight(pool));
        self.pools_below_quorum = below_quorum;
    }

    /// Returns the total weight that a pool can use, after health checks, drains, overrides and node removals.
    fn available_weight(&self, pool: &Pool) -> u64 {
        let is_listed = |real: &&RealServer| self.removal(&pool.name, real.socket_addr()).is_none();
        let is_usable =
            |real: &&RealServer| self.is_up(pool, real) || self.is_in_reserve(pool, real);
        self.total_weight(pool, self.real_servers(pool).iter().filter(is_usable).filter(is_listed))
    }

    /// Returns the total weight of these real servers of `pool`, after drains, overrides and node removals.
    fn total_weight<'a>(&self, pool: &Pool, servers: impl Iterator<Item = &'a RealServer>) -> u64 {
        servers
            .filter(|server| !self.has_left(server.address))
            .map(|listed| self.dynamic_weights.with_dynamic_weight(&pool.name, listed))
            .map(|server| u64::from(self.weight_after_overrides(&pool.name, &server, None)))
            .sum()
    }

    /// Whether the pool has a health check and contains the real server.
    fn is_health_checked(&self, pool: &str, real_server: SocketAddr) -> bool {
        let Some(pool) = self.document().pool(pool).filter(|pool| !pool.checks.is_empty()) else {
            return false;
        };
        self.real_servers(pool).iter().any(|listed| listed.socket_addr() == real_server)
    }
}

#[cfg(test)]
mod tests;
