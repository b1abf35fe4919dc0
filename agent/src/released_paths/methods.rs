//! Released names of methods that have been renamed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use lvsmesh_core::model::NodeId;
use lvsmesh_core::plan::ServiceKey;
use tokio::sync::watch;

use crate::api::Api;
use crate::crash_guard::{Credentials, Goodbye, Guard, SharedMemory, Vip};
use crate::lease::{LeaseCommand, LeaseInputs};
use crate::raft::node::Node;
use crate::raft::storage::{LogMetadata, LogStore};
use crate::raft::{Directive, RaftHandle, RaftStatus};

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
impl LeaseInputs {
    pub fn order(&self, order: LeaseCommand) {
        self.send_command(order)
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
