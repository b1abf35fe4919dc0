//! The pools that directors other than the leader forward to, and that every director therefore probes for itself.
//!
//! These are the pools of routed VIP groups. In a fleet with named failover sets, every group counts as routed here.
//! That includes the default set's, because sets share pools and probes.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::{Document, PoolIndex, Vip};

/// How routed VIP groups use a pool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RoutedPool {
    /// Names of the routed VIP groups that use the pool.
    pub(crate) groups: BTreeSet<String>,
    /// Whether a VIP group that is not routed also uses the pool.
    pub(crate) has_unrouted_group: bool,
}

/// Returns the VIP groups whose pools every director probes for itself.
pub(super) fn routed_groups(document: &Document) -> impl Iterator<Item = &Vip> {
    let has_named_sets = document.named_sets().next().is_some();
    document.vips.iter().filter(move |vip| has_named_sets || vip.is_routed())
}

/// Returns the pools that routed VIP groups use, by name, including sorry pools.
pub(crate) fn routed_pools_by_name(document: &Document) -> BTreeMap<String, RoutedPool> {
    let routed: BTreeSet<&String> = routed_groups(document).map(|vip| &vip.name).collect();
    let mut routed_pools = BTreeMap::<String, RoutedPool>::new();
    if routed.is_empty() {
        return routed_pools;
    }
    let pools = PoolIndex::new(document);
    let mut unrouted_pools = BTreeSet::new();
    for service in &document.services {
        for pool in pools.tiers(service) {
            if routed.contains(&service.vip) {
                let routed_pool = routed_pools.entry(pool.name.clone()).or_default();
                routed_pool.groups.insert(service.vip.clone());
            } else {
                unrouted_pools.insert(&pool.name);
            }
        }
    }
    for (name, pool) in &mut routed_pools {
        pool.has_unrouted_group = unrouted_pools.contains(name);
    }
    routed_pools
}
