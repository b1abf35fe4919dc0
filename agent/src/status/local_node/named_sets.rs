//! Assembles this director's state in the named failover sets.

use std::collections::BTreeMap;
use std::sync::Arc;

use lvsmesh_core::failover::SetReport;
use lvsmesh_core::model::SetName;
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::NodeFault;

use super::LocalNode;

impl LocalNode {
    /// `is_lowered` and `is_outdated` are those of the ranking controller's last published view.
    pub(super) fn named_set_reports(&self) -> BTreeMap<SetName, SetReport> {
        let (own_id, state) = (self.identity.id, Arc::clone(&self.raft.state.borrow().state));
        let document = state.document();
        let mut reports = BTreeMap::new();
        let Some(own) = state.member(own_id).filter(|_| document.named_sets().next().is_some())
        else {
            return reports;
        };
        let statuses = self.lease.status.borrow().sets.clone();
        let tracked = self.tracked_results.borrow().clone();
        let config = Arc::clone(&self.current_config.borrow());
        let health = self.observer.probe_results.borrow().by_set.clone();
        let ranked = self
            .observer
            .failover_state
            .borrow()
            .reports()
            .find(|(id, _)| **id == own_id)
            .map(|(_, node)| node.sets.clone());
        for set in document.named_sets() {
            let status = statuses.get(set).copied().unwrap_or_default();
            if !status.is_holding && !document.may_hold(set, own) {
                continue;
            }
            let (items, previous) =
                (tracked.of_set(set), ranked.as_ref().and_then(|sets| sets.get(set)));
            let report = SetReport {
                ineligible: self.ineligible_reason(&state, &self.node_report.borrow(), set),
                is_holding: status.is_holding,
                is_interim: status.is_interim,
                is_partial: status.is_partial,
                is_lowered: previous.is_some_and(|it| it.is_lowered),
                is_outdated: previous.is_some_and(|it| it.is_outdated),
                programs: items.programs(),
                score: items.score(config.track.priority_in(set)),
                real_servers: health.get(set).cloned().unwrap_or_default(),
            };
            reports.insert(set.clone(), report);
        }
        reports
    }

    /// Returns a warning for each named set that this node holds with an outdated state.
    pub(super) fn outdated_set_warnings(&self) -> Vec<NodeFault> {
        let warning = |set: SetName| {
            node_fault!(
                LogOutdated(set),
                "it holds failover set {set}, but its Raft log lacks the latest changes, so drains and discovery \
                 results do not take effect there"
            )
        };
        self.named_set_reports()
            .into_iter()
            .filter(|(_, it)| it.is_holding && it.is_outdated)
            .map(|(set, _)| warning(set))
            .collect()
    }
}
