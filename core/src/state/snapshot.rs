//! Conversion between the state and its snapshot contents.

use std::sync::Arc;

use super::event_log::AffectedPools;
use super::override_map::PlaceMap;
use super::{Inconsistent, MAX_FORMER_MEMBERS, Parts, PoolsBelowQuorum, RemovedAddresses, State};
use crate::command::{FULL_WEIGHT_TENTHS, HealthChange};

impl State {
    /// Returns the contents of a snapshot of this state.
    #[must_use]
    pub fn parts(&self) -> Parts {
        let health = self.health_faults().map(|(pool, real_server, fault)| HealthChange {
            pool: pool.to_owned(),
            real_server,
            fault: Some(fault.clone()),
        });
        Parts {
            applied: self.applied_index,
            fleet: self.fleet_name.clone(),
            history: self.history.clone(),
            version: self.cluster_version,
            inherits_full_forwarding: self.inherits_full_forwarding,
            adaptive_policy: self.adaptive_policy,
            members: self.members.values().cloned().collect(),
            former_members: self.former_members.iter().cloned().collect(),
            next_id: self.next_node_id,
            expelled_nodes: (*self.expelled_nodes).clone(),
            reported_addresses: (*self.reported_addresses).clone(),
            down_directors: self.down_directors.iter().copied().collect(),
            readiness: self.readiness.iter().cloned().collect(),
            health: health.collect(),
            slow_starts: self.slow_starts().collect(),
            suspects: Self::default().changes_to_suspects(self.suspects()),
            dynamic_weights: self.dynamic_weights.iter().collect(),
            discovered: self.discovered.values().cloned().collect(),
            removals: self.removals().cloned().collect(),
            removed_addresses: self.removed_addresses.0.iter().copied().collect(),
            drains: self.drains().map(|(place, drain)| (place.clone(), drain.clone())).collect(),
            overrides: self.drains_and_overrides.overrides.0.clone().into_iter().collect(),
            pools_below_quorum: self.pools_below_quorum.0.iter().cloned().collect(),
            join_tokens: self.join_tokens.clone(),
            authorities: self.authorities.clone(),
            lease_keys: self.lease_keys,
            operators: self.operators.clone(),
            audit_log: self.audit_log.clone(),
            idempotency_cache: self.idempotency_cache.clone(),
            events: self.events.clone(),
            pending_change: self.pending_change.clone(),
            routes: self.routes.clone(),
            fleet_id: self.fleet_id,
            recent_changes: (*self.recent_changes).clone(),
        }
    }

    /// Restores a state from snapshot contents. Observations about unknown objects are dropped, as they are when an
    /// entry is applied, so that stale data cannot prevent a node from starting.
    ///
    /// # Errors
    ///
    /// If the member lists are inconsistent.
    pub fn from_parts(parts: Parts) -> Result<Self, Inconsistent> {
        let mut state = Self {
            applied_index: parts.applied,
            fleet_name: parts.fleet,
            history: parts.history,
            cluster_version: parts.version.max(super::FIRST_VERSION),
            inherits_full_forwarding: parts.inherits_full_forwarding,
            adaptive_policy: parts.adaptive_policy,
            next_node_id: parts.next_id.max(1),
            expelled_nodes: Arc::new(parts.expelled_nodes),
            authorities: parts.authorities,
            lease_keys: parts.lease_keys,
            pending_change: parts.pending_change,
            routes: parts.routes,
            fleet_id: parts.fleet_id,
            recent_changes: Arc::new(parts.recent_changes),
            ..Self::default()
        };
        for member in parts.members {
            let (id, name) = (member.id, member.name.clone());
            let is_duplicate = state.member_by_name(&name).is_some() || state.member(id).is_some();
            if is_duplicate || id.0 == 0 || id.0 >= state.next_node_id {
                return Err(Inconsistent::Member { id, name });
            }
            Arc::make_mut(&mut state.members).insert(id, member);
        }

        for member in parts.former_members {
            let (id, name) = (member.id, member.name.clone());
            let is_invalid = state.member(id).is_some() || id.0 == 0 || id.0 >= state.next_node_id;
            if is_invalid || state.former_members.len() == MAX_FORMER_MEMBERS {
                return Err(Inconsistent::Member { id, name });
            }
            state.former_members.push_back(member);
        }

        for (node, addresses) in parts.reported_addresses {
            state.record_addresses(node, addresses);
        }
        for node in parts.down_directors {
            state.set_down(node, true);
        }
        for discovered in parts.discovered {
            state.restore_discovery_result(discovered);
        }
        state.set_removals(parts.removals);
        state.drains_and_overrides.drains = parts.drains.into_iter().collect();
        state.drains_and_overrides.overrides = PlaceMap(parts.overrides.into_iter().collect());
        state.join_tokens = parts.join_tokens;
        let key_holders = state.join_tokens.keys().map(|(id, _)| id);
        for id in key_holders.filter(|id| state.member(*id).is_none()).collect::<Vec<_>>() {
            state.join_tokens.remove_key(id);
        }
        state.operators = parts.operators;
        state.audit_log = parts.audit_log;
        state.idempotency_cache = parts.idempotency_cache;
        state.removed_addresses = RemovedAddresses(parts.removed_addresses.into_iter().collect());
        state.prune_removed_addresses();
        for readiness in parts.readiness {
            state.record_readiness(readiness);
        }
        state.record_health(parts.health);
        state.record_suspects(parts.suspects);
        let slow_starts = parts
            .slow_starts
            .into_iter()
            .filter(|share| (1..FULL_WEIGHT_TENTHS).contains(&share.tenths));
        state.slow_starts.0 =
            slow_starts.map(|it| ((it.pool, it.real_server), it.tenths)).collect();
        state.prune_slow_starts(&AffectedPools::All);
        state.record_dynamic_weights(parts.dynamic_weights);
        state.pools_below_quorum = PoolsBelowQuorum(parts.pools_below_quorum.into_iter().collect());
        state.update_pool_quorums(&AffectedPools::All);
        // Restore the events last, to discard those that the calls above emitted.
        state.events = parts.events;
        Ok(state)
    }
}
