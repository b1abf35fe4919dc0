//! Identifies a peer before anything in its request or response is used.
//!
//! The checks run in this order: fleet ID, membership, recorded key, role, epoch. A mismatch never changes this node's
//! own membership.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::fleet_id::FleetId;
use crate::model::{Member, NodeId};
use crate::state::State;

/// A node certificate that the TLS handshake has verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCertificate {
    pub name: String,
    /// Fingerprint of the node's public key.
    pub key: [u8; 32],
    /// The node ID in the certificate. An external CA does not include it.
    pub node: Option<NodeId>,
}

/// The identity that a peer claims.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    /// `None` if the peer has not applied a fleet ID.
    pub fleet_id: Option<FleetId>,
    pub node: Option<NodeId>,
    /// Number of times the peer's fleet was recovered from a surviving node.
    pub epoch: Option<u64>,
    /// `None` without TLS.
    pub certificate: Option<NodeCertificate>,
}

/// What this node knows about the members of its fleet.
#[derive(Clone, Debug, Default)]
pub struct KnownMembers {
    /// This node's ID.
    pub own: NodeId,
    /// Number of times that the fleet was recovered from a surviving node, according to this node.
    pub epoch: u64,
    /// The applied state.
    pub state: Arc<State>,
    pub voters: BTreeSet<NodeId>,
    /// Removed nodes that are still in the Raft configuration.
    pub departing: BTreeSet<NodeId>,
    pub leader: Option<NodeId>,
    /// Whether this node recently received a message from a known leader, or leads other voters. If not, it may have
    /// missed a node's admission, and may need that unknown node to catch up.
    pub up_to_date: bool,
}

/// A peer's role from this node's point of view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerRole {
    /// A member that can hold the VIPs.
    Director,
    /// A real server that votes.
    Witness,
    /// A real server that does not vote.
    RealServer,
    /// A removed node whose vote may still be needed to commit the removal.
    Departing,
    /// A node admitted by a log entry that this node has not applied yet. It may be the leader.
    Unapplied,
}

/// A peer that passed the checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identified {
    /// The peer's node ID. Always set for a member.
    pub node: Option<NodeId>,
    /// Determines which RPCs the peer may call.
    pub role: PeerRole,
}

/// Why a peer is rejected. Both sides show these messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    /// The fleet IDs differ.
    #[error("it belongs to another fleet of the same name: {SECOND_INIT}")]
    OtherFleet,
    /// The peer was removed, or replaced under a new ID.
    #[error("node {0} was removed from the fleet")]
    Removed(NodeId),
    /// No applied log entry has admitted the peer.
    #[error("the node is not known as a fleet member")]
    Unassigned,
    /// The name, key or ID in the certificate belongs to another node.
    #[error(
        "the certificate is not that of node {0}: another node may have taken over its address or name"
    )]
    Certificate(NodeId),
    /// The fleet was recovered without the peer.
    #[error("the node is from epoch {0}, and the fleet was recovered from a surviving node since")]
    Superseded(u64),
    /// The peer claims a later epoch than this node's.
    #[error("the node claims the unknown epoch {0}")]
    LaterEpoch(u64),
    /// The call reached a different node than intended.
    #[error("node {found} now has the address of node {expected}")]
    OtherNode { expected: NodeId, found: NodeId },
}

/// Error hint with the likely cause of two fleets having the same name, and the fix.
pub const SECOND_INIT: &str =
    "if `lvs-agent init` ran there again, stop its agent, run `lvs-agent leave`, and join it";

impl Identified {
    /// Whether the peer may call RPCs other than Raft's.
    #[must_use]
    pub const fn is_member(self) -> bool {
        !matches!(self.role, PeerRole::Departing | PeerRole::Unapplied)
    }

    /// Whether the peer may call director-only RPCs.
    #[must_use]
    pub const fn is_director(self) -> bool {
        matches!(self.role, PeerRole::Director)
    }
}

impl KnownMembers {
    /// Identifies a peer.
    ///
    /// # Errors
    ///
    /// The first check that fails.
    pub fn identify(&self, claim: &Claim) -> Result<Identified, Mismatch> {
        if !FleetId::are_compatible(self.state.fleet_id(), claim.fleet_id) {
            return Err(Mismatch::OtherFleet);
        }
        match (self.identify_node(claim.node, claim.certificate.as_ref()), claim.epoch) {
            // Recovery removes all other members. Report the epoch first, because that error explains what to do.
            (_, Some(epoch)) if epoch < self.epoch => Err(Mismatch::Superseded(epoch)),
            (Ok(_), Some(epoch)) if epoch > self.epoch => Err(Mismatch::LaterEpoch(epoch)),
            (result, _) => result,
        }
    }

    /// Checks only membership, key and role. Used for TLS handshakes and for clients that use a node's certificate.
    ///
    /// # Errors
    ///
    /// The first check that fails.
    pub fn identify_node(
        &self,
        claimed: Option<NodeId>,
        certificate: Option<&NodeCertificate>,
    ) -> Result<Identified, Mismatch> {
        let state = &self.state;
        let all_nodes = || state.members().chain(state.former_members());
        let certified_id = certificate.and_then(|it| it.node);
        let find_by_name =
            || certificate.and_then(|it| all_nodes().find(|member| member.name == it.name));
        let Some(id) = claimed.or(certified_id).or_else(|| find_by_name().map(|member| member.id))
        else {
            return match certificate {
                Some(_) if !self.up_to_date => {
                    Ok(Identified { node: None, role: PeerRole::Unapplied })
                }
                Some(_) | None => Err(Mismatch::Unassigned),
            };
        };
        let member = state.member(id);
        let role = match member.map(Member::is_director) {
            Some(true) => PeerRole::Director,
            Some(false) if self.voters.contains(&id) => PeerRole::Witness,
            Some(false) => PeerRole::RealServer,
            None if self.departing.contains(&id) => PeerRole::Departing,
            None if id < state.next_id() => return Err(Mismatch::Removed(id)),
            None if certified_id.is_none() && self.up_to_date => return Err(Mismatch::Unassigned),
            None => PeerRole::Unapplied,
        };
        let certificate_matches = certificate.is_none_or(|certificate| {
            let record = member.or_else(|| state.former_members().find(|member| member.id == id));
            let key_matches = match state.join_tokens().key(id) {
                Some(key) => *key == certificate.key,
                None => state.join_tokens().keys().all(|(_, key)| *key != certificate.key),
            };
            key_matches
                && record.is_none_or(|member| member.name == certificate.name)
                && certified_id.is_none_or(|certified_id| certified_id == id)
        });
        if certificate_matches {
            Ok(Identified { node: Some(id), role })
        } else {
            Err(Mismatch::Certificate(id))
        }
    }

    /// Whether to accept log entries from `peer`. A lagging node may have missed a real server's promotion.
    #[must_use]
    pub fn may_lead(&self, peer: Identified) -> bool {
        peer.role != PeerRole::RealServer || !self.up_to_date
    }
}
