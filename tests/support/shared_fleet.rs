//! A fleet with its own CA, on which machines come and go.

use std::path::Path;
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::agent::{Agent, Settings};
use crate::ctl::{CtlOutput, Lvsctl, Status};
use crate::document::{FLEET, LVS_1, LVS_2, RS_1};
use crate::lab::Lab;
use crate::timing::{self, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The directors `lvs-1` and `lvs-2`, and the witness `rs-1`.
#[derive(Debug)]
pub struct SharedFleet {
    pub voters: Vec<Agent>,
    /// Root on `lvs-1`.
    pub root: Lvsctl,
    pub lab: Lab,
}

impl SharedFleet {
    #[must_use]
    pub fn start(lab: Lab) -> Self {
        Self::start_release(lab, None)
    }

    /// Starts the programs in `release`, or this build.
    #[must_use]
    pub fn start_release(lab: Lab, release: Option<&Path>) -> Self {
        let mut first = new_agent(&lab, LVS_1.0, "director");
        first.set_release(release);
        first.init(FLEET);
        first.start();
        let root = Lvsctl {
            namespace: lab.node(LVS_1.0).namespace.clone(),
            endpoints: vec![first.socket_endpoint()],
            identity: None,
            directory: lab.directory(LVS_1.0),
            otlp_endpoint: None,
            release_directory: release.map(Path::to_owned),
        };
        let mut fleet = Self { voters: vec![first], root, lab };
        fleet.wait_for_status("a leader", |status| status.quorum);
        for (name, role) in [(LVS_2.0, "director"), (RS_1.0, "realserver")] {
            let mut agent = new_agent(&fleet.lab, name, role);
            agent.set_release(release);
            join(&agent, &fleet.create_token(&format!("--roles {role}")), &[]).expect("it joins");
            agent.start();
            fleet.voters.push(agent);
        }
        fleet.wait_for_status("three voters", |status| {
            status.quorum && status.nodes.iter().all(|it| it.reachable && it.raft != "learner")
        });
        fleet
    }

    /// Runs lvsctl as root on `lvs-1`. The arguments are separated by spaces.
    #[must_use]
    pub fn lvsctl(&self, arguments: &str) -> CtlOutput {
        self.root.run(&arguments.split(' ').collect::<Vec<_>>())
    }

    #[must_use]
    pub fn create_token(&self, options: &str) -> String {
        let command = format!("token create {options} -o jsonpath={{.text}}");
        self.lvsctl(&command).expect_success().trim().to_owned()
    }

    pub fn wait_for_status(&self, description: &str, is_met: impl Fn(&Status) -> bool) -> Status {
        eventually(description, TIMEOUT, || self.root.status().filter(&is_met))
    }

    /// Waits until `status` shows exactly these nodes besides the voters, all are reachable, and nothing is degraded.
    pub fn wait_until_healthy_with(&self, others: &[&str]) {
        let is_healthy = |status: &Status| {
            status.nodes.len() == self.voters.len() + others.len()
                && status.nodes.iter().all(|it| it.reachable)
                && others.iter().all(|name| status.node(name).is_some())
                && self.lvsctl("status").code == 0
        };
        let found = timing::poll_until(TIMEOUT, || self.root.status().filter(is_healthy));
        assert!(found.is_some(), "expected {others:?}: {}", self.lvsctl("status").out);
    }

    /// Returns the agent of a new real server `name`, with an empty disk, that has the address of the lab's `machine`.
    #[must_use]
    pub fn new_real_server(&self, machine: &str, name: &str) -> Agent {
        let agent = new_agent(&self.lab, machine, "realserver");
        agent.wipe_disk();
        replace_in_file(&agent.config_path(), &format!("{machine:?}"), &format!("{name:?}"));
        agent
    }
}

/// Runs `lvs-agent join` with a token.
///
/// # Errors
/// Returns the command's error output.
pub fn join(agent: &Agent, token: &str, options: &[&str]) -> Result<(), String> {
    let address = LVS_1.1.to_string();
    let output = agent.run_subcommand(&[&["join", &address, "--token", token], options].concat());
    if output.status.success() { Ok(()) } else { Err(CtlOutput::from(output).err) }
}

/// Kills an agent, and removes the VIPs that it has left on `lo`, as the end of its machine would.
pub fn terminate(lab: &Lab, agent: &mut Agent) {
    agent.stop_with(Signal::SIGKILL);
    lab.run_on(&agent.name, "ip -4 address flush dev lo; ip address add 127.0.0.1/8 dev lo");
}

fn new_agent(lab: &Lab, machine: &str, role: &'static str) -> Agent {
    let settings = Settings {
        roles: vec![role],
        tls: None,
        timing_profile: timing::profile().to_owned(),
        realtime: false,
        egress_filter: true,
        otlp_endpoint: None,
    };
    Agent::new(lab, lab.node(machine), &settings).with_own_ca()
}

fn replace_in_file(file: &Path, old: &str, new: &str) {
    let text = std::fs::read_to_string(file).expect("it was just written");
    std::fs::write(file, text.replacen(old, new, 1)).expect("the lab's directory is writable");
}
