//! Reads the groups' interfaces on a thread of its own.
//!
//! Those queries wait for the kernel's RTNL lock, which a driver that resets any interface may hold for longer than a lease. So the lease thread makes
//! them only after this thread has seen a change.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};

use lvsmesh_core::model::Vip;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use lvsmesh_kernel::interface::look_up;
use lvsmesh_kernel::macvlan;

use crate::lease::commands::{LeaseInputs, Order};
use crate::lease::interface::{Interface, Unresolved, resolve};
use crate::lease::vip_group::LocalAddresses;

/// What the kernel says about the interfaces of some groups.
pub(super) struct Interfaces {
    /// In the order of the groups.
    pub(super) resolved: Vec<Result<Interface, Unresolved>>,
    pub(super) addresses: LocalAddresses,
}

impl Interfaces {
    /// Blocks.
    pub(super) fn read(vips: &[Vip], policy: Policy) -> Self {
        let all = all_vips(vips);
        let resolved = vips.iter().map(|vip| resolve(vip, &all, policy)).collect();
        Self { resolved, addresses: local_addresses(vips) }
    }
}

/// The thread, which ends when this is dropped.
pub(super) struct InterfacePoller {
    requests: SyncSender<(Vec<Vip>, Policy)>,
    results: Receiver<Interfaces>,
}

impl InterfacePoller {
    pub(super) fn start(inputs: LeaseInputs) -> io::Result<Self> {
        let (requests, requested) = sync_channel::<(Vec<Vip>, Policy)>(1);
        let (done, results) = channel();
        std::thread::Builder::new().name("interfaces".to_owned()).spawn(move || {
            for (vips, policy) in requested {
                if done.send(Interfaces::read(&vips, policy)).is_ok() {
                    inputs.order(Order::InterfacesPolled);
                }
            }
        })?;
        Ok(Self { requests, results })
    }

    /// Requests a reading, unless a request is waiting already. [`Order::InterfacesPolled`] follows.
    pub(super) fn poll(&self, vips: Vec<Vip>, policy: Policy) {
        let _busy = self.requests.try_send((vips, policy));
    }

    /// The newest reading that was not taken yet.
    pub(super) fn take(&self) -> Option<Interfaces> {
        self.results.try_iter().last()
    }
}

/// The addresses on the groups' interfaces. An interface that cannot be looked up is reported by its groups.
pub(super) fn local_addresses(vips: &[Vip]) -> LocalAddresses {
    let names: BTreeSet<&String> = vips.iter().map(|vip| &vip.interface).collect();
    let listed = names.into_iter().flat_map(|name| {
        let addresses = look_up(name).into_iter().flat_map(|found| found.addresses);
        addresses.map(|address| (name.clone(), address.addr()))
    });
    // A keepalived with `use_vmac` has the VIPs on a device of its own.
    let on_macvlans = vips.iter().flat_map(|vip| {
        let devices = vip.virtual_mac().into_iter().flat_map(macvlan::foreign);
        let addresses = devices.flat_map(|name| look_up(&name)).flat_map(|found| found.addresses);
        addresses.map(|address| (vip.interface.clone(), address.addr()))
    });
    listed.chain(on_macvlans).collect()
}

pub(super) fn all_vips(vips: &[Vip]) -> BTreeSet<IpAddr> {
    vips.iter().flat_map(|vip| vip.addresses.iter().copied()).collect()
}
