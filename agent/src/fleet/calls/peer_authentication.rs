//! Checks that a caller that claims to be a node is a fleet member, and not a machine with a clone of a member's disk.

use std::time::Instant;

use lvsmesh_core::fleet::peer_identity::{Claim, Identified, KnownMembers, Mismatch};
use lvsmesh_core::model::{Member, NodeId};
use tonic::Request;

use super::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::fleet::membership::clone_detection::{Claimant, CloneDetector};
use crate::fleet::membership::removal_detection::{self, NonMember};

/// Result of checking whether a caller that claims to be a node is a fleet member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Judgement {
    /// The caller is a member, according to this node's state.
    Member,
    /// The caller is not a member.
    Outcast(NonMember),
    /// This node itself is not a member.
    Mine(NonMember),
}

impl FleetHandle {
    /// Identifies the sender of a Raft batch or a `Greet` request. If the sender's incarnation is new, queries the
    /// node's registered address to detect a clone.
    pub(crate) async fn check_peer_membership(
        &self,
        view: &KnownMembers,
        clones: &CloneDetector,
        claim: &Claim,
        incarnation: u64,
    ) -> Result<Judgement, Mismatch> {
        let (fleet, id, state) =
            (&self.identity.fleet, claim.node.unwrap_or_default(), &view.state);
        let rejection = match view.identify(claim) {
            Ok(_) => None,
            Err(Mismatch::Removed(id)) => Some(NonMember::removed(id, fleet)),
            Err(Mismatch::Superseded(epoch)) => {
                Some(NonMember::superseded(id, fleet, epoch, view.epoch))
            }
            Err(mismatch) => return Err(mismatch),
        };
        if let Some(judgement) =
            self.membership.non_member().map(Judgement::Mine).or(rejection.map(Judgement::Outcast))
        {
            return Ok(judgement);
        }
        // A command beside a stopped agent has no incarnation, and an unknown node has no registered address to query.
        let Some(member) = state.member(id).filter(|_| incarnation != 0) else {
            return Ok(Judgement::Member);
        };
        let claimant = match clones.claimant(id, incarnation, Instant::now()) {
            Some(claimant) => claimant,
            None => {
                let claimant = self.check_if_caller_is_clone(member, incarnation).await;
                clones.retain_members(|node| state.member(node).is_some());
                clones.record(id, incarnation, claimant, Instant::now());
                claimant
            }
        };
        Ok(match claimant {
            Claimant::Original | Claimant::Unknown => Judgement::Member,
            Claimant::Copy(original) => Judgement::Outcast(NonMember::copy(id, original)),
        })
    }

    async fn check_if_caller_is_clone(&self, member: &Member, incarnation: u64) -> Claimant {
        let found = if member.id == self.identity.id {
            Some(self.incarnation)
        } else if self.channels.routes().uses_spare(member.grpc) {
            // The query would only hold up the caller's Raft messages until its timeout.
            None
        } else {
            let peer = self.channels.registered_client(member);
            removal_detection::query_incarnation(peer, member, self.timeouts.answer).await
        };
        match found {
            Some(found) if found == incarnation => Claimant::Original,
            Some(_) => {
                tracing::warn!(node = member.name, original = %member.grpc, "rejected a machine that uses the identity of a running node; it is probably a clone");
                Claimant::Copy(member.grpc)
            }
            None => Claimant::Unknown,
        }
    }
}

/// Rejects a request whose sender ID differs from the node that the authorization layer has identified.
pub(crate) fn check_sender<T>(request: &Request<T>, id: u64) -> Result<(), CallError> {
    match request.extensions().get::<Identified>().and_then(|sender| sender.node) {
        Some(sender) if sender.0 != id => Err(Mismatch::Certificate(NodeId(id)).into()),
        Some(_) | None => Ok(()),
    }
}
