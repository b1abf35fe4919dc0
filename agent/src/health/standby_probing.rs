//! Probes real servers on directors that do not lead, a tenth as often as the leader does: so it shows which of them is cut off before it holds the VIPs.
//!
//! With routed VIP groups the leader runs it too, because a second opinion can overrule its own probes.
//!
//! *In*: the pools that ask for checks, and the results of probes. *Out*: an [`HealthView`], which this node tells whoever asks for its status, and the
//! [`RoutedResults`] for its own table and routes.

use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::health_probes::{HealthView, HealthViewTracker, ProbeScheduler, RoutedResults};
use lvsmesh_core::model::{Member, NodeId};
use tokio::sync::watch;
use tokio::time::interval;
use tokio_util::sync::CancellationToken;

use super::checks::{CheckResources, Checks};
use super::running_probes::InFlight;
use crate::fleet::served_state::ServedState;
use crate::fleet::watch_channel::send_if_changed;
use crate::raft::Applied;

/// How often what was found is compared with what the fleet knows.
const LOOK: Duration = Duration::from_secs(1);

/// Probes while this node's results are not the fleet's, until `shutdown` is cancelled.
pub async fn run(
    serving: ServedState,
    means: CheckResources,
    shown: Arc<watch::Sender<HealthView>>,
    routed: watch::Sender<RoutedResults>,
    shutdown: CancellationToken,
) {
    let watch = async {
        loop {
            until_needed(&serving, means.own, true).await;
            let checks = Checks::new(means.clone(), ProbeScheduler::for_standby(means.most()));
            tokio::select! {
                biased;
                () = until_needed(&serving, means.own, false) => {}
                () = follow(serving.subscribe(), checks, means.most(), &shown, &routed) => return,
            }
            shown.send_replace(HealthView::default());
            routed.send_replace(RoutedResults::default());
        }
    };
    shutdown.run_until_cancelled(watch).await;
}

async fn until_needed(serving: &ServedState, own: NodeId, wanted: bool) {
    let mut state = serving.subscribe();
    loop {
        let now = Arc::clone(&state.borrow_and_update().state);
        let director = now.member(own).is_some_and(Member::is_director);
        let routed = now.document().routed().next().is_some();
        let decides = serving.runs_health_checks();
        if (director && (routed || !decides)) == wanted {
            return;
        }
        tokio::select! {
            Ok(()) = state.changed() => {}
            () = serving.wait_until(ServedState::runs_health_checks, !decides) => {}
        }
    }
}

/// Returns when the state will never change again.
async fn follow(
    mut state: watch::Receiver<Applied>,
    mut checks: Checks,
    most: usize,
    shown: &watch::Sender<HealthView>,
    routed: &watch::Sender<RoutedResults>,
) {
    let mut probes = InFlight::new(most);
    let mut opinions = HealthViewTracker::default();
    let mut looks = interval(LOOK);
    state.mark_changed();
    loop {
        tokio::select! {
            biased;
            changed = state.changed() => {
                if changed.is_err() {
                    return;
                }
                let state = state.borrow_and_update().state.clone();
                checks.update(&state);
            }
            _ = looks.tick() => {
                let opinion = opinions.update(&checks.rounds, checks.now());
                send_if_changed(shown, opinion);
                let earlier = Arc::clone(&routed.borrow().failures);
                send_if_changed(routed, opinions.routed(&checks.rounds, &earlier, checks.now()));
            }
            _changes = probes.step(&mut checks) => {}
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
    use crate::fixtures::{LVS_2, TestFleet, document};
    use crate::health::tests::means;

    #[tokio::test]
    async fn a_director_that_reaches_what_the_leader_does_not_says_so() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let soon = Duration::from_millis(100);
        let check = Check {
            interval: soon,
            delay_before_retry: soon,
            timeout: soon,
            retries: 0,
            ..Check::new(CheckKind::Tcp)
        };
        let mut document = document();
        let real_servers = vec![RealServer::new(at.ip(), at.port(), 1)];
        document.pools = vec![Pool { checks: vec![check], ..Pool::new("web", real_servers) }];
        let mut fleet = TestFleet::with(document);
        let (sender, state) = watch::channel(fleet.applied());
        let checks = Checks::new(means(LVS_2), ProbeScheduler::for_standby(99));
        let shown = watch::Sender::new(HealthView::default());
        let mut seen = shown.subscribe();
        let duty = tokio::spawn(async move {
            follow(state, checks, 9, &shown, &watch::Sender::default()).await;
        });
        let mut wait = async |what: fn(&HealthView) -> bool| {
            let seen = timeout(Duration::from_secs(60), seen.wait_for(what)).await;
            seen.expect("the opinion changes").unwrap().clone()
        };
        let _probed = wait(|opinion| opinion.probed == 1).await;
        for (fault, reaches) in [(Some("no route"), true), (None, false)] {
            let (pool, fault) = ("web".to_owned(), fault.map(Into::into));
            fleet.run(Command::Health(vec![HealthChange { pool, real_server: at, fault }]));
            sender.send_replace(fleet.applied());
            let opinion = match reaches {
                true => wait(|opinion| opinion.reached.count == 1).await,
                false => wait(|opinion| opinion.describe().is_none()).await,
            };
            assert_eq!(opinion.finds_leader_cut_off(), reaches);
            assert_eq!(opinion.missed.count, 0);
        }
        duty.abort();
    }
}
