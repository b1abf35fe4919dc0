//! Released names of methods that have been renamed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::plan::ServiceKey;
use lvsmesh_proto::internal::v1::SelfResponse;
use lvsmesh_proto::v1::FailbackStatus;
use tokio::sync::watch;

use crate::api::Api;
use crate::crash_guard::{Credentials, Goodbye, Guard, SharedMemory, Vip};
use crate::fleet::clone_detection::{Claimant, CloneDetector};
use crate::fleet::failback_handle::FailbackHandle;
use crate::fleet::handle::FleetHandle;
use crate::fleet::leader_forwarding::CallContext;
use crate::fleet::node_status::{NodeError, NodeResponses};
use crate::fleet::removal_detection::{MembershipState, NonMember};
use crate::health::track::results::Tracked;
use crate::lease::{LeaseCommand, LeaseInputs};
use crate::node::identity::{Identity, IdentityError};
use crate::node::owned_kernel_objects::OwnerRecord;
use crate::raft::node::Node;
use crate::raft::storage::{LogMetadata, LogStore};
use crate::raft::{Directive, RaftHandle, RaftStatus};
use crate::scripts::Runner;

#[doc(hidden)]
impl Api {
    pub fn and_locally(self, run_dir: &Path) -> Self {
        self.with_local_socket(run_dir)
    }
}

#[doc(hidden)]
impl Guard {
    pub fn empower(&self, credentials: Credentials) {
        self.set_credentials(credentials)
    }

    pub fn peers(&self, peers: BTreeSet<SocketAddr>) {
        self.set_peers(peers)
    }

    pub fn watch(&self) {
        self.start_hang_detection()
    }

    pub fn routing(&self) {
        self.register_routing()
    }

    pub fn announced(&self, group: &str, adverts: Vec<Goodbye>) {
        self.register_adverts(group, adverts)
    }

    pub fn quiet(&self, group: &str) {
        self.unregister_adverts(group)
    }

    pub fn hold(&self, vips: impl IntoIterator<Item = Vip>) {
        self.register_vips(vips)
    }

    pub fn drop(&self, vips: impl IntoIterator<Item = Vip>) {
        self.unregister_vips(vips)
    }

    pub fn gate(&self, ifindex: u32) {
        self.register_filter(ifindex)
    }

    pub fn ungate(&self, ifindex: u32) {
        self.unregister_filter(ifindex)
    }

    pub fn serve(&self, services: &BTreeSet<ServiceKey>) {
        self.set_services(services)
    }

    pub fn tend(&self) -> io::Result<()> {
        self.restart_if_dead()
    }

    pub fn done(&self) {
        self.shut_down()
    }
}

#[doc(hidden)]
impl SharedMemory {
    pub fn turn(&self) {
        self.count_iteration()
    }
}

#[doc(hidden)]
impl CloneDetector {
    pub fn note(&self, node: NodeId, incarnation: u64, claimant: Claimant, now: Instant) {
        self.record(node, incarnation, claimant, now)
    }

    pub fn copied(&self, now: Instant) -> BTreeMap<NodeId, SocketAddr> {
        self.cloned_nodes(now)
    }
}

#[doc(hidden)]
impl FailbackHandle {
    pub fn announce(&self) {
        self.record_manual_failover()
    }

    pub fn shown(&self) -> Option<FailbackStatus> {
        self.status()
    }
}

#[doc(hidden)]
impl FleetHandle {
    pub fn vouch(&self) -> impl Fn() -> bool + '_ {
        self.begin_lease_read()
    }

    pub async fn answers(&self) -> NodeResponses {
        self.query_members().await
    }

    pub async fn ask(&self, member: &Member) -> Result<SelfResponse, NodeError> {
        self.query_status(member).await
    }
}

#[doc(hidden)]
impl CallContext {
    pub fn own(node: &str) -> Self {
        Self::for_node(node)
    }
}

#[doc(hidden)]
impl NonMember {
    pub const fn word(&self) -> &'static str {
        self.label()
    }
}

#[doc(hidden)]
impl MembershipState {
    pub fn cast_out(&self, non_member: &NonMember) {
        self.mark_non_member(non_member)
    }
}

#[doc(hidden)]
impl Tracked {
    pub fn doubt(&self) -> Option<String> {
        self.unready_reason()
    }
}

#[doc(hidden)]
impl LeaseInputs {
    pub fn order(&self, order: LeaseCommand) {
        self.send_command(order)
    }
}

#[doc(hidden)]
impl Identity {
    pub fn make_room(dir: &Path) -> Result<(), IdentityError> {
        Self::prepare_data_dir(dir)
    }
}

#[doc(hidden)]
impl OwnerRecord {
    pub fn below(data_dir: &Path) -> Self {
        Self::in_data_dir(data_dir)
    }

    pub fn or_below(self, run_dir: &Path) -> Self {
        self.with_fallback_dir(run_dir)
    }
}

#[doc(hidden)]
impl RaftHandle {
    pub fn introduce(&self, peer: NodeId, address: &str) {
        self.record_peer_address(peer, address)
    }

    pub fn introduced(&self) -> watch::Receiver<BTreeMap<NodeId, SocketAddr>> {
        self.watch_peer_addresses()
    }

    pub fn direct(&self, directive: Directive) {
        self.send_directive(directive)
    }

    pub fn leader_heard(&self) -> u64 {
        self.leader_seen_at()
    }

    pub fn doubt(&self) {
        self.report_membership_rejected()
    }

    pub async fn doubted(&self) {
        self.wait_for_membership_rejection().await
    }
}

#[doc(hidden)]
impl<S: LogStore> Node<S> {
    pub fn flushed(&mut self, latency: Duration) {
        self.record_flush_latency(latency)
    }
}

#[doc(hidden)]
impl RaftStatus {
    pub fn is_led(&self) -> bool {
        self.has_working_leader()
    }

    pub fn votes(&self) -> bool {
        self.is_voter()
    }
}

#[doc(hidden)]
impl LogMetadata {
    pub fn clone_singles(&self) -> Self {
        self.clone_without_lists()
    }
}

#[doc(hidden)]
impl Runner {
    pub fn below(run_dir: &Path) -> Self {
        Self::in_run_dir(run_dir)
    }
}
