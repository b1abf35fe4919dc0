//! The latest readiness report of each real server.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::command::Readiness;
use crate::model::NodeId;

/// Readiness reports by node.
///
/// The state is cloned for each log entry. Clones share the reports, so cloning and comparing unchanged reports takes
/// constant time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadinessReports(Arc<BTreeMap<NodeId, Arc<Readiness>>>);

impl ReadinessReports {
    pub(super) fn get(&self, node: NodeId) -> Option<&Readiness> {
        self.0.get(&node).map(Arc::as_ref)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Readiness> {
        self.0.values().map(Arc::as_ref)
    }

    /// Stores a report and returns the node's previous one.
    pub(super) fn insert(&mut self, report: Readiness) -> Option<Arc<Readiness>> {
        Arc::make_mut(&mut self.0).insert(report.node, Arc::new(report))
    }

    pub(super) fn remove(&mut self, node: NodeId) {
        Arc::make_mut(&mut self.0).remove(&node);
    }

    /// Returns the nodes whose report is different in `other`, or missing in either.
    pub(crate) fn changed_nodes<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = NodeId> + 'a {
        let changed = self.0.iter().filter(|(node, report)| other.0.get(node) != Some(report));
        let added = other.0.keys().filter(|node| !self.0.contains_key(node));
        changed.map(|(node, _)| node).chain(added).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(node: u64, digest: u64) -> Readiness {
        Readiness { node: NodeId(node), digest, fault: None, items: None }
    }

    #[test]
    fn modified_clone_shares_unchanged_reports_and_differs_only_in_changed_nodes() {
        let mut before = ReadinessReports::default();
        for node in 1..=4 {
            before.insert(report(node, 1));
        }
        let mut after = before.clone();
        after.insert(report(2, 1));
        assert_eq!(after, before);
        after.insert(report(3, 2));
        after.remove(NodeId(4));
        after.insert(report(5, 1));
        assert_eq!(before.changed_nodes(&after).collect::<Vec<_>>(), [3, 4, 5].map(NodeId));
        assert!(std::ptr::eq(before.get(NodeId(1)).unwrap(), after.get(NodeId(1)).unwrap()));
    }
}
