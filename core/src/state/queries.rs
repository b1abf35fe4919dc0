//! Read-only accessors of the state.

use std::net::SocketAddr;

use super::State;
use super::audit_log::AuditLog;
use super::document_diff::DocumentDiff;
use super::dynamic_weights::DynamicWeights;
use super::event_log::Events;
use super::history::Revision;
use super::idempotency::IdempotencyCache;
use super::pending_change::PendingChange;
use crate::command::{Discovered, Drain, Override, Place, Readiness, SlowStartStep};
use crate::events::Fact;
use crate::health::Unhealthy;
use crate::model::{Member, NodeId, RealServer};
use crate::pki::ca_rotation::Authorities;
use crate::pki::join_tokens::JoinTokens;
use crate::pki::lease_keys::LeaseKeys;
use crate::pki::operators::Operators;
use crate::version::Feature;

impl State {
    /// Returns the directors' route reports for routed VIP groups, and the director drains.
    #[must_use]
    pub const fn routes(&self) -> &super::Routes {
        &self.routes
    }

    /// Returns a revision if it is still in the history.
    #[must_use]
    pub fn get_revision(&self, revision: u64) -> Option<Revision> {
        self.history.revisions().find(|stored| stored.summary.revision == revision)
    }

    /// Returns the cluster version: the highest feature level that log entries may use. All members support it, and so
    /// must any node that joins.
    #[must_use]
    pub const fn cluster_version(&self) -> u32 {
        self.cluster_version
    }

    /// Whether the cluster version covers the feature.
    #[must_use]
    pub const fn allows(&self, feature: Feature) -> bool {
        self.cluster_version() >= feature.level()
    }

    /// Returns the ID for the next admitted node, which is greater than every ID assigned so far.
    #[must_use]
    pub const fn next_id(&self) -> NodeId {
        NodeId(self.next_node_id)
    }

    /// Returns the last [`MAX_FORMER_MEMBERS`](super::MAX_FORMER_MEMBERS) removed members, oldest first. Such a node
    /// still votes until it is removed from the Raft configuration, so it must stay reachable: with two voters, that
    /// configuration change needs both.
    pub fn former_members(&self) -> impl ExactSizeIterator<Item = &Member> {
        self.former_members.iter()
    }

    /// Returns the join tokens and the members' keys. Empty unless the fleet uses the built-in CA.
    #[must_use]
    pub const fn join_tokens(&self) -> &JoinTokens {
        &self.join_tokens
    }

    /// Returns the CAs that sign certificates. Empty until the first CA rotation.
    #[must_use]
    pub const fn authorities(&self) -> &Authorities {
        &self.authorities
    }

    /// Returns the HMAC keys for lease datagrams. Empty until the first key rotation.
    #[must_use]
    pub const fn lease_keys(&self) -> &LeaseKeys {
        &self.lease_keys
    }

    /// Returns the operator certificates that the fleet has issued and accepts.
    #[must_use]
    pub const fn operators(&self) -> &Operators {
        &self.operators
    }

    /// Returns recent operator actions other than document changes.
    #[must_use]
    pub const fn audit_log(&self) -> &AuditLog {
        &self.audit_log
    }

    #[must_use]
    pub const fn idempotency_cache(&self) -> &IdempotencyCache {
        &self.idempotency_cache
    }

    /// Returns the rollback state if the current revision awaits confirmation.
    #[must_use]
    pub const fn pending_change(&self) -> Option<&PendingChange> {
        self.pending_change.as_ref()
    }

    #[must_use]
    pub const fn events(&self) -> &Events {
        &self.events
    }

    /// Whether an observation by the leader would emit an event or change the reported state.
    #[must_use]
    pub fn is_news(&self, fact: &Fact) -> bool {
        self.events.is_new_fact(fact, &self.members, self.document())
    }

    /// Turns the recovery of a component that the fleet no longer has into its removal.
    #[must_use]
    pub fn distinguish_removal(&self, fact: Fact) -> Fact {
        let nodes = self.members().map(|it| it.name.as_str());
        if let Fact::Works(component) = &fact
            && self.allows(Feature::REMOVAL_EVENTS)
            && !component.exists(self.declared_document(), nodes)
        {
            return Fact::Removed(component.clone());
        }
        fact
    }

    /// Returns a node's latest readiness report, if any.
    #[must_use]
    pub fn readiness(&self, id: NodeId) -> Option<&Readiness> {
        self.readiness.get(id)
    }

    #[must_use]
    pub const fn all_readiness(&self) -> &super::ReadinessReports {
        &self.readiness
    }

    /// Returns the tenths of its weight that a real server has during slow start, or `None` if it has its full weight.
    #[must_use]
    pub fn slow_start_tenths(&self, pool: &str, real_server: SocketAddr) -> Option<u8> {
        self.slow_starts.get(pool, real_server)
    }

    /// Returns the progress of all real servers in slow start.
    pub fn slow_starts(&self) -> impl Iterator<Item = SlowStartStep> {
        self.slow_starts.iter()
    }

    pub(crate) const fn dynamic_weights(&self) -> &DynamicWeights {
        &self.dynamic_weights
    }

    /// Returns the diff from the previous document to the current one.
    pub(crate) const fn document_diff(&self) -> &DocumentDiff {
        &self.document_diff
    }

    /// Returns the latest discovery result of each pool.
    pub(crate) fn discovery_results(&self) -> impl Iterator<Item = (&str, &Discovered)> {
        self.discovered.iter().map(|(pool, discovered)| (pool.as_str(), discovered))
    }

    /// Returns the pool, address and fault of each real server that fails its health checks.
    pub fn health_faults(&self) -> impl Iterator<Item = (&str, SocketAddr, &Unhealthy)> {
        self.health_faults.iter().map(|((pool, address), fault)| (pool.as_str(), *address, fault))
    }

    /// Returns the drain that applies to a real server, with the target that an undrain must name. If `service` is
    /// `None`, per-service drains are ignored.
    #[must_use]
    pub fn drained(
        &self,
        pool: &str,
        real_server: &RealServer,
        service: Option<&str>,
    ) -> Option<(&Place, &Drain)> {
        // A narrower drain does not undo a closed one.
        self.drains_of(pool, real_server, service).max_by_key(|(_, drain)| drain.closed)
    }

    /// Returns every author's drains that apply to a real server of `pool`, the most specific one last.
    pub(crate) fn drains_of(
        &self,
        pool: &str,
        real_server: &RealServer,
        service: Option<&str>,
    ) -> impl Iterator<Item = (&Place, &Drain)> {
        let matching = self.drains_and_overrides.drains.matching(pool, real_server, service);
        matching.flat_map(|(place, drains)| drains.iter().map(move |drain| (place, drain)))
    }

    /// Returns all active drains, ordered by address.
    pub fn drains(&self) -> impl Iterator<Item = (&Place, &Drain)> {
        self.drains_and_overrides.drains.iter()
    }

    /// Returns the override that applies to a real server.
    #[must_use]
    pub fn overridden(&self, pool: &str, real_server: &RealServer) -> Option<&Override> {
        self.drains_and_overrides.overrides.lookup(pool, real_server, None).map(|(_, entry)| entry)
    }

    /// Returns the target of the override that applies to a real server. Removing the override must name this target.
    #[must_use]
    pub fn overridden_at(&self, pool: &str, real_server: &RealServer) -> Option<&Place> {
        self.drains_and_overrides.overrides.lookup(pool, real_server, None).map(|(place, _)| place)
    }

    /// Returns all active overrides, ordered by address.
    pub fn overrides(&self) -> impl Iterator<Item = (&Place, &Override)> {
        self.drains_and_overrides.overrides.0.iter()
    }
}
