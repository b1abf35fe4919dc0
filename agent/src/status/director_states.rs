//! Each director's state, such as holder or standby, and the time at which it entered that state.

use lvsmesh_core::director_ranking::Fitness;
use lvsmesh_core::events::Kind;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::state::State;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::internal::status::{DirectorState, RaftRole, TrackResult};
use lvsmesh_proto::internal::v1::SelfResponse;
use lvsmesh_proto::v1;
use tokio::sync::watch;

use crate::fleet::node_status::NodeResponses;
use crate::lease::Tenure;

/// Sets the state of each director, if a VIP group needs a holder. The time of an unreachable one is left at 0.
pub(super) fn set_states(
    status: &mut v1::StatusResponse,
    state: &State,
    responses: &NodeResponses,
) {
    let held: Vec<&v1::VipStatus> = status.vips.iter().filter(|vip| vip.routed.is_none()).collect();
    for node in status.nodes.iter_mut().filter(|node| node.is_director() && !held.is_empty()) {
        let (director_state, since) = match responses.get(&NodeId(node.id)) {
            Some(Ok(response)) => reachable_state(node, response, &held, state),
            Some(Err(_)) | None => (DirectorState::Unreachable, 0),
        };
        (node.state, node.state_since_unix_ms) = (director_state.name().to_owned(), since);
    }
}

fn reachable_state(
    node: &v1::NodeStatus,
    response: &SelfResponse,
    groups: &[&v1::VipStatus],
    state: &State,
) -> (DirectorState, u64) {
    let holds = |vip: &&v1::VipStatus| {
        vip.holder == node.name || (response.holding && vip.also_on.contains(&node.name))
    };
    let fitness = Fitness::from(response);
    if groups.iter().any(holds) {
        (DirectorState::Holder, response.hold_changed_unix_ms)
    } else if fitness.drained {
        (DirectorState::Drained, state.routes().drains.get(&node.name).map_or(0, |it| it.unix_ms))
    } else if node.raft_role() == Some(RaftRole::Learner) {
        (DirectorState::NotReady, 0)
    } else if !response.eligible || !response.doubt.is_empty() || !fitness.unclaimable.is_empty() {
        let failures = node
            .tracked
            .iter()
            .filter(|item| item.weight == 0 && item.outcome() == Some(TrackResult::Failing));
        (DirectorState::NotReady, failures.map(|item| item.since_unix_ms).min().unwrap_or(0))
    } else {
        (DirectorState::Standby, response.hold_changed_unix_ms)
    }
}

/// Sets the time of each unreachable director from the events of `state`, if they record its loss.
pub(super) fn set_unreachable_times(nodes: &mut [v1::NodeStatus], state: &State) {
    for node in
        nodes.iter_mut().filter(|it| it.director_state() == Some(DirectorState::Unreachable))
    {
        let last = state.events().all().rfind(|event| {
            matches!(event.kind, Kind::NodeLost | Kind::NodeBack) && event.node == node.name
        });
        node.state_since_unix_ms =
            last.filter(|event| event.kind == Kind::NodeLost).map_or(0, |event| event.unix_ms);
    }
}

/// Publishes the time whenever this node becomes the holder or stops being it. Never returns.
pub(crate) async fn record_hold_changes(
    mut tenure: watch::Receiver<Tenure>,
    changed_unix_ms: watch::Sender<u64>,
) {
    let mut was_holding = false;
    loop {
        let is_changed = move |it: &Tenure| matches!(it, Tenure::Holding { .. }) != was_holding;
        if tenure.wait_for(is_changed).await.is_err() {
            break;
        }
        was_holding = !was_holding;
        changed_unix_ms.send_replace(unix_ms());
    }
    std::future::pending::<()>().await;
}
