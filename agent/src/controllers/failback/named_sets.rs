//! Runs one failback controller for each named failover set. They share one status query of each preferred director.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use lvsmesh_core::failback::POLL_INTERVAL;
use lvsmesh_core::model::internal::SetName;
use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::v1::SelfResponse;
use tokio::time::sleep;

use super::FailbackController;
use super::candidates::{Candidate, failback_targets, of_named_set};
use crate::controllers::vip_handover::Handover;
use crate::fleet::handle::FleetHandle;
use crate::lease::Tenure;

type Responses = BTreeMap<NodeId, Result<SelfResponse, String>>;

/// Runs until the lease thread exits. It is idle while this node has no tenure of a named set.
pub(super) async fn run(handover: &Handover) {
    let mut tenures = handover.fleet.lease.set_tenures.clone();
    let mut controllers = BTreeMap::new();
    loop {
        let current = tenures.borrow_and_update().clone();
        poll(handover, &mut controllers, &current).await;
        tokio::select! {
            changed = tenures.changed() => if changed.is_err() { return },
            () = sleep(POLL_INTERVAL), if !current.is_empty() => {}
        }
    }
}

async fn poll(
    handover: &Handover,
    controllers: &mut BTreeMap<SetName, FailbackController>,
    tenures: &BTreeMap<SetName, Tenure>,
) {
    let (fleet, state) = (&handover.fleet, handover.fleet.applied_state());
    for set in tenures.keys() {
        let new = || FailbackController { set: set.clone(), ..FailbackController::default() };
        controllers.entry(set.clone()).or_insert_with(new);
    }
    // A controller outlives its tenures, because its backoff does.
    let existing = state.document().failover_sets();
    controllers.retain(|set, controller| {
        let is_held = matches!(tenures.get(set), Some(Tenure::Holding { .. }));
        if !is_held {
            controller.released(handover);
        }
        is_held || existing.contains(set)
    });
    let manual_moves = handover.failback.subscribe_manual_moves().borrow().clone();
    let mut held = Vec::new();
    for (set, controller) in controllers {
        controller.handle_manual_move(&manual_moves);
        if let Some(&Tenure::Holding { epoch }) = tenures.get(set) {
            held.push((controller, epoch, failback_targets(&state, set, fleet.identity.id)));
        }
    }
    let targets: BTreeMap<NodeId, Member> =
        held.iter().flat_map(|(_, _, targets)| targets).map(|it| (it.id, it.clone())).collect();
    let responses = query(fleet, targets).await;
    let mut evaluations = Vec::new();
    for (controller, epoch, targets) in held {
        if let Some(candidates) = rate(handover, &state, &controller.set, &targets, &responses) {
            evaluations.push(controller.evaluate(handover, &state, epoch, candidates));
        }
    }
    join_all(evaluations).await;
}

async fn query(fleet: &FleetHandle, members: BTreeMap<NodeId, Member>) -> Responses {
    let mut queries = Vec::new();
    for (id, member) in members {
        queries.push(async move {
            let response = fleet.query_status(&member).await;
            (id, response.map_err(|reason| format!("it is unreachable: {reason}")))
        });
    }
    join_all(queries).await.into_iter().collect()
}

/// Returns `None` until the ranking controller has a view of the set.
fn rate(
    handover: &Handover,
    state: &State,
    set: &SetName,
    targets: &[Member],
    responses: &Responses,
) -> Option<Vec<Candidate>> {
    let failover_state = handover.observer.failover_state.borrow();
    let (view, own_id) = (failover_state.view_of(set)?, failover_state.own_id);
    targets
        .iter()
        .map(|member| Some(of_named_set(state, view, own_id, member, responses.get(&member.id)?)))
        .collect()
}
