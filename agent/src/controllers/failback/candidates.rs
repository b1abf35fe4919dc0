//! Rates the directors to which a failover set could fail back.

use std::collections::BTreeMap;

use lvsmesh_core::failover::FleetView;
use lvsmesh_core::failover::failback::Observation;
use lvsmesh_core::kernel_target::preferred_directors_in;
use lvsmesh_core::model::{Failback, Member, NodeId, SetName};
use lvsmesh_core::state::State;

use crate::controllers::vip_handover::Handover;
use crate::fleet::reports::fleet_view::set_view;
use crate::fleet::reports::node_status::NodeResponses;

/// A preferred director, as one poll found it.
pub(super) struct Candidate {
    pub(super) member: Member,
    pub(super) observation: Observation,
    /// Why a handover is not possible right now. That does not restart the failback delay, because every change of the
    /// desired state causes a brief lag.
    pub(super) lag_reason: Option<String>,
}

/// Queries and rates the directors that each of `sets` fails back to, the most preferred first. Omits a set until the
/// ranking controller has a view of it.
pub(super) async fn query(
    handover: &Handover,
    state: &State,
    sets: Vec<SetName>,
) -> BTreeMap<SetName, Vec<Candidate>> {
    let (fleet, own_id) = (&handover.fleet, handover.fleet.identity.id);
    let targets = |set: &SetName| match state.document().fleet.failback {
        Failback::Never => Vec::new(),
        Failback::Delayed(_) | Failback::Immediate => preferred_directors_in(state, set, own_id),
    };
    let members: BTreeMap<NodeId, Member> =
        sets.iter().flat_map(targets).map(|it| (it.id, it.clone())).collect();
    if members.is_empty() {
        return sets.into_iter().map(|set| (set, Vec::new())).collect();
    }
    let commit = fleet.raft.status.borrow().commit;
    let mut responses = fleet.query_nodes(members.into_values()).await;
    responses.insert(own_id, Ok(fleet.local.status()));
    let matched = fleet.raft.status.borrow().matched.clone();
    let failover_state = handover.observer.failover_state.borrow();
    let candidates = |reported: &FleetView| {
        let candidate = |member: &Member| {
            let mut candidate = rate(state, reported, &responses, own_id, member);
            if reported.set.is_default() && matched.get(&member.id) < Some(&commit) {
                candidate.lag_reason =
                    Some(format!("its Raft log has not caught up to entry {commit}"));
            }
            candidate
        };
        (reported.set.clone(), targets(&reported.set).into_iter().map(candidate).collect())
    };
    sets.iter().filter_map(|set| failover_state.views.get(set)).map(candidates).collect()
}

/// Rates `member` for the set that `holder` holds. `reported` is the set's view from the fitness reports, which lack the
/// reasons that `responses` have.
fn rate(
    state: &State,
    reported: &FleetView,
    responses: &NodeResponses,
    holder: NodeId,
    member: &Member,
) -> Candidate {
    let queried = set_view(state, &reported.voters, &reported.set, responses);
    let response = responses.get(&member.id).map(Result::as_ref);
    let fit = match response.map(|response| response.map(|it| &it.vrrp_daemon)) {
        Some(Err(reason)) => Err(format!("it is unreachable: {reason}")),
        // The daemon cannot receive the adverts of an agent on its own machine, and would become master too.
        Some(Ok(Some(daemon))) => Err(format!("{daemon} still runs on it")),
        Some(Ok(None)) | None => queried.check_failback_target(holder, member.id),
    };
    let (response, revision) = (response.and_then(Result::ok), state.revision());
    let is_converged = response
        .map(|response| &response.status)
        .is_some_and(|status| status.converged && status.revision >= revision);
    let kernel_lag =
        || (!is_converged).then(|| format!("it has not applied revision {revision} to its kernel"));
    let lag_reason = reported
        .handover_obstacle(holder, member.id)
        .map(str::to_owned)
        .or_else(kernel_lag)
        .or_else(|| queried.missing_failback_evidence(holder, member.id));
    let observation =
        Observation { node: member.id, run: response.map_or(0, |it| it.incarnation), fit };
    Candidate { member: member.clone(), observation, lag_reason }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use lvsmesh_core::failover::NodeView;
    use lvsmesh_core::failover::SetReport;
    use lvsmesh_proto::v1::NodeStatus;

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, document_with_named_set};
    use crate::fleet::reports::member_report::MemberReport;
    use lvsmesh_core::failover::director_ranking::Programs;
    use lvsmesh_core::node_fault::NodeFault;

    /// Returns how `lvs-1`, the holder of `db`, rates `lvs-2` after `change` to its response.
    fn rate(change: fn(&mut MemberReport, &mut SetReport)) -> (Result<(), String>, Option<String>) {
        let (db, state) =
            (SetName::new("db"), TestFleet::with_document(document_with_named_set()).state);
        let node = |is_holding| NodeView {
            sets: [(db.clone(), SetReport { is_holding, ..SetReport::default() })].into(),
            ..NodeView::default()
        };
        let nodes = [(LVS_1, node(true)), (LVS_2, node(false))].into();
        let view = FleetView::of_set(&state, &[LVS_1, LVS_2].into(), &db, nodes);
        let status =
            NodeStatus { converged: true, revision: state.revision(), ..NodeStatus::default() };
        let mut response = MemberReport { status, ..MemberReport::default() };
        response.set_mut(&db).is_candidate = true;
        let mut own = response.clone();
        own.set_mut(&db).state.is_holding = true;
        let mut set = SetReport::default();
        change(&mut response, &mut set);
        response.set_mut(&db).state = set;
        let responses = [(LVS_1, Ok(own)), (LVS_2, Ok(response))].into();
        let candidate = super::rate(&state, &view, &responses, LVS_1, state.member(LVS_2).unwrap());
        (candidate.observation.fit, candidate.lag_reason)
    }

    fn fault(sentence: &str) -> NodeFault {
        NodeFault::unclassified(sentence)
    }

    fn cannot_claim(response: &mut MemberReport, group: &str) {
        response.groups[group].fitness.unclaimable = Some(fault("no carrier"));
        response.log_error = Some("disk full".into());
    }

    #[test]
    fn named_set_fails_back_despite_faults_of_the_default_set_and_the_log() {
        let rating = rate(|response, _| {
            response.set_mut(&SetName::DEFAULT).state.programs =
                Programs::Fail(fault("nginx is down"));
            cannot_claim(response, "web");
        });
        assert_eq!(rating, (Ok(()), None));
    }

    #[test]
    fn named_set_does_not_fail_back_to_a_director_that_cannot_serve_it() {
        let reason = |change: fn(&mut MemberReport, &mut SetReport)| rate(change).0.unwrap_err();
        assert_eq!(reason(|_, set| set.ineligible = Some(fault("stopping"))), "stopping");
        assert_eq!(
            reason(|_, set| set.programs = Programs::Fail(fault("mysqld is down"))),
            "mysqld is down"
        );
        assert_eq!(reason(|response, _| cannot_claim(response, "db")), "no carrier");
        assert_eq!(
            reason(|response, _| response.vrrp_daemon = Some("keepalived".into())),
            "keepalived still runs on it"
        );
        assert_matches!(rate(|response, _| response.status.converged = false), (Ok(()), Some(_)));
    }
}
