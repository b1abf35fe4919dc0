//! Collects what the preview of a change needs from the directors' status responses.

use std::collections::BTreeSet;

use lvsmesh_core::change::preview::LiveDirectors;
use lvsmesh_core::model::{Member, NodeId, SetName, Vip};
use lvsmesh_core::state::State;
use lvsmesh_core::verdict::service_health::{Facts, Reason};

use crate::fleet::reports::node_status::{
    NodeResponses, reported_set_holder, successful_responses,
};
use crate::fleet::sets::set_holders::GroupReports;

pub(crate) fn live_directors(
    state: &State,
    voters: &BTreeSet<NodeId>,
    responses: &NodeResponses,
) -> LiveDirectors {
    let mut directors = LiveDirectors::default();
    let mut voter_reports = Vec::new();
    for (id, response) in successful_responses(responses).filter(|(id, _)| voters.contains(id)) {
        let names: BTreeSet<String> = response.interfaces.iter().cloned().collect();
        directors.interfaces.insert(id, Some(names).filter(|names| !names.is_empty()));
        let own_interfaces = response.own_interfaces.iter().map(Into::into).collect();
        directors.own_interfaces.insert(id, own_interfaces);
        for (set, reported) in response.set_states() {
            directors.tracked.insert((set.clone(), id), reported.programs.clone());
        }
        voter_reports.push(response);
    }
    for (id, response) in successful_responses(responses) {
        if state.member(id).is_some_and(Member::is_director) {
            let targets = response.notify_targets.iter().map(Into::into).collect();
            directors.notify_targets.insert(id, targets);
        }
    }
    for set in state.document().named_sets().chain([&SetName::DEFAULT]) {
        let holder = reported_set_holder(responses, set);
        directors.holders.extend(holder.map(|(id, _)| (set.clone(), id)));
    }

    // A group that only lacks a holder at this moment counts as served, because a failover may be under way.
    let recorded = Facts::recorded(state);
    let groups = GroupReports::new(responses);
    let is_unserved = |vip: &&Vip| {
        if vip.is_routed() {
            return recorded.of_group(&vip.name) == Some(Reason::NotAnnounced);
        }
        let is_unclaimable = !voter_reports.is_empty()
            && voter_reports.iter().all(|it| it.unclaimable(&vip.name).is_some());
        let is_claimed =
            || groups.iter().any(|(_, it)| it.groups[&vip.name].is_claimed && it.has_group(vip));
        (is_unclaimable || groups.is_left_to_other_router(vip)) && !is_claimed()
    };
    directors.unserved_groups =
        state.document().vips.iter().filter(is_unserved).map(|it| it.name.clone()).collect();
    directors
}
