//! Checks callers that claim to be a node: members, and not machines with a copy of a member's disk.

use std::time::Instant;

use lvsmesh_core::model::{Member, NodeId};

use super::call_error::CallError;
use super::clone_detection::{Claimant, CloneDetector};
use super::handle::FleetHandle;
use super::removal_detection::{self, NonMember};
use crate::tls::peer_identity::Caller;

/// Whether a caller that claims to be a node is a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Judgement {
    /// As far as this node knows.
    Member,
    /// It is not.
    Outcast(NonMember),
    /// This node itself is not a member: the caller is of a later epoch, or this was known before.
    Mine(NonMember),
}

impl FleetHandle {
    /// Judges a caller. If its incarnation is new, asks at the address that the fleet knows for that node.
    pub(crate) async fn judge(
        &self,
        clones: &CloneDetector,
        id: NodeId,
        incarnation: u64,
        epoch: u64,
    ) -> Judgement {
        let identity = &self.identity;
        if epoch > identity.epoch {
            let non_member =
                NonMember::superseded(identity.id, &identity.fleet, identity.epoch, epoch);
            self.membership.cast_out(&non_member);
        }
        if let Some(non_member) = self.membership.non_member() {
            return Judgement::Mine(non_member);
        }
        if epoch < identity.epoch {
            let non_member = NonMember::superseded(id, &identity.fleet, epoch, identity.epoch);
            return Judgement::Outcast(non_member);
        }
        let state = self.raft.state.borrow().state.clone();
        if removal_detection::is_gone(&state, &self.raft.status.borrow(), id) {
            return Judgement::Outcast(NonMember::removed(id, &identity.fleet));
        }
        // An older version sends no incarnation, and a node that is not known yet has no address to ask at.
        let Some(member) = state.member(id).filter(|_| incarnation != 0) else {
            return Judgement::Member;
        };
        let claimant = match clones.claimant(id, incarnation, Instant::now()) {
            Some(claimant) => claimant,
            None => {
                let claimant = self.look_up(member, incarnation).await;
                clones.note(id, incarnation, claimant, Instant::now());
                claimant
            }
        };
        match claimant {
            Claimant::Original | Claimant::Unknown => Judgement::Member,
            Claimant::Copy(original) => Judgement::Outcast(NonMember::copy(id, original)),
        }
    }

    async fn look_up(&self, member: &Member, incarnation: u64) -> Claimant {
        let found = if member.id == self.identity.id {
            Some(self.incarnation)
        } else {
            removal_detection::whoever_answers(&self.channels, member, self.timeouts.answer).await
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

    /// Refuses a caller whose certificate names another node than the one that it claims to be.
    pub(crate) fn check_sender(&self, caller: Option<&Caller>, id: u64) -> Result<(), CallError> {
        let Some(Caller::Certified(peer)) = caller else { return Ok(()) };
        // This node may learn of a new member only from the entries that the caller is about to send.
        match self.raft.state.borrow().state.member(NodeId(id)) {
            Some(member) if member.name != peer.name => Err(CallError::Field {
                field: "from",
                reason: format!("node {id} is `{}`, not {peer}", member.name),
            }),
            Some(_) | None => Ok(()),
        }
    }
}
