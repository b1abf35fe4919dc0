//! Builds the [`FleetView`] of each failover set from the nodes' status responses.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::failover::{FleetView, Hold, NodeView};
use lvsmesh_core::model::{NodeId, SetName};
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::state::State;

use super::node_status::{
    NodeResponses, reported_holder, reported_set_holder, successful_responses,
};
use crate::fleet::handle::FleetHandle;
use crate::fleet::local::failover_readiness::missing_module;
use crate::fleet::reports::member_report::MemberReport;
use crate::fleet::sets::held_sets::groups_by_ipvs_service;

pub(crate) const fn hold_state(holding: bool, leased: bool) -> Hold {
    match (holding, leased) {
        (false, _) => Hold::No,
        (true, false) => Hold::Unleased,
        (true, true) => Hold::Leased,
    }
}

pub(crate) fn node_ids(numbers: &[u64]) -> BTreeSet<NodeId> {
    numbers.iter().copied().map(NodeId).collect()
}

pub(crate) fn node_view(report: &MemberReport) -> NodeView {
    let links = report.links.clone().unwrap_or_default();
    let default_set = report.set(&SetName::DEFAULT).map(|set| &set.state);
    let named_sets = report.set_states().filter(|(set, _)| !set.is_default());
    let module = report.missing_modules.first().map(|name| missing_module(name));
    NodeView {
        ineligible: default_set.and_then(|set| set.ineligible.clone()),
        fitness: report.fitness(),
        hold: hold_state(report.holds_default_set(), report.unleased.is_none()),
        yielding: default_set.is_some_and(|set| set.is_partial),
        commit: report.commit,
        unreachable: node_ids(&links.uncalled),
        silent_voters: node_ids(&links.silent_voters),
        groups: report.groups.iter().map(|(name, group)| (name, group.view)).collect(),
        obstacle: module.or_else(|| report.lagging.then(lagging_log)),
        is_waiting_to_vote: report.is_waiting_to_vote,
        revision: report.status.revision,
        sets: named_sets.map(|(set, state)| (set.clone(), state.clone())).collect(),
        ..NodeView::default()
    }
}

pub(crate) fn lagging_log() -> NodeFault {
    node_fault!(
        LogLagging,
        "its Raft log lags behind the other voters; check its disk, firewall and MTU"
    )
}

/// Returns the view of the default set.
pub(crate) fn from_responses(
    state: &State,
    voters: &BTreeSet<NodeId>,
    responses: &NodeResponses,
) -> FleetView {
    set_view(state, voters, &SetName::DEFAULT, responses)
}

/// Returns the views of the default set, even if that has no groups, and then of each named set.
pub(crate) fn all_set_views(
    state: &State,
    voters: &BTreeSet<NodeId>,
    responses: &NodeResponses,
) -> Vec<FleetView> {
    let named = state.document().named_sets().map(|set| set_view(state, voters, set, responses));
    std::iter::once(from_responses(state, voters, responses)).chain(named).collect()
}

pub(crate) fn set_view(
    state: &State,
    voters: &BTreeSet<NodeId>,
    set: &SetName,
    responses: &NodeResponses,
) -> FleetView {
    // Ignore broken links to a node that has just started, because those reports predate its start.
    let has_tested_links =
        |id: &NodeId| matches!(responses.get(id), Some(Ok(response)) if response.links.is_some());
    let holder = reported_set_holder(responses, set).map(|(_, response)| response);
    let mut sets_by_service: BTreeMap<String, &SetName> = BTreeMap::new();
    if successful_responses(responses).any(|(_, response)| !response.refused.is_empty()) {
        let groups = groups_by_ipvs_service(state.document()).into_iter();
        sets_by_service.extend(groups.map(|(key, vip)| (key.to_string(), &vip.failover_set)));
    }
    let is_served_by_holder = |key: &&String| {
        sets_by_service.get(*key).map_or(set.is_default(), |other| *other == set)
            && holder.is_some_and(|it| !it.refused.contains(*key))
    };
    let node = |(id, response): (NodeId, &MemberReport)| {
        let mut node = node_view(response);
        node.unreachable.retain(has_tested_links);
        node.silent_voters.retain(has_tested_links);
        // The holder sends adverts only for the groups that it has claimed.
        for (name, group) in node.groups.iter_mut() {
            group.awaits_first_advert &= holder.is_some_and(|it| it.groups[name].is_claimed);
        }
        if let Some(service) = response.refused.iter().find(is_served_by_holder) {
            node.obstacle.get_or_insert_with(|| {
                node_fault!(
                    ServiceRefused(service),
                    "its kernel refuses the IPVS service {service}"
                )
            });
        }
        (id, node)
    };
    let relevant = successful_responses(responses)
        .filter(|(id, response)| voters.contains(id) || response.holds(set));
    FleetView::of_set(state, voters, set, relevant.map(node).collect())
}

/// Returns evidence that an unreachable voter's agent is still running, if there is any.
pub(crate) fn liveness_evidence(
    view: &FleetView,
    responses: &NodeResponses,
    id: NodeId,
) -> Option<&'static str> {
    if view.nodes.contains_key(&id) || !view.voters.contains(&id) {
        return None;
    }
    // The link test takes longer to fail than the reports and adverts of a dead node take to expire.
    let reports_broken_link = |response: &&MemberReport| {
        response.links.as_ref().is_some_and(|links| links.uncalled.contains(&id.0))
    };
    let observers = || {
        successful_responses(responses).map(|(_, response)| response).filter(reports_broken_link)
    };
    if observers().any(|response| response.reporting.contains(&id.0)) {
        return Some("sends lease datagrams");
    }
    let is_only_candidate =
        view.directors.iter().filter(|it| !view.nodes.contains_key(it)).eq([&id]);
    let advertises = is_only_candidate
        && reported_holder(responses).is_none()
        && observers().any(|response| response.hears_member);
    advertises.then_some("sends VRRP adverts")
}

impl FleetHandle {
    /// Returns the voters and their status responses.
    pub(crate) async fn query_voters(&self) -> (BTreeSet<NodeId>, NodeResponses) {
        let (state, voters) = (self.applied_state(), self.raft.status.borrow().voters.clone());
        let responses =
            self.query_nodes(voters.iter().filter_map(|id| state.member(*id).cloned())).await;
        (voters, responses)
    }
}
