//! Maintains the routes, policy rules and virtual MAC devices of claimed VIP groups.
//!
//! The task watches the document and the groups that the lease thread has claimed, updates the kernel and publishes
//! [`Faults`]. These objects claim nothing on the network, so they follow the claim and need no lease of their own.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::kernel_target::Interfaces;
use lvsmesh_core::model::{AllowedDirectors, NodeId, Vip, VipRoute, VipRule};
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::FaultKind;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::state::State;
use lvsmesh_kernel::address::Addresses;
use lvsmesh_kernel::interface::look_up;
use lvsmesh_kernel::macvlan::{self, Device};
use lvsmesh_kernel::prefixed_vips;
use lvsmesh_kernel::{Errno, KernelError, routing};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::interface_monitor::Links;
use crate::crash_guard::Guard;
use crate::lease::LeaseStatus;
use crate::raft::Applied;

const FIRST_DEVICE_CHECK_DELAY: Duration = Duration::from_millis(50);

/// Interval between checks for routes that were removed without a notification.
const ROUTE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Failures to install the routes, rules and devices of VIP groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// For each affected VIP group, why its virtual MAC cannot receive traffic on this machine.
    pub unclaimable: BTreeMap<String, NodeFault>,
    /// Routes and rules that the kernel rejected.
    pub warnings: Vec<NodeFault>,
}

/// The inputs of the last finished update of the routes, rules and devices.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    revision: u64,
    /// The claimed VIP groups, whose routes and rules are installed or refused.
    pub(crate) groups: BTreeSet<String>,
}

impl Progress {
    /// Whether the kernel has been updated for the revision of `state`, and for the claims of `lease`.
    pub(crate) fn covers(&self, state: &State, lease: &LeaseStatus) -> bool {
        self.revision >= state.revision() && self.groups.iter().eq(lease.claimed_groups())
    }
}

/// The inputs and outputs of the task that maintains VIP groups' routes, rules and devices.
#[derive(Debug)]
pub struct Routing {
    /// This node's ID.
    pub own: NodeId,
    /// This machine's names for the document's interfaces.
    pub interfaces: Interfaces,
    /// The latest replicated state, as applied from the Raft log.
    pub applied: watch::Receiver<Applied>,
    /// The lease status, which lists the claimed VIP groups.
    pub lease_status: watch::Receiver<LeaseStatus>,
    pub links: watch::Receiver<Links>,
    /// The guard process, which removes the routes, rules and devices if the agent dies.
    pub guard: Option<Guard>,
    /// Publishes the failures to install routes, rules and devices.
    pub faults: watch::Sender<Faults>,
}

/// The devices, routes and rules last installed in the kernel. `None` means unknown.
#[derive(Default)]
struct Installed {
    devices: Option<Vec<Device>>,
    routes_and_rules: Option<(Vec<VipRoute>, Vec<VipRule>)>,
    /// When the newest macvlan device was created.
    device_created_at: Option<Instant>,
}

impl Routing {
    /// Maintains the VIP groups' routes, rules and devices until `shutdown` is cancelled, and then removes them.
    /// Publishes its `progress` after each update, and passes the names of the claimed VIP groups to `on_progress` if
    /// they have changed.
    pub(crate) async fn run_with_progress(
        mut self,
        progress: watch::Sender<Progress>,
        on_progress: impl Fn(&BTreeSet<String>),
        shutdown: CancellationToken,
    ) {
        let (mut installed, mut previously_attached) = (Installed::default(), BTreeSet::new());
        let (mut desired, mut next_verify_at) = (Vec::new(), Instant::now());
        loop {
            let mut must_verify = false;
            tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                Ok(()) = self.lease_status.changed() => {}
                Ok(()) = self.applied.changed() => {}
                // Also notified if another program has removed a route or rule.
                Ok(()) = self.links.changed() => must_verify = true,
                () = sleep_until(next_verify_at) => must_verify = true,
            }
            // The kernel removes a route with its source address, and refuses it without that address.
            let attached = self.lease_status.borrow().attached.clone();
            must_verify |= !attached.is_subset(&previously_attached);
            must_verify |= !self.lease_status.borrow().relabelled.is_empty();
            previously_attached = attached;
            let claimed: BTreeSet<String> =
                self.lease_status.borrow().claimed_groups().cloned().collect();
            let state = Arc::clone(&self.applied.borrow().state);
            let groups = self.desired_groups(&state, &claimed);
            let has_groups_changed = groups != desired;
            let publish_progress = || {
                let have_claims_changed = progress.borrow().groups != claimed;
                // The receivers wait only for the groups.
                progress.send_if_modified(|current| {
                    *current = Progress { revision: state.revision(), groups: claimed.clone() };
                    have_claims_changed
                });
                if have_claims_changed || has_groups_changed {
                    on_progress(&claimed);
                }
            };
            if !has_groups_changed && !must_verify {
                publish_progress();
                continue;
            }
            desired = groups;
            let faults = self.sync_devices_and_routes(&desired, &mut installed).await;
            publish_progress();
            let interval =
                if faults == Faults::default() { ROUTE_CHECK_INTERVAL } else { RETRY_DELAY };
            let device_age = installed.device_created_at.map_or(Duration::MAX, |at| at.elapsed());
            // udev may overwrite a new device's sysctls, as on RHEL 9, so the first checks follow at growing intervals.
            next_verify_at =
                Instant::now() + interval.min(device_age.max(FIRST_DEVICE_CHECK_DELAY));
            self.faults.send_if_modified(|current| {
                for fault in faults.warnings.iter().filter(|it| !current.warnings.contains(it)) {
                    tracing::warn!(
                        fault = fault.sentence,
                        "the kernel refused a route or rule of a VIP group"
                    );
                }
                std::mem::replace(current, faults.clone()) != faults
            });
        }
        for fault in self.sync_devices_and_routes(&[], &mut installed).await.warnings {
            tracing::error!(
                fault = fault.sentence,
                "cannot remove a route, rule or device of a VIP group"
            );
        }
        progress.send_replace(Progress::default());
    }

    /// Returns the VIP groups that need routes, rules or a device, each with whether it is claimed. Omits those
    /// that this node may not hold.
    fn desired_groups(&self, state: &State, claimed: &BTreeSet<String>) -> Vec<(Vip, bool)> {
        let (document, member) = (state.document(), state.member(self.own));
        let allowed = AllowedDirectors::new(document);
        let is_relevant = |vip: &Vip| {
            claimed.contains(&vip.name)
                || member.is_some_and(|member| allowed.may_hold(&vip.failover_set, member))
        };
        let needs_setup = |vip: &Vip| {
            vip.vrrp.virtual_mac
                || !(vip.routes.is_empty() && vip.rules.is_empty() && vip.prefixes.is_empty())
        };
        let vips: Vec<Vip> =
            document.held().filter(|vip| needs_setup(vip) && is_relevant(vip)).cloned().collect();
        let local = self.interfaces.vips(&vips);
        local.into_iter().map(|vip| (vip.clone(), claimed.contains(&vip.name))).collect()
    }

    async fn sync_devices_and_routes(
        &self,
        groups: &[(Vip, bool)],
        installed: &mut Installed,
    ) -> Faults {
        let mut faults = Faults::default();
        let empty = Some((Vec::new(), Vec::new()));
        if groups.is_empty()
            && installed.routes_and_rules == empty
            && installed.devices == Some(Vec::new())
        {
            return faults;
        }
        if let Some(guard) = self.guard.as_ref().filter(|_| !groups.is_empty()) {
            guard.register_vip_routing();
        }
        let outcome = async {
            let kernel = Addresses::open()?;
            let devices = sync_devices(&kernel, groups, installed, &mut faults).await;
            sync_routes(&kernel, groups, installed, &mut faults).await.and(devices)
        };
        if let Err(error) = outcome.await {
            faults.warnings.push(NodeFault::from_error(FaultKind::KernelError, chain(&error)));
        }
        faults
    }
}

async fn sync_devices(
    kernel: &Addresses,
    groups: &[(Vip, bool)],
    installed: &mut Installed,
    faults: &mut Faults,
) -> Result<(), KernelError> {
    let (links, known_devices) =
        (kernel.links().await?, installed.devices.take().unwrap_or_default());
    let (mut desired, mut created) = (Vec::new(), Vec::new());
    for (vip, claimed) in groups {
        let (Some(mac), Some(parent)) = (vip.virtual_mac(), links.get(&vip.interface)) else {
            continue;
        };
        let device =
            Device { parent: parent.index, mac, ipv6: vip.addresses.iter().any(IpAddr::is_ipv6) };
        desired.push(device);
        let link = links.get(&device.name());
        let mut outcome = Ok(());
        if link.is_none() || !known_devices.contains(&device) {
            outcome = device.create(kernel).await;
            if outcome.is_ok() {
                installed.device_created_at = Some(Instant::now());
            }
        } else if let Err(error) = device.configure() {
            faults.warnings.push(virtual_mac_fault(vip, &error));
        }
        created.extend(outcome.is_ok().then_some(device));
        if outcome.is_ok() && link.is_some_and(|link| link.up) != *claimed {
            outcome = device.set_link_state(kernel, *claimed).await;
        }
        let Err(error) = outcome else { continue };
        let fault = virtual_mac_fault(vip, &error);
        if error.errno() == Some(Errno::EADDRINUSE) {
            faults.warnings.push(node_fault!(
                VirtualMacInUse(vip.name),
                "{fault}; this virtual MAC is already in use: stop the keepalived instance that owns it"
            ));
        } else {
            faults.unclaimable.insert(vip.name.clone(), fault);
        }
    }
    macvlan::remove_others(kernel, &desired).await?;
    installed.devices = Some(created);
    Ok(())
}

fn virtual_mac_fault(vip: &Vip, error: &KernelError) -> NodeFault {
    let error = chain(error);
    node_fault!(VirtualMacFailed(vip.name, error), "vips/{}: {error}", vip.name)
}

/// Returns the addresses on a group's interface for whose subnets the kernel adds a route itself.
fn connected_subnets(vip: &Vip) -> Vec<IpNet> {
    let Ok(mut interface) = look_up(&vip.interface) else { return Vec::new() };
    if !vip.prefixes.is_empty() {
        interface.addresses.extend(prefixed_vips(interface.index).unwrap_or_default());
    }
    interface.addresses
}

async fn sync_routes(
    kernel: &Addresses,
    groups: &[(Vip, bool)],
    installed: &mut Installed,
    faults: &mut Faults,
) -> Result<(), KernelError> {
    let (mut routes, mut rules) = (Vec::<VipRoute>::new(), Vec::new());
    for (vip, _) in groups.iter().filter(|(_, claimed)| *claimed) {
        routes.extend(vip.holder_routes(&connected_subnets(vip)));
        rules.extend(vip.rules.iter().cloned());
    }
    // A gateway may be in another group's network, and groups may name the same route.
    routes.sort_by_key(|route| (route.via.is_some(), route.clone()));
    routes.dedup();
    rules.sort();
    rules.dedup();
    let desired = Some((routes.clone(), rules.clone()));
    if routes.is_empty() && rules.is_empty() && installed.routes_and_rules == desired {
        return Ok(());
    }
    installed.routes_and_rules = None;
    let refused = routing::sync(kernel, &routes, &rules).await?;
    installed.routes_and_rules = desired.filter(|_| refused.is_empty());
    faults.warnings.extend(super::report::kernel_errors(&refused));
    Ok(())
}
