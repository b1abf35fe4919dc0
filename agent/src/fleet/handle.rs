//! The handle through which tasks and gRPC handlers read the replicated state and call other nodes.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use lvsmesh_core::events::Event;
use lvsmesh_core::failover::SetReport;
use lvsmesh_core::failover::director_ranking::{Fitness, Programs};
use lvsmesh_core::model::SetName;
use lvsmesh_core::state::State;
use tokio::sync::RwLock;

use super::calls::leader_forwarding::Leader;
use super::calls::timeouts::Timeouts;
use super::changes::served_state::ServedState;
use super::local::failback_handle::FailbackHandle;
use super::membership::removal_detection::MembershipState;
use super::reports::status_report_store::StatusReports;
use super::sets::failover_traces::FailoverTraces;
use super::sets::set_handovers::SetHandovers;
use crate::connection_copy::ConnectionCopy;
use crate::fleet::reports::member_report::MemberReport;
use crate::lease::LeaseHandle;
use crate::node::identity::Identity;
use crate::raft::RaftHandle;
use crate::transport::authenticator::Authenticator;
use crate::transport::channels::Channels;

/// Provides this node's own status. Implemented in a higher layer, because every subsystem contributes to the status.
pub(crate) trait LocalStatus: Debug + Send + Sync {
    /// Returns the response to another node's status request.
    fn status(&self) -> MemberReport;
    /// Returns this director's faults and score, by which it is ranked as a candidate to hold the VIPs.
    fn fitness(&self) -> Fitness;
    /// Returns this director's state in each named failover set that it may hold or still holds.
    fn set_reports(&self) -> BTreeMap<SetName, SetReport> {
        BTreeMap::new()
    }
    /// Returns the result of the unweighted tracked items for any failover set, also one that does not exist yet.
    fn tracked_result(&self, _set: &SetName) -> Programs {
        Programs::Unknown
    }
    /// Returns the values for `--track-process` with which a new director tracks the same processes as this one.
    fn tracked_processes(&self) -> Vec<String> {
        Vec::new()
    }
}

/// Shared access to this node's Raft, lease and peer connections. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct FleetHandle {
    pub identity: Arc<Identity>,
    /// Identifies this run of the agent; random, never 0.
    pub incarnation: u64,
    pub raft: RaftHandle,
    /// The replicated state plus the holder's uncommitted changes.
    pub serving: ServedState,
    pub lease: LeaseHandle,
    /// gRPC channels to other agents.
    pub channels: Channels,
    pub leader: Leader,
    pub timeouts: Timeouts,
    /// Whether this machine is still a member.
    pub membership: MembershipState,
    /// Locked for reading while a node joins, and for writing while the cluster version is raised. This prevents an old
    /// node from joining between the check of the members and the log entry that raises the version.
    pub admission: Arc<RwLock<()>>,
    pub local: Arc<dyn LocalStatus>,
    /// The statuses that real servers push to this node while it leads.
    pub reports: StatusReports,
    pub(crate) connections: ConnectionCopy,
    pub(crate) failback: FailbackHandle,
    pub(crate) set_handovers: SetHandovers,
    pub(crate) failover_traces: FailoverTraces,
}

impl FleetHandle {
    /// Returns the newest replicated state that this node has applied.
    pub(crate) fn applied_state(&self) -> Arc<State> {
        Arc::clone(&self.raft.state.borrow().state)
    }

    /// Returns this node's events that are not in the log yet, oldest first, with the number 0. Call it after reading
    /// the committed events, so that an event that is committed meanwhile does not appear twice.
    pub(crate) fn uncommitted_events(&self) -> Vec<Event> {
        self.serving.uncommitted_events()
    }

    /// Returns an authenticator that identifies peers from this node's applied state.
    pub(crate) fn authenticator(&self) -> Authenticator {
        self.raft.authenticator(self.identity.epoch)
    }

    /// Starts a lease read: call this method, read the applied state, then call the returned closure. The closure
    /// returns `true` if the read was linearizable: this node was the leader with an applied entry of its own term and
    /// its lease is still valid, so no other leader can have committed anything meanwhile.
    pub(crate) fn begin_lease_read(&self) -> impl Fn() -> bool + '_ {
        let is_established_leader = {
            let status = self.raft.status.borrow();
            status.leading && status.settled
        };
        move || is_established_leader && !self.lease.remaining().is_zero()
    }
}
