//! The newest fitness report of each other voter.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::view::FleetView;
use crate::model::NodeId;
use crate::time::Mono;

/// Without a new report for this long, a node's fitness is unknown.
pub(super) const EXPIRY: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
struct Entry<T> {
    sequence: u64,
    received: Mono,
    report: T,
}

/// Reports of type `T` by sender.
#[derive(Clone, Debug, Default)]
pub struct Reports<T> {
    entries: BTreeMap<NodeId, Entry<T>>,
    /// When each sender was last heard without a relay.
    direct: BTreeMap<NodeId, Mono>,
}

impl<T> Reports<T> {
    /// Stores a report, unless a newer one has not expired yet.
    pub fn insert(&mut self, now: Mono, from: NodeId, sequence: u64, relayed: bool, report: T) {
        if !relayed {
            self.direct.insert(from, now);
        }
        if self.entries.get(&from).is_none_or(|known| known.sequence < sequence) {
            self.entries.insert(from, Entry { sequence, received: now, report });
        }
    }

    /// Drops expired reports.
    pub fn expire(&mut self, now: Mono) {
        self.entries.retain(|_, entry| now.since(entry.received) < EXPIRY);
        self.direct.retain(|_, received| now.since(*received) < EXPIRY);
    }

    /// The current reports.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, &T)> {
        self.entries.iter().map(|(id, entry)| (*id, &entry.report))
    }

    /// The other voters whose datagrams do not arrive here.
    #[must_use]
    pub fn unheard(&self, own: NodeId, voters: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        voters.iter().copied().filter(|id| *id != own && !self.direct.contains_key(id)).collect()
    }

    /// The reports to relay to `to`, which does not receive them itself. A relayed report is not relayed again.
    pub fn missed_by(&self, to: NodeId, view: &FleetView) -> impl Iterator<Item = &T> {
        let unheard = view.nodes.get(&to).into_iter().flat_map(|node| &node.unheard);
        unheard
            .filter(|id| self.direct.contains_key(id))
            .filter_map(|id| Some(&self.entries.get(id)?.report))
    }
}
