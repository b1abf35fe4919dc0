//! Released names of methods that have been renamed.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;

use lvsmesh_core::plan::ServiceKey;

use crate::crash_guard::{Credentials, Goodbye, Guard, SharedMemory, Vip};
use crate::lease::{LeaseCommand, LeaseInputs};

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
