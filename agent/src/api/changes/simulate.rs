//! `lvsctl simulate` without a file: predicts the effect of node failures from the same reports as `lvsctl status`.

use std::collections::BTreeSet;

use lvsmesh_core::change::preview::simulate_failures;
use lvsmesh_core::command::Announcement;
use lvsmesh_core::failover::Loss;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::state::State;
use lvsmesh_proto::v1;

use crate::fleet::calls::call_error::CallError;
use crate::fleet::changes::drains_and_overrides::with_uncommitted_changes;
use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::failure_impact::FailureImpact;
use crate::fleet::reports::node_status::NodeResponses;
use crate::fleet::reports::route_announcement_status::director_routes;

pub(crate) async fn simulate_on_live_fleet(
    fleet: &FleetHandle,
    failures: v1::NodeFailures,
) -> Result<v1::PlanResponse, CallError> {
    let responses = fleet.collect_statuses().await;
    let voters = fleet.raft.status.borrow().voters.clone();
    let state = with_uncommitted_changes(fleet.applied_state(), &responses);
    let dead: BTreeSet<String> = failures.nodes.into_iter().collect();
    let simulation = Some(simulate(&state, &voters, &responses, &dead)?);
    Ok(v1::PlanResponse { revision: state.revision(), simulation, ..v1::PlanResponse::default() })
}

fn simulate(
    state: &State,
    voters: &BTreeSet<NodeId>,
    responses: &NodeResponses,
    dead: &BTreeSet<String>,
) -> Result<v1::Simulation, CallError> {
    if let Some(name) = dead.iter().find(|name| state.member_by_name(name).is_none()) {
        return Err(CallError::UnknownNode { name: name.clone() });
    }
    let impact = FailureImpact::new(state, voters, responses);
    let mut simulation = simulate_failures(state.clone(), impact.views().cloned().collect(), dead);
    // A director that does not announce a routed group now cannot be relied on to do so afterwards.
    for vip in state.document().routed() {
        let Some(directors) = simulation.routed.get_mut(&vip.name) else { continue };
        for (member, status) in director_routes(state, vip, responses) {
            if status.route().is_none_or(|route| route.effective() == Announcement::Withdrawn) {
                directors.retain(|name| *name != member.name);
            }
        }
    }
    let mut simulation = v1::Simulation::from(simulation);
    if simulation.outage.is_empty() {
        // The failover model does not cover routed groups.
        let mut crashed = dead.iter().filter_map(|name| state.member_by_name(name));
        let reason = crashed.find_map(|member| impact.outage_reason(member.id, Loss::Crash));
        simulation.outage = reason.unwrap_or_default();
    }
    Ok(simulation)
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::Attach;

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, reference_document};
    use crate::fleet::reports::member_report::MemberReport;

    #[test]
    fn director_with_a_withdrawn_route_is_no_substitute() {
        let mut document = reference_document();
        document.vips[0].attach = Attach::Routed;
        let fleet = TestFleet::with_document(document);
        let report = |state: &str| {
            let (state, exported) = (state.to_owned(), "unchecked".to_owned());
            let route = v1::DirectorRoute { state, exported, ..Default::default() };
            let mut report = MemberReport::default();
            report.groups["web"].route = Some(Box::new(route));
            report
        };
        let kill = |name: &str, second_route: &str| {
            let responses = NodeResponses::from([
                (LVS_1, Ok(report("ready"))),
                (LVS_2, Ok(report(second_route))),
            ]);
            let (voters, dead) = ([LVS_1, LVS_2].into(), [name.to_owned()].into());
            simulate(&fleet.state, &voters, &responses, &dead)
        };
        let redundant = kill("lvs-1", "ready").unwrap();
        assert_eq!(redundant.routed[0].directors, ["lvs-2"]);
        assert_eq!(redundant.outage, "");
        let alone = kill("lvs-1", "withdrawn").unwrap();
        assert!(alone.routed[0].directors.is_empty(), "{alone:?}");
        assert_eq!(alone.outage, "no other director is known to announce VIP group web");
        assert_eq!(kill("lvs-9", "ready").unwrap_err().to_string(), "node `lvs-9` not found");
    }
}
