//! Drains and overrides: through the log if possible, and otherwise on the holder alone.

use std::net::SocketAddr;
use std::sync::Arc;

use lvsmesh_core::command::Command;
use lvsmesh_core::state::State;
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
            let led = self.raft.status.borrow().is_led() && self.raft.fault().is_none();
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

    /// Makes an operator's drain or override take effect. Returns a warning if it has done so on this node alone.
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
        self.serving.push(command).map_err(|error| CallError::Internal {
            doing: "apply the change locally",
            reason: error.to_string(),
        })?;
        let name = &self.identity.name;
        Ok(local.then(|| format!("Raft cannot commit changes, so for now this change applies only on the holder {name}; it is lost if that agent restarts before the change is committed")))
    }
}

/// The state that the holder serves: the replicated one with the holder's uncommitted changes.
pub(crate) fn served(mut state: Arc<State>, answers: &Answers) -> Arc<State> {
    for entry in uncommitted(answers) {
        Arc::make_mut(&mut state).apply_locally(entry.unix_ms, entry.command);
    }
    state
}
