//! Diagnoses one machine: finds faults that stop lvsmesh from working, and risks that may cause trouble later.
//!
//! The inputs are the machine's observed state and its [`Purpose`] in the fleet. Each resulting [`Finding`] has the
//! observed values and a remedy. State that could not be read produces no finding. The agent's own startup errors reuse
//! the messages in these modules.

mod addressing;
pub mod clocks;
pub mod connection_tables;
pub mod discovery_copies;
pub mod disk;
mod finding;
mod firewall;
mod former_member;
mod full_forwarding;
mod large_packets;
mod leftovers;
mod masquerade;
pub mod modules;
pub mod network;
mod node_roles;
pub mod notify_targets;
mod operator_expiry;
mod other_agents;
pub mod ports;
pub mod process_privileges;
mod ruleset;
mod service_packets;
pub mod state_consistency;
pub mod sysctls;

use std::collections::{BTreeMap, BTreeSet};

pub use finding::{Check, Finding, Severity};
pub use node_roles::Purpose;

use crate::kernel_diff::Address;
use clocks::{Drift, Offset};
use disk::Disk;
use modules::Presence;
use network::{Foreign, Interface, Program};
use ports::Port;
use process_privileges::Process;
use sysctls::Setting;

pub use addressing::{
    MisplacedVip, OwnInterface, UnmanagedServers, check_addressing, interface_of,
    lost_address_findings, missing_addresses,
};
pub use connection_tables::check_conntrack_table;
pub use firewall::{FirewallReport, check_firewall};
pub use former_member::former_member_hint;
pub use full_forwarding::{check_full_forwarding, full_forwarding_warning};
pub use large_packets::check_large_packets;
pub use leftovers::check_leftovers;
pub use masquerade::{MasqueradeTrap, check_masquerade};
pub use operator_expiry::LongLivedCertificate;
pub use other_agents::AgentIntroduction;
pub use service_packets::PacketRoutes;

pub const STRANGER_REMEDY: &str = "remove the address there, or set `arp_ignore` to 1 and `arp_announce` to 2 if it is a real server";

/// The observed state of a machine. A field is `None` or empty if it could not be read or does not apply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Machine {
    /// Kernel modules that the machine may need.
    pub modules: BTreeMap<String, Presence>,
    /// Listen addresses that the agent could not bind.
    pub ports: Vec<Port>,
    pub interfaces: Vec<Interface>,
    /// The addresses on all interfaces.
    pub addresses: BTreeSet<Address>,
    /// The settings in the machine's sysctl files, in the order in which they take effect.
    pub settings: Vec<Setting>,
    /// `rp_filter` by interface name, including `all`.
    pub filters: BTreeMap<String, i64>,
    /// Other programs that run VRRP on this machine.
    pub programs: Vec<Program>,
    /// Routers outside the fleet that use its VRIDs.
    pub foreign: Vec<Foreign>,
    /// The privileges and limits of the agent's process, or else of the current process.
    pub process: Process,
    /// The disk that holds the agent's data.
    pub disk: Disk,
    /// The clock offsets of other members.
    pub clocks: Vec<Offset>,
    /// The last change that another program made to kernel state that lvsmesh manages.
    pub drift: Option<Drift>,
}

/// Returns all findings for a machine, worst first.
#[must_use]
pub fn examine(machine: &Machine, purpose: &Purpose) -> Vec<Finding> {
    let Machine { interfaces, addresses, .. } = machine;
    let programs = machine.programs.iter().filter(|_| !purpose.is_all_on_trial);
    let mut findings = [
        modules::check_modules(&machine.modules, purpose),
        machine.ports.iter().map(Port::to_finding).collect(),
        network::check_vips(interfaces, addresses, purpose),
        programs.map(Program::to_finding).collect(),
        machine.foreign.iter().map(Foreign::to_finding).collect(),
        network::check_rp_filter(interfaces, addresses, &machine.filters, purpose),
        network::check_tunnel_mtu(interfaces, addresses, purpose),
        sysctls::check_sysctl_files(&machine.settings, purpose),
        machine.process.findings(purpose.probed),
        machine.disk.findings(),
        clocks::check_clock(&machine.clocks).into_iter().collect(),
        machine.drift.iter().filter_map(Drift::to_finding).collect(),
    ]
    .concat();
    sort(&mut findings);
    findings
}

/// Sorts findings by severity, worst first, and then in the order of [`Check::ALL`].
pub fn sort(findings: &mut [Finding]) {
    findings.sort_by_key(|finding| (finding.severity, finding.check));
}

#[cfg(test)]
mod tests;
