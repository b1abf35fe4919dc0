//! Applies drains and overrides through the Raft log if possible, and otherwise only on the holder.

use std::net::SocketAddr;
use std::sync::Arc;

use lvsmesh_core::command::Command;
use lvsmesh_core::state::State;
use lvsmesh_core::version::Feature;
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::audit::audit_entry;
use super::call_error::CallError;
use super::handle::FleetHandle;
use super::leader_forwarding::{CallContext, map_remote_status};
use super::node_status::{NodeResponses, uncommitted_entries};
use crate::transport::channels::Channels;

impl FleetHandle {
    /// Like [`super::leader_forwarding::Leader::call`], but runs the call on the holder while the log cannot commit.
    pub(crate) async fn call_leader_or_holder<T, L, R>(
        &self,
        context: &CallContext,
        local: impl Fn() -> L,
        remote: impl Fn(Channels, SocketAddr) -> R,
    ) -> Result<T, CallError>
    where
        L: Future<Output = Result<T, CallError>>,
        R: Future<Output = Result<T, Status>>,
    {
        let try_holder = || async {
            if self.membership.non_member().is_some() {
                return None;
            }
            if self.serving.is_local_only() {
                return Some(local().await);
            }
            let has_leader =
                self.raft.status.borrow().has_working_leader() && self.raft.fault().is_none();
            if context.forwarded || has_leader {
                return None;
            }
            let holder = self.find_holder().await.filter(|holder| *holder != self.identity.id)?;
            let address = self.applied_state().member(holder)?.grpc;
            let result = remote(self.channels.clone(), address).await.map_err(map_remote_status);
            (!matches!(result, Err(CallError::NotLeader))).then_some(result)
        };
        if let Some(result) = try_holder().await {
            return result;
        }
        match self.leader.call(context, &local, &remote).await {
            // The quorum may have been lost a moment before the call.
            Err(error @ (CallError::NoQuorum { .. } | CallError::NoLog { .. })) => {
                try_holder().await.unwrap_or(Err(error))
            }
            result => result,
        }
    }

    /// Applies an operator's drain or override. Returns a warning unless it was committed.
    pub(crate) async fn submit_drain_or_override(
        &self,
        context: &CallContext,
        description: String,
        command: Command,
    ) -> Result<Option<String>, CallError> {
        let is_local_only = self.serving.is_local_only();
        if !is_local_only && !self.serving.has_uncommitted_changes() {
            return self.propose_audited(context, description, command).await.map(|_| None);
        }
        let command = Command::Asked {
            act: audit_entry(context, description),
            command: Some(Box::new(command)),
        };
        let base_index = self.applied_state().applied();
        let number = self.serving.apply_locally(command.clone()).map_err(|error| {
            CallError::Internal { doing: "apply the change locally", reason: error.to_string() }
        })?;
        let commit_timeout = self
            .timeouts
            .answer
            .min(context.deadline.saturating_duration_since(Instant::now()) / 2);
        if !is_local_only
            && timeout(commit_timeout, self.serving.wait_for_merge(number)).await.is_ok()
        {
            let (_, dropped) = self.applied_state().check_local_change(
                self.serving.pending_merge().journal,
                base_index,
                &command,
            );
            return Ok(dropped.first().map(ToString::to_string));
        }
        Ok(Some(format!(
            "Raft cannot commit changes, so for now this change applies only on the holder {}; \
             it is lost if that agent restarts before the change is committed",
            self.identity.name
        )))
    }

    /// Submits an undrain or override removal that has nothing to undo here. It is omitted from the history, but still
    /// cancels a matching uncommitted change on a partitioned holder.
    pub(crate) async fn submit_noop_undo(
        &self,
        context: &CallContext,
        description: String,
        command: Command,
    ) -> Result<Option<String>, CallError> {
        if !self.applied_state().allows(Feature::JournalMerge) {
            Ok(None)
        } else if self.serving.is_local_only() || self.serving.has_uncommitted_changes() {
            self.submit_drain_or_override(context, description, command).await
        } else {
            self.leader.propose(command).await.map(|_| None)
        }
    }
}

/// Returns the state that the holder serves: the replicated state plus the holder's uncommitted changes.
pub(crate) fn with_uncommitted_changes(
    mut state: Arc<State>,
    responses: &NodeResponses,
) -> Arc<State> {
    for entry in uncommitted_entries(responses) {
        Arc::make_mut(&mut state).apply_locally(entry.unix_ms, entry.command);
    }
    state
}
