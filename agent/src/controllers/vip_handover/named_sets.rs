//! Hands over the named failover sets of a director that is about to stop.

use std::time::Duration;

use futures_util::future::join_all;
use lvsmesh_core::failover::TICK;
use lvsmesh_core::model::{NodeId, SetName};
use lvsmesh_core::vip_engine::MoveError;
use tokio::time::{Instant, timeout, timeout_at};

use crate::fleet::handle::FleetHandle;
use crate::fleet::local::local_service_health::{FailoverState, Observer};
use crate::lease::Tenure;

/// Maximum wait for the fitness report of a successor that has just started or applied a revision.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_millis(750);

/// Moves all held sets concurrently. What remains at `deadline` is later released with priority-0 adverts.
pub(super) async fn hand_over_all(
    fleet: &FleetHandle,
    observer: &Observer,
    reason: &str,
    deadline: Instant,
) {
    let mut held = fleet.lease.set_tenures.borrow().clone();
    held.retain(|_, tenure| matches!(tenure, Tenure::Holding { .. }));
    let moves: Vec<_> = held.keys().map(|set| hand_over(fleet, observer, set, reason)).collect();
    if timeout_at(deadline, join_all(moves)).await.is_err() {
        tracing::warn!("the successors did not take over all failover sets in time");
    }
}

async fn hand_over(fleet: &FleetHandle, observer: &Observer, set: &SetName, reason: &str) {
    let mut tenures = fleet.lease.set_tenures.clone();
    while let Some(to) = wait_for_successor(observer, set).await {
        fleet.hand_over_connections(set, to).await;
        if fleet.move_set(set, to, reason.to_owned()).await != Err(MoveError::InProgress) {
            return;
        }
        // The other move may fail. An error from `wait_for` means that the lease thread has exited, and holds nothing.
        if timeout(TICK, tenures.wait_for(|tenures| !tenures.contains_key(set))).await.is_ok() {
            return;
        }
    }
    tracing::info!(%set, "no other director is ready to take over the failover set");
}

async fn wait_for_successor(observer: &Observer, set: &SetName) -> Option<NodeId> {
    let successor = |state: &FailoverState| {
        let view = state.views.get(set)?;
        view.best_other(state.own_id).filter(|to| view.can_hand_over(state.own_id, *to))
    };
    let is_decided = |state: &FailoverState| {
        successor(state).is_some()
            || state.views.get(set).is_some_and(|view| view.directors.len() < 2)
    };
    let mut states = observer.failover_state.clone();
    let state = timeout(SUCCESSOR_TIMEOUT, states.wait_for(is_decided)).await.ok()?.ok()?;
    successor(&state)
}
