//! Judges one machine: what keeps lvsmesh from working on it, and what will hurt later.
//!
//! *In*: what was read of the machine, and what the fleet wants of it. *Out*: [`Finding`]s, each with the values and what to do. Nothing is said about
//! what was not read. The agent's own refusals use the same words: each file below has those of its subject.

pub mod clocks;
pub mod disk;
mod finding;
pub mod modules;
pub mod network;
mod node_roles;
pub mod ports;
pub mod process_privileges;
pub mod state_consistency;
pub mod sysctls;

#[doc(hidden)]
pub use process_privileges as process;

use std::collections::{BTreeMap, BTreeSet};

pub use finding::{Check, Finding, Severity};
pub use node_roles::Purpose;

use crate::plan::Address;
use clocks::{Drift, Offset};
use disk::Disk;
use modules::Presence;
use network::{Foreign, Interface, Program};
use ports::Port;
use process_privileges::Process;
use sysctls::Setting;

// Paths of earlier releases.
#[doc(hidden)]
pub use crate::doctor::clocks as times;

/// What was read of a machine. What is `None` or empty could not be read, or does not apply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Machine {
    /// Kernel modules that it may need.
    pub modules: BTreeMap<String, Presence>,
    /// Listeners that the agent could not have.
    pub ports: Vec<Port>,
    /// Network interfaces.
    pub interfaces: Vec<Interface>,
    /// Addresses on them.
    pub addresses: BTreeSet<Address>,
    /// What is written in the machine's sysctl files, in the order in which it takes effect.
    pub settings: Vec<Setting>,
    /// `rp_filter` by interface, `all` among them.
    pub filters: BTreeMap<String, i64>,
    /// Other programs that take part in VRRP here.
    pub programs: Vec<Program>,
    /// Routers outside the fleet that use its VRIDs.
    pub foreign: Vec<Foreign>,
    /// What the agent's process may do, or this one.
    pub process: Process,
    /// Where the agent keeps its data.
    pub disk: Disk,
    /// How far the clocks of other members are from this one.
    pub clocks: Vec<Offset>,
    /// The last change that others made to lvsmesh's settings.
    pub drift: Option<Drift>,
}

/// What is wrong with a machine, the worst first.
#[must_use]
pub fn examine(machine: &Machine, purpose: &Purpose) -> Vec<Finding> {
    let mut findings = [
        modules::judge(&machine.modules),
        machine.ports.iter().map(Port::judge).collect(),
        network::judge_vips(&machine.interfaces, &machine.addresses, purpose),
        machine.programs.iter().map(Program::judge).collect(),
        machine.foreign.iter().map(Foreign::judge).collect(),
        network::judge_filters(&machine.interfaces, &machine.addresses, &machine.filters, purpose),
        network::judge_tunnels(&machine.interfaces, &machine.addresses, purpose),
        sysctls::judge(&machine.settings, purpose),
        machine.process.judge(purpose.probed),
        machine.disk.judge(),
        clocks::judge_clock(&machine.clocks).into_iter().collect(),
        machine.drift.iter().filter_map(Drift::judge).collect(),
    ]
    .concat();
    sort(&mut findings);
    findings
}

/// The worst first, then in the order of [`Check::ALL`].
pub fn sort(findings: &mut [Finding]) {
    findings.sort_by_key(|finding| (finding.severity, finding.check));
}

#[cfg(test)]
mod tests;
