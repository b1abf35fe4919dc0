//! `lvs-agent doctor`: examines a machine whose agent does not run, in a fleet or before.
//!
//! *In*: `agent.toml`, if there is one, and what is on the disk. *Out*: findings. `lvsctl doctor --local` calls it.

use std::error::Error;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::SystemTime;

use lvsmesh_core::doctor::{self, Check, Finding, Purpose, modules};
use lvsmesh_core::kernel_planner;
use lvsmesh_kernel::chain;

use super::bootstrap;
use super::error::BootstrapError;
use super::machine_config::{Machine, MachineOptions};
use super::recover::{self, RecoverError};
use crate::config::Config;
use crate::doctor::{listen_addresses, read};
use crate::node::identity::IdentityError;

/// The node name of a machine without a usable configuration.
const UNNAMED: &str = "this";

/// A machine that was examined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Examined {
    /// Its node's name, or its host name.
    pub node: String,
    /// What is wrong with it, the worst first.
    pub findings: Vec<Finding>,
}

/// Finds what is wrong with this machine. `path`: its configuration. `said`: what it is to do, if there is none.
pub async fn examine(path: &Path, said: &MachineOptions) -> Examined {
    let mut findings = Vec::new();
    let config = match Machine::look(path, said, None) {
        Ok(machine) => Some(machine.config),
        Err(error) => {
            findings.push(refusal(Check::Configuration, &error, error.hint()));
            // Defaults would contradict the data directory of a configured machine.
            if path.exists() {
                return Examined { node: UNNAMED.to_owned(), findings };
            }
            stand_in(said)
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
    let mut runs = false;
    match recover::last_state(&config) {
        Ok((own, state)) => {
            purpose.plan =
                Some(config.interfaces.plan(kernel_planner::plan_node(&state, own, true)));
        }
        // In no fleet yet, or it has heard nothing of it.
        Err(RecoverError::Identity(IdentityError::Absent { .. }) | RecoverError::Empty) => {}
        Err(RecoverError::Running { .. }) => runs = true,
        Err(error) => {
            findings.push(refusal(Check::Configuration, &error, error.hint()));
        }
    }
    match bootstrap::credentials(&config, false) {
        Ok(credentials) => {
            findings.extend(credentials.and_then(|files| files.finding(SystemTime::now())));
        }
        // Before it joins, or in a fleet that does without.
        Err(BootstrapError::Insecure) => {}
        Err(error) => {
            findings.push(refusal(Check::Certificate, &error, error.hint()));
        }
    }
    let mut needed = modules::needed(&purpose);
    if purpose.is_director() && config.beat.gate {
        needed.extend(modules::GATE.map(str::to_owned));
    }
    let mut machine = read(&config, needed, false).await;
    if !runs {
        machine.ports = listen_addresses::obstacles(&config.listen);
    }
    findings.extend(doctor::examine(&machine, &purpose));
    doctor::sort(&mut findings);
    Examined { node: config.name, findings }
}

/// What would keep the agent from starting, in its own words.
fn refusal(check: Check, error: &dyn Error, hint: Option<String>) -> Finding {
    // Faults of a file stand on lines of their own.
    let what = chain(error).lines().map(str::trim).collect::<Vec<_>>().join(" ");
    let remedy = hint.unwrap_or_else(|| "the agent cannot start until this is fixed".to_owned());
    Finding::fault(check, what, remedy)
}

/// What a machine is by default, where it has no configuration and none can be derived.
fn stand_in(said: &MachineOptions) -> Option<Config> {
    let said = MachineOptions {
        name: Some(UNNAMED.to_owned()),
        address: Some(IpAddr::V4(Ipv4Addr::LOCALHOST)),
        ..said.clone()
    };
    Machine::look(Path::new(""), &said, None).ok().map(|machine| machine.config)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_syntax_error_is_the_only_finding() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "oops\n").unwrap();
        let Examined { node, findings } = examine(file.path(), &MachineOptions::default()).await;
        assert_eq!((node.as_str(), findings.len()), ("this", 1), "{findings:?}");
    }
}
