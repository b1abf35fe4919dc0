//! Dispatches an operator's request to the leader, or to the node that it names.

use std::net::SocketAddr;

use lvsmesh_core::model::Member;
use lvsmesh_proto::v1::control_client::ControlClient;
use tokio::time::timeout_at;
use tonic::{Code, Request, Response, Status};

use super::call_error::{CallError, require_member};
use super::leader_forwarding::{CallContext, map_remote_status};
use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::node_status::reported_set_holder;
use crate::transport::authenticator::PeerChannel;
use crate::transport::channels::{Channels, one_line};

/// These codes come from the other agent: the transport never generates them.
const AGENT_CODES: [Code; 5] = [
    Code::NotFound,
    Code::FailedPrecondition,
    Code::InvalidArgument,
    Code::Unimplemented,
    Code::PermissionDenied,
];

impl FleetHandle {
    /// Runs `local` if this node is the leader. Otherwise `remote` gets a client for the leader and a request with
    /// `message`, once for each attempt.
    ///
    /// # Errors
    ///
    /// See [`super::leader_forwarding::Leader::call`].
    pub(crate) async fn call_leader<M: Clone, T, L, R>(
        &self,
        context: &CallContext,
        message: &M,
        local: impl Fn() -> L,
        remote: impl Fn(ControlClient<PeerChannel>, Request<M>) -> R,
    ) -> Result<T, CallError>
    where
        L: Future<Output = Result<T, CallError>>,
        R: Future<Output = Result<Response<T>, Status>>,
    {
        let forward = |channels: Channels, address: SocketAddr| {
            let call = remote(channels.control_client(address), context.request(message.clone()));
            async move { call.await.map(Response::into_inner) }
        };
        self.leader.call(context, local, forward).await
    }

    /// Returns the member that a request addresses, or `None` for this node. An empty name selects the holder of the
    /// first failover set that has a group, or this node if there is no holder.
    async fn resolve_target_node(&self, name: &str) -> Result<Option<Member>, CallError> {
        let state = self.applied_state();
        let member = match name {
            "" => {
                let responses = self.query_directors().await;
                let set = state.document().failover_sets().pop_first().cloned().unwrap_or_default();
                reported_set_holder(&responses, &set).and_then(|(id, _)| state.member(id))
            }
            name => Some(require_member(&state, name)?),
        };
        Ok(member.filter(|member| member.id != self.identity.id).cloned())
    }

    /// Runs `local` if the request addresses this node, and otherwise runs `remote` against the addressed node.
    pub(crate) async fn call_node<T>(
        &self,
        context: &CallContext,
        name: &str,
        local: impl AsyncFnOnce() -> Result<T, CallError>,
        remote: impl AsyncFnOnce(ControlClient<PeerChannel>, String) -> Result<Response<T>, Status>,
    ) -> Result<T, CallError> {
        if context.forwarded && name != self.identity.name {
            return Err(CallError::UnknownNode { name: name.to_owned() });
        }
        let Some(member) = self.resolve_target_node(name).await? else { return local().await };
        let call = remote(self.channels.control_client(&member), member.name.clone());
        let result = timeout_at(context.deadline, call)
            .await
            .unwrap_or_else(|_| Err(Status::deadline_exceeded("request timed out")));
        result.map(Response::into_inner).map_err(|status| {
            if AGENT_CODES.contains(&status.code()) {
                CallError::Remote(Box::new(status))
            } else if !context.repeatable
                && matches!(map_remote_status(status.clone()), CallError::Unconfirmed { .. })
            {
                CallError::Unconfirmed { quorum: true }
            } else {
                let reason = one_line(&status);
                CallError::Unreachable { name: member.name.clone(), address: member.grpc, reason }
            }
        })
    }
}
