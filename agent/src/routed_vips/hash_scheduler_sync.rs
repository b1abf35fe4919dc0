//! Keeps the real servers of routed services in the senior director's order, on which `mh` depends.

use std::collections::BTreeSet;
use std::time::Duration;

use lvsmesh_core::command::Announcement;
use lvsmesh_core::model::Vip;
use lvsmesh_core::routed_vips::senior;
use lvsmesh_core::state::State;
use tokio::time::{Instant, sleep};

use super::task_context::Shared;
use crate::controllers::hash_scheduler_sync;

const LOOK: Duration = Duration::from_millis(500);

/// Between two comparisons while no table changes.
const ROUTINE: Duration = Duration::from_secs(10);

/// Compares before a group becomes ready, after its table has changed, and routinely.
pub(super) async fn follow(shared: &Shared) {
    let (mut compared, mut due) = (Instant::now(), BTreeSet::new());
    let mut digests = shared.task.hash_order.report.borrow().hashed.clone();
    loop {
        shared.until_needed().await;
        sleep(LOOK).await;
        let (state, awaiting) = (shared.task.fleet.applied(), shared.awaiting_order());
        let routine = compared.elapsed() >= ROUTINE;
        if routine {
            compared = Instant::now();
        }
        for vip in state.document().routed() {
            let awaits = awaiting.contains(&vip.name);
            let equal = (awaits || routine || due.contains(&vip.name))
                && compare(shared, &state, vip, awaits).await;
            if equal && awaits {
                shared.unordered.send_modify(|all| {
                    all.get_mut(&vip.name).into_iter().for_each(|done| *done = true);
                });
            }
        }
        // At the next look, when the senior director has made the same change.
        let before =
            std::mem::replace(&mut digests, shared.task.hash_order.report.borrow().hashed.clone());
        let rounds = shared.task.rounds.borrow();
        let tables = rounds.iter().flat_map(|round| &round.tables);
        due = tables
            .filter(|(_, it)| it.services.iter().any(|key| before.get(key) != digests.get(key)))
            .map(|(group, _)| group.clone())
            .collect();
    }
}

/// Whether the group is in order. If it is not, the reconciler is told what to put back.
async fn compare(shared: &Shared, state: &State, vip: &Vip, awaits: bool) -> bool {
    let task = &shared.task;
    let services = task
        .rounds
        .borrow()
        .as_ref()
        .and_then(|round| Some(round.tables.get(&vip.name)?.services.clone()))
        .unwrap_or_default();
    match senior(state, vip) {
        None => false,
        // A record that this director is ready is from before its restart.
        Some((senior, announcement)) if senior.id == task.fleet.identity.id => {
            !awaits || announcement != Announcement::Ready
        }
        Some((senior, _)) => {
            let outcome = hash_scheduler_sync::follow(
                &task.hash_order,
                senior,
                Some(&services),
                &task.put_back,
            )
            .await;
            outcome.unwrap_or_else(|fault| {
                tracing::debug!(
                    vip = vip.name,
                    fault,
                    "cannot compare the order of IPVS real servers with another director's"
                );
                false
            })
        }
    }
}
