//! Compares this node's replicated state with that of the voters, by hashes.

use crate::fleet::handle::FleetHandle;
use std::sync::Arc;

use lvsmesh_core::doctor::Finding;
use lvsmesh_core::doctor::state_consistency::{self, Comparison};
use lvsmesh_core::model::Member;
use lvsmesh_core::state::State;
use lvsmesh_proto::convert::hash_state;
use lvsmesh_proto::internal::v1::{HashStateRequest, HashStateResponse};
use lvsmesh_proto::version;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// Compares this node's replicated state with every other voter's. Skips voters that do not respond, run another build,
/// or are too far ahead or behind.
pub(super) async fn compare_with_voters(fleet: &FleetHandle) -> Option<Finding> {
    let state = fleet.applied_state();
    let voters = fleet.raft.status.borrow().voters.clone();
    let others = state.members().filter(|it| voters.contains(&it.id) && it.id != fleet.identity.id);
    let comparisons = others.map(|member| compare_with_member(fleet, member));
    let comparisons = futures_util::future::join_all(comparisons).await;
    state_consistency::judge(&comparisons.into_iter().flatten().collect::<Vec<_>>())
}

/// Compares the state with `member`'s. Returns `None` if they cannot be compared at the moment.
pub(crate) async fn compare_with_member(
    fleet: &FleetHandle,
    member: &Member,
) -> Option<Comparison> {
    let states = recent_states(fleet);
    let indexes = states.iter().map(|state| state.applied()).collect();
    let request = HashStateRequest { build: version::build().to_owned(), indexes };
    let mut peer = fleet.channels.peer_client(member);
    let response = timeout(fleet.timeouts.answer, peer.hash_state(request)).await.ok()?.ok()?;
    let HashStateResponse { index, hashes: remote } = response.into_inner();
    let local =
        compute_hashes(states.iter().find(|state| index > 0 && state.applied() == index)?).await?;
    let differing = local.into_iter().zip(remote).filter(|((_, local), remote)| local != remote);
    let differing = differing.map(|((part, _), _)| part).collect();
    Some(Comparison { node: member.name.clone(), index, differing })
}

/// Handles another node's request for the state hashes, at the newest log index that both nodes have.
pub(crate) async fn handle_hash_request(
    fleet: &FleetHandle,
    request: HashStateRequest,
) -> HashStateResponse {
    let is_common = |state: &Arc<State>| request.indexes.contains(&state.applied());
    let state = recent_states(fleet)
        .into_iter()
        .rfind(is_common)
        .filter(|_| request.build == version::build());
    let Some(state) = state else { return HashStateResponse::default() };
    let Some(hashes) = compute_hashes(&state).await else { return HashStateResponse::default() };
    let hashes = hashes.into_iter().map(|(_, hash)| hash).collect();
    HashStateResponse { index: state.applied(), hashes }
}

/// Returns the checkpoints and the current state, oldest first.
fn recent_states(fleet: &FleetHandle) -> Vec<Arc<State>> {
    let applied = fleet.raft.state.borrow();
    applied.checkpoints.iter().chain([&applied.state]).cloned().collect()
}

/// Hashes each part of `state` on a blocking thread, because a large state takes milliseconds.
async fn compute_hashes(state: &Arc<State>) -> Option<Vec<(&'static str, u64)>> {
    let state = Arc::clone(state);
    spawn_blocking(move || hash_state(&state)).await.ok()
}
