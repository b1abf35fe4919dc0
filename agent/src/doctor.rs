//! Collects this machine's state for the checks in [`lvsmesh_core::doctor`]. State that cannot be read is omitted.
//!
//! `agent_self_check.rs` runs the checks in a running agent. `lvs-agent doctor` ([`crate::setup::doctor`]) runs them on
//! a machine without one.

mod agent_self_check;
mod capabilities;
pub(crate) mod disk;
mod firewall;
mod forwarding;
mod large_packets;
pub(crate) mod listen_addresses;
mod offload;
mod other_agents;
pub(crate) mod own_addresses;
mod routes;
pub(crate) mod state_consistency;
mod sysctl_files;

pub use agent_self_check::Doctor;

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::doctor::Machine;
use lvsmesh_core::doctor::modules::{IPVS, Presence};
use lvsmesh_core::doctor::network::{Interface, Program};
use lvsmesh_kernel::address::{Addresses, Link};
use lvsmesh_kernel::gateway::{RouteSummary, route_summaries};
use lvsmesh_kernel::ipvs::Ipvs;
use lvsmesh_kernel::{KernelError, modules, socket_listing, sysctl};

use crate::config::Config;

/// Reads the machine state that is available with or without a running agent. `required_modules` lists the kernel
/// modules to look up. With `must_be_loaded`, IPVS counts as missing if it is only loadable.
pub async fn read(
    config: &Config,
    required_modules: BTreeSet<String>,
    must_be_loaded: bool,
) -> Machine {
    let needs_ipvs = required_modules.contains(IPVS);
    let mut modules = modules::presence(required_modules);
    // The module lists only show what could be loaded. Opening IPVS shows whether it works.
    if needs_ipvs {
        let missing = matches!(Ipvs::open().await, Err(KernelError::IpvsMissing));
        let loadable = !must_be_loaded && modules.get(IPVS) == Some(&Presence::Loadable);
        let presence = match (missing, loadable) {
            (false, _) => Presence::There,
            (true, true) => Presence::Loadable,
            (true, false) => Presence::Missing,
        };
        modules.insert(IPVS.to_owned(), presence);
    }
    let (links, addresses) = match Addresses::open() {
        Ok(kernel) => {
            (kernel.links().await.unwrap_or_default(), kernel.addresses().await.unwrap_or_default())
        }
        Err(error) => {
            tracing::debug!(%error, "cannot inspect the network interfaces");
            Default::default()
        }
    };
    let (data_dir, run_dir) = (config.data_dir.clone(), config.run_dir.clone());
    let disk = tokio::task::spawn_blocking(move || disk::inspect_disk(&data_dir, &run_dir)).await;
    let routes = route_summaries();
    let interfaces: Vec<Interface> = links
        .into_values()
        .map(|link| to_interface(&link, routes.get(&link.name).copied().unwrap_or_default()))
        .collect();
    let filters = ["all"].into_iter().chain(interfaces.iter().map(|link| link.name.as_str()));
    let filter = |name: &str| {
        let setting = sysctl::interface(name, "rp_filter").ok()?;
        Some((name.to_owned(), sysctl::read(&setting).ok()??))
    };
    Machine {
        modules,
        filters: filters.filter_map(filter).collect::<BTreeMap<_, _>>(),
        interfaces,
        addresses,
        settings: sysctl_files::read_sysctl_settings(),
        programs: socket_listing::vrrp_speakers().into_iter().map(|who| Program { who }).collect(),
        process: capabilities::read_process_privileges(),
        disk: disk.unwrap_or_default(),
        ..Machine::default()
    }
}

fn to_interface(link: &Link, routes: RouteSummary) -> Interface {
    Interface {
        name: link.name.clone(),
        usable: link.usable(),
        answers: link.answers,
        mtu: link.mtu,
        leads_on: routes.on,
        default_route: routes.default,
    }
}
