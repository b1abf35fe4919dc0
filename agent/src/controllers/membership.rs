//! Keeps Raft's voters and learners in step with the fleet's members, one change at a time, on the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lvsmesh_core::command::Command;
use lvsmesh_core::fleet_id::FleetId;
use lvsmesh_core::membership::{self, Change, UnavailableMembers};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::version::Feature;
use lvsmesh_kernel::chain;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::vip_handover;
use crate::fleet::handle::FleetHandle;
use crate::fleet::voter_shutdown_notices::Resignations;
use crate::node::identity::random_bits;
use crate::raft::RaftStatus;

/// After a refused change, and while a learner catches up without the status changing.
const RETRY: Duration = Duration::from_millis(500);

/// A voter that the leader has not heard from for so long may lose its vote to another member. Longer than a restart of its agent.
const SILENCE: Duration = Duration::from_secs(10);

/// What the membership controller needs.
#[derive(Clone, Debug)]
pub struct Membership {
    pub(crate) fleet: FleetHandle,
    pub(crate) resignations: Resignations,
}

/// Runs until `shutdown` is cancelled.
pub async fn run(task: Membership, shutdown: CancellationToken) {
    shutdown.run_until_cancelled(keep(&task)).await;
}

async fn keep(task: &Membership) {
    let (mut statuses, mut applied) =
        (task.fleet.raft.status.clone(), task.fleet.raft.state.clone());
    let mut resignations = task.resignations.subscribe();
    let mut silent_since = BTreeMap::new();
    loop {
        forget_returned(task).await;
        // What changes from here on wakes the wait below.
        let status = statuses.borrow_and_update().clone();
        let state = applied.borrow_and_update().state.clone();
        if status.settled
            && status.backed
            && state.fleet_id().is_none()
            && state.allows(Feature::FleetId)
        {
            assign_fleet_id(&task.fleet).await;
            continue;
        }
        let stopping = resignations.borrow_and_update().keys().copied().collect();
        let away = UnavailableMembers { silent: silent(&status, &mut silent_since), stopping };
        // Before a new leader has committed an entry, it may know an old configuration.
        let due = status
            .settled
            .then(|| membership::next_change(state.members(), status.configuration(), &away));
        if let Some(change) = due.flatten() {
            if !perform(&task.fleet, change).await {
                sleep(RETRY).await;
            }
            continue;
        }
        task.resignations.send_if_modified(|all| {
            let gone = all
                .iter_mut()
                .filter(|(id, it)| !it.done && status.settled && !status.voters.contains(id));
            gone.map(|(_, it)| it.done = true).count() > 0
        });
        let waits = !silent_since.is_empty() || !away.stopping.is_empty();
        tokio::select! {
            () = sleep(RETRY), if waits => {}
            changed = statuses.changed() => if changed.is_err() { return },
            changed = applied.changed() => if changed.is_err() { return },
            _ = resignations.changed() => {}
        }
    }
}

/// Gives a fleet that was created before 0.3.0 its ID.
async fn assign_fleet_id(fleet: &FleetHandle) {
    let command = random_bits().map(|bits| Command::SetFleetId(FleetId::for_upgraded_fleet(bits)));
    let proposed = match command {
        Ok(command) => fleet.raft.propose(command).await.map_err(|error| chain(&error)),
        Err(error) => Err(error.to_string()),
    };
    if let Err(error) = proposed {
        tracing::warn!(error, "cannot assign the fleet ID, retrying");
        sleep(RETRY).await;
    }
}

/// Members that this leader has not heard from for [`SILENCE`].
fn silent(status: &RaftStatus, since: &mut BTreeMap<NodeId, Instant>) -> BTreeSet<NodeId> {
    let unheard = status
        .voters
        .union(&status.learners)
        .filter(|id| status.settled && !status.heard.contains(id));
    *since = unheard.map(|id| (*id, since.get(id).copied().unwrap_or_else(Instant::now))).collect();
    since.iter().filter(|(_, since)| since.elapsed() >= SILENCE).map(|(id, _)| *id).collect()
}

/// Forgets the resignations of nodes whose agents have been restarted, or that have left.
async fn forget_returned(task: &Membership) {
    let resigned = task.resignations.borrow().clone();
    for (id, resignation) in resigned.into_iter().filter(|(_, it)| it.done) {
        let heard = task.fleet.raft.status.borrow().heard.contains(&id);
        let over = match task.fleet.applied().member(id) {
            Some(member) if heard => task
                .fleet
                .ask(member)
                .await
                .is_ok_and(|it| it.incarnation != resignation.incarnation),
            Some(_) => false,
            None => true,
        };
        task.resignations.send_if_modified(|all| {
            over && all.get(&id) == Some(&resignation) && all.remove(&id).is_some()
        });
    }
}

async fn perform(fleet: &FleetHandle, change: Change) -> bool {
    tracing::info!(%change, "changing the Raft membership");
    if let Change::HandOver(successor) = change {
        // A leader that is to be removed gives up the lease first.
        vip_handover::stand_down(fleet, successor).await;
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
