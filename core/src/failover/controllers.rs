//! Runs one [`Controller`] for each failover set.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::controller::{Controller, Decision, Local};
use super::view::{FleetView, NodeView};
use crate::model::{NodeId, SetName};
use crate::time::Mono;

/// The failover controllers of one node, each with its last decision.
#[derive(Clone, Debug, Default)]
pub struct Controllers(BTreeMap<SetName, (Controller, Decision)>);

impl Controllers {
    /// Steps the controller of each set in `views` that node `own_id` reports on, and drops the others. `deaf_groups`
    /// are the VIP groups for which [`Local::deaf`] holds.
    pub fn step(
        &mut self,
        (now, own_id, track_interval): (Mono, NodeId, Duration),
        views: &BTreeMap<SetName, FleetView>,
        local: Local,
        deaf_groups: &BTreeSet<String>,
    ) -> impl Iterator<Item = (&SetName, &Decision)> {
        let mut previous = std::mem::take(&mut self.0);
        for (set, view) in views {
            let is_reported = view.nodes.get(&own_id).is_some_and(|own| own.sets.contains_key(set));
            if !set.is_default() && !is_reported {
                continue;
            }
            let new = || Controller::new(own_id, track_interval, now);
            let mut controller =
                previous.remove(set).map_or_else(new, |(controller, _)| controller);
            controller.set_track_interval(track_interval);
            let deaf = view.groups.iter().any(|group| deaf_groups.contains(group));
            let decision = controller.step(now, view, Local { deaf, ..local });
            self.0.insert(set.clone(), (controller, decision));
        }
        self.0.iter().map(|(set, (_, decision))| (set, decision))
    }

    /// Records that the handover of `set` has finished, successfully or not.
    pub fn move_ended(&mut self, set: &SetName) {
        if let Some((controller, _)) = self.0.get_mut(set) {
            controller.move_ended();
        }
    }

    /// Whether this node's Raft log is lagging.
    #[must_use]
    pub fn is_lagging(&self) -> bool {
        self.0.get(&SetName::DEFAULT).is_some_and(|(_, decision)| decision.lagging)
    }

    /// Copies the results of the last step into this node's report.
    pub fn update_report(&self, own: &mut NodeView) {
        let flags = |set: &SetName| {
            self.0.get(set).map_or_default(|(_, it)| (it.posture.is_lowered(), it.is_outdated))
        };
        (own.lowered, _) = flags(&SetName::DEFAULT);
        for (set, report) in &mut own.sets {
            (report.is_lowered, report.is_outdated) = flags(set);
        }
    }
}
