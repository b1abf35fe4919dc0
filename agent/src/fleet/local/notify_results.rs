//! The results of this node's notify scripts.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use lvsmesh_core::failover::director_ranking::item_fault;
use lvsmesh_core::model::{Document, SetName};
use lvsmesh_core::node_fault::NodeFault;

/// Minimum time for which a failure is reported to the leader, so that each failure produces an event.
const MIN_REPORT_DURATION: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NotifyResults {
    /// The error of each notify script whose last run failed, by its key in `agent.toml` and the object it ran for.
    pub(crate) current_failures: BTreeMap<(String, String), String>,
    /// By VIP group: why its periodic (`ensure`) notify script has not succeeded since the group was claimed.
    pub(crate) awaiting_first_success: BTreeMap<String, String>,
    /// By VIP group: the error of a periodic (`ensure`) notify script that succeeded earlier and now fails.
    pub(crate) rerun_errors: BTreeMap<String, NodeFault>,
    /// Number of failed runs since the agent started.
    pub(crate) failure_count: usize,
    last_failure: Option<(Instant, String)>,
}

impl NotifyResults {
    pub(crate) fn count_failure(&mut self, reason: &str) {
        self.failure_count += 1;
        self.last_failure = Some((Instant::now(), reason.to_owned()));
    }

    /// Returns one of the `rerun_errors` of the groups in `set`.
    pub(crate) fn rerun_error(&self, document: &Document, set: &SetName) -> Option<NodeFault> {
        let is_in_set =
            |group: &str| document.vip(group).is_some_and(|vip| vip.failover_set == *set);
        self.rerun_errors.iter().find(|(group, _)| is_in_set(group)).map(|(_, error)| error.clone())
    }

    /// Returns one failure for each script key in `agent.toml`.
    pub(crate) fn failures_by_script(&self) -> BTreeMap<&str, NodeFault> {
        self.current_failures
            .iter()
            .map(|((key, _), reason)| (key.as_str(), item_fault(key, reason)))
            .collect()
    }

    pub(crate) fn current_or_recent_failure(&self) -> Option<String> {
        let recent = self
            .last_failure
            .as_ref()
            .filter(|(failed_at, _)| failed_at.elapsed() < MIN_REPORT_DURATION);
        self.current_failures.values().next().or(recent.map(|(_, reason)| reason)).cloned()
    }
}
