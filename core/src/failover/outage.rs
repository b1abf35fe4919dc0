//! Predicts whether the VIPs would stay up if one node crashed or were stopped.

use std::fmt;

use super::view::{FleetView, Hold, NodeView};
use crate::failover::director_ranking::{Criterion, Programs};
use crate::model::{Document, NodeId, SetName};
use crate::node_fault;
use crate::node_fault::NodeFault;
use crate::vrrp::no_quorum_fallback::Policy;

/// The way in which a node is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The node fails without warning.
    Crash,
    /// The agent stops cleanly: it hands over the VIPs and, as one of two voters, gives up its vote. An uncertain
    /// result counts as an outage, because a stop can be postponed.
    Stop,
}

/// The reason why losing a node would take VIPs down.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Outage {
    /// No other director can hold the VIPs.
    #[error("no other director can hold the VIPs")]
    NoSuccessor,
    /// The possible successors cannot serve this VIP group.
    #[error("no other director can serve VIP group {0}")]
    Unserved(String),
    /// No director can reach a majority of working voters.
    #[error("no director would reach a majority of the voters")]
    NoMajority,
    /// The best successor has this fault.
    #[error("the standby is not ready: {0}")]
    Unfit(NodeFault),
    /// The node may hold the VIPs alongside another holder, and serve clients that the other cannot reach.
    #[error("it may be serving VIPs that the other directors cannot serve")]
    SecondHolder,
    /// The holder is about to get a lease, which it needs to hand over without a gap.
    #[error("it has no lease to hand over yet; retry in a few seconds")]
    Electing,
    /// The successor has not shown yet that it reaches the network of this VIP group.
    #[error("the standby has not shown yet that it reaches the network of VIP group {0}")]
    Untested(String),
    /// The successor has restarted, and cannot be elected yet.
    #[error("the standby has just started and cannot vote yet; retry in a few seconds")]
    WaitingToVote,
    /// The holder is about to hand over, and no successor could be elected without this voter.
    #[error(
        "the holder is about to hand over, and the election needs this voter; retry in a few seconds"
    )]
    HandingOver,
}

/// An outage, and the failover set that has it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SetOutage {
    pub outage: Outage,
    /// `None` in a fleet without named sets.
    pub set: Option<SetName>,
}

impl SetOutage {
    /// Returns the worst of the sets' outages, which is the one that [`Outage`] lists first.
    #[must_use]
    pub fn worst<'a>(
        document: &Document,
        outages: impl IntoIterator<Item = (Outage, &'a SetName)>,
    ) -> Option<Self> {
        let (outage, set) = outages.into_iter().min()?;
        Some(Self { outage, set: document.named_sets().next().map(|_| set.clone()) })
    }
}

impl fmt::Display for SetOutage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.set {
            Some(set) => write!(f, "in failover set {set}, {}", self.outage),
            None => write!(f, "{}", self.outage),
        }
    }
}

impl FleetView {
    /// Returns the outage that losing node `lost` would cause for the VIPs that are served now, if any.
    #[must_use]
    pub fn outage(&self, lost: NodeId, loss: Loss) -> Option<Outage> {
        let (holder_id, holder) = self.holder().filter(|_| !self.groups.is_empty())?;
        // An unreachable node may still be running behind a firewall.
        let may_be_running = loss == Loss::Stop || self.nodes.contains_key(&lost);
        if !may_be_running || (lost != holder_id && !self.voters.contains(&lost)) {
            return None;
        }
        if self.may_be_second_holder(lost, holder) {
            return Some(Outage::SecondHolder);
        }
        let mut view_after = self.clone();
        view_after.nodes.remove(&lost);
        let fenced =
            self.arbitrated.iter().any(|group| holder.fitness.groups[group].is_disconnected());
        let needs_no_election = !self.set.is_default();
        if needs_no_election && lost != holder_id {
            return (fenced && !view_after.hears_majority()).then_some(Outage::NoMajority);
        }
        if loss == Loss::Stop
            && !needs_no_election
            && lost == holder_id
            && holder.hold == Hold::Unleased
            && self.is_electable(holder_id)
        {
            return Some(Outage::Electing);
        }
        if loss == Loss::Stop
            && self.voters.len() == 2
            && self.policy != Policy::Vrrp
            && self.is_electable(holder_id)
        {
            view_after.voters.remove(&lost);
        }
        if lost != holder_id
            && (view_after.can_renew_lease(holder_id) || (self.policy != Policy::Strict && !fenced))
        {
            // A holder that is about to hand over gives up its lease, so an election must remain possible.
            let is_handing_over =
                self.moves_to_better_directors(holder_id).any(|it| self.is_electable(it.to));
            let is_stranded = is_handing_over && view_after.takeover_candidates().next().is_none();
            return (loss == Loss::Stop && is_stranded).then_some(Outage::HandingOver);
        }
        if view_after.ranked().is_empty() {
            return Some(Outage::NoSuccessor);
        }
        // With more than two voters, anything but a direct handover leaves a gap of seconds.
        let needs_direct_handover =
            loss == Loss::Stop && self.voters.len() > 2 && holder.hold == Hold::Leased;
        let is_ready =
            |other: NodeId| self.is_electable(other) && self.has_grpc_link(holder_id, other);
        let successors = view_after.takeover_candidates().filter(|(other, _)| {
            *other != holder_id && (!needs_direct_handover || is_ready(*other))
        });
        let successors: Vec<&NodeView> = successors.map(|(_, node)| node).collect();
        let Some(best) = successors.first() else { return Some(Outage::NoMajority) };
        let outages = successors.iter().map(|node| self.outage_with_successor(node, holder, loss));
        // A handover goes to the best-ranked director, so another director's evidence does not help.
        let missing_evidence = self.missing_evidence(best, holder).filter(|_| loss == Loss::Stop);
        outages.min().flatten().or(missing_evidence)
    }

    /// Returns what `successor` has yet to show before `holder` can stop. A test without a result is not evidence, but
    /// a network that cannot be tested needs none.
    pub(super) fn missing_evidence(
        &self,
        successor: &NodeView,
        holder: &NodeView,
    ) -> Option<Outage> {
        let is_untested = |group: &&String| {
            let view = successor.groups[group];
            (view.awaits_first_probe || view.awaits_first_advert)
                && successor.fitness.groups[group].connected != Some(true)
                && holder.fitness.groups[group].can_claim()
        };
        let untested = self.groups.iter().find(is_untested).cloned().map(Outage::Untested);
        let learning = self.groups.iter().find(|group| successor.groups[group].is_learning);
        let learning = learning.map(|group| {
            Outage::Unfit(node_fault!(
                Learning(group),
                "it has not seen the holder answer for VIP group {group} yet"
            ))
        });
        untested.or(successor.is_waiting_to_vote.then_some(Outage::WaitingToVote)).or(learning)
    }

    fn may_be_second_holder(&self, id: NodeId, holder: &NodeView) -> bool {
        let serves = match self.nodes.get(&id) {
            Some(node) => node.hold != Hold::No && self.holders().count() > 1,
            None => holder.yielding || !holder.fitness.serves_all_groups(),
        };
        serves && self.policy != Policy::Strict && self.directors.contains(&id)
    }

    /// Returns the outage that clients would see if `successor` replaced `holder`, if any.
    pub(super) fn outage_with_successor(
        &self,
        successor: &NodeView,
        holder: &NodeView,
        loss: Loss,
    ) -> Option<Outage> {
        let is_lost = |group: &&String| {
            let (new, old) = (&successor.fitness.groups[group], &holder.fitness.groups[group]);
            let cut_off = match new.connected {
                Some(true) => false,
                // A gateway that does not answer the holder either may itself be down.
                Some(false) => loss == Loss::Stop || !old.is_disconnected(),
                None => {
                    (successor.groups[group].is_unadvertised && !holder.yielding)
                        || new.is_cut_off_from_members(old)
                        || old.has_clients
                }
            };
            let incomplete = new.incomplete.is_some() && old.incomplete.is_none();
            old.can_claim() && (cut_off || incomplete || !new.can_claim())
        };
        if let Some(group) = self.groups.iter().find(is_lost) {
            return Some(Outage::Unserved(group.clone()));
        }
        let deficit = self.deficit(successor, holder);
        let deficit = deficit.filter(|it| {
            it.criterion == Criterion::Programs
                || (it.criterion == Criterion::RealServers && loss == Loss::Stop)
        });
        let programs = &successor.fitness.programs;
        let pending =
            programs.obstacle().filter(|_| loss == Loss::Stop && *programs == Programs::Unknown);
        deficit
            .map(|it| it.reason)
            .or(pending)
            .or_else(|| successor.obstacle.clone())
            .map(Outage::Unfit)
    }
}
