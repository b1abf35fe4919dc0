//! A state in parts, as snapshots keep it.

use std::sync::Arc;

use super::override_map::Placed;
use super::{DEPARTED, Inconsistent, Parts, RemovedAddresses, Short, State};
use crate::command::{HealthChange, WHOLE};
use crate::version::OLDEST;

impl State {
    /// Takes the state apart.
    #[must_use]
    pub fn parts(&self) -> Parts {
        Parts {
            applied: self.applied,
            fleet: self.fleet.clone(),
            history: self.history.clone(),
            version: self.version,
            members: self.members.values().cloned().collect(),
            departed: self.departed.iter().cloned().collect(),
            next_id: self.next_id,
            readiness: self.readiness.iter().cloned().collect(),
            health: self
                .health
                .iter()
                .map(|((pool, real_server), fault)| HealthChange {
                    pool: pool.clone(),
                    real_server: *real_server,
                    fault: Some(fault.clone()),
                })
                .collect(),
            shares: self.shares().collect(),
            ratings: self.ratings.all().collect(),
            discovered: self.discovered.values().cloned().collect(),
            left: self.left.0.iter().copied().collect(),
            drains: self.said.drains.0.clone().into_iter().collect(),
            overrides: self.said.overrides.0.clone().into_iter().collect(),
            short: self.short.0.iter().cloned().collect(),
            doors: self.doors.clone(),
            authorities: self.authorities.clone(),
            lease_keys: self.lease_keys,
            operators: self.operators.clone(),
            acts: self.acts.clone(),
            answered: self.answered.clone(),
            events: self.events.clone(),
            trial: self.trial.clone(),
            routes: self.routes.clone(),
            fleet_id: self.fleet_id,
            recent_changes: (*self.recent_changes).clone(),
        }
    }

    /// Puts a state together again. Observations about something that the state does not have are dropped, as applying an entry drops them: a
    /// leftover must not keep a node from starting.
    ///
    /// # Errors
    ///
    /// If the members contradict each other.
    pub fn from_parts(parts: Parts) -> Result<Self, Inconsistent> {
        let mut state = Self {
            applied: parts.applied,
            fleet: parts.fleet,
            history: parts.history,
            version: parts.version.max(OLDEST),
            next_id: parts.next_id.max(1),
            authorities: parts.authorities,
            lease_keys: parts.lease_keys,
            trial: parts.trial,
            routes: parts.routes,
            fleet_id: parts.fleet_id,
            recent_changes: Arc::new(parts.recent_changes),
            ..Self::default()
        };
        for member in parts.members {
            let (id, name) = (member.id, member.name.clone());
            let known = state.member_by_name(&name).is_some() || state.member(id).is_some();
            if known || id.0 == 0 || id.0 >= state.next_id {
                return Err(Inconsistent::Member { id, name });
            }
            Arc::make_mut(&mut state.members).insert(id, member);
        }

        for member in parts.departed {
            let (id, name) = (member.id, member.name.clone());
            let wrong = state.member(id).is_some() || id.0 == 0 || id.0 >= state.next_id;
            if wrong || state.departed.len() == DEPARTED {
                return Err(Inconsistent::Member { id, name });
            }
            state.departed.push_back(member);
        }

        for discovered in parts.discovered {
            state.note_discovered(discovered);
        }
        state.said.drains = Placed(parts.drains.into_iter().collect());
        state.said.overrides = Placed(parts.overrides.into_iter().collect());
        state.doors = parts.doors;
        let strangers = state.doors.keys().map(|(id, _)| id);
        for id in strangers.filter(|id| state.member(*id).is_none()).collect::<Vec<_>>() {
            state.doors.forget(id);
        }
        state.operators = parts.operators;
        state.acts = parts.acts;
        state.answered = parts.answered;
        state.left = RemovedAddresses(parts.left.into_iter().collect());
        state.forget_left();
        for readiness in parts.readiness {
            state.note_readiness(readiness);
        }
        state.note_health(parts.health);
        let shares = parts.shares.into_iter().filter(|share| (1..WHOLE).contains(&share.tenths));
        state.shares.0 = shares.map(|it| ((it.pool, it.real_server), it.tenths)).collect();
        state.forget_shares();
        state.note_ratings(parts.ratings);
        state.short = Short(parts.short.into_iter().collect());
        state.short = state.weighed();
        // Last, because what is said above is no news.
        state.events = parts.events;
        Ok(state)
    }
}
