//! The pools that every director forwards to, because a service of a routed VIP group uses them.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::{Document, tiers};

/// How a pool is used, if a routed VIP group uses it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutedPool {
    /// The first such group.
    pub group: String,
    /// A held group uses it too.
    pub also_held: bool,
}

/// By name, sorry pools included.
#[must_use]
pub fn of(document: &Document) -> BTreeMap<String, RoutedPool> {
    let routed: BTreeSet<&String> = document.routed().map(|vip| &vip.name).collect();
    let mut found = BTreeMap::new();
    if routed.is_empty() {
        return found;
    }
    let pools: BTreeMap<&str, _> = document.pools.iter().map(|it| (it.name.as_str(), it)).collect();
    let named = |name: &str| pools.get(name).copied();
    let mut held = BTreeSet::new();
    for service in &document.services {
        for pool in named(&service.pool).into_iter().flat_map(|first| tiers(first, named)) {
            if routed.contains(&service.vip) {
                let first = || RoutedPool { group: service.vip.clone(), also_held: false };
                found.entry(pool.name.clone()).or_insert_with(first);
            } else {
                held.insert(&pool.name);
            }
        }
    }
    for (name, pool) in &mut found {
        pool.also_held = held.contains(name);
    }
    found
}
