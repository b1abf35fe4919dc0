//! On the leader: reconciles Raft's voters and learners with the fleet's members, one change at a time.
//!
//! A new leader first assigns a fleet ID if the state has none. The leader also makes `no_quorum: adaptive` strict,
//! and forgets the ephemeral nodes that have disappeared.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lvsmesh_core::command::Command;
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::failover::adaptive_quorum;
use lvsmesh_core::fleet::departures::Departures;
use lvsmesh_core::fleet::vote_swap;
use lvsmesh_core::fleet_id::FleetId;
use lvsmesh_core::membership::{self, Change, UnavailableMembers};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::state::State;
use lvsmesh_core::version::OLDEST;
use lvsmesh_kernel::clock::raw_now;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::vip_handover;
use crate::fleet::handle::FleetHandle;
use crate::fleet::membership::voter_shutdown_notices::Resignations;
use crate::fleet::reports::node_status::successful_responses;
use crate::node::identity::random_bits;
use crate::raft::RaftStatus;

/// Delay before retrying a rejected membership change, and the poll interval while a learner catches up.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Time without a response after which a voter may lose its vote to another member. Longer than an agent restart.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Dependencies of the membership controller.
#[derive(Clone, Debug)]
pub(crate) struct Membership {
    pub(crate) fleet: FleetHandle,
    pub(crate) resignations: Resignations,
}

/// Runs until `shutdown` is cancelled.
pub(crate) async fn run(task: Membership, shutdown: CancellationToken) {
    shutdown.run_until_cancelled(reconcile_membership(&task)).await;
}

async fn reconcile_membership(task: &Membership) {
    let fleet = &task.fleet;
    let (mut statuses, mut applied) = (fleet.raft.status.clone(), fleet.raft.state.clone());
    let mut resignations = task.resignations.subscribe();
    let mut unreachable_since = BTreeMap::new();
    let mut departures = Departures::default();
    loop {
        prune_resignations(task).await;
        // Any change after this point wakes the wait below.
        let status = statuses.borrow_and_update().clone();
        let state = applied.borrow_and_update().state.clone();
        let can_commit = status.settled && status.backed;
        let needs_fleet_id = state.cluster_version() >= OLDEST && state.fleet_id().is_none();
        if can_commit && needs_fleet_id {
            if let Err(error) = assign_fleet_id(fleet).await {
                tracing::warn!(error, "cannot assign a fleet ID, retrying");
                sleep(RETRY_DELAY).await;
            }
            continue;
        }
        if can_commit && advance_adaptive_policy(fleet, &state, &status).await {
            continue;
        }
        let returned = vote_swap::returned_director(&state, status.configuration());
        if let Some(node) = returned.filter(|_| can_commit) {
            commit(fleet, &state, Command::SetDown { node, is_down: false }).await;
            continue;
        }
        let stopping = resignations.borrow_and_update().keys().copied().collect();
        let away = UnavailableMembers {
            silent: unreachable_members(&status, &mut unreachable_since),
            stopping,
            down: state.down_directors().clone(),
        };
        let nodes = departures.update(raw_now(), &state, &status.voters, &away.silent, can_commit);
        if !nodes.is_empty() {
            tracing::info!(?nodes, "forgetting ephemeral nodes that have disappeared");
            commit(fleet, &state, Command::Forget { nodes, successor: None }).await;
            continue;
        }
        // A new leader may have an outdated configuration until it has committed an entry.
        let pending_change = status
            .settled
            .then(|| membership::next_change(state.members(), status.configuration(), &away));
        if let Some(change) = pending_change.flatten() {
            if !apply_membership_change(fleet, change).await {
                sleep(RETRY_DELAY).await;
            }
            continue;
        }
        task.resignations.send_if_modified(|notices| {
            let demoted = notices
                .iter_mut()
                .filter(|(id, it)| !it.done && status.settled && !status.voters.contains(id));
            demoted.map(|(_, it)| it.done = true).count() > 0
        });
        let awaits_directors =
            status.settled && state.adaptive_policy().rollout.is_some_and(|it| !it.is_confirmed);
        let needs_polling =
            !unreachable_since.is_empty() || !away.stopping.is_empty() || awaits_directors;
        tokio::select! {
            () = sleep(RETRY_DELAY), if needs_polling => {}
            changed = statuses.changed() => if changed.is_err() { return },
            changed = applied.changed() => if changed.is_err() { return },
            _ = resignations.changed() => {}
        }
    }
}

async fn assign_fleet_id(fleet: &FleetHandle) -> Result<(), String> {
    let id = FleetId::for_upgraded_fleet(random_bits().map_err(|error| error.to_string())?);
    fleet.raft.propose(Command::SetFleetId(id)).await.map_err(|error| chain(&error))?;
    Ok(())
}

/// Commits the next step towards `strict`. Returns whether there was one.
async fn advance_adaptive_policy(fleet: &FleetHandle, state: &State, status: &RaftStatus) -> bool {
    let config = status.configuration();
    let mut applied = BTreeMap::new();
    if adaptive_quorum::awaits_answers(state, config) {
        let responses = fleet.query_directors().await;
        applied.extend(successful_responses(&responses).map(|(id, it)| (id, it.applied)));
    }
    let Some(step) = adaptive_quorum::next_step(state, config, &applied) else { return false };
    tracing::info!(?step, "advancing `no_quorum: adaptive` towards `strict`");
    commit(fleet, state, Command::Adapt(step)).await;
    true
}

/// Proposes a command that was derived from `state`, and waits until there is a newer state to decide on.
async fn commit(fleet: &FleetHandle, state: &State, command: Command) {
    match fleet.raft.propose(command).await {
        Ok(_) => {
            let mut applied = fleet.raft.state.clone();
            drop(applied.wait_for(|it| it.state.applied() > state.applied()).await);
        }
        Err(error) => {
            tracing::warn!(error = chain(&error), "cannot commit to the Raft log, retrying");
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Returns the members that have not responded to this leader for [`UNREACHABLE_TIMEOUT`], and updates `since`.
fn unreachable_members(
    status: &RaftStatus,
    since: &mut BTreeMap<NodeId, Instant>,
) -> BTreeSet<NodeId> {
    let unresponsive = status
        .voters
        .union(&status.learners)
        .filter(|id| status.settled && !status.heard.contains(id));
    *since =
        unresponsive.map(|id| (*id, since.get(id).copied().unwrap_or_else(Instant::now))).collect();
    since
        .iter()
        .filter(|(_, since)| since.elapsed() >= UNREACHABLE_TIMEOUT)
        .map(|(id, _)| *id)
        .collect()
}

/// Removes the demotion requests of nodes that have restarted their agents or left the fleet.
async fn prune_resignations(task: &Membership) {
    let resigned = task.resignations.borrow().clone();
    for (id, resignation) in resigned.into_iter().filter(|(_, it)| it.done) {
        let is_reachable = task.fleet.raft.status.borrow().heard.contains(&id);
        let is_obsolete = match task.fleet.applied_state().member(id) {
            Some(member) if is_reachable => {
                let response = task.fleet.query_status(member).await;
                response.is_ok_and(|it| it.incarnation != resignation.incarnation)
            }
            Some(_) => false,
            None => true,
        };
        task.resignations.send_if_modified(|notices| {
            is_obsolete && notices.get(&id) == Some(&resignation) && notices.remove(&id).is_some()
        });
    }
}

async fn apply_membership_change(fleet: &FleetHandle, change: Change) -> bool {
    tracing::info!(%change, "changing the Raft membership");
    if let Change::HandOver(successor) = change {
        // A leader that is to be removed gives up the lease first.
        vip_handover::step_down(fleet, successor).await;
        return false;
    }
    match fleet.raft.change(change).await {
        Ok(()) => {
            // Learners have no vote, so the lease need not be renewed before the next change.
            if !matches!(change, Change::AddLearner(_)) {
                sleep(fleet.timeouts.settle).await;
            }
            true
        }
        Err(error) => {
            tracing::warn!(%change, error = chain(&error), "cannot change the Raft membership, retrying");
            false
        }
    }
}
