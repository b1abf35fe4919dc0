//! Probes real servers from standbys, a tenth as often as the leader, to detect a director that is cut off before it
//! holds the VIPs.
//!
//! With routed VIP groups or named failover sets the leader runs this task too, because a second opinion can override
//! its own probes.
//!
//! Publishes a [`HealthView`] for this node's status, and the [`RoutedResults`] for its IPVS table and routes.

use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::model::{Document, Member, NodeId};
use lvsmesh_core::probes::{HealthView, HealthViewTracker, ProbeScheduler, RoutedResults};
use tokio::sync::watch;
use tokio::time::interval;
use tokio_util::sync::CancellationToken;

use super::checks::{CheckResources, Checks};
use super::running_probes::InFlight;
use crate::fleet::changes::served_state::ServedState;
use crate::raft::Applied;
use crate::watch_channel::send_if_changed;

/// Interval between comparisons of the local results with the replicated state.
const COMPARE_INTERVAL: Duration = Duration::from_secs(1);

/// Whether directors other than the leader forward traffic, so that each applies its own results.
pub(crate) fn is_probed_by_every_director(document: &Document) -> bool {
    document.vips.iter().any(|vip| vip.is_routed() || !vip.failover_set.is_default())
}

/// Probes while this director is a standby or every director probes, until `shutdown` is cancelled.
pub(crate) async fn run(
    served_state: ServedState,
    resources: CheckResources,
    health_view: Arc<watch::Sender<HealthView>>,
    routed_results: watch::Sender<RoutedResults>,
    shutdown: CancellationToken,
) {
    let task = async {
        loop {
            wait_for_probing_need(&served_state, resources.own, true).await;
            let scheduler = ProbeScheduler::for_standby(resources.max_in_flight());
            let checks = Checks::new(resources.clone(), scheduler);
            tokio::select! {
                biased;
                () = wait_for_probing_need(&served_state, resources.own, false) => {}
                () = probe_and_publish(served_state.subscribe(), checks, resources.max_in_flight(), &health_view, &routed_results) => return,
            }
            health_view.send_replace(HealthView::default());
            routed_results.send_replace(RoutedResults::default());
        }
    };
    shutdown.run_until_cancelled(task).await;
}

/// Waits until this node needs standby probing if `wanted` is true, or no longer needs it if `wanted` is false.
async fn wait_for_probing_need(served_state: &ServedState, node_id: NodeId, wanted: bool) {
    let mut state = served_state.subscribe();
    loop {
        let current = Arc::clone(&state.borrow_and_update().state);
        let is_director = current.member(node_id).is_some_and(Member::is_director);
        let all_probe = is_probed_by_every_director(current.document());
        let runs_checks = served_state.runs_health_checks();
        if (is_director && (all_probe || !runs_checks)) == wanted {
            return;
        }
        tokio::select! {
            Ok(()) = state.changed() => {}
            () = served_state.wait_until(ServedState::runs_health_checks, !runs_checks) => {}
        }
    }
}

/// Runs the probes and publishes their results. Returns when the state channel closes.
async fn probe_and_publish(
    mut state: watch::Receiver<Applied>,
    mut checks: Checks,
    max_in_flight: usize,
    health_view: &watch::Sender<HealthView>,
    routed_results: &watch::Sender<RoutedResults>,
) {
    let mut probes = InFlight::new(max_in_flight);
    let mut tracker = HealthViewTracker::default();
    let mut ticker = interval(COMPARE_INTERVAL);
    state.mark_changed();
    loop {
        tokio::select! {
            biased;
            changed = state.changed() => {
                if changed.is_err() {
                    return;
                }
                let state = state.borrow_and_update().state.clone();
                checks.sync_with_state(&state);
            }
            _ = ticker.tick() => {
                let view = tracker.update(&checks.scheduler, checks.now());
                send_if_changed(health_view, view);
                let previous_failures = Arc::clone(&routed_results.borrow().failures);
                send_if_changed(routed_results, tracker.routed(&checks.scheduler, &previous_failures, checks.now()));
            }
            _changes = probes.process_next_event(&mut checks) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::command::{Command, HealthChange};
    use lvsmesh_core::model::{Check, CheckKind, Pool, RealServer};
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;
    use crate::fixtures::{LVS_2, TestFleet, reference_document};
    use crate::health::tests::check_resources;

    #[tokio::test]
    async fn standby_reports_server_that_only_it_reaches() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let short_delay = Duration::from_millis(100);
        let check = Check {
            interval: short_delay,
            delay_before_retry: short_delay,
            timeout: short_delay,
            retries: 0,
            ..Check::new(CheckKind::Tcp)
        };
        let mut document = reference_document();
        let real_servers = vec![RealServer::new(address.ip(), address.port(), 1)];
        document.pools = vec![Pool { checks: vec![check], ..Pool::new("web", real_servers) }];
        let mut fleet = TestFleet::with_document(document);
        let (sender, state) = watch::channel(fleet.applied());
        let checks = Checks::new(check_resources(LVS_2), ProbeScheduler::for_standby(99));
        let health_view = watch::Sender::new(HealthView::default());
        let mut view_rx = health_view.subscribe();
        let task = tokio::spawn(async move {
            probe_and_publish(state, checks, 9, &health_view, &watch::Sender::default()).await;
        });
        let mut wait_for_view = async |predicate: fn(&HealthView) -> bool| {
            let view_rx = timeout(Duration::from_secs(60), view_rx.wait_for(predicate)).await;
            view_rx.expect("the opinion changes").unwrap().clone()
        };
        let _probed = wait_for_view(|view| view.probed == 1).await;
        for (fault, reaches) in [(Some("no route"), true), (None, false)] {
            let (pool, fault) = ("web".to_owned(), fault.map(Into::into));
            fleet.apply_command(Command::Health(vec![HealthChange {
                pool,
                real_server: address,
                fault,
            }]));
            sender.send_replace(fleet.applied());
            let view = match reaches {
                true => wait_for_view(|view| view.reached.count == 1).await,
                false => wait_for_view(|view| view.describe().is_none()).await,
            };
            assert_eq!(view.finds_leader_cut_off(), reaches);
            assert_eq!(view.missed.count, 0);
        }
        task.abort();
    }
}
