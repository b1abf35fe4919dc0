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

/// Asks every other voter. One that does not answer, runs another build, or is too far ahead or behind is left out.
pub(super) async fn compare(fleet: &FleetHandle) -> Option<Finding> {
    let state = fleet.applied_state();
    let voters = fleet.raft.status.borrow().voters.clone();
    let others = state.members().filter(|it| voters.contains(&it.id) && it.id != fleet.identity.id);
    let comparisons = others.map(|member| compare_with(fleet, member));
    let comparisons = futures_util::future::join_all(comparisons).await;
    state_consistency::judge(&comparisons.into_iter().flatten().collect::<Vec<_>>())
}

/// `None` if the two cannot be compared at the moment.
pub(crate) async fn compare_with(fleet: &FleetHandle, member: &Member) -> Option<Comparison> {
    let states = states(fleet);
    let indexes = states.iter().map(|state| state.applied()).collect();
    let request = HashStateRequest { build: version::build().to_owned(), indexes };
    let mut peer = fleet.channels.peer_client(member);
    let answer = timeout(fleet.timeouts.answer, peer.hash_state(request)).await.ok()?.ok()?;
    let HashStateResponse { index, hashes: theirs } = answer.into_inner();
    let own = hashes(states.iter().find(|state| index > 0 && state.applied() == index)?).await?;
    let differing = own.into_iter().zip(theirs).filter(|((_, own), theirs)| own != theirs);
    let differing = differing.map(|((part, _), _)| part).collect();
    Some(Comparison { node: member.name.clone(), index, differing })
}

/// Answers another node.
pub(crate) async fn answer(fleet: &FleetHandle, request: HashStateRequest) -> HashStateResponse {
    let common = |state: &Arc<State>| request.indexes.contains(&state.applied());
    let state =
        states(fleet).into_iter().rfind(common).filter(|_| request.build == version::build());
    let Some(state) = state else { return HashStateResponse::default() };
    hashes(&state).await.map_or_else(HashStateResponse::default, |hashes| HashStateResponse {
        index: state.applied(),
        hashes: hashes.into_iter().map(|(_, hash)| hash).collect(),
    })
}

/// The checkpoints and the current state, oldest first.
fn states(fleet: &FleetHandle) -> Vec<Arc<State>> {
    let applied = fleet.raft.state.borrow();
    applied.checkpoints.iter().chain([&applied.state]).cloned().collect()
}

/// A large state takes milliseconds.
async fn hashes(state: &Arc<State>) -> Option<Vec<(&'static str, u64)>> {
    let state = Arc::clone(state);
    spawn_blocking(move || hash_state(&state)).await.ok()
}
