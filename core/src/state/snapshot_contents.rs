//! The parts of the state that a snapshot stores.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::adaptive_policy::AdaptivePolicy;
use super::audit_log::AuditLog;
use super::ephemeral_nodes::ExpelledNodes;
use super::event_log::Events;
use super::history::History;
use super::idempotency::IdempotencyCache;
use super::journal_merge::RecentChanges;
use super::pending_change::PendingChange;
use super::removals::Removal;
use super::route_reports::Routes;
use crate::command::{
    Discovered, Drain, DynamicWeight, HealthChange, Override, Place, Readiness, SlowStartStep,
};
use crate::fleet_id::FleetId;
use crate::model::{Member, NodeId};
use crate::pki::ca_rotation::Authorities;
use crate::pki::join_tokens::JoinTokens;
use crate::pki::lease_keys::LeaseKeys;
use crate::pki::operators::Operators;

/// The contents of a [`State`](super::State) snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parts {
    /// Index of the last applied entry.
    pub applied: u64,
    /// Name of the fleet.
    pub fleet: String,
    /// The current document and earlier revisions.
    pub history: History,
    /// The cluster version, as set by log entries. 0 is read as the oldest version.
    pub version: u32,
    /// Whether the fleet had NAT when it reached cluster version 11.
    pub inherits_full_forwarding: bool,
    pub adaptive_policy: AdaptivePolicy,
    /// Current members, in ascending order of ID.
    pub members: Vec<Member>,
    /// Removed members, oldest first; at most [`MAX_FORMER_MEMBERS`](super::MAX_FORMER_MEMBERS).
    pub former_members: Vec<Member>,
    /// The ID for the next admitted node, which is greater than every ID assigned so far.
    pub next_id: u64,
    pub expelled_nodes: ExpelledNodes,
    /// The addresses that members have reported besides their registered ones.
    pub reported_addresses: BTreeMap<NodeId, BTreeSet<IpAddr>>,
    /// The directors that are declared down, in ascending order.
    pub down_directors: Vec<NodeId>,
    /// Readiness reports, in ascending order of node ID.
    pub readiness: Vec<Readiness>,
    /// Health check failures, ordered by pool and address. `fault` is always set.
    pub health: Vec<HealthChange>,
    /// Suspect real servers, ordered by pool and address. `fault` is always set.
    pub suspects: Vec<HealthChange>,
    /// Progress of the real servers in slow start.
    pub slow_starts: Vec<SlowStartStep>,
    /// Dynamic weights.
    pub dynamic_weights: Vec<DynamicWeight>,
    /// Discovery results, ordered by pool.
    pub discovered: Vec<Discovered>,
    /// Removed real servers that are draining, ordered by pool and address.
    pub removals: Vec<Removal>,
    /// Addresses of removed nodes that are still listed in a pool.
    pub removed_addresses: Vec<IpAddr>,
    pub drains: Vec<(Place, Drain)>,
    pub overrides: Vec<(Place, Override)>,
    /// Names of the pools with hysteresis that are below their quorum.
    pub pools_below_quorum: Vec<String>,
    /// Join tokens and the members' keys.
    pub join_tokens: JoinTokens,
    /// The CAs that sign certificates.
    pub authorities: Authorities,
    pub lease_keys: LeaseKeys,
    /// Operator certificates.
    pub operators: Operators,
    /// The audit log.
    pub audit_log: AuditLog,
    /// The idempotency cache.
    pub idempotency_cache: IdempotencyCache,
    pub events: Events,
    /// Set while the current revision awaits confirmation.
    pub pending_change: Option<PendingChange>,
    /// Route reports and director drains for routed VIP groups.
    pub routes: Routes,
    pub fleet_id: Option<FleetId>,
    /// Used to detect conflicts when a journal is merged.
    pub recent_changes: RecentChanges,
}
