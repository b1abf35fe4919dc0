//! Rates a director to which a failover set could fail back.

use super::view::{FleetView, Hold, TRACK_PENDING_REASON};
use crate::director_ranking::Programs;
use crate::model::NodeId;

impl FleetView {
    /// Checks that director `target` is eligible, passes its tracked items, and ranks no lower than `holder`.
    ///
    /// # Errors
    ///
    /// The reason why the director is unfit, which restarts the failback delay.
    pub fn check_failback_target(&self, holder: NodeId, target: NodeId) -> Result<(), String> {
        let node = self.nodes.get(&target).filter(|_| self.directors.contains(&target));
        let Some((node, own)) = node.zip(self.nodes.get(&holder)) else {
            return Err("it is not a voter (yet)".to_owned());
        };
        let fault = match &node.fitness.programs {
            Programs::Fail(reason) => Some(reason.clone()),
            Programs::Unknown => Some(TRACK_PENDING_REASON.to_owned()),
            Programs::Pass => self.deficit(node, own).map(|it| it.reason),
        };
        let log_fault = node.fitness.log.clone().filter(|_| self.set.is_default());
        log_fault.or_else(|| node.ineligible.clone()).or(fault).map_or(Ok(()), Err)
    }

    /// Returns why `holder` cannot hand a named set to `target` right now. The view must come from the fitness reports.
    #[must_use]
    pub fn handover_obstacle(&self, holder: NodeId, target: NodeId) -> Option<&'static str> {
        let is_unsettled = self.nodes.iter().any(|(id, node)| match *id == holder {
            true => node.sets.get(&self.set).is_some_and(|it| it.is_interim),
            false => node.hold != Hold::No,
        });
        if self.set.is_default() {
            None
        } else if is_unsettled {
            Some("the failover set has not settled on one director")
        } else if self.can_hand_over(holder, target) {
            None
        } else {
            Some("it lacks the holder's revision, or exchanges no lease datagrams with the holder")
        }
    }
}
