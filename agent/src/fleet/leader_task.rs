//! What the duties of a leader share: they run while this node leads, and propose what they find.

use std::future::Future;

use lvsmesh_core::command::Command;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::served_state::ServedState;
use crate::raft::{Applied, RaftHandle, RaftStatus};

/// Where observations go.
pub(crate) trait Proposer: Clone + Send + Sync + 'static {
    /// Returns once the command is applied here, or cannot be expected to be.
    fn propose(&self, command: Command) -> impl Future<Output = Result<(), String>> + Send;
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
}

/// Runs `duty` on the served state while this node leads or holds, until `shutdown` is cancelled. A holder that gains or loses its quorum goes on.
pub(crate) async fn serve<F: Future<Output = ()>>(
    serving: ServedState,
    shutdown: CancellationToken,
    duty: impl Fn(ServedState, watch::Receiver<Applied>) -> F,
) {
    serve_while(ServedState::is_in_charge, serving, shutdown, duty).await;
}

/// The same while `condition` is true.
pub(crate) async fn serve_while<F: Future<Output = ()>>(
    condition: fn(&ServedState) -> bool,
    serving: ServedState,
    shutdown: CancellationToken,
    duty: impl Fn(ServedState, watch::Receiver<Applied>) -> F,
) {
    let work = async {
        loop {
            serving.until(condition, true).await;
            serving.refresh();
            tokio::select! {
                biased;
                () = serving.until(condition, false) => {}
                () = duty(serving.clone(), serving.subscribe()) => return,
            }
        }
    };
    shutdown.run_until_cancelled(work).await;
}

/// Runs `duty` as [`while_leading`] does, until `shutdown` is cancelled.
pub(crate) async fn run<F: Future<Output = ()>>(
    raft: RaftHandle,
    shutdown: CancellationToken,
    duty: impl Fn(RaftHandle, watch::Receiver<Applied>) -> F,
) {
    let (state, status) = (raft.state.clone(), raft.status.clone());
    shutdown.run_until_cancelled(while_leading(raft, state, status, duty)).await;
}

/// Returns when this node no longer leads, or when Raft has ended. Lets go of the status before it does: while somebody looks at it, the Raft thread cannot
/// tell the next, and what is dropped now may take a moment.
async fn deposed(status: &mut watch::Receiver<RaftStatus>) {
    let _seen_or_ended = status.wait_for(|status| !status.settled).await.is_ok();
}

/// Starts `duty` whenever this node has become a leader that has committed in its term, and drops it when the node no longer is one. Returns when
/// the duty does, or when Raft has ended.
pub(crate) async fn while_leading<P: Proposer, F: Future<Output = ()>>(
    proposer: P,
    state: watch::Receiver<Applied>,
    mut status: watch::Receiver<RaftStatus>,
    duty: impl Fn(P, watch::Receiver<Applied>) -> F,
) {
    while status.wait_for(|status| status.settled).await.is_ok() {
        tokio::select! {
            biased;
            () = deposed(&mut status) => {}
            () = duty(proposer.clone(), state.clone()) => return,
        }
    }
}
