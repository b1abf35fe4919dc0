//! Nodes of the fleet.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

/// A node's Raft ID. Assigned by the leader, at least 1, and never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u64);

impl std::fmt::Display for NodeId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// A node's name: 1 to 63 characters of `[a-z0-9-]`, unique in the fleet.
pub type NodeName = String;

/// A node's role. A node may have both roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// May hold VIPs and forwards with IPVS.
    Director,
    /// Serves VIPs behind a director.
    RealServer,
}

/// One node of the fleet, as replicated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: NodeId,
    /// The name from the node's `agent.toml` and its certificate.
    pub name: NodeName,
    /// At least one role.
    pub roles: BTreeSet<Role>,
    /// The addresses that identify this node in pools. The first is the advertised address.
    pub addresses: Vec<IpAddr>,
    /// Address of the node's gRPC server.
    pub grpc: SocketAddr,
    /// Address of the node's lease socket.
    pub lease: SocketAddr,
    /// Whether the node is a real server that is expected to disappear, because it joined with an ephemeral token.
    pub is_ephemeral: bool,
}

impl Member {
    #[must_use]
    pub fn is_director(&self) -> bool {
        self.roles.contains(&Role::Director)
    }

    #[must_use]
    pub fn is_real_server(&self) -> bool {
        self.roles.contains(&Role::RealServer)
    }
}
