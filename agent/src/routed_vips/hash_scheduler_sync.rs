//! Keeps the real servers of routed services in the same order on all directors, because `mh` depends on it.

use std::collections::BTreeSet;
use std::time::Duration;

use lvsmesh_core::model::{Member, Vip};
use lvsmesh_core::routed_vips::{OrderSurvey, by_seniority};
use lvsmesh_core::state::State;
use tokio::time::{Instant, sleep};

use super::task_context::Shared;
use crate::controllers::hash_scheduler_sync::{self, Comparison};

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
        let (state, awaiting) = (shared.task.fleet.applied_state(), shared.awaiting_order());
        let routine = compared.elapsed() >= ROUTINE;
        if routine {
            compared = Instant::now();
        }
        for vip in state.document().routed() {
            let awaits = awaiting.contains(&vip.name);
            let equal =
                (awaits || routine || due.contains(&vip.name)) && align(shared, &state, vip).await;
            if equal && awaits {
                shared.unordered.send_modify(|all| {
                    all.get_mut(&vip.name).into_iter().for_each(|done| *done = true);
                });
            }
        }
        // At the next look, when the other directors have made the same change.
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

/// Copies the order of the director with the highest rank. Returns whether the group is known to be in that order already.
async fn align(shared: &Shared, state: &State, vip: &Vip) -> bool {
    let mut survey = OrderSurvey::default();
    for director in by_seniority(state, vip) {
        survey.record(compare(shared, director, &vip.name).await.map(|it| (it.rank, it)));
        if survey.found_ready() {
            break;
        }
    }
    let (conclusive, own) =
        (survey.is_conclusive(), shared.task.routes.borrow().order_rank(&vip.name));
    let Some(best) = survey.choose(own) else { return false };
    let in_order = conclusive && best.reinsertions.is_empty();
    best.adopt_order(&shared.task.put_back).await;
    in_order
}

/// `None` if the director does not answer.
async fn compare(shared: &Shared, director: &Member, vip: &str) -> Option<Comparison> {
    let task = &shared.task;
    if director.id == task.fleet.identity.id {
        return Some(Comparison {
            rank: task.routes.borrow().order_rank(vip),
            reinsertions: Vec::new(),
        });
    }
    let outcome = hash_scheduler_sync::compare_order(&task.hash_order, director, Some(vip)).await;
    outcome.unwrap_or_else(|fault| {
        tracing::debug!(
            vip,
            fault,
            "cannot compare the order of IPVS real servers with another director's"
        );
        None
    })
}
