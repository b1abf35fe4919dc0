//! Rolls back a change that is not confirmed in time, or that makes a working service or VIP group fail.
//!
//! The countdown uses this node's monotonic clock. Only the leader proposes [`Command::Confirmation`]. The decision
//! logic is in [`lvsmesh_core::change::auto_rollback`].

use std::time::Duration;

use lvsmesh_core::change::auto_rollback::{Countdown, describe_first_regression};
use lvsmesh_core::command::Command;
use lvsmesh_core::state::State;
use lvsmesh_core::time::Mono;
use lvsmesh_kernel::clock::{raw_now, unix_ms};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::fleet::changes::leader_task::Proposer;
use crate::fleet::local::local_service_health::Observer;
use crate::raft::{Applied, RaftHandle};

/// Interval between checks of a change that is awaiting confirmation.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Runs until `shutdown` is cancelled. Followers count down too, so that a new leader has the remaining time.
/// `node_name` is this node's name.
pub(crate) async fn run(
    raft: RaftHandle,
    observer: Observer,
    node_name: String,
    shutdown: CancellationToken,
) {
    let (state, status) = (raft.state.clone(), raft.status.clone());
    let is_leader = move || {
        let status = status.borrow();
        status.settled && status.backed
    };
    let find_regression =
        |state: &State| describe_first_regression(state, &observer.verdict_facts(state));
    let countdown = run_countdown(raft, state, is_leader, find_regression, &node_name, raw_now);
    shutdown.run_until_cancelled(countdown).await;
}

/// Counts down the change that is awaiting confirmation, and proposes its rollback when due. Returns when the state
/// channel closes.
async fn run_countdown<P: Proposer>(
    proposer: P,
    mut state: watch::Receiver<Applied>,
    is_leader: impl Fn() -> bool,
    regression: impl Fn(&State) -> Option<String>,
    node_name: &str,
    clock: impl Fn() -> Mono,
) {
    let mut countdown = Countdown::default();
    loop {
        let applied = state.borrow_and_update().state.clone();
        let is_leader = is_leader();
        let regression = if is_leader { regression(&applied) } else { None };
        let due = countdown.poll(clock(), applied.pending_change(), regression.as_deref());
        if let Some(due) = due.filter(|_| is_leader) {
            let decision = due.into_update(format!("node/{node_name}"), unix_ms());
            let revision = applied.revision();
            tracing::info!(revision, fate = ?decision, "a change is awaiting confirmation");
            if let Err(error) =
                proposer.propose(Command::Confirmation { revision, update: decision }).await
            {
                tracing::debug!(%error, "cannot record the status of an unconfirmed change in the Raft log, retrying");
            }
        }
        if let Some(pending) = applied.pending_change() {
            // Each log entry about the change restarts the countdown, so wake up for it immediately.
            let next = state.wait_for(|now| {
                now.state.pending_change().is_none_or(|it| it.index != pending.index)
            });
            if timeout(CHECK_INTERVAL, next).await.is_ok_and(|changed| changed.is_err()) {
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

    use lvsmesh_core::change::auto_rollback::GRACE;
    use lvsmesh_core::command::{Amend, Readiness, RevisionSummary, UnconfirmedChange};
    use lvsmesh_core::model::{DocumentDelta, Scheduler};
    use lvsmesh_core::time::nanos;
    use tokio::task::JoinHandle;
    use tokio::time::sleep;

    use lvsmesh_core::verdict::service_health::Facts;

    use super::*;
    use crate::fixtures::{LVS_2, TestFleet, WEB_1, reference_document};

    const CONFIRM_WITHIN_MS: u64 = 3_600_000;
    const TEST_TIMEOUT: Duration = Duration::from_secs(60);

    /// Applies each proposal immediately, in place of the Raft log.
    #[derive(Clone)]
    struct FakeLog {
        fleet: Arc<Mutex<TestFleet>>,
        state: watch::Sender<Applied>,
    }

    impl Proposer for FakeLog {
        async fn propose(&self, command: Command) -> Result<(), String> {
            let mut fleet = self.fleet.lock().unwrap();
            fleet.apply_command(command);
            self.state.send_replace(fleet.applied());
            Ok(())
        }
    }

    /// A node that runs the controller, with a clock and a leadership flag that the test controls.
    struct TestNode {
        clock: Arc<AtomicU64>,
        clock_read_count: Arc<AtomicU64>,
        leader_flag: Arc<AtomicBool>,
        applied: watch::Receiver<Applied>,
        task: JoinHandle<()>,
    }

    impl TestNode {
        /// Starts a node with a harmless change that is awaiting confirmation.
        fn new(fleet: TestFleet, is_leader: bool) -> Self {
            Self::with_setup(fleet, is_leader, |_| {})
        }

        /// Like [`Self::new`], but calls `after_change` on the fleet once the change is applied.
        fn with_setup(
            mut fleet: TestFleet,
            leads: bool,
            after_change: impl Fn(&mut TestFleet),
        ) -> Self {
            let mut next = reference_document();
            next.services[0].scheduler = Scheduler::Rr;
            let amend = Amend {
                base: fleet.state.revision(),
                amendment: DocumentDelta::between(fleet.state.document(), &next),
                cleared: Vec::new(),
                drain: lvsmesh_core::command::RemovalDrain::Default,
                author: "operator/ann".into(),
                message: String::new(),
                unix_ms: 0,
            };
            let working_services = lvsmesh_core::change::auto_rollback::healthy_services_and_groups(
                &fleet.state,
                &Facts::held(true),
            );
            assert_eq!(working_services, ["web", "vips/web"]);
            fleet.apply_command(Command::ApplyPending(UnconfirmedChange {
                amend,
                within_ms: CONFIRM_WITHIN_MS,
                healthy_before: working_services,
            }));
            after_change(&mut fleet);
            let (state, applied) = watch::channel(fleet.applied());
            let log = FakeLog { fleet: Arc::new(Mutex::new(fleet)), state: state.clone() };
            let (clock, clock_read_count) =
                (Arc::new(AtomicU64::new(7)), Arc::new(AtomicU64::new(0)));
            let leader_flag = Arc::new(AtomicBool::new(leads));
            let (now, count, is_leader) =
                (Arc::clone(&clock), Arc::clone(&clock_read_count), Arc::clone(&leader_flag));
            let task = tokio::spawn(async move {
                let leads = || is_leader.load(Ordering::SeqCst);
                let clock = || {
                    count.fetch_add(1, Ordering::SeqCst);
                    Mono(now.load(Ordering::SeqCst))
                };
                run_countdown(
                    log,
                    state.subscribe(),
                    leads,
                    |state| describe_first_regression(state, &Facts::held(true)),
                    "lvs-1",
                    clock,
                )
                .await;
            });
            Self { clock, clock_read_count, leader_flag, applied, task }
        }

        /// Advances the clock by `duration`, and waits until the controller has read it.
        async fn advance_clock(&self, duration: Duration) {
            self.clock.fetch_add(nanos(duration), Ordering::SeqCst);
            let expected_reads = self.clock_read_count.load(Ordering::SeqCst) + 2;
            let wait_for_reads = async {
                while self.clock_read_count.load(Ordering::SeqCst) < expected_reads {
                    sleep(CHECK_INTERVAL / 10).await;
                }
            };
            timeout(TEST_TIMEOUT, wait_for_reads).await.expect("it looks at its clock");
        }

        /// Waits for the rollback, and returns the revision that it created.
        async fn wait_for_rollback(&mut self) -> RevisionSummary {
            let rolled_back =
                self.applied.wait_for(|applied| applied.state.pending_change().is_none());
            let rolled_back =
                timeout(TEST_TIMEOUT, rolled_back).await.expect("it is taken back").unwrap();
            assert_eq!(**rolled_back.state.document(), reference_document());
            self.task.abort();
            rolled_back.state.history().summaries().next_back().unwrap().clone()
        }
    }

    #[tokio::test]
    async fn expired_change_is_rolled_back_only_after_node_becomes_leader() {
        let mut node = TestNode::new(TestFleet::new(), false);
        node.advance_clock(Duration::ZERO).await;
        node.advance_clock(Duration::from_millis(CONFIRM_WITHIN_MS)).await;
        assert!(node.applied.borrow().state.pending_change().is_some(), "it does not lead");
        node.leader_flag.store(true, Ordering::SeqCst);
        assert_eq!(node.wait_for_rollback().await.author, "node/lvs-1");
    }

    #[tokio::test]
    async fn change_is_rolled_back_when_service_loses_its_real_servers() {
        let healthy = TestNode::new(TestFleet::new(), true);
        healthy.advance_clock(GRACE).await;
        healthy.advance_clock(GRACE).await;
        assert!(healthy.applied.borrow().state.pending_change().is_some(), "nothing is wrong");
        healthy.task.abort();

        let make_unready = |fleet: &mut TestFleet| {
            for node in [LVS_2, WEB_1] {
                let fault = Some("VIP 192.168.3.100 is not on lo".to_owned());
                fleet.apply_command(Command::Ready(Readiness {
                    node,
                    digest: 0,
                    fault,
                    items: None,
                }));
            }
        };
        let mut node = TestNode::with_setup(TestFleet::new(), true, make_unready);
        node.advance_clock(Duration::ZERO).await;
        assert!(node.applied.borrow().state.pending_change().is_some(), "not at once");
        node.clock.fetch_add(nanos(GRACE), Ordering::SeqCst);
        assert_eq!(
            node.wait_for_rollback().await.message,
            "revision 2 was rolled back: service web has no real server that gets traffic"
        );
    }
}
