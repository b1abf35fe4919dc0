//! Reads this machine for [`lvsmesh_core::doctor`], which judges it.
//!
//! *In*: the agent's configuration, and what the machine is for. *Out*: what was read; what cannot be read is left out. `agent_self_check.rs` is for the running agent,
//! `lvs-agent doctor` ([`crate::setup::doctor`]) for a machine without one.

mod agent_self_check;
mod capabilities;
pub mod disk;
mod forwarding;
pub mod listen_addresses;
mod routes;
pub(crate) mod state_consistency;
mod sysctl_files;

#[doc(hidden)]
pub use listen_addresses as listen;

pub use agent_self_check::Doctor;

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::doctor::Machine;
use lvsmesh_core::doctor::modules::{IPVS, Presence};
use lvsmesh_core::doctor::network::{Interface, Program};
use lvsmesh_kernel::address::{Addresses, Link};
use lvsmesh_kernel::gateway::{Way, ways};
use lvsmesh_kernel::ipvs::Ipvs;
use lvsmesh_kernel::{KernelError, modules, socket_listing, sysctl};

use crate::config::Config;

/// Reads what there is to read with or without a running agent. `needed`: modules of the kernel. `now`: what is not loaded by now, nobody will load.
pub async fn read(config: &Config, needed: BTreeSet<String>, now: bool) -> Machine {
    let needs_ipvs = needed.contains(IPVS);
    let mut modules = modules::presence(needed);
    // The lists say what could be loaded. Whether IPVS works, only IPVS can say.
    if needs_ipvs {
        let missing = matches!(Ipvs::open().await, Err(KernelError::IpvsMissing));
        let loadable = !now && modules.get(IPVS) == Some(&Presence::Loadable);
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
    let disk = tokio::task::spawn_blocking(move || disk::read(&data_dir, &run_dir)).await;
    let ways = ways();
    let interfaces: Vec<Interface> = links
        .into_values()
        .map(|link| interface(&link, ways.get(&link.name).copied().unwrap_or_default()))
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
        settings: sysctl_files::read(),
        programs: socket_listing::vrrp_speakers().into_iter().map(|who| Program { who }).collect(),
        process: capabilities::read(),
        disk: disk.unwrap_or_default(),
        ..Machine::default()
    }
}

fn interface(link: &Link, way: Way) -> Interface {
    Interface {
        name: link.name.clone(),
        usable: link.usable(),
        answers: link.answers,
        mtu: link.mtu,
        leads_on: way.on,
        default_route: way.default,
    }
}
