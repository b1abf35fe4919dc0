//! Rates a director to which a failover set could fail back.

use super::outage::{Loss, Outage};
use super::view::{FleetView, Hold, NodeView};
use crate::membership::missing_vote_reason;
use crate::model::NodeId;
use crate::node_fault::NodeFault;

impl FleetView {
    /// Checks that director `target` is eligible, passes its tracked items, and would serve as well as `holder`.
    ///
    /// # Errors
    ///
    /// The reason why the director is unfit, which restarts the failback delay.
    pub fn check_failback_target(&self, holder: NodeId, target: NodeId) -> Result<(), String> {
        let node = self.nodes.get(&target).filter(|_| self.directors.contains(&target));
        let Some((node, own)) = node.zip(self.nodes.get(&holder)) else {
            return Err(missing_vote_reason(self.voters.len()).to_owned());
        };
        let fault = node.fitness.programs.obstacle();
        let fault = fault.or_else(|| self.deficit(node, own).map(|it| it.reason));
        let log_fault = node.fitness.log_fault().filter(|_| self.set.is_default());
        // An obstacle, such as a lagging log, only postpones the failback.
        let node = &NodeView { obstacle: None, ..node.clone() };
        let outage = || self.outage_with_successor(node, own, Loss::Crash).map(describe);
        let fault = log_fault.or_else(|| node.ineligible.clone()).or(fault);
        fault.map(|it| it.sentence).or_else(outage).map_or(Ok(()), Err)
    }

    /// Returns what `target` has yet to show before `holder` fails back to it, which is what a stop needs. That does not
    /// restart the failback delay, because each change of a group repeats its tests.
    #[must_use]
    pub fn missing_failback_evidence(&self, holder: NodeId, target: NodeId) -> Option<String> {
        let (node, own) = (self.nodes.get(&target)?, self.nodes.get(&holder)?);
        let is_shared =
            |fault: &NodeFault| own.obstacle.as_ref().is_some_and(|it| it.id == fault.id);
        let obstacle = node.obstacle.clone().filter(|fault| !is_shared(fault));
        let node = &NodeView { obstacle, ..node.clone() };
        self.outage_with_successor(node, own, Loss::Stop)
            .or_else(|| self.missing_evidence(node, own))
            .map(describe)
    }

    /// Returns why `holder` cannot hand the set to `target` right now. The view must come from the fitness reports.
    #[must_use]
    pub fn handover_obstacle(&self, holder: NodeId, target: NodeId) -> Option<&'static str> {
        let is_unsettled = self.nodes.iter().any(|(id, node)| match *id == holder {
            true => node.sets.get(&self.set).is_some_and(|it| it.is_interim),
            false => node.hold != Hold::No,
        });
        if self.set.is_default() {
            let is_on_spare = self.nodes.get(&holder)?.on_spares.contains(&target);
            is_on_spare.then_some("it is reachable only at its spare address")
        } else if is_unsettled {
            Some("the failover set has not settled on one director")
        } else if self.can_hand_over(holder, target) {
            None
        } else {
            Some("it lacks the holder's revision, or exchanges no lease datagrams with the holder")
        }
    }
}

/// Describes an outage as a fault of the successor.
fn describe(outage: Outage) -> String {
    match outage {
        Outage::Unfit(fault) => fault.sentence,
        Outage::Unserved(group) | Outage::Untested(group) => {
            format!("it has not shown that it can serve VIP group {group} on its network")
        }
        Outage::WaitingToVote => "it has just started and cannot vote yet".to_owned(),
        Outage::NoSuccessor
        | Outage::NoMajority
        | Outage::SecondHolder
        | Outage::Electing
        | Outage::HandingOver => outage.to_string(),
    }
}
