//! Builds the [`FleetView`] from the nodes' status responses.

use std::collections::BTreeSet;

use lvsmesh_core::director_ranking::Fitness;
use lvsmesh_core::failover::{FleetView, Hold, NodeView};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::v1::SelfResponse;

use super::handle::FleetHandle;
use super::node_status::{Answers, heard, holder};

pub(crate) const fn hold(holding: bool, leased: bool) -> Hold {
    match (holding, leased) {
        (false, _) => Hold::No,
        (true, false) => Hold::Unleased,
        (true, true) => Hold::Leased,
    }
}

pub(crate) fn ids(numbers: &[u64]) -> BTreeSet<NodeId> {
    numbers.iter().copied().map(NodeId).collect()
}

pub(crate) fn node_view(answer: &SelfResponse) -> NodeView {
    let links = answer.links.clone().unwrap_or_default();
    let module =
        answer.missing_modules.first().map(|name| format!("the kernel module {name} is missing"));
    NodeView {
        ineligible: (!answer.eligible && !answer.eligible_without_log)
            .then(|| answer.ineligible_reason.clone()),
        fitness: Fitness::from(answer),
        hold: hold(answer.holding, answer.unleased.is_empty()),
        lowered: false,
        yielding: answer.yielding,
        commit: answer.commit,
        unreachable: ids(&links.uncalled),
        unheard: ids(&links.unheard),
        unadvertised: answer.unadvertised.iter().cloned().collect(),
        obstacle: module.or_else(|| answer.lagging.then(|| LAGGING.to_owned())),
    }
}

pub(crate) const LAGGING: &str =
    "its Raft log lags behind the other voters; check its disk, firewall and MTU";

pub(crate) fn of_answers(state: &State, voters: &BTreeSet<NodeId>, answers: &Answers) -> FleetView {
    // What a node reports about one that has just started predates that start.
    let has_tested =
        |id: &NodeId| matches!(answers.get(id), Some(Ok(answer)) if answer.links.is_some());
    let holder = holder(answers).map(|(_, answer)| answer);
    let node = |(id, answer): (NodeId, &SelfResponse)| {
        let mut node = node_view(answer);
        node.unreachable.retain(has_tested);
        node.unheard.retain(has_tested);
        if let Some(service) =
            answer.refused.iter().find(|key| holder.is_some_and(|it| !it.refused.contains(key)))
        {
            node.obstacle
                .get_or_insert_with(|| format!("its kernel refuses the IPVS service {service}"));
        }
        (id, node)
    };
    let relevant = heard(answers).filter(|(id, answer)| voters.contains(id) || answer.holding);
    FleetView::new(state, voters, relevant.map(node).collect())
}

/// What shows that an unreachable voter's agent is running.
pub(crate) fn sign_of_life(
    view: &FleetView,
    answers: &Answers,
    id: NodeId,
) -> Option<&'static str> {
    if view.nodes.contains_key(&id) || !view.voters.contains(&id) {
        return None;
    }
    // The link test takes longer to fail than the reports and adverts of a dead node take to expire.
    let failed = |answer: &&SelfResponse| {
        answer.links.as_ref().is_some_and(|links| links.uncalled.contains(&id.0))
    };
    let observers = || heard(answers).map(|(_, answer)| answer).filter(failed);
    if observers().any(|answer| answer.reporting.contains(&id.0)) {
        return Some("sends lease datagrams");
    }
    let is_only_candidate =
        view.directors.iter().filter(|it| !view.nodes.contains_key(it)).eq([&id]);
    let advertises = is_only_candidate
        && holder(answers).is_none()
        && observers().any(|answer| answer.hears_member);
    advertises.then_some("sends VRRP adverts")
}

impl FleetHandle {
    /// Asks all voters for their status.
    pub(crate) async fn voters_answers(&self) -> (BTreeSet<NodeId>, Answers) {
        let (state, voters) = (self.applied(), self.raft.status.borrow().voters.clone());
        let answers =
            self.answers_of(voters.iter().filter_map(|id| state.member(*id).cloned())).await;
        (voters, answers)
    }
}
