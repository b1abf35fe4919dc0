//! The handle through which tasks and gRPC handlers read the replicated state and call other nodes.

use std::fmt::Debug;
use std::sync::Arc;

use lvsmesh_core::director_ranking::Fitness;
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::v1::SelfResponse;
use tokio::sync::RwLock;

use super::leader_forwarding::Leader;
use super::removal_detection::MembershipState;
use super::served_state::ServedState;
use super::status_report_store::StatusReports;
use super::timeouts::Timeouts;
use crate::lease::LeaseHandle;
use crate::node::identity::Identity;
use crate::raft::RaftHandle;
use crate::transport::authenticator::Authenticator;
use crate::transport::channels::Channels;

/// This node's own status. It has parts from every subsystem, so it is implemented above all of them.
pub trait LocalStatus: Debug + Send + Sync {
    /// The response to a status request from another node.
    fn status(&self) -> SelfResponse;
    /// What this director is ranked by.
    fn fitness(&self) -> Fitness;
}

/// This node as a member of its fleet. Cheap to clone.
#[derive(Clone, Debug)]
pub struct FleetHandle {
    /// Who this node is.
    pub identity: Arc<Identity>,
    /// Identifies this run of the agent; random, never 0.
    pub incarnation: u64,
    /// The replicated log and its state.
    pub raft: RaftHandle,
    /// The replicated state plus the holder's uncommitted changes.
    pub serving: ServedState,
    /// The lease thread.
    pub lease: LeaseHandle,
    /// gRPC channels to other agents.
    pub channels: Channels,
    /// Forwards requests to the leader.
    pub leader: Leader,
    /// Timeouts for calls to other nodes.
    pub timeouts: Timeouts,
    /// Whether this machine is still a member.
    pub membership: MembershipState,
    /// Locked for reading while a node joins, and for writing while the cluster version is raised: an old node must not join between the check of
    /// the members and the log entry.
    pub admission: Arc<RwLock<()>>,
    /// This node's own status.
    pub local: Arc<dyn LocalStatus>,
    /// The statuses that real servers push to this node while it leads.
    pub reports: StatusReports,
}

impl FleetHandle {
    /// The newest state that this node has applied.
    pub(crate) fn applied(&self) -> Arc<State> {
        Arc::clone(&self.raft.state.borrow().state)
    }

    /// Identifies peers by what this node has applied.
    pub(crate) fn authenticator(&self) -> Authenticator {
        self.raft.authenticator(self.identity.epoch)
    }

    /// Guards a lease read: call this, read the applied state, then call the result. `true` means that the read was linearizable: this node led with
    /// an applied entry of its own term and its lease is still valid, so no other leader can have committed anything meanwhile.
    pub fn vouch(&self) -> impl Fn() -> bool + '_ {
        let settled = {
            let status = self.raft.status.borrow();
            status.leading && status.settled
        };
        move || settled && !self.lease.remaining().is_zero()
    }
}
