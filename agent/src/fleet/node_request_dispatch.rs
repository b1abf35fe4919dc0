//! Runs a request on the node that it names.

use std::sync::Arc;

use lvsmesh_core::model::Member;
use lvsmesh_proto::v1::control_client::ControlClient;
use tokio::time::timeout_at;
use tonic::{Code, Response, Status};

use super::call_error::CallError;
use super::handle::FleetHandle;
use super::leader_forwarding::CallContext;
use crate::transport::authenticator::PeerChannel;
use crate::transport::channels::one_line;

impl FleetHandle {
    /// The node that a call means; `None` is this one. Without a name that is the holder, and without a holder this node.
    async fn whose(&self, name: &str) -> Result<Option<Member>, CallError> {
        let state = Arc::clone(&self.raft.state.borrow().state);
        let member = match name {
            "" => self.holder().await.and_then(|id| state.member(id)),
            name => Some(
                state
                    .member_by_name(name)
                    .ok_or_else(|| CallError::UnknownNode { name: name.to_owned() })?,
            ),
        };
        Ok(member.filter(|member| member.id != self.identity.id).cloned())
    }

    /// Answers with `here` if this node is meant, else with what `there` says at the node that is.
    pub(crate) async fn at_node<T>(
        &self,
        context: &CallContext,
        name: &str,
        here: impl AsyncFnOnce() -> Result<T, CallError>,
        there: impl AsyncFnOnce(ControlClient<PeerChannel>, String) -> Result<Response<T>, Status>,
    ) -> Result<T, CallError> {
        if context.forwarded && name != self.identity.name {
            return Err(CallError::UnknownNode { name: name.to_owned() });
        }
        let Some(member) = self.whose(name).await? else { return here().await };
        let asked = there(self.channels.control_client(&member), member.name.clone());
        let answer = timeout_at(context.deadline, asked)
            .await
            .unwrap_or_else(|_| Err(Status::deadline_exceeded("request timed out")));
        answer.map(Response::into_inner).map_err(|status| match status.code() {
            // The other agent's own refusal: the transport makes up none with these codes.
            Code::NotFound
            | Code::FailedPrecondition
            | Code::InvalidArgument
            | Code::Unimplemented
            | Code::PermissionDenied => CallError::Remote(Box::new(status)),
            Code::Ok
            | Code::Cancelled
            | Code::Unknown
            | Code::DeadlineExceeded
            | Code::AlreadyExists
            | Code::ResourceExhausted
            | Code::Aborted
            | Code::OutOfRange
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss
            | Code::Unauthenticated => CallError::Unreachable {
                name: member.name.clone(),
                address: member.grpc,
                reason: one_line(&status),
            },
        })
    }
}
