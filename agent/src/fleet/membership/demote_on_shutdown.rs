//! Clean shutdown of one of two voters: the node first gives up its vote, so that the other voter keeps a quorum.

use lvsmesh_core::model::NodeId;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use lvsmesh_proto::internal::v1::ResignRequest;
use tokio::time::{Instant, timeout_at};

use super::voter_shutdown_notices::{Resignation, Resignations};
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;

impl FleetHandle {
    /// Gives up this node's vote before a clean shutdown if the other of two voters would otherwise lose its quorum and
    /// the VIPs. Under `vrrp-fallback` the node keeps its vote, which it needs to take the VIPs if it restarts alone.
    ///
    /// Returns whether the caller should hand over and retry: this node still has its vote, and the other director
    /// could take over.
    pub(crate) async fn give_up_vote(&self, deadline: Instant) -> bool {
        let (state, status) = (self.applied_state(), self.raft.status.borrow().clone());
        let other =
            status.voters.iter().find(|id| **id != status.id).and_then(|id| state.member(*id));
        let Some(other) = other.filter(|other| other.is_director()) else { return false };
        let uses_vrrp_fallback = Policy::resolve(state.no_quorum(), 2) == Policy::Vrrp;
        if status.voters.len() != 2
            || !status.is_voter()
            || uses_vrrp_fallback
            || state.document().vips.is_empty()
        {
            return false;
        }
        if !status.leading && self.request_demotion(deadline).await {
            return false;
        }
        self.raft.fault().is_none()
            && self.membership.non_member().is_none()
            && self.query_status(other).await.is_ok_and(|response| response.is_eligible())
    }

    async fn request_demotion(&self, deadline: Instant) -> bool {
        let context = CallContext { deadline, ..CallContext::for_node(&self.identity.name) };
        let request = ResignRequest { id: self.identity.id.0, incarnation: self.incarnation };
        let call = self.leader.call(
            &context,
            || async { Err(CallError::Stopping) },
            async |channels, address| {
                channels.peer_client(address).resign(context.request(request)).await
            },
        );
        let result = call.await;
        match &result {
            Ok(_) => tracing::info!(
                "this node gave up its Raft vote until it restarts, so that the other voter keeps quorum"
            ),
            Err(error) => {
                tracing::warn!(%error, "cannot give up this node's vote; the other voter may have no quorum");
            }
        }
        result.is_ok()
    }

    /// On the leader: registers a voter's shutdown notice, and waits until that node has been demoted.
    pub(crate) async fn handle_shutdown_notice(
        &self,
        resignations: &Resignations,
        request: ResignRequest,
        deadline: Instant,
    ) -> Result<(), CallError> {
        if !self.raft.status.borrow().leading {
            return Err(CallError::NotLeader);
        }
        let (id, incarnation) = (NodeId(request.id), request.incarnation);
        resignations.send_modify(|notices| {
            notices.insert(id, Resignation { incarnation, done: false });
        });
        let mut notices = resignations.subscribe();
        let done = notices.wait_for(|notices| notices.get(&id).is_some_and(|it| it.done));
        match timeout_at(deadline, done).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(CallError::Unconfirmed { quorum: true }),
        }
    }
}
