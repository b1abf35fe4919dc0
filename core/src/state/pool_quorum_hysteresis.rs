//! Quorum hysteresis: a pool that fell below its quorum recovers only when its weight reaches quorum plus hysteresis.
//!
//! The result depends on earlier weights, so it is replicated state: it is derived from the log alone and stored in
//! snapshots. Pools without `hysteresis` are not tracked.

use std::collections::BTreeSet;

use crate::model::Pool;

/// Names of the pools that are below their quorum. Only pools with hysteresis are tracked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PoolsBelowQuorum(pub(super) BTreeSet<String>);

impl PoolsBelowQuorum {
    /// Returns the total weight that must be up for a pool to meet its quorum, or 1 if it has no sorry settings.
    pub(super) fn required_weight(&self, pool: &Pool) -> u64 {
        pool.sorry.as_ref().map_or(1, |sorry| sorry.required_weight(self.0.contains(&pool.name)))
    }

    /// Returns the pools that are now below their quorum.
    pub(super) fn recompute(
        &self,
        pools: &[Pool],
        available_weight: impl Fn(&Pool) -> u64,
    ) -> Self {
        let has_hysteresis = |pool: &&Pool| pool.sorry.as_ref().is_some_and(|it| it.hysteresis > 0);
        let below_quorum = pools
            .iter()
            .filter(has_hysteresis)
            .filter(|pool| available_weight(pool) < self.required_weight(pool));
        Self(below_quorum.map(|pool| pool.name.clone()).collect())
    }
}
