//! `lvs-agent doctor`: checks a machine without using its agent, before or after it joins a fleet.
//!
//! Reads `agent.toml`, if it exists, and the data directory. `lvsctl doctor --local` runs this command.

use std::error::Error;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::SystemTime;

use lvsmesh_core::doctor::ports::Obstacle;
use lvsmesh_core::doctor::{self, Check, Finding, Purpose, modules};
use lvsmesh_core::doctor::{check_addressing, lost_address_findings};
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::kernel_target::{Holdings, plan_node_holding};
use lvsmesh_core::model::Document;

use super::bootstrap;
use super::error::BootstrapError;
use super::machine_config::{Machine, MachineOptions};
use super::recover::{self, RecoverError};
use crate::config::Config;
use crate::doctor::own_addresses::own_interfaces;
use crate::doctor::{listen_addresses, read};
use crate::fleet::membership::removal_detection::stored_removal;
use crate::node::identity::{Identity, IdentityError};

/// The node name of a machine without a usable configuration.
const FALLBACK_NODE_NAME: &str = "this";

/// The result of checking a machine for problems with [`examine`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Examined {
    /// The node name, or the host name.
    pub node: String,
    /// The problems found, most severe first.
    pub findings: Vec<Finding>,
}

/// Checks this machine for problems. `path` is the configuration file, and `options` describe the machine if there is
/// none.
pub async fn examine(path: &Path, options: &MachineOptions) -> Examined {
    let mut findings = Vec::new();
    let config = match Machine::load(path, options, None) {
        Ok(machine) => Some(machine.config),
        Err(error) => {
            findings.push(startup_error_finding(Check::Configuration, &error, error.hint()));
            // Defaults would contradict the data directory of a configured machine.
            if path.exists() {
                return Examined { node: FALLBACK_NODE_NAME.to_owned(), findings };
            }
            fallback_config(options)
        }
    };
    let Some(config) = config else {
        return Examined { node: "this machine".to_owned(), findings };
    };

    let mut purpose = Purpose {
        roles: config.roles.clone(),
        addresses: config.addresses.clone(),
        ..Purpose::default()
    };
    let mut is_agent_running = false;
    match recover::last_state(&config) {
        Ok((node_id, state)) => {
            let identity = Identity::load(&config.data_dir, &config.name).ok();
            let removal = identity.and_then(|it| stored_removal(&config.data_dir, &it, &state));
            findings
                .extend(removal.map(|it| Finding::fault(Check::Membership, &it.reason, it.hint())));
            let plan = plan_node_holding(&state, node_id, &Holdings::all_sets(state.document()));
            purpose.is_all_on_trial = state.is_all_on_trial();
            purpose.plan = Some(config.interfaces.plan(plan));
            let interfaces = own_interfaces(&config, state.declared_document());
            if let Some(member) = state.member(node_id) {
                findings.extend(check_addressing(&state, member, &interfaces));
            }
        }
        // The machine has not joined a fleet, or has not received its state yet.
        Err(RecoverError::Identity(IdentityError::Absent { .. }) | RecoverError::Empty) => {}
        Err(RecoverError::Running { .. }) => {
            is_agent_running = true;
            let interfaces = own_interfaces(&config, &Document::default());
            let Config { name, roles, addresses, .. } = &config;
            findings.extend(lost_address_findings(name, roles, addresses, &interfaces));
        }
        Err(error) => {
            findings.push(startup_error_finding(Check::Configuration, &error, error.hint()));
        }
    }
    match bootstrap::credentials(&config, false) {
        Ok(credentials) => {
            findings.extend(credentials.and_then(|files| files.finding(SystemTime::now())));
        }
        // The machine has not joined yet, or the fleet runs without TLS.
        Err(BootstrapError::Insecure) => {}
        Err(error) => {
            findings.push(startup_error_finding(Check::Certificate, &error, error.hint()));
        }
    }
    let mut needed = modules::needed(&purpose);
    if purpose.is_director() && config.beat.gate {
        needed.extend(modules::GATE.map(str::to_owned));
    }
    let mut machine = read(&config, needed, false).await;
    if !is_agent_running {
        machine.ports = listen_addresses::obstacles(&config.listen);
        // If the state was readable, this node's agent is stopped, and an agent that has the port is a second one.
        if purpose.plan.is_none() {
            machine.ports.retain(|port| !is_held_by_agent(&port.obstacle));
        }
    }
    findings.extend(doctor::examine(&machine, &purpose));
    doctor::sort(&mut findings);
    Examined { node: config.name, findings }
}

fn is_held_by_agent(obstacle: &Obstacle) -> bool {
    matches!(obstacle, Obstacle::Taken(Some((program, _))) if program == "lvs-agent")
}

/// Converts an error that would prevent the agent from starting into a finding.
fn startup_error_finding(check: Check, error: &dyn Error, hint: Option<String>) -> Finding {
    // Configuration errors span several lines.
    let message = chain(error).lines().map(str::trim).collect::<Vec<_>>().join(" ");
    let remedy = hint.unwrap_or_else(|| "the agent cannot start until this is fixed".to_owned());
    Finding::fault(check, message, remedy)
}

/// Returns a default configuration, for a machine that has none and for which none can be derived.
fn fallback_config(options: &MachineOptions) -> Option<Config> {
    let options = MachineOptions {
        name: Some(FALLBACK_NODE_NAME.to_owned()),
        address: Some(IpAddr::V4(Ipv4Addr::LOCALHOST)),
        ..options.clone()
    };
    Machine::load(Path::new(""), &options, None).ok().map(|machine| machine.config)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_port_of_lvs_agent_is_held_by_the_agent() {
        let taken_by = |program: &str| Obstacle::Taken(Some((program.to_owned(), 812)));
        assert!(is_held_by_agent(&taken_by("lvs-agent")));
        assert!(!is_held_by_agent(&taken_by("nginx")));
        assert!(!is_held_by_agent(&Obstacle::Taken(None)));
    }

    #[tokio::test]
    async fn a_syntax_error_is_the_only_finding() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "oops\n").unwrap();
        let Examined { node, findings } = examine(file.path(), &MachineOptions::default()).await;
        assert_eq!((node.as_str(), findings.len()), ("this", 1), "{findings:?}");
    }
}
