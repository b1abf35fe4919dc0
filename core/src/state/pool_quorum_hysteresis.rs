//! Pools that have fallen below their quorum and come back only well above it.
//!
//! What was before counts here, so it is part of the state: it follows from the log alone, and snapshots have it. Pools without `hysteresis` need none of
//! this.

use std::collections::BTreeSet;

use crate::model::Pool;

/// Their names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Short(pub(super) BTreeSet<String>);

impl Short {
    /// The weight that must be up for a pool to serve; 1 if nothing stands in for it.
    pub(super) fn needed(&self, pool: &Pool) -> u64 {
        pool.sorry.as_ref().map_or(1, |sorry| sorry.needed(self.0.contains(&pool.name)))
    }

    /// Which pools are short now, with the weight that is `up` in each.
    pub(super) fn weighed(&self, pools: &[Pool], up: impl Fn(&Pool) -> u64) -> Self {
        let hysteretic = |pool: &&Pool| pool.sorry.as_ref().is_some_and(|it| it.hysteresis > 0);
        let short = pools.iter().filter(hysteretic).filter(|pool| up(pool) < self.needed(pool));
        Self(short.map(|pool| pool.name.clone()).collect())
    }
}
