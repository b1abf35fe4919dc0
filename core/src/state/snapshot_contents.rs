//! What snapshots have of a state.

use std::net::IpAddr;

use super::audit_log::AuditLog;
use super::event_log::Events;
use super::history::History;
use super::idempotency::IdempotencyCache;
use super::journal_merge::RecentChanges;
use super::pending_change::Trial;
use super::route_reports::Routes;
use crate::command::{Discovered, Drain, HealthChange, Override, Place, Rating, Readiness, Share};
use crate::fleet_id::FleetId;
use crate::model::Member;
use crate::pki::ca_rotation::Authorities;
use crate::pki::join_tokens::JoinTokens;
use crate::pki::lease_keys::LeaseKeys;
use crate::pki::operators::Operators;

/// A [`State`](super::State) taken apart, for snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parts {
    /// Index of the last applied entry.
    pub applied: u64,
    /// Name of the fleet.
    pub fleet: String,
    /// The document in force, and those before it.
    pub history: History,
    /// The cluster version, as entries have set it; 0 is taken as the oldest.
    pub version: u32,
    /// By rising id.
    pub members: Vec<Member>,
    /// Nodes that were members, the last to go last; at most [`DEPARTED`](super::DEPARTED).
    pub departed: Vec<Member>,
    /// The id that the next node gets; above every id that was ever given.
    pub next_id: u64,
    /// By rising id.
    pub readiness: Vec<Readiness>,
    /// Real servers that are down, by pool and address; each has its fault.
    pub health: Vec<HealthChange>,
    /// Real servers in their slow start.
    pub shares: Vec<Share>,
    /// Weights that checks have given.
    pub ratings: Vec<Rating>,
    /// By pool.
    pub discovered: Vec<Discovered>,
    /// Addresses that pools name and whose agents have left the fleet.
    pub left: Vec<IpAddr>,
    /// Real servers that are drained.
    pub drains: Vec<(Place, Drain)>,
    /// As [`State::overrides`](super::State::overrides).
    pub overrides: Vec<(Place, Override)>,
    /// Names of pools with a hysteresis that are below their quorum.
    pub short: Vec<String>,
    /// As [`State::doors`](super::State::doors).
    pub doors: JoinTokens,
    /// As [`State::authorities`](super::State::authorities).
    pub authorities: Authorities,
    /// As [`State::lease_keys`](super::State::lease_keys).
    pub lease_keys: LeaseKeys,
    /// As [`State::operators`](super::State::operators).
    pub operators: Operators,
    /// As [`State::acts`](super::State::acts).
    pub acts: AuditLog,
    /// As [`State::answered`](super::State::answered).
    pub answered: IdempotencyCache,
    /// As [`State::events`](super::State::events).
    pub events: Events,
    /// As [`State::trial`](super::State::trial).
    pub trial: Option<Trial>,
    /// As [`State::routes`](super::State::routes).
    pub routes: Routes,
    /// As [`State::fleet_id`](super::State::fleet_id).
    pub fleet_id: Option<FleetId>,
    /// What a journal is checked against when it is merged.
    pub recent_changes: RecentChanges,
}
