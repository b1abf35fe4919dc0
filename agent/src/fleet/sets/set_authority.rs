//! What this director does for the failover sets in place of a leader. The default set's holder acts for the whole
//! fleet. With named sets there are several holders, and each acts for its own services.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::events::Event;
use lvsmesh_core::model::{Document, NodeId, SetName, tiers};

/// This director's duties. The default describes a fleet without named sets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SetAuthority {
    /// The only sets that this director publishes and notifies for. `None` while there is a leader with a quorum.
    pub(crate) own_sets: Option<BTreeSet<SetName>>,
    /// Whether this director holds only named sets and has no leader. It then uses its own health checks, and accepts
    /// drains and overrides.
    pub(crate) is_detached_holder: bool,
    /// Whether this director is on the majority's side of any partition.
    pub(crate) hears_majority: bool,
    /// On the leader, the directors in contact. One that returns may have published by itself.
    pub(crate) heard_directors: BTreeSet<NodeId>,
}

impl SetAuthority {
    /// Returns the duties of a director that has no leader with a quorum. One that `leads_or_holds_default` also acts
    /// for the sets that have no known holder.
    pub(crate) fn without_leader(
        document: &Document,
        held: BTreeSet<SetName>,
        held_by_others: &BTreeSet<SetName>,
        leads_or_holds_default: bool,
    ) -> Self {
        let is_detached_holder = !held.is_empty() && !held.contains(&SetName::DEFAULT);
        let mut own_sets = held;
        if leads_or_holds_default {
            own_sets.insert(SetName::DEFAULT);
            own_sets
                .extend(document.named_sets().filter(|it| !held_by_others.contains(*it)).cloned());
        }
        Self { own_sets: Some(own_sets), is_detached_holder, ..Self::default() }
    }

    /// Returns the services and pools that this director acts for.
    pub(crate) fn scope(&self, document: &Document) -> Scope {
        let Some(sets) = &self.own_sets else {
            return Scope { covers_others: true, ..Scope::default() };
        };
        let mut scope =
            Scope { covers_others: sets.contains(&SetName::DEFAULT), ..Scope::default() };
        // A routed group has the default set's name.
        let own_groups = document.vips.iter().filter(|vip| sets.contains(&vip.failover_set));
        let own_groups: BTreeSet<&String> = own_groups.map(|vip| &vip.name).collect();
        let pools: BTreeMap<&str, _> =
            document.pools.iter().map(|it| (it.name.as_str(), it)).collect();
        let find_pool = |name: &str| pools.get(name).copied();
        for service in &document.services {
            let is_own = own_groups.contains(&service.vip);
            scope.services.insert(service.name.clone(), is_own);
            for pool in find_pool(&service.pool).into_iter().flat_map(|it| tiers(it, find_pool)) {
                *scope.pools.entry(pool.name.clone()).or_default() |= is_own;
            }
        }
        scope
    }
}

/// The services and pools that a director publishes and notifies for.
#[derive(Debug, Default)]
pub(crate) struct Scope {
    services: BTreeMap<String, bool>,
    pools: BTreeMap<String, bool>,
    /// Whether the scope has what the maps do not list, such as deleted services.
    covers_others: bool,
}

impl Scope {
    pub(crate) fn has_service(&self, name: &str) -> bool {
        self.services.get(name).copied().unwrap_or(self.covers_others)
    }

    /// Whether the event concerns a service or pool in the scope, or none at all.
    pub(crate) fn has_event(&self, event: &Event) -> bool {
        if !event.service.is_empty() {
            self.has_service(&event.service)
        } else if !event.pool.is_empty() {
            self.pools.get(&event.pool).copied().unwrap_or(self.covers_others)
        } else {
            true
        }
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::events::Kind;

    use super::*;
    use crate::fixtures::document_with_named_set;

    fn without_leader(held: &[&str], held_by_others: &[&str]) -> SetAuthority {
        let sets =
            |names: &[&str]| names.iter().map(|it| SetName::new(it)).collect::<BTreeSet<_>>();
        let (document, holds_default) = (document_with_named_set(), held.contains(&"default"));
        SetAuthority::without_leader(&document, sets(held), &sets(held_by_others), holds_default)
    }

    #[test]
    fn each_holder_acts_for_its_own_services_without_a_leader() {
        #[rustfmt::skip]
        let cases = [
            (SetAuthority::default(),                 false, [true, true, true]),
            (without_leader(&[], &["db"]),            false, [false, false, false]),
            (without_leader(&["db"], &[]),            true,  [false, true, false]),
            (without_leader(&["default"], &["db"]),   false, [true, false, true]),
            (without_leader(&["default"], &[]),       false, [true, true, true]),
            (without_leader(&["default", "db"], &[]), false, [true, true, true]),
        ];
        for (authority, is_detached, expected) in cases {
            let scope = authority.scope(&document_with_named_set());
            let names = ["web", "db", "deleted"];
            let event = |pool: &str| Event { pool: pool.to_owned(), ..Event::new(Kind::PoolShort) };
            assert_eq!(authority.is_detached_holder, is_detached, "{authority:?}");
            assert_eq!(names.map(|it| scope.has_service(it)), expected, "{authority:?}");
            assert_eq!(names.map(|it| scope.has_event(&event(it))), expected, "{authority:?}");
            assert!(scope.has_event(&Event::new(Kind::NodeLost)));
        }
    }
}
