//! Derives the inputs of service verdicts that are not in the replicated state from the nodes' status responses.

use std::collections::BTreeMap;

use lvsmesh_core::data_path::Fault;
use lvsmesh_core::director_ranking::Fitness;
use lvsmesh_core::membership;
use lvsmesh_core::model::Vip;
use lvsmesh_core::service_health::{Announced, Facts, Holder, Holding};
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::v1::{PathFault, SelfResponse};

use super::fleet_view;
use super::local_service_health::unattached_groups;
use super::node_status::{NodeResponses, holds_any_set, reported_holder, successful_responses};
use super::route_announcement_status::{director_routes, forwarding_directors};

/// Collects the inputs for rating each service's health. `has_quorum` is whether most voters follow a leader.
pub(crate) fn verdict_facts(state: &State, responses: &NodeResponses, has_quorum: bool) -> Facts {
    let has_unreachable_director = || {
        state.members().any(|it| it.is_director() && !matches!(responses.get(&it.id), Some(Ok(_))))
    };
    let holding = match reported_holder(responses) {
        Some((id, response)) => {
            let view =
                fleet_view::from_responses(state, &membership::voters(state.members()), responses);
            let mut holder = Holder::of(&view, id, Fitness::from(response));
            (holder.unleased, holder.silent) = (
                !response.unleased.is_empty(),
                unattached_groups(state, &response.vips_attached, &response.claimed_groups),
            );
            holder.unconfirmed.extend(response.unconfirmed_groups.clone());
            holder.failing = holder.failing.or_else(|| response.failed_repeat.clone());
            holder.incomplete.extend(response.unserved_addresses.clone());
            holder.refused = response.refused.iter().cloned().collect();
            Holding::By(holder)
        }
        None if !has_quorum && has_unreachable_director() => Holding::Unknown,
        None => Holding::Nobody,
    };
    let unchecked = health_checker_status(responses)
        .into_iter()
        .flat_map(|response| &response.checks)
        .flat_map(|checks| &checks.unchecked);
    let unchecked = unchecked.map(|it| {
        (
            it.pool.clone(),
            (usize::try_from(it.real_servers).unwrap_or(usize::MAX), it.reason.clone()),
        )
    });
    let group_announcement = |vip: &Vip| {
        let routes = director_routes(state, vip, responses);
        let carriers = forwarding_directors(&routes)
            .into_iter()
            .filter_map(|it| responses.get(&it.id)?.as_ref().ok());
        let refused = carriers.flat_map(|response| response.refused.clone()).collect();
        (
            vip.name.clone(),
            Announced {
                refused,
                ..Announced::from_routes(routes.iter().map(|(_, it)| (it.route(), it.drained)))
            },
        )
    };
    Facts {
        holding,
        unchecked: unchecked.collect(),
        paths: path_faults_by_service(
            successful_responses(responses).map(|(_, response)| response),
        ),
        routed: state.document().routed().map(group_announcement).collect(),
    }
}

pub(crate) fn path_faults_by_service<'a>(
    responses: impl Iterator<Item = &'a SelfResponse>,
) -> BTreeMap<String, Fault> {
    let from_proto = |PathFault { service, clients_fail, message, fix, is_warning }| {
        (service, Fault { clients_fail, message, fix, is_warning })
    };
    Fault::by_service(responses.flat_map(|it| it.path_faults.clone()).map(from_proto))
}

/// Returns the status of the node whose health checks are authoritative: the default set's holder, the leader, or else
/// a named set's holder that runs its own.
pub(crate) fn health_checker_status(responses: &NodeResponses) -> Option<&SelfResponse> {
    let leaders =
        || successful_responses(responses).filter(|(id, response)| response.raft_leader == id.0);
    reported_holder(responses)
        .or_else(|| leaders().max_by_key(|(_, response)| response.raft_term))
        .or_else(|| {
            successful_responses(responses).find(|(_, it)| holds_any_set(it) && it.checks.is_some())
        })
        .map(|(_, response)| response)
}
