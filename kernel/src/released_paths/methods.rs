//! Released names of methods that have been renamed.

use std::io;
use std::net::{IpAddr, SocketAddr};

use lvsmesh_core::plan::{NodePlan, Owned, ServiceKey};

use crate::address::Addresses;
use crate::egress_filter::{EgressFilter, Slot};
use crate::icmp_echo::EchoSocket;
use crate::ipvs::Ipvs;
use crate::macvlan::Device;
use crate::raw::ProbeReplySocket;
use crate::vip_probe::Stream;
use crate::{KernelError, Scope};

#[doc(hidden)]
impl EgressFilter {
    pub fn take(&mut self) -> Option<Slot> {
        self.allocate_slot()
    }

    pub fn put_back(&mut self, slot: Slot) {
        self.free_slot(slot);
    }

    pub fn stopped(&self) -> u64 {
        self.dropped_packets()
    }
}

#[doc(hidden)]
impl EchoSocket {
    pub async fn ask(self, target: IpAddr, probe_id: u32) -> io::Result<()> {
        self.ping(target, probe_id).await
    }
}

#[doc(hidden)]
impl Ipvs {
    pub async fn order(&mut self, key: ServiceKey) -> Result<Vec<SocketAddr>, KernelError> {
        self.destination_order(key).await
    }
}

#[doc(hidden)]
impl Scope {
    pub fn of(ipvs: bool, plan: &NodePlan, owned: &Owned) -> Self {
        Self::for_plan(ipvs, plan, owned)
    }
}

#[doc(hidden)]
impl Device {
    pub async fn set(&self, kernel: &Addresses, up: bool) -> Result<(), KernelError> {
        self.set_link_state(kernel, up).await
    }
}

#[doc(hidden)]
impl ProbeReplySocket {
    pub fn hear(&self, sources: &[IpAddr]) -> io::Result<()> {
        self.set_sources(sources)
    }
}

#[doc(hidden)]
impl Stream {
    pub const fn own(&self) -> IpAddr {
        self.local_ip()
    }
}
