//! Polls the groups' interfaces on a separate thread.
//!
//! Interface queries wait for the kernel's RTNL lock, which a driver resetting any interface may hold for longer than a
//! lease. So the lease thread queries only after this thread has found a change.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};

use lvsmesh_core::model::Vip;
use lvsmesh_core::vip_engine::LocalAddresses;
use lvsmesh_kernel::interface::look_up;
use lvsmesh_kernel::macvlan;

use crate::lease::commands::{LeaseCommand, LeaseInputs};
use crate::lease::interface::{Interface, ResolveError, resolve_interfaces};

/// A snapshot of the kernel's state of the groups' interfaces.
pub(super) struct InterfaceSnapshot {
    /// One result for each group, in the order of the request.
    pub(super) group_interfaces: Vec<Result<Interface, ResolveError>>,
    pub(super) addresses: LocalAddresses,
}

impl InterfaceSnapshot {
    /// Queries the kernel. May block on the RTNL lock.
    pub(super) fn read(vips: &[Vip], trial_vips: &BTreeSet<IpAddr>) -> Self {
        Self {
            group_interfaces: resolve_interfaces(vips, trial_vips),
            addresses: local_addresses(vips),
        }
    }
}

/// Handle to the polling thread, which exits when the handle is dropped.
pub(super) struct InterfacePoller {
    requests: SyncSender<(Vec<Vip>, BTreeSet<IpAddr>)>,
    results: Receiver<InterfaceSnapshot>,
}

impl InterfacePoller {
    pub(super) fn start(inputs: LeaseInputs) -> io::Result<Self> {
        let (requests, requests_rx) = sync_channel::<(Vec<Vip>, BTreeSet<IpAddr>)>(1);
        let (results_tx, results) = channel();
        std::thread::Builder::new().name("interfaces".to_owned()).spawn(move || {
            for (vips, trial_vips) in requests_rx {
                if results_tx.send(InterfaceSnapshot::read(&vips, &trial_vips)).is_ok() {
                    inputs.send_command(LeaseCommand::InterfacesPolled);
                }
            }
        })?;
        Ok(Self { requests, results })
    }

    /// Requests a snapshot, unless a request is already queued. [`LeaseCommand::InterfacesPolled`] signals the result.
    pub(super) fn request_snapshot(&self, vips: Vec<Vip>, trial_vips: BTreeSet<IpAddr>) {
        let _busy = self.requests.try_send((vips, trial_vips));
    }

    /// Returns the newest unread snapshot, and discards older ones.
    pub(super) fn take_latest_snapshot(&self) -> Option<InterfaceSnapshot> {
        self.results.try_iter().last()
    }
}

/// Returns the addresses on the groups' interfaces. Lookup errors are ignored, because the affected groups report them.
pub(in crate::lease) fn local_addresses(vips: &[Vip]) -> LocalAddresses {
    let names: BTreeSet<&String> = vips.iter().map(|vip| &vip.interface).collect();
    let listed = names.into_iter().flat_map(|name| {
        let addresses = look_up(name).into_iter().flat_map(|found| found.addresses);
        addresses.map(|address| (name.clone(), address.addr()))
    });
    // A keepalived with `use_vmac` has the VIPs on its own macvlan device.
    let on_macvlans = vips.iter().flat_map(|vip| {
        let devices = vip.virtual_mac().into_iter().flat_map(macvlan::foreign_interfaces);
        let addresses = devices.flat_map(|name| look_up(&name)).flat_map(|found| found.addresses);
        addresses.map(|address| (vip.interface.clone(), address.addr()))
    });
    listed.chain(on_macvlans).collect()
}
