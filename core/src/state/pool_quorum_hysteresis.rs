//! Quorum hysteresis: a pool that fell below its quorum recovers only when its weight reaches quorum plus hysteresis.
//!
//! The result depends on earlier weights, so it is replicated state: it is derived from the log alone and stored in
//! snapshots. Pools without `hysteresis` are not tracked.

use std::collections::BTreeSet;

use super::event_log::AffectedPools;
use crate::model::{Document, Pool};

/// Names of the pools that are below their quorum. Only pools with hysteresis are tracked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PoolsBelowQuorum(pub(super) BTreeSet<String>);

impl PoolsBelowQuorum {
    /// Returns the total weight that must be up for a pool to meet its quorum, or 1 if it has no sorry settings.
    pub(super) fn required_weight(&self, pool: &Pool) -> u64 {
        pool.sorry.as_ref().map_or(1, |sorry| sorry.required_weight(self.0.contains(&pool.name)))
    }

    /// Recomputes the state of the `affected` pools.
    pub(super) fn update(
        &mut self,
        document: &Document,
        affected: &AffectedPools,
        available_weight: impl Fn(&Pool) -> u64,
    ) {
        let has_hysteresis = |pool: &Pool| pool.sorry.as_ref().is_some_and(|it| it.hysteresis > 0);
        let below_quorum: Vec<String> = document
            .pools
            .iter()
            .filter(|pool| has_hysteresis(pool) && affected.contains(&pool.name))
            .filter(|pool| available_weight(pool) < self.required_weight(pool))
            .map(|pool| pool.name.clone())
            .collect();
        self.0.retain(|name| !affected.contains(name));
        self.0.extend(below_quorum);
    }
}
