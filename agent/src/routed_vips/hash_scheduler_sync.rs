//! Keeps the real servers of routed services in the same order on all directors, because `mh` depends on it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lvsmesh_core::model::{Member, Vip};
use lvsmesh_core::routed_vips::{OrderSurvey, by_seniority};
use lvsmesh_core::state::State;
use tokio::time::{Instant, sleep};

use super::task_context::RoutedContext;
use crate::controllers::hash_scheduler_sync::{Comparison, compare_routed_order};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Interval between comparisons while no IPVS table changes.
const PERIODIC_COMPARE_INTERVAL: Duration = Duration::from_secs(10);

/// Aligns each group's IPVS real server order with other directors: before it is ready, on change, and periodically.
pub(super) async fn sync_real_server_order(shared: &RoutedContext) {
    let (mut compared_at, mut changed_groups) = (Instant::now(), BTreeSet::new());
    let read_digests = || shared.handles.hash_order.node_report.borrow().hashed.clone();
    let mut digests = read_digests();
    loop {
        shared.wait_for_routed_group().await;
        sleep(POLL_INTERVAL).await;
        let (state, awaiting) =
            (shared.handles.fleet.applied_state(), shared.groups_awaiting_order_check());
        let is_periodic = compared_at.elapsed() >= PERIODIC_COMPARE_INTERVAL;
        if is_periodic {
            compared_at = Instant::now();
        }
        for vip in state.document().routed() {
            let awaits_order = awaiting.contains(&vip.name);
            let in_order = (awaits_order || is_periodic || changed_groups.contains(&vip.name))
                && align_real_server_order(shared, &state, vip).await;
            if in_order && awaits_order {
                shared.order_confirmed_by_group.send_modify(|order_checks| {
                    order_checks.get_mut(&vip.name).into_iter().for_each(|done| *done = true);
                });
            }
        }
        // Compare changed groups at the next poll, when the other directors have made the same change.
        let previous_digests = std::mem::replace(&mut digests, read_digests());
        let rounds = shared.handles.reconciler_rounds.borrow();
        let tables = rounds.iter().flat_map(|round| &round.tables);
        changed_groups = tables
            .filter(|(_, it)| {
                it.services.iter().any(|key| previous_digests.get(key) != digests.get(key))
            })
            .map(|(group, _)| group.clone())
            .collect();
    }
}

/// Copies the real server order from the director with the highest `OrderRank`. Returns whether the local order is
/// known to have matched already.
async fn align_real_server_order(shared: &RoutedContext, state: &State, vip: &Vip) -> bool {
    let mut survey = OrderSurvey::default();
    for director in by_seniority(state, vip) {
        survey
            .record(compare_order_with(shared, director, &vip.name).await.map(|it| (it.rank, it)));
        if survey.found_ready() {
            break;
        }
    }
    let (conclusive, own_rank) =
        (survey.is_conclusive(), shared.handles.routes.borrow().order_rank(&vip.name));
    let Some(best) = survey.choose(own_rank) else { return false };
    let in_order = conclusive && best.reinsertions.is_empty();
    best.adopt_order(&shared.handles.reorder_requests).await;
    in_order
}

/// Compares the local real server order with `director`'s. Returns `None` if that director does not respond.
async fn compare_order_with(
    shared: &RoutedContext,
    director: &Member,
    vip: &str,
) -> Option<Comparison> {
    let handles = &shared.handles;
    if director.id == handles.fleet.identity.id {
        let rank = handles.routes.borrow().order_rank(vip);
        return Some(Comparison { rank, reinsertions: BTreeMap::new() });
    }
    let outcome = compare_routed_order(&handles.hash_order, director, vip).await;
    outcome.unwrap_or_else(|fault| {
        tracing::debug!(
            vip,
            fault,
            "cannot compare the order of IPVS real servers with another director's"
        );
        None
    })
}
