//! Keeps what claimed VIP groups need beside their addresses: routes, policy rules, and the devices that receive for virtual MACs.
//!
//! *In*: the document, and which groups the lease thread has claimed. *Out*: the kernel, and [`Faults`]. None of this claims anything on the wire, so it
//! follows the claim and needs no lease of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::kernel_planner::Interfaces;
use lvsmesh_core::model::{Vip, VipRoute, VipRule};
use lvsmesh_kernel::address::Addresses;
use lvsmesh_kernel::interface::look_up;
use lvsmesh_kernel::macvlan::{self, Device};
use lvsmesh_kernel::{Errno, KernelError, chain, routing};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::interface_monitor::Links;
use crate::crash_guard::Guard;
use crate::lease::LeaseStatus;
use crate::raft::Applied;

/// Between two checks that nobody has removed a route.
const VERIFY: Duration = Duration::from_secs(5);

/// After a failure.
const RETRY: Duration = Duration::from_secs(1);

/// What could not be done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// By VIP group: why its virtual MAC would receive nothing here.
    pub unclaimable: BTreeMap<String, String>,
    /// Routes and rules that the kernel refuses.
    pub warnings: Vec<String>,
}

/// What the task works with.
#[derive(Debug)]
pub struct Routing {
    /// This machine's names for the document's interfaces.
    pub interfaces: Interfaces,
    /// The newest applied state.
    pub applied: watch::Receiver<Applied>,
    /// Says which groups are claimed.
    pub outlook: watch::Receiver<LeaseStatus>,
    /// Links by name.
    pub links: watch::Receiver<Links>,
    /// Cleans up if this process dies.
    pub guard: Option<Guard>,
    /// Where the faults go.
    pub faults: watch::Sender<Faults>,
}

/// What was last put into the kernel; `None`: unknown.
#[derive(Default)]
struct Installed {
    devices: Option<Vec<Device>>,
    routes: Option<(Vec<VipRoute>, Vec<VipRule>)>,
}

impl Routing {
    /// Runs until `shutdown` is cancelled, and then removes everything.
    pub async fn run(self, shutdown: CancellationToken) {
        self.run_reporting(watch::Sender::default(), shutdown).await;
    }

    /// The same. `done` gets the claimed groups whenever their routes, and no others, have been installed.
    pub(crate) async fn run_reporting(
        mut self,
        done: watch::Sender<BTreeSet<String>>,
        shutdown: CancellationToken,
    ) {
        let mut installed = Installed::default();
        let (mut wanted, mut due) = (Vec::new(), Instant::now());
        loop {
            let mut verify = false;
            tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                Ok(()) = self.outlook.changed() => {}
                Ok(()) = self.applied.changed() => {}
                // A link that goes down takes its routes with it.
                Ok(()) = self.links.changed() => verify = true,
                () = sleep_until(due) => verify = true,
            }
            let claimed: BTreeSet<String> =
                self.outlook.borrow().claimed_groups().cloned().collect();
            let groups = self.groups(&claimed);
            let report = || {
                done.send_if_modified(|known| std::mem::replace(known, claimed.clone()) != claimed)
            };
            if groups == wanted && !verify {
                report();
                continue;
            }
            wanted = groups;
            let faults = self.install(&wanted, &mut installed).await;
            report();
            due = Instant::now() + if faults == Faults::default() { VERIFY } else { RETRY };
            self.faults.send_if_modified(|known| {
                for fault in faults.warnings.iter().filter(|it| !known.warnings.contains(it)) {
                    tracing::warn!(fault, "the kernel refused a route or rule of a VIP group");
                }
                std::mem::replace(known, faults.clone()) != faults
            });
        }
        for fault in self.install(&[], &mut installed).await.warnings {
            tracing::error!(fault, "cannot remove a route, rule or device of a VIP group");
        }
        done.send_replace(BTreeSet::new());
    }

    /// The groups that need anything, each with whether it is claimed.
    fn groups(&self, claimed: &BTreeSet<String>) -> Vec<(Vip, bool)> {
        let document = self.applied.borrow().state.document().clone();
        let needs = |vip: &Vip| {
            vip.vrrp.virtual_mac
                || !(vip.routes.is_empty() && vip.rules.is_empty() && vip.prefixes.is_empty())
        };
        let vips: Vec<Vip> = document.held().filter(|vip| needs(vip)).cloned().collect();
        self.interfaces
            .vips(&vips)
            .into_iter()
            .map(|vip| (vip.clone(), claimed.contains(&vip.name)))
            .collect()
    }

    async fn install(&self, groups: &[(Vip, bool)], installed: &mut Installed) -> Faults {
        let mut faults = Faults::default();
        let empty = Some((Vec::new(), Vec::new()));
        if groups.is_empty() && installed.routes == empty && installed.devices == Some(Vec::new()) {
            return faults;
        }
        if let Some(guard) = self.guard.as_ref().filter(|_| !groups.is_empty()) {
            guard.register_routing();
        }
        let outcome = async {
            let kernel = Addresses::open()?;
            let devices = devices(&kernel, groups, installed, &mut faults).await;
            routes(&kernel, groups, installed, &mut faults).await.and(devices)
        };
        if let Err(error) = outcome.await {
            faults.warnings.push(chain(&error));
        }
        faults
    }
}

async fn devices(
    kernel: &Addresses,
    groups: &[(Vip, bool)],
    installed: &mut Installed,
    faults: &mut Faults,
) -> Result<(), KernelError> {
    let (links, known) = (kernel.links().await?, installed.devices.take().unwrap_or_default());
    let (mut wanted, mut complete) = (Vec::new(), Vec::new());
    for (vip, claimed) in groups {
        let (Some(mac), Some(parent)) = (vip.virtual_mac(), links.get(&vip.interface)) else {
            continue;
        };
        let device =
            Device { parent: parent.index, mac, ipv6: vip.addresses.iter().any(IpAddr::is_ipv6) };
        wanted.push(device);
        let link = links.get(&device.name());
        let mut outcome = Ok(());
        if link.is_none() || !known.contains(&device) {
            outcome = device.create(kernel).await;
        } else if let Err(error) = device.configure() {
            faults.warnings.push(format!("vips/{}: {}", vip.name, chain(&error)));
        }
        complete.extend(outcome.is_ok().then_some(device));
        if outcome.is_ok() && link.is_some_and(|link| link.up) != *claimed {
            outcome = device.set(kernel, *claimed).await;
        }
        let Err(error) = outcome else { continue };
        let fault = format!("vips/{}: {}", vip.name, chain(&error));
        if error.errno() == Some(Errno::EADDRINUSE) {
            faults.warnings.push(format!("{fault}; this virtual MAC is already in use: stop the keepalived instance that owns it"));
        } else {
            faults.unclaimable.insert(vip.name.clone(), fault);
        }
    }
    macvlan::remove_others(kernel, &wanted).await?;
    installed.devices = Some(complete);
    Ok(())
}

async fn routes(
    kernel: &Addresses,
    groups: &[(Vip, bool)],
    installed: &mut Installed,
    faults: &mut Faults,
) -> Result<(), KernelError> {
    let (mut routes, mut rules) = (Vec::<VipRoute>::new(), Vec::new());
    for (vip, _) in groups.iter().filter(|(_, claimed)| *claimed) {
        let own = look_up(&vip.interface).map(|found| found.addresses).unwrap_or_default();
        routes.extend(vip.holder_routes(&own));
        rules.extend(vip.rules.iter().cloned());
    }
    // A gateway may be in another group's network, and groups may name the same route.
    routes.sort_by_key(|route| (route.via.is_some(), route.clone()));
    routes.dedup();
    rules.sort();
    rules.dedup();
    let wanted = Some((routes.clone(), rules.clone()));
    if routes.is_empty() && rules.is_empty() && installed.routes == wanted {
        return Ok(());
    }
    installed.routes = None;
    let refused = routing::sync(kernel, &routes, &rules).await?;
    installed.routes = wanted.filter(|_| refused.is_empty());
    faults.warnings.extend(super::report::shortened(&refused));
    Ok(())
}
