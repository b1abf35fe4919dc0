//! Runs one failover [`Controller`] for each named failover set.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lvsmesh_core::director_ranking::Criterion;
use lvsmesh_core::failover::internal::SetReport;
use lvsmesh_core::failover::{Controller, Decision, FleetView, Local, Move};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::model::internal::SetName;
use lvsmesh_core::time::Mono;
use tokio::task::JoinSet;

use crate::fleet::handle::FleetHandle;
use crate::lease::LeaseCommand;

#[derive(Debug, Default)]
pub(super) struct SetControllers {
    by_set: BTreeMap<SetName, SetController>,
    /// The planned moves in progress. Each returns its set.
    moves: JoinSet<SetName>,
}

#[derive(Debug)]
struct SetController {
    controller: Controller,
    is_lowered: bool,
    is_outdated: bool,
}

impl SetControllers {
    /// Steps the controller of each set in `views` that node `own_id` reports on, and drops the others.
    pub(super) fn step(
        &mut self,
        now: Mono,
        own_id: NodeId,
        track_interval: Duration,
        views: &BTreeMap<SetName, FleetView>,
        deaf_groups: &BTreeSet<String>,
    ) -> Vec<(SetName, Decision)> {
        let (mut previous, mut decisions) = (std::mem::take(&mut self.by_set), Vec::new());
        for (set, view) in views {
            if view.nodes.get(&own_id).is_none_or(|own| !own.sets.contains_key(set)) {
                continue;
            }
            let mut controller = previous
                .remove(set)
                .map_or_else(|| Controller::new(own_id, track_interval, now), |it| it.controller);
            controller.set_track_interval(track_interval);
            let deaf = view.groups.iter().any(|group| deaf_groups.contains(group));
            let decision = controller.step(now, view, Local { deaf, ..Local::default() });
            let (is_lowered, is_outdated) = (decision.posture.is_lowered(), decision.is_outdated);
            self.by_set.insert(set.clone(), SetController { controller, is_lowered, is_outdated });
            decisions.push((set.clone(), decision));
        }
        decisions
    }

    /// Starts the planned moves, and sends the postures. Unchanged ones are sent too, because the lease thread ignores
    /// those of a set that it does not know yet.
    pub(super) fn perform(&mut self, fleet: &FleetHandle, decisions: Vec<(SetName, Decision)>) {
        let mut postures = BTreeMap::new();
        for (set, decision) in decisions {
            if let Some(planned) = decision.start {
                self.moves.spawn(hand_over(fleet.clone(), set.clone(), planned));
            }
            postures.insert(set, decision.posture);
        }
        if !postures.is_empty() {
            fleet.lease.inputs.send_command(LeaseCommand::SetPostures(postures));
        }
    }

    /// Copies the results of the last step into this node's `reports`.
    pub(super) fn update_reports(&self, reports: &mut BTreeMap<SetName, SetReport>) {
        for (set, report) in reports {
            (report.is_lowered, report.is_outdated) =
                self.by_set.get(set).map_or((false, false), |it| (it.is_lowered, it.is_outdated));
        }
    }

    /// Waits until a planned move ends, and tells its controller. Cancel safe.
    pub(super) async fn wait_for_move_end(&mut self) {
        match self.moves.join_next().await {
            Some(Ok(set)) => {
                if let Some(state) = self.by_set.get_mut(&set) {
                    state.controller.move_ended();
                }
            }
            Some(Err(error)) => tracing::error!(%error, "the move of a failover set panicked"),
            None => std::future::pending().await,
        }
    }
}

async fn hand_over(fleet: FleetHandle, set: SetName, planned: Move) -> SetName {
    // The preferred director would look fit again as soon as it no longer holds the set.
    if planned.deficit.criterion == Criterion::RealServers {
        fleet.announce_manual_set_move(&set, planned.to).await;
    }
    let reason = format!("on {} {}", fleet.identity.name, planned.deficit.reason);
    // A failure is logged, and the controller retries with a backoff.
    let _result = fleet.move_set(&set, planned.to, reason).await;
    set
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::director_ranking::Programs;
    use lvsmesh_core::failover::{NodeView, TICK};

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, document_with_named_set};

    #[test]
    fn failing_holder_starts_one_move_and_then_reports_a_lowered_priority() {
        let (db, state) =
            (SetName::new("db"), TestFleet::with_document(document_with_named_set()).state);
        let node = |report| NodeView { sets: [(db.clone(), report)].into(), ..NodeView::default() };
        let failing = SetReport {
            is_holding: true,
            programs: Programs::Fail("mysqld is down".into()),
            ..SetReport::default()
        };
        let nodes = BTreeMap::from([(LVS_1, node(failing)), (LVS_2, node(SetReport::default()))]);
        let mut reports = nodes[&LVS_1].sets.clone();
        let view = FleetView::of_set(&state, &[LVS_1, LVS_2].into(), &db, nodes);
        let (views, mut controllers) =
            (BTreeMap::from([(db.clone(), view)]), SetControllers::default());
        let mut targets = Vec::new();
        for tick in 0..40 {
            let decisions =
                controllers.step(Mono(0).after(TICK * tick), LVS_1, TICK, &views, &BTreeSet::new());
            targets.extend(decisions.into_iter().filter_map(|(_, it)| Some(it.start?.to)));
        }
        assert_eq!(targets, [LVS_2]);
        controllers.update_reports(&mut reports);
        assert!(reports[&db].is_lowered);

        controllers.step(Mono(0), LVS_1, TICK, &BTreeMap::new(), &BTreeSet::new());
        assert!(controllers.by_set.is_empty(), "the set was removed");
    }
}
