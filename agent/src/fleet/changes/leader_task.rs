//! Helpers for controllers that run only while this node is the leader or holder, and propose their observations.

use std::collections::BTreeSet;

use lvsmesh_core::command::Command;
use lvsmesh_core::state::State;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::served_state::ServedState;
use crate::raft::{Applied, RaftHandle, RaftStatus};

/// Submits a controller's commands to the Raft log or to the holder's local journal.
pub(crate) trait Proposer: Clone + Send + Sync + 'static {
    /// Proposes `command`, and waits until it is applied on this node or has failed.
    fn propose(&self, command: Command) -> impl Future<Output = Result<(), String>> + Send;

    /// Returns the numbers of the events in `state` that this node must not report, because another holder does.
    fn foreign_events(&self, _state: &State) -> BTreeSet<u64> {
        BTreeSet::new()
    }

    /// Whether commands reach the Raft log, and so the other nodes.
    fn is_replicating(&self) -> bool {
        true
    }
}

impl Proposer for RaftHandle {
    async fn propose(&self, command: Command) -> Result<(), String> {
        let outcome = Self::propose(self, command).await;
        outcome.map(|_| ()).map_err(|error| error.to_string())
    }
}

impl Proposer for ServedState {
    async fn propose(&self, command: Command) -> Result<(), String> {
        self.submit(command).await.map_err(|error| error.to_string())
    }

    fn foreign_events(&self, state: &State) -> BTreeSet<u64> {
        self.events_of_other_holders(state)
    }

    fn is_replicating(&self) -> bool {
        self.can_commit()
    }
}

/// Runs `controller` on the served state while this node is the leader or holder, until `shutdown` is cancelled. The
/// controller keeps running when a holder gains or loses its quorum. The holder of a named failover set counts only
/// while it has no leader.
pub(crate) async fn run_while_leader_or_any_holder<F: Future<Output = ()>>(
    serving: ServedState,
    shutdown: CancellationToken,
    controller: impl Fn(ServedState, watch::Receiver<Applied>) -> F,
) {
    run_while(ServedState::is_leader_or_any_holder, serving, shutdown, controller).await;
}

/// Runs `controller` on the served state while `condition` is true, until `shutdown` is cancelled.
pub(crate) async fn run_while<F: Future<Output = ()>>(
    condition: fn(&ServedState) -> bool,
    serving: ServedState,
    shutdown: CancellationToken,
    controller: impl Fn(ServedState, watch::Receiver<Applied>) -> F,
) {
    let work = async {
        loop {
            serving.wait_until(condition, true).await;
            serving.refresh();
            tokio::select! {
                biased;
                () = serving.wait_until(condition, false) => {}
                () = controller(serving.clone(), serving.subscribe()) => return,
            }
        }
    };
    shutdown.run_until_cancelled(work).await;
}

/// Runs `controller` while this node is the Raft leader, until `shutdown` is cancelled.
pub(crate) async fn run_while_leader<F: Future<Output = ()>>(
    raft: RaftHandle,
    shutdown: CancellationToken,
    controller: impl Fn(RaftHandle, watch::Receiver<Applied>) -> F,
) {
    let (state, status) = (raft.state.clone(), raft.status.clone());
    shutdown.run_until_cancelled(run_in_each_leader_term(raft, state, status, controller)).await;
}

/// Waits until this node is no longer the leader, or Raft has stopped. Releases the borrow of the status before
/// returning, because the borrow blocks the Raft thread's next update and dropping the controller may take a moment.
pub(crate) async fn wait_for_leadership_loss(status: &mut watch::Receiver<RaftStatus>) {
    let _seen_or_ended = status.wait_for(|status| !status.settled).await.is_ok();
}

/// Starts `controller` whenever this node is the leader and has committed an entry of its term, and drops it on loss of
/// leadership. Returns when the controller returns or Raft has stopped.
pub(crate) async fn run_in_each_leader_term<P: Proposer, F: Future<Output = ()>>(
    proposer: P,
    state: watch::Receiver<Applied>,
    mut status: watch::Receiver<RaftStatus>,
    controller: impl Fn(P, watch::Receiver<Applied>) -> F,
) {
    while status.wait_for(|status| status.settled).await.is_ok() {
        tokio::select! {
            biased;
            () = wait_for_leadership_loss(&mut status) => {}
            () = controller(proposer.clone(), state.clone()) => return,
        }
    }
}
