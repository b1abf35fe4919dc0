//! A real server's port changes to or from 0 when its pool gains or loses a service on another port. It is still the
//! same server.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::State;
use super::override_map::PlaceMap;
use crate::command::Place;
use crate::model::{Document, PoolIndex, PoolSource, RealServer};

/// Returns those of `others` that are `server` before or after such a change.
pub(super) fn with_changed_port(
    server: SocketAddr,
    others: &BTreeSet<SocketAddr>,
) -> impl Iterator<Item = &SocketAddr> {
    let ports = if server.port() == 0 { [1, u16::MAX] } else { [0, 0] };
    let [first, last] = ports.map(|port| SocketAddr::new(server.ip(), port));
    others.range(first..=last)
}

impl State {
    /// Makes the drains and overrides that name a port follow the change from the document `before`.
    pub(super) fn follow_port_changes(&mut self, before: &Document) {
        let (drains, overrides) =
            (&self.drains_and_overrides.drains, &self.drains_and_overrides.overrides);
        let names_port = drains.0.keys().chain(overrides.0.keys()).any(|it| it.port.is_some());
        if !names_port || !self.rules().follows_port_changes {
            return;
        }
        let addresses = |source: &PoolSource| -> BTreeSet<SocketAddr> {
            source.listed().iter().map(RealServer::socket_addr).collect()
        };
        let (old_pools, mut changes, mut listed) =
            (PoolIndex::new(before), Vec::new(), BTreeSet::new());
        for pool in &self.document().pools {
            let new = addresses(&pool.source);
            let old = old_pools.get(&pool.name).map_or_default(|it| addresses(&it.source));
            for from in old.difference(&new) {
                let added = with_changed_port(*from, &new).filter(|it| !old.contains(it));
                changes.extend(added.map(|to| (*from, *to)));
            }
            listed.extend(new);
        }
        self.drains_and_overrides.drains.follow(&changes, &listed);
        self.drains_and_overrides.overrides.follow(&changes, &listed);
    }
}

impl<T: Clone> PlaceMap<T> {
    /// Moves the entries of each real server to its new port. The old ones stay if a server is still `listed` there.
    fn follow(&mut self, changes: &[(SocketAddr, SocketAddr)], listed: &BTreeSet<SocketAddr>) {
        let before = self.0.clone();
        for (from, to) in changes {
            let first = Place::at(*from);
            for (place, entry) in before.range(&first..).take_while(|(it, _)| first.covers(it)) {
                self.0.insert(Place { port: Some(to.port()), ..place.clone() }, entry.clone());
                if !listed.contains(from) {
                    self.0.remove(place);
                }
            }
        }
    }
}
