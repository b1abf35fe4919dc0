//! Drains and overrides: through the log if possible, and otherwise on the holder alone.

use std::net::SocketAddr;
use std::sync::Arc;

use lvsmesh_core::command::Command;
use lvsmesh_core::state::State;
use lvsmesh_core::version::Feature;
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::audit::act;
use super::call_error::CallError;
use super::handle::FleetHandle;
use super::leader_forwarding::{CallContext, refusal};
use super::node_status::{Answers, uncommitted};
use crate::transport::channels::Channels;

impl FleetHandle {
    /// As [`super::leader_forwarding::Leader::call`], but while the log commits nothing the holder takes the call.
    pub(crate) async fn call_steering<T, L, R>(
        &self,
        context: &CallContext,
        local: impl Fn() -> L,
        remote: impl Fn(Channels, SocketAddr) -> R,
    ) -> Result<T, CallError>
    where
        L: Future<Output = Result<T, CallError>>,
        R: Future<Output = Result<T, Status>>,
    {
        let at_holder = || async {
            if self.membership.non_member().is_some() {
                return None;
            }
            if self.serving.is_local() {
                return Some(local().await);
            }
            let led = self.raft.status.borrow().has_working_leader() && self.raft.fault().is_none();
            if context.forwarded || led {
                return None;
            }
            let holder = self.holder().await.filter(|holder| *holder != self.identity.id)?;
            let address = self.applied().member(holder)?.grpc;
            let answer = remote(self.channels.clone(), address).await.map_err(refusal);
            (!matches!(answer, Err(CallError::NotLeader))).then_some(answer)
        };
        if let Some(answer) = at_holder().await {
            return answer;
        }
        match self.leader.call(context, &local, &remote).await {
            // The quorum may have been lost a moment before the call.
            Err(error @ (CallError::NoQuorum { .. } | CallError::NoLog { .. })) => {
                at_holder().await.unwrap_or(Err(error))
            }
            answer => answer,
        }
    }

    /// Makes an operator's drain or override take effect. Returns a warning unless it was committed.
    pub(crate) async fn steer(
        &self,
        context: &CallContext,
        what: String,
        command: Command,
    ) -> Result<Option<String>, CallError> {
        let local = self.serving.is_local();
        if !local && !self.serving.has_pending() {
            return self.propose_for(context, what, command).await.map(|_| None);
        }
        let command = Command::Asked { act: act(context, what), command: Some(Box::new(command)) };
        let base = self.applied().applied();
        let number = self.serving.push(command.clone()).map_err(|error| CallError::Internal {
            doing: "apply the change locally",
            reason: error.to_string(),
        })?;
        let patience = self
            .timeouts
            .answer
            .min(context.deadline.saturating_duration_since(Instant::now()) / 2);
        if !local && timeout(patience, self.serving.merged(number)).await.is_ok() {
            let (_, dropped) =
                self.applied().check_local_change(self.serving.merge().journal, base, &command);
            return Ok(dropped.first().map(ToString::to_string));
        }
        Ok(Some(format!(
            "Raft cannot commit changes, so for now this change applies only on the holder {}; \
             it is lost if that agent restarts before the change is committed",
            self.identity.name
        )))
    }

    /// As [`Self::steer`], for a command that has nothing to undo. It is left out of the history, but it still
    /// supersedes what a holder that is cut off has in its journal.
    pub(crate) async fn steer_unchanged(
        &self,
        context: &CallContext,
        what: String,
        command: Command,
    ) -> Result<Option<String>, CallError> {
        if !self.applied().allows(Feature::JournalMerge) {
            Ok(None)
        } else if self.serving.is_local() || self.serving.has_pending() {
            self.steer(context, what, command).await
        } else {
            self.leader.propose(command).await.map(|_| None)
        }
    }
}

/// The state that the holder serves: the replicated one with the holder's uncommitted changes.
pub(crate) fn served(mut state: Arc<State>, answers: &Answers) -> Arc<State> {
    for entry in uncommitted(answers) {
        Arc::make_mut(&mut state).apply_locally(entry.unix_ms, entry.command);
    }
    state
}
