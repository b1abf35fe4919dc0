//! What keepalived does with a tracking weight where the priority must stay fixed: in a sync group, and at 255.

use super::election::OWNER_PRIORITY;
use crate::agent_config::Entry;
use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WeightRule {
    Applied,
    /// Weighted scripts and files are not tracked.
    Ignored,
    /// Items are tracked without their weights.
    Cleared,
    DependsOnVersion,
}

impl WeightRule {
    /// Returns the rule for an instance's own tracking lists.
    pub(super) fn of_instance(
        priority: u8,
        sync_group: Option<&Node>,
        member_count: usize,
    ) -> Self {
        let allows_weights = |group: &Node| {
            group.child("sync_group_tracking_weight").or(group.child("global_tracking")).is_some()
        };
        if priority == OWNER_PRIORITY {
            Self::Ignored
        } else if sync_group.is_none_or(allows_weights) {
            Self::Applied
        } else if member_count == 1 {
            // Older versions dissolve a group of one.
            Self::DependsOnVersion
        } else {
            Self::Ignored
        }
    }

    /// Returns the rule for a sync group's tracking lists.
    pub(super) fn of_sync_group(member_priorities: &[u8]) -> Self {
        if member_priorities.contains(&OWNER_PRIORITY) { Self::Cleared } else { Self::Applied }
    }

    /// Returns what is tracked for line `id` of the tracking list `kind`.
    pub(super) fn apply(
        self,
        kind: &str,
        id: usize,
        entry: Entry,
        outcomes: &mut Outcomes,
    ) -> Option<Entry> {
        const CONDITION: &str = "in a sync group or with priority 255";
        let Some(weight) = entry.weight else { return Some(entry) };
        match (self, kind, weight) {
            (Self::Cleared, ..) | (Self::Ignored, "track_file", 1) => {
                outcomes.mark_corrected(id, format!("keepalived clears this weight {CONDITION}"));
                Some(Entry { weight: None, ..entry })
            }
            (Self::Applied, ..) | (_, "track_process", _) => Some(entry),
            // Version 2.2.7 logs that it ignores an interface's weight, but applies it.
            (Self::DependsOnVersion, ..) | (Self::Ignored, "track_interface", _) => {
                let note = format!(
                    "in lvsmesh, a tracking weight can cause a failover; keepalived may ignore it {CONDITION}"
                );
                outcomes.mark_behaviour_change(id, note);
                Some(entry)
            }
            (Self::Ignored, ..) => {
                outcomes
                    .mark_corrected(id, format!("keepalived ignores a weighted item {CONDITION}"));
                None
            }
        }
    }
}
