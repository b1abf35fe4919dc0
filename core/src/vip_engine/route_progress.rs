//! Tracks which failover sets lack their routes, so that a new holder attracts no traffic before it has them.
//!
//! A packet that follows the standby's routes can leave without NAT, and conntrack then keeps its flow that way. The
//! whole set waits, because a router's clients follow the inside group, while the outside group has the routes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::group::Group;
use crate::model::SetName;

/// Maximum time for which a claim's first announcement waits for the routes.
pub(super) const MAX_ROUTE_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, Default)]
pub(super) struct RouteProgress {
    /// The set of each group that has routes or rules.
    sets_by_group: BTreeMap<String, SetName>,
    /// Those of these groups whose routes and rules are installed or refused.
    installed: BTreeSet<String>,
}

impl RouteProgress {
    pub(super) fn set_groups<'a>(&mut self, groups: impl Iterator<Item = &'a Group>) {
        let vips =
            groups.map(Group::vip).filter(|it| !it.routes.is_empty() || !it.rules.is_empty());
        self.sets_by_group = vips.map(|it| (it.name.clone(), it.failover_set.clone())).collect();
    }

    pub(super) fn set_installed(&mut self, mut groups: BTreeSet<String>) {
        groups.retain(|name| self.sets_by_group.contains_key(name));
        self.installed = groups;
    }

    /// A released group loses its routes, but the report of that may arrive after its next claim.
    pub(super) fn forget_released<'a>(&mut self, groups: impl Iterator<Item = &'a Group>) {
        if !self.installed.is_empty() {
            for group in groups.filter(|it| !it.is_claimed()) {
                self.installed.remove(&group.vip().name);
            }
        }
    }

    pub(super) fn is_pending(&self, set: &SetName) -> bool {
        self.sets_by_group.iter().any(|(name, it)| it == set && !self.installed.contains(name))
    }
}
