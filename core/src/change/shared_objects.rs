//! Finds the services that a file of services would affect without containing them.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::{Document, PoolIndex, Vip};

/// Returns a line for each pool and VIP group that differs in `new`, and each service outside `own_services` that
/// uses it.
#[must_use]
pub fn changes_for_other_services(
    old: &Document,
    new: &Document,
    own_services: &BTreeSet<String>,
) -> Vec<String> {
    let (old_pools, new_pools) = (PoolIndex::new(old), PoolIndex::new(new));
    let old_groups: BTreeMap<&String, &Vip> = old.vips.iter().map(|it| (&it.name, it)).collect();
    let changed_groups = new.vips.iter().filter(|it| old_groups.get(&it.name) != Some(it));
    let changed_groups: BTreeSet<&String> = changed_groups.map(|it| &it.name).collect();
    let mut lines = Vec::new();
    for service in old.services.iter().filter(|it| !own_services.contains(&it.name)) {
        let name = &service.name;
        if changed_groups.contains(&service.vip) {
            lines.push(format!("service {name} uses VIP group {}", service.vip));
        }
        let changed = old_pools.tiers(service).filter(|it| new_pools.get(&it.name) != Some(it));
        lines.extend(changed.map(|pool| format!("service {name} uses pool {}", pool.name)));
    }
    lines
}
