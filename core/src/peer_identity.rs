//! Decides who a peer is, before anything in its request or response is used.
//!
//! The order is fleet ID, membership, recorded key, role, epoch. A mismatch never changes this node's own membership.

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
    /// The node's name.
    pub name: String,
    /// The hash of its public key.
    pub key: [u8; 32],
    /// Only the built-in CA of 0.3.0 and later includes it.
    pub node: Option<NodeId>,
}

/// What a peer presents. Agents before 0.3.0 send their ID and epoch only in Raft batches and greetings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    /// `None` if it has not applied one.
    pub fleet_id: Option<FleetId>,
    /// Its node ID.
    pub node: Option<NodeId>,
    /// How often its fleet was recovered from a survivor.
    pub epoch: Option<u64>,
    /// `None` without TLS.
    pub certificate: Option<NodeCertificate>,
}

/// What this node knows of its fleet.
#[derive(Clone, Debug, Default)]
pub struct FleetView {
    /// This node.
    pub own: NodeId,
    /// Its epoch.
    pub epoch: u64,
    /// The applied state.
    pub state: Arc<State>,
    /// Raft's voters.
    pub voters: BTreeSet<NodeId>,
    /// Removed nodes that Raft's configuration still has.
    pub departing: BTreeSet<NodeId>,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// This node has just heard a known leader, or leads other voters. It needs no unknown node to catch up.
    pub up_to_date: bool,
}

/// What a peer is to this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerRole {
    /// A member that can hold the VIPs.
    Director,
    /// A real server that votes.
    Witness,
    /// Any other member.
    RealServer,
    /// Removed, but its vote may be needed to commit that.
    Departing,
    /// Admitted in an entry that this node has not applied. It may be the leader.
    Unapplied,
    /// An agent before 0.3.0 in a fleet without TLS.
    Anonymous,
}

/// A peer that passed the checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identified {
    /// Known for every member.
    pub node: Option<NodeId>,
    /// Decides what it may call.
    pub role: PeerRole,
}

/// Why a peer is rejected. Both sides show these messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    /// The fleet IDs differ.
    #[error("it belongs to another fleet of the same name: {SECOND_INIT}")]
    OtherFleet,
    /// It was removed, or replaced under a new ID.
    #[error("node {0} was removed from the fleet")]
    Removed(NodeId),
    /// No applied entry has admitted it.
    #[error("the node is not known as a fleet member")]
    Unassigned,
    /// The name, key or ID in the certificate belongs to another node.
    #[error(
        "the certificate is not that of node {0}: another node may have taken over its address or name"
    )]
    Certificate(NodeId),
    /// The fleet was recovered without it.
    #[error("the node is from epoch {0}, and the fleet was recovered from a surviving node since")]
    Superseded(u64),
    /// It claims an epoch that this node does not know.
    #[error("the node claims the unknown epoch {0}")]
    LaterEpoch(u64),
    /// The call reached another node than intended.
    #[error("node {found} now has the address of node {expected}")]
    OtherNode {
        /// The node that was called.
        expected: NodeId,
        /// The node that answered.
        found: NodeId,
    },
}

/// The likely cause of two fleets with one name, and the repair.
pub const SECOND_INIT: &str =
    "if `lvs-agent init` ran there again, stop its agent, run `lvs-agent leave`, and join it";

impl Identified {
    /// Whether it may make calls other than Raft's.
    #[must_use]
    pub const fn is_member(self) -> bool {
        !matches!(self.role, PeerRole::Departing | PeerRole::Unapplied)
    }

    /// Whether it may make the calls of a director.
    #[must_use]
    pub const fn is_director(self) -> bool {
        matches!(self.role, PeerRole::Director | PeerRole::Anonymous)
    }
}

impl FleetView {
    /// Identifies a peer.
    ///
    /// # Errors
    ///
    /// The first check that fails.
    pub fn identify(&self, claim: &Claim) -> Result<Identified, Mismatch> {
        if !FleetId::compatible(self.state.fleet_id(), claim.fleet_id) {
            return Err(Mismatch::OtherFleet);
        }
        match (self.identify_node(claim.node, claim.certificate.as_ref()), claim.epoch) {
            // Recovery removes all other members, and they need its instructions.
            (_, Some(epoch)) if epoch < self.epoch => Err(Mismatch::Superseded(epoch)),
            (Ok(_), Some(epoch)) if epoch > self.epoch => Err(Mismatch::LaterEpoch(epoch)),
            (result, _) => result,
        }
    }

    /// Checks membership, key and role only: for a TLS handshake, and for a client that uses a node's certificate.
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
        let all = || state.members().chain(state.departed());
        let certified = certificate.and_then(|it| it.node);
        let named = || certificate.and_then(|it| all().find(|member| member.name == it.name));
        let Some(id) = claimed.or(certified).or_else(|| named().map(|member| member.id)) else {
            return match certificate {
                None => Ok(Identified { node: None, role: PeerRole::Anonymous }),
                Some(_) if self.up_to_date => Err(Mismatch::Unassigned),
                Some(_) => Ok(Identified { node: None, role: PeerRole::Unapplied }),
            };
        };
        let member = state.member(id);
        let role = match member.map(Member::is_director) {
            Some(true) => PeerRole::Director,
            Some(false) if self.voters.contains(&id) => PeerRole::Witness,
            Some(false) => PeerRole::RealServer,
            None if self.departing.contains(&id) => PeerRole::Departing,
            None if id < state.next_id() => return Err(Mismatch::Removed(id)),
            None if certified.is_none() && self.up_to_date => return Err(Mismatch::Unassigned),
            None => PeerRole::Unapplied,
        };
        let matches = certificate.is_none_or(|certificate| {
            let known = member.or_else(|| state.departed().find(|member| member.id == id));
            let key_matches = match state.join_tokens().key(id) {
                Some(key) => *key == certificate.key,
                None => state.join_tokens().keys().all(|(_, key)| *key != certificate.key),
            };
            key_matches
                && known.is_none_or(|member| member.name == certificate.name)
                && certified.is_none_or(|certified| certified == id)
        });
        if matches {
            Ok(Identified { node: Some(id), role })
        } else {
            Err(Mismatch::Certificate(id))
        }
    }

    /// Whether to accept log entries from that peer. A lagging node may have missed a real server's promotion.
    #[must_use]
    pub fn may_lead(&self, peer: Identified) -> bool {
        peer.role != PeerRole::RealServer || !self.up_to_date
    }
}
