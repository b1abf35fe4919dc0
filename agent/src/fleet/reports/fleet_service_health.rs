//! Derives the inputs of service verdicts that are not in the replicated state from the nodes' status responses.

use std::collections::BTreeMap;
use std::sync::Arc;

use lvsmesh_core::failover::FleetView;
use lvsmesh_core::membership;
use lvsmesh_core::model::{NodeId, Vip};
use lvsmesh_core::state::State;
use lvsmesh_core::verdict::data_path::Fault;
use lvsmesh_core::verdict::service_health::{Announced, Facts, Holder, Holding, silent_groups};
use lvsmesh_proto::internal::v1::PathFault;

use super::fleet_view;
use super::node_status::{NodeResponses, reported_holder, successful_responses};
use super::route_announcement_status::{director_routes, forwarding_directors};
use super::trial_groups::trial_problems;
use crate::fleet::reports::member_report::MemberReport;
use crate::fleet::sets::set_holders::{GroupReports, Responder};

/// Collects the inputs for rating each service's health. `has_quorum` is whether most voters follow a leader.
pub(crate) fn verdict_facts(state: &State, responses: &NodeResponses, has_quorum: bool) -> Facts {
    let has_unreachable_director = || {
        state.members().any(|it| it.is_director() && !matches!(responses.get(&it.id), Some(Ok(_))))
    };
    let reports = GroupReports::new(responses);
    let (mut holding, mut in_named_sets) = (Holding::Nobody, BTreeMap::new());
    for view in fleet_view::all_set_views(state, &membership::voters(state.members()), responses) {
        if !view.set.is_default() {
            in_named_sets.extend(named_set_holdings(state, &view, &reports));
        } else if let Some(report) = reports.default_holder() {
            holding = Holding::By(holder_problems(state, &view, report));
        } else if !has_quorum && has_unreachable_director() {
            holding = Holding::Unknown;
        }
    }
    let unchecked = health_checker_status(responses)
        .into_iter()
        .flat_map(|response| &response.checks)
        .flat_map(|checks| &checks.unchecked);
    let unchecked = unchecked.map(|it| {
        let real_servers = usize::try_from(it.real_servers).unwrap_or(usize::MAX);
        (it.pool.clone(), (real_servers, it.reason.clone()))
    });
    let group_announcement = |vip: &Vip| {
        let routes = director_routes(state, vip, responses);
        let carriers = forwarding_directors(&routes)
            .into_iter()
            .filter_map(|it| responses.get(&it.id)?.as_ref().ok());
        let refused = carriers.flat_map(|response| response.refused.clone()).collect();
        let announced =
            Announced::from_routes(routes.iter().map(|(_, it)| (it.route(), it.drained)));
        (vip.name.clone(), Announced { refused, ..announced })
    };
    let statuses = || successful_responses(responses).map(|(_, response)| response);
    Facts {
        holding,
        in_named_sets,
        unchecked: unchecked.collect(),
        paths: path_faults_by_service(statuses()),
        routed: state.document().routed().map(group_announcement).collect(),
        trials: trial_problems(state, &reports),
        full: statuses().flat_map(|it| it.full_services.clone()).collect(),
    }
}

/// Collects the problems of a node as the holder of the set that `view` describes.
fn holder_problems(state: &State, view: &FleetView, (id, response): Responder<'_>) -> Holder {
    let mut holder = Holder::of(view, id, &response.fitness());
    holder.unleased = view.set.is_default() && response.unleased.is_some();
    holder.failing = response.holder_failure(&view.set).map(ToString::to_string);
    let claimed = response.claimed_groups().cloned().collect();
    holder.silent = silent_groups(state, &view.set, &response.served, &claimed);
    for (name, group) in response.groups.iter() {
        holder.unconfirmed.extend(group.unconfirmed.clone().map(|it| (name.clone(), it)));
        holder.incomplete.extend(group.address_fault(name).map(|it| (name.clone(), it.sentence)));
    }
    holder.refused = response.refused.iter().cloned().collect();
    holder
}

/// Returns the holder of each group in a named set. The quorum is irrelevant: any unreachable director may hold it.
fn named_set_holdings(
    state: &State,
    view: &FleetView,
    reports: &GroupReports<'_>,
) -> Vec<(String, Arc<Holding>)> {
    let groups = || state.document().groups_in(&view.set);
    let has_unreachable_director = view.directors.iter().any(|id| !view.nodes.contains_key(id));
    let mut by_holder = BTreeMap::<NodeId, Arc<Holding>>::new();
    let holding_of = |vip: &Vip| {
        let holding = match reports.holder(vip) {
            Some(report @ (id, _)) => Arc::clone(by_holder.entry(id).or_insert_with(|| {
                let contested = groups().filter(|it| reports.is_contested(it));
                let contested = contested.map(|it| it.name.clone()).collect();
                Arc::new(Holding::By(Holder { contested, ..holder_problems(state, view, report) }))
            })),
            None if reports.external_priority(&vip.name).is_some() => Arc::new(Holding::Foreign),
            None if has_unreachable_director || reports.lagging_holder(state, vip).is_some() => {
                Arc::new(Holding::Unknown)
            }
            None => Arc::new(Holding::Nobody),
        };
        (vip.name.clone(), holding)
    };
    groups().map(holding_of).collect()
}

pub(crate) fn path_faults_by_service<'a>(
    responses: impl Iterator<Item = &'a MemberReport>,
) -> BTreeMap<String, Fault> {
    let from_proto = |PathFault { service, clients_fail, message, fix, is_warning }| {
        (service, Fault { clients_fail, message, fix, is_warning })
    };
    Fault::by_service(responses.flat_map(|it| it.path_faults.clone()).map(from_proto))
}

/// Returns the status of the node whose health checks are authoritative: the default set's holder, the leader, or else
/// a named set's holder that runs its own.
pub(crate) fn health_checker_status(responses: &NodeResponses) -> Option<&MemberReport> {
    let leaders =
        || successful_responses(responses).filter(|(id, response)| response.raft_leader == id.0);
    reported_holder(responses)
        .or_else(|| leaders().max_by_key(|(_, response)| response.raft_term))
        .or_else(|| {
            successful_responses(responses)
                .find(|(_, it)| it.holds_any_set() && it.checks.is_some())
        })
        .map(|(_, response)| response)
}
