//! The pools that every director forwards to, because a service of a routed VIP group uses them.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::{Document, tiers};

/// How a pool is used, if a routed VIP group uses it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RoutedPool {
    /// Those groups.
    pub(crate) groups: BTreeSet<String>,
    /// A held group uses it too.
    pub(crate) also_held: bool,
}

/// By name, sorry pools included.
pub(crate) fn of(document: &Document) -> BTreeMap<String, RoutedPool> {
    let routed: BTreeSet<&String> = document.routed().map(|vip| &vip.name).collect();
    let mut found = BTreeMap::<String, RoutedPool>::new();
    if routed.is_empty() {
        return found;
    }
    let pools: BTreeMap<&str, _> = document.pools.iter().map(|it| (it.name.as_str(), it)).collect();
    let named = |name: &str| pools.get(name).copied();
    let mut held = BTreeSet::new();
    for service in &document.services {
        for pool in named(&service.pool).into_iter().flat_map(|first| tiers(first, named)) {
            if routed.contains(&service.vip) {
                found.entry(pool.name.clone()).or_default().groups.insert(service.vip.clone());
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
