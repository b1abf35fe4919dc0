//! A clean stop of one of two voters: it gives up its vote first, so that the other keeps a majority.

use lvsmesh_core::model::NodeId;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use lvsmesh_proto::internal::v1::ResignRequest;
use tokio::time::{Instant, timeout_at};

use super::call_error::CallError;
use super::handle::FleetHandle;
use super::leader_forwarding::CallContext;
use super::voter_shutdown_notices::{Resignation, Resignations};

impl FleetHandle {
    /// Before a clean stop: gives up this node's vote if the other of two voters would lose its majority and the VIPs with it. Under `vrrp-fallback`
    /// it keeps the vote, which it needs to take the VIPs if it comes back alone.
    ///
    /// Returns whether to hand over and try again: the vote is still here, and the other director could take over.
    pub(crate) async fn resign(&self, deadline: Instant) -> bool {
        let (state, status) = (self.applied(), self.raft.status.borrow().clone());
        let other =
            status.voters.iter().find(|id| **id != status.id).and_then(|id| state.member(*id));
        let Some(other) = other.filter(|other| other.is_director()) else { return false };
        let takes_alone = Policy::resolve(state.document().fleet.no_quorum, 2) == Policy::Vrrp;
        if status.voters.len() != 2
            || !status.is_voter()
            || takes_alone
            || state.document().vips.is_empty()
        {
            return false;
        }
        if !status.leading && self.request_demotion(deadline).await {
            return false;
        }
        self.raft.fault().is_none()
            && self.membership.non_member().is_none()
            && self.ask(other).await.is_ok_and(|answer| answer.eligible)
    }

    async fn request_demotion(&self, deadline: Instant) -> bool {
        let context = CallContext { deadline, ..CallContext::own(&self.identity.name) };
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

    /// On the leader: returns once that node has no vote.
    pub(crate) async fn accept_resignation(
        &self,
        resignations: &Resignations,
        request: ResignRequest,
        deadline: Instant,
    ) -> Result<(), CallError> {
        if !self.raft.status.borrow().leading {
            return Err(CallError::NotLeader);
        }
        let (id, incarnation) = (NodeId(request.id), request.incarnation);
        resignations.send_modify(|all| {
            all.insert(id, Resignation { incarnation, done: false });
        });
        let mut all = resignations.subscribe();
        let done = timeout_at(deadline, all.wait_for(|all| all.get(&id).is_some_and(|it| it.done)));
        match done.await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(CallError::Unconfirmed { quorum: true }),
        }
    }
}
