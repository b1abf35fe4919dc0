//! A state in parts, as snapshots keep it.

use super::placed::Placed;
use super::{DEPARTED, Inconsistent, Left, Parts, Short, State};
use crate::command::{HealthChange, WHOLE};

impl State {
    /// Takes the state apart.
    #[must_use]
    pub fn parts(&self) -> Parts {
        Parts {
            applied: self.applied,
            fleet: self.fleet.clone(),
            history: self.history.clone(),
            amended: self.amended,
            members: self.members.values().cloned().collect(),
            departed: self.departed.iter().cloned().collect(),
            next_id: self.next_id,
            readiness: self.readiness.values().cloned().collect(),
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
        }
    }

    /// Puts a state together again.
    ///
    /// # Errors
    ///
    /// If no sequence of commands leads to such a state.
    pub fn from_parts(parts: Parts) -> Result<Self, Inconsistent> {
        let mut state = Self {
            applied: parts.applied,
            fleet: parts.fleet,
            history: parts.history,
            amended: parts.amended,
            next_id: parts.next_id.max(1),
            authorities: parts.authorities,
            lease_keys: parts.lease_keys,
            trial: parts.trial,
            ..Self::default()
        };
        for member in parts.members {
            let (id, name) = (member.id, member.name.clone());
            let known = state.member_by_name(&name).is_some() || state.member(id).is_some();
            if known || id.0 == 0 || id.0 >= state.next_id {
                return Err(Inconsistent::Member { id, name });
            }
            state.members.insert(id, member);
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
            let pool = discovered.pool.clone();
            state.note_discovered(discovered);
            if state.discovered(&pool).is_none() {
                return Err(Inconsistent::Stray { what: format!("discovery of pool {pool}") });
            }
        }
        state.said.drains = Placed(parts.drains.into_iter().collect());
        state.said.overrides = Placed(parts.overrides.into_iter().collect());
        if let Some((id, _)) = parts.doors.keys().find(|(id, _)| state.member(*id).is_none()) {
            return Err(Inconsistent::Stray { what: format!("key of node {id}") });
        }
        state.doors = parts.doors;
        state.operators = parts.operators;
        state.acts = parts.acts;
        state.answered = parts.answered;
        state.left = Left(parts.left.into_iter().collect());
        state.forget_left();
        for readiness in parts.readiness {
            let id = readiness.node;
            state.note_readiness(readiness);
            if state.readiness(id).is_none() {
                return Err(Inconsistent::Stray { what: format!("readiness of node {id}") });
            }
        }
        for change in parts.health {
            let (pool, real_server) = (change.pool.clone(), change.real_server);
            state.note_health(vec![change]);
            if state.health_fault(&pool, real_server).is_none() {
                let what = format!("health of {real_server} in pool {pool}");
                return Err(Inconsistent::Stray { what });
            }
        }
        for share in parts.shares {
            let key = (share.pool, share.real_server);
            if !(1..WHOLE).contains(&share.tenths) {
                let what = format!("slow start of {} in pool {}", key.1, key.0);
                return Err(Inconsistent::Stray { what });
            }
            state.shares.0.insert(key, share.tenths);
        }
        let shares = state.shares.0.len();
        state.forget_shares();
        if state.shares.0.len() != shares {
            return Err(Inconsistent::Stray { what: "a slow start".to_owned() });
        }
        let ratings = parts.ratings.len();
        state.note_ratings(parts.ratings);
        if state.ratings.all().count() != ratings {
            return Err(Inconsistent::Stray { what: "a weight by a check".to_owned() });
        }
        state.short = Short(parts.short.iter().cloned().collect());
        state.short = state.weighed();
        if let Some(pool) = parts.short.into_iter().find(|pool| !state.short.0.contains(pool)) {
            return Err(Inconsistent::Stray { what: format!("shortage of pool {pool}") });
        }
        // Last, because what is said above is no news.
        state.events = parts.events;
        Ok(state)
    }
}
