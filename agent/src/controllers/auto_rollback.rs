//! Takes a change back that nobody has confirmed in time, or with which a VIP group is down or a service has too little.
//!
//! *In*: the change on trial, and this node's monotonic clock. *Out*: from the leader, [`Command::Trial`]. [`lvsmesh_core::auto_rollback`] says what is due.

use std::time::Duration;

use lvsmesh_core::auto_rollback::{Countdown, first_regression};
use lvsmesh_core::command::Command;
use lvsmesh_core::state::State;
use lvsmesh_core::time::Mono;
use lvsmesh_kernel::clock::{raw_now, unix_ms};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::fleet::leader_task::Proposer;
use crate::fleet::local_service_health::Observer;
use crate::raft::{Applied, RaftHandle};

/// Between two looks at a change on trial.
const LOOK: Duration = Duration::from_millis(500);

/// Works on every node, so that each knows how much time is left when it comes to lead; until `shutdown` is cancelled. The node has that name.
pub async fn run(raft: RaftHandle, observer: Observer, node: String, shutdown: CancellationToken) {
    let (state, status) = (raft.state.clone(), raft.status.clone());
    let leads = move || {
        let status = status.borrow();
        status.settled && status.backed
    };
    let lack = |state: &State| first_regression(state, &observer.facts(state));
    shutdown.run_until_cancelled(keep(raft, state, leads, lack, &node, raw_now)).await;
}

/// Returns when the state will never change again.
async fn keep<P: Proposer>(
    proposer: P,
    mut state: watch::Receiver<Applied>,
    leads: impl Fn() -> bool,
    lack: impl Fn(&State) -> Option<String>,
    node: &str,
    clock: impl Fn() -> Mono,
) {
    let mut countdown = Countdown::default();
    loop {
        let applied = state.borrow_and_update().state.clone();
        let leads = leads();
        let lack = if leads { lack(&applied) } else { None };
        let due = countdown.poll(clock(), applied.pending_change(), lack.as_deref());
        if let Some(due) = due.filter(|_| leads) {
            let fate = due.into_update(format!("node/{node}"), unix_ms());
            let revision = applied.revision();
            tracing::info!(revision, ?fate, "a change is awaiting confirmation");
            if let Err(error) = proposer.propose(Command::Trial { revision, fate }).await {
                tracing::debug!(%error, "cannot record the status of an unconfirmed change in the Raft log, retrying");
            }
        }
        if let Some(trial) = applied.pending_change() {
            // The countdown restarts with each entry about it, so that must be seen at once.
            let next = state.wait_for(|now| {
                now.state.pending_change().is_none_or(|it| it.index != trial.index)
            });
            if timeout(LOOK, next).await.is_ok_and(|changed| changed.is_err()) {
                return;
            }
        } else if state.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
    use std::sync::{Arc, Mutex};

    use lvsmesh_core::auto_rollback::GRACE;
    use lvsmesh_core::command::{Amend, Readiness, RevisionSummary, TentativeChange};
    use lvsmesh_core::model::{DocumentDelta, Scheduler};
    use lvsmesh_core::time::nanos;
    use tokio::task::JoinHandle;
    use tokio::time::sleep;

    use lvsmesh_core::service_health::Facts;

    use super::*;
    use crate::fixtures::{LVS_2, TestFleet, WEB_1, document};

    const WITHIN_MS: u64 = 3_600_000;
    const PATIENCE: Duration = Duration::from_secs(60);

    /// Applies what is proposed, as the log would.
    #[derive(Clone)]
    struct Log {
        fleet: Arc<Mutex<TestFleet>>,
        state: watch::Sender<Applied>,
    }

    impl Proposer for Log {
        async fn propose(&self, command: Command) -> Result<(), String> {
            let mut fleet = self.fleet.lock().unwrap();
            fleet.run(command);
            self.state.send_replace(fleet.applied());
            Ok(())
        }
    }

    /// The duty on a node whose clock and place a test sets.
    struct Node {
        clock: Arc<AtomicU64>,
        looks: Arc<AtomicU64>,
        leads: Arc<AtomicBool>,
        seen: watch::Receiver<Applied>,
        duty: JoinHandle<()>,
    }

    impl Node {
        /// With a change on trial that takes the service nothing.
        fn new(fleet: TestFleet, leads: bool) -> Self {
            Self::with(fleet, leads, |_| {})
        }

        /// The same, after which something else happens.
        fn with(mut fleet: TestFleet, leads: bool, then: impl Fn(&mut TestFleet)) -> Self {
            let mut next = document();
            next.services[0].scheduler = Scheduler::Rr;
            let amend = Amend {
                base: fleet.state.revision(),
                amendment: DocumentDelta::between(fleet.state.document(), &next),
                author: "operator/ann".into(),
                message: String::new(),
                unix_ms: 0,
            };
            let well =
                lvsmesh_core::auto_rollback::healthy_targets(&fleet.state, &Facts::held(true));
            assert_eq!(well, ["web", "vips/web"]);
            fleet.run(Command::Try(TentativeChange { amend, within_ms: WITHIN_MS, well }));
            then(&mut fleet);
            let (state, seen) = watch::channel(fleet.applied());
            let log = Log { fleet: Arc::new(Mutex::new(fleet)), state: state.clone() };
            let (clock, looks) = (Arc::new(AtomicU64::new(7)), Arc::new(AtomicU64::new(0)));
            let leads = Arc::new(AtomicBool::new(leads));
            let (now, count, is_leader) =
                (Arc::clone(&clock), Arc::clone(&looks), Arc::clone(&leads));
            let duty = tokio::spawn(async move {
                let leads = || is_leader.load(Ordering::SeqCst);
                let clock = || {
                    count.fetch_add(1, Ordering::SeqCst);
                    Mono(now.load(Ordering::SeqCst))
                };
                keep(
                    log,
                    state.subscribe(),
                    leads,
                    |state| first_regression(state, &Facts::held(true)),
                    "lvs-1",
                    clock,
                )
                .await;
            });
            Self { clock, looks, leads, seen, duty }
        }

        /// Lets so much time go by, and returns when the node has seen that.
        async fn pass(&self, span: Duration) {
            self.clock.fetch_add(nanos(span), Ordering::SeqCst);
            let enough = self.looks.load(Ordering::SeqCst) + 2;
            let looked = async {
                while self.looks.load(Ordering::SeqCst) < enough {
                    sleep(LOOK / 10).await;
                }
            };
            timeout(PATIENCE, looked).await.expect("it looks at its clock");
        }

        /// The revision that ends the trial.
        async fn back(&mut self) -> RevisionSummary {
            let back = self.seen.wait_for(|applied| applied.state.pending_change().is_none());
            let back = timeout(PATIENCE, back).await.expect("it is taken back").unwrap();
            assert_eq!(**back.state.document(), document());
            self.duty.abort();
            back.state.history().summaries().next_back().unwrap().clone()
        }
    }

    #[tokio::test]
    async fn a_node_that_comes_to_lead_takes_back_what_is_over_and_others_say_nothing() {
        let mut node = Node::new(TestFleet::new(), false);
        node.pass(Duration::ZERO).await;
        node.pass(Duration::from_millis(WITHIN_MS)).await;
        assert!(node.seen.borrow().state.pending_change().is_some(), "it does not lead");
        node.leads.store(true, Ordering::SeqCst);
        assert_eq!(node.back().await.author, "node/lvs-1");
    }

    #[tokio::test]
    async fn a_service_that_loses_its_real_servers_is_reason_enough() {
        let well = Node::new(TestFleet::new(), true);
        well.pass(GRACE).await;
        well.pass(GRACE).await;
        assert!(well.seen.borrow().state.pending_change().is_some(), "nothing is wrong");
        well.duty.abort();

        let unready = |fleet: &mut TestFleet| {
            for node in [LVS_2, WEB_1] {
                let fault = Some("VIP 192.168.3.100 is not on lo".to_owned());
                fleet.run(Command::Ready(Readiness { node, digest: 0, fault, items: None }));
            }
        };
        let mut node = Node::with(TestFleet::new(), true, unready);
        node.pass(Duration::ZERO).await;
        assert!(node.seen.borrow().state.pending_change().is_some(), "not at once");
        node.clock.fetch_add(nanos(GRACE), Ordering::SeqCst);
        assert_eq!(
            node.back().await.message,
            "revision 2 was rolled back: service web has no real server that gets traffic"
        );
    }
}
