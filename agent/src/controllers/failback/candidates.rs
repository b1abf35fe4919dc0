//! Rates the directors to which a failover set could fail back.

use futures_util::future::join_all;
use lvsmesh_core::director_ranking::{Fitness, Programs};
use lvsmesh_core::failback::Observation;
use lvsmesh_core::failover::{FleetView, Hold, NodeView};
use lvsmesh_core::kernel_planner::internal::preferred_directors_in;
use lvsmesh_core::model::internal::SetName;
use lvsmesh_core::model::{Failback, Member, NodeId};
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::v1::SelfResponse;

use crate::controllers::vip_handover::query_eligible_status;
use crate::fleet::fleet_view::node_view;
use crate::fleet::handle::FleetHandle;

/// A preferred director, as one poll found it.
pub(super) struct Candidate {
    pub(super) member: Member,
    pub(super) observation: Observation,
    /// Why a handover is not possible right now. That does not restart the failback delay, because every change of the
    /// desired state causes a brief lag.
    pub(super) lag_reason: Option<String>,
}

/// Returns the directors that `set` fails back to from node `own_id`, the most preferred first.
pub(super) fn failback_targets(state: &State, set: &SetName, own_id: NodeId) -> Vec<Member> {
    match state.document().fleet.failback {
        Failback::Never => Vec::new(),
        Failback::Delayed(_) | Failback::Immediate => {
            preferred_directors_in(state, set, own_id).into_iter().cloned().collect()
        }
    }
}

/// Queries and rates the failback targets of the default set.
pub(super) async fn of_default_set(fleet: &FleetHandle, state: &State) -> Vec<Candidate> {
    let members = failback_targets(state, &SetName::DEFAULT, fleet.identity.id);
    let commit = fleet.raft.status.borrow().commit;
    let responses =
        join_all(members.iter().map(|member| query_eligible_status(fleet, member))).await;
    let rate = |(member, response): (Member, Result<SelfResponse, String>)| {
        let matched = fleet.raft.status.borrow().matched.get(&member.id).copied();
        let log_lag = matched
            .is_none_or(|matched| matched < commit)
            .then(|| format!("its Raft log has not caught up to entry {commit}"));
        let check =
            |response: &SelfResponse| check_default_target(fleet, state, member.id, response);
        new_candidate(state, &member, &response, check, log_lag)
    };
    members.into_iter().zip(responses).map(rate).collect()
}

/// Rates a failback target of the named set that `view` describes and node `own_id` holds. That needs no Raft log.
pub(super) fn of_named_set(
    state: &State,
    view: &FleetView,
    own_id: NodeId,
    member: &Member,
    response: &Result<SelfResponse, String>,
) -> Candidate {
    let is_interim = view
        .nodes
        .get(&own_id)
        .and_then(|own| own.sets.get(&view.set))
        .is_some_and(|it| it.is_interim);
    let has_other_holder =
        view.nodes.iter().any(|(id, node)| *id != own_id && node.hold != Hold::No);
    let lag = if is_interim || has_other_holder {
        Some("the failover set has not settled on one director")
    } else if view.can_hand_over(own_id, member.id) {
        None
    } else {
        Some("it lacks the holder's revision, or exchanges no lease datagrams with the holder")
    };
    let check =
        |response: &SelfResponse| check_named_target(state, view, own_id, member.id, response);
    new_candidate(state, member, response, check, lag.map(str::to_owned))
}

fn new_candidate(
    state: &State,
    member: &Member,
    response: &Result<SelfResponse, String>,
    check: impl Fn(&SelfResponse) -> Result<(), String>,
    lag_reason: Option<String>,
) -> Candidate {
    let fit = response.as_ref().map_err(Clone::clone).and_then(|response| {
        // The daemon cannot receive the adverts of an agent on its own machine, and would become master too.
        match &response.vrrp_daemon {
            Some(daemon) => Err(format!("{daemon} still runs on it")),
            None => check(response),
        }
    });
    let (response, revision) = (response.as_ref().ok(), state.revision());
    let is_converged = response
        .and_then(|response| response.status.as_ref())
        .is_some_and(|status| status.converged && status.revision >= revision);
    let kernel_lag =
        || (!is_converged).then(|| format!("it has not applied revision {revision} to its kernel"));
    Candidate {
        member: member.clone(),
        observation: Observation {
            node: member.id,
            run: response.map_or(0, |it| it.incarnation),
            fit,
        },
        lag_reason: lag_reason.or_else(kernel_lag),
    }
}

/// Checks that director `id` passes the default set's tracked items, and ranks no lower than this node.
fn check_default_target(
    fleet: &FleetHandle,
    state: &State,
    id: NodeId,
    response: &SelfResponse,
) -> Result<(), String> {
    if !response.doubt.is_empty() {
        return Err(response.doubt.clone());
    }
    let own_id = fleet.identity.id;
    let nodes = [(id, Fitness::from(response)), (own_id, fleet.local.fitness())]
        .map(|(id, fitness)| (id, NodeView { fitness, ..NodeView::default() }));
    let view = FleetView::new(state, &[id, own_id].into(), nodes.into());
    let both = view.nodes.get(&id).zip(view.nodes.get(&own_id));
    both.and_then(|(target, own)| view.deficit(target, own)).map_or(Ok(()), |it| Err(it.reason))
}

/// Checks that director `id` is eligible for a named set, passes its tracked items, and ranks no lower than the holder.
fn check_named_target(
    state: &State,
    view: &FleetView,
    holder: NodeId,
    id: NodeId,
    response: &SelfResponse,
) -> Result<(), String> {
    // Unlike a fitness report, the response has the reasons.
    let queried =
        FleetView::of_set(state, &view.voters, &view.set, [(id, node_view(response))].into());
    let target = queried.nodes.get(&id).filter(|_| view.directors.contains(&id));
    let Some((target, own)) = target.zip(view.nodes.get(&holder)) else {
        return Err("it is not a voter (yet)".to_owned());
    };
    match (&target.ineligible, &target.fitness.programs) {
        (Some(reason), _) | (None, Programs::Fail(reason)) => Err(reason.clone()),
        (None, Programs::Unknown) => Err("a tracked item has not passed yet".to_owned()),
        (None, Programs::Pass) => view.deficit(target, own).map_or(Ok(()), |it| Err(it.reason)),
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::failover::internal::SetReport;
    use lvsmesh_proto::internal::v1::{self as wire, SetState};
    use lvsmesh_proto::v1::NodeStatus;

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, document_with_named_set};

    /// Returns how `lvs-1`, the holder of `db`, rates `lvs-2` after `change` to its response.
    fn rate(change: fn(&mut SelfResponse, &mut SetState)) -> (Result<(), String>, Option<String>) {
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
        let mut response = SelfResponse { status: Some(status), ..SelfResponse::default() };
        let mut set = SetState::default();
        change(&mut response, &mut set);
        response.sets.insert(db.to_string(), set);
        let candidate =
            of_named_set(&state, &view, LVS_1, state.member(LVS_2).unwrap(), &Ok(response));
        (candidate.observation.fit, candidate.lag_reason)
    }

    fn cannot_claim(group: &str) -> Option<wire::Fitness> {
        let unclaimable = [(group.to_owned(), "no carrier".to_owned())].into();
        Some(wire::Fitness {
            unclaimable,
            log: Some("disk full".into()),
            ..wire::Fitness::default()
        })
    }

    #[test]
    fn named_set_fails_back_despite_faults_of_the_default_set_and_the_log() {
        let rating = rate(|response, _| {
            (response.doubt, response.fitness) = ("nginx is down".into(), cannot_claim("web"));
        });
        assert_eq!(rating, (Ok(()), None));
    }

    #[test]
    fn named_set_does_not_fail_back_to_a_director_that_cannot_serve_it() {
        let reason = |change: fn(&mut SelfResponse, &mut SetState)| rate(change).0.unwrap_err();
        assert_eq!(reason(|_, set| set.ineligible_reason = "stopping".into()), "stopping");
        assert_eq!(reason(|_, set| set.failure = Some("mysqld is down".into())), "mysqld is down");
        assert_eq!(reason(|response, _| response.fitness = cannot_claim("db")), "no carrier");
        assert_eq!(
            reason(|response, _| response.vrrp_daemon = Some("keepalived".into())),
            "keepalived still runs on it"
        );
        assert!(matches!(rate(|response, _| response.status = None), (Ok(()), Some(_))));
    }
}
