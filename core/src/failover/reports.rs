//! The latest fitness report from each other voter.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::view::FleetView;
use crate::model::NodeId;
use crate::time::Mono;

/// Time without a new report after which a node's fitness is unknown.
pub(super) const REPORT_TTL: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
struct Entry<T> {
    sequence: u64,
    received_at: Mono,
    report: T,
}

/// The latest report from each node, kept until it expires.
#[derive(Clone, Debug, Default)]
pub struct Reports<T> {
    entries: BTreeMap<NodeId, Entry<T>>,
    /// When each node's last report arrived directly, rather than relayed by another node.
    direct_received_at: BTreeMap<NodeId, Mono>,
}

impl<T> Reports<T> {
    /// Stores a report, unless a newer one has not expired yet.
    pub fn insert(&mut self, now: Mono, from: NodeId, sequence: u64, relayed: bool, report: T) {
        if !relayed {
            self.direct_received_at.insert(from, now);
        }
        if self.entries.get(&from).is_none_or(|stored| stored.sequence < sequence) {
            self.entries.insert(from, Entry { sequence, received_at: now, report });
        }
    }

    pub fn expire(&mut self, now: Mono) {
        self.entries.retain(|_, entry| now.since(entry.received_at) < REPORT_TTL);
        self.direct_received_at.retain(|_, received_at| now.since(*received_at) < REPORT_TTL);
    }

    pub fn iter(&self) -> impl Iterator<Item = (NodeId, &T)> {
        self.entries.iter().map(|(id, entry)| (*id, &entry.report))
    }

    /// Returns the other voters whose datagrams do not reach this node directly.
    #[must_use]
    pub fn silent_voters(&self, local_id: NodeId, voters: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let others = voters.iter().copied().filter(|id| *id != local_id);
        others.filter(|id| !self.direct_received_at.contains_key(id)).collect()
    }

    /// Returns the reports to relay to `to`, which does not receive them directly. Excludes relayed reports.
    pub fn missed_by(&self, to: NodeId, view: &FleetView) -> impl Iterator<Item = &T> {
        let silent_voters = view.nodes.get(&to).into_iter().flat_map(|node| &node.silent_voters);
        silent_voters
            .filter(|id| self.direct_received_at.contains_key(id))
            .filter_map(|id| Some(&self.entries.get(id)?.report))
    }
}
