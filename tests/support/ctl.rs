//! Runs `lvsctl` on a lab machine and parses its output.

use std::path::PathBuf;
use std::process::{Command, Output};

use serde::Deserialize;

use crate::netns::Namespace;
use crate::pki::CertificateFiles;
use crate::process::{Process, binary_path};

/// The namespace, endpoints and credentials with which `lvsctl` runs.
#[derive(Clone, Debug)]
pub struct Lvsctl {
    pub namespace: Namespace,
    /// `ADDRESS:PORT` of agents, tried in this order.
    pub endpoints: Vec<String>,
    /// An operator's certificate. With `None`, lvsctl runs with `--insecure`.
    pub identity: Option<CertificateFiles>,
    /// Home directory, also used for applied documents and logs.
    pub directory: PathBuf,
    /// OTLP endpoint for lvsctl's own spans.
    pub otlp_endpoint: Option<String>,
    /// Directory of the `lvsctl` binary. `None` selects this build.
    pub release_directory: Option<PathBuf>,
}

/// Exit code and output of an `lvsctl` command.
#[derive(Clone, Debug)]
pub struct CtlOutput {
    /// Exit code, or -1 if the process was killed by a signal.
    pub code: i32,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

impl From<Output> for CtlOutput {
    fn from(Output { status, stdout, stderr }: Output) -> Self {
        Self {
            code: status.code().unwrap_or(-1),
            out: String::from_utf8_lossy(&stdout).into_owned(),
            err: String::from_utf8_lossy(&stderr).into_owned(),
        }
    }
}

impl CtlOutput {
    /// Asserts that the exit code is 0, and returns the standard output.
    #[must_use]
    #[track_caller]
    pub fn expect_success(self) -> String {
        assert_eq!(self.code, 0, "lvsctl failed\n{}{}", self.out, self.err);
        self.out
    }
}

impl Lvsctl {
    /// Runs lvsctl and waits for it to exit.
    #[must_use]
    pub fn run(&self, arguments: &[&str]) -> CtlOutput {
        let mut command = self.command(arguments);
        self.namespace.run_inside(|| command.output()).expect("lvsctl can be started").into()
    }

    /// Starts lvsctl in the background, for commands that do not exit by themselves.
    #[must_use]
    pub fn start(&self, arguments: &[&str]) -> Process {
        let log = self.directory.join(format!("{}.log", arguments.join("")));
        Process::start(&self.namespace, "lvsctl", &mut self.command(arguments), &log)
            .unwrap_or_else(|error| panic!("{error}"))
    }

    /// Builds the command without running it, for callers that stream its output.
    #[must_use]
    pub fn command(&self, arguments: &[&str]) -> Command {
        let name = "lvsctl";
        let file = self.release_directory.as_ref().map(|release| release.join(name));
        let mut command = Command::new(file.unwrap_or_else(|| binary_path(name)));
        for endpoint in &self.endpoints {
            command.arg("--endpoint").arg(endpoint);
        }
        match &self.identity {
            Some(CertificateFiles { ca, cert, key }) => {
                command.arg("--ca").arg(ca).arg("--cert").arg(cert).arg("--key").arg(key);
            }
            None => {
                command.arg("--insecure");
            }
        }
        if let Some(endpoint) = &self.otlp_endpoint {
            command.env("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint);
        }
        command.args(arguments).env("HOME", &self.directory).env_remove("LVSCTL_ENDPOINTS");
        command
    }

    /// Writes `document` to a file and runs `lvsctl apply --yes` on it. Many tests set up an outage on purpose.
    #[must_use]
    pub fn apply(&self, document: &str, extra_arguments: &[&str]) -> CtlOutput {
        self.apply_without_consent(document, &[&["--yes"], extra_arguments].concat())
    }

    /// Like [`Self::apply`], without `--yes`.
    #[must_use]
    pub fn apply_without_consent(&self, document: &str, extra_arguments: &[&str]) -> CtlOutput {
        let file = self.directory.join("document.yaml");
        std::fs::write(&file, document).expect("the lab's directory is writable");
        let file = file.to_string_lossy();
        let mut arguments = vec!["apply", "-f", &file];
        arguments.extend(extra_arguments);
        self.run(&arguments)
    }

    /// Returns the parsed output of `lvsctl status -o json`, or `None` if no agent responds.
    #[must_use]
    pub fn status(&self) -> Option<Status> {
        let run = self.run(&["status", "-o", "json"]);
        // Ignore the exit code, because a fleet without a quorum still prints a status.
        serde_json::from_str(&run.out).ok()
    }
}

/// The fields of `lvsctl status -o json` that tests use.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(default)]
pub struct Status {
    pub fleet: String,
    pub leader: String,
    pub quorum: bool,
    pub revision: u64,
    pub vips: Vec<VipStatus>,
    pub services: Vec<ServiceStatus>,
    pub nodes: Vec<NodeStatus>,
    pub warnings: Vec<String>,
    pub pools: Vec<PoolStatus>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(default)]
pub struct VipStatus {
    pub name: String,
    pub holder: String,
    pub epoch: u64,
    pub promise_ms: u64,
    pub gated: bool,
    pub ungated_reason: String,
    pub also_on: Vec<String>,
    pub authority: String,
    pub failback: Option<FailbackStatus>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(default)]
pub struct FailbackStatus {
    pub to: String,
    pub waits_for: String,
    pub remaining_ms: u64,
    pub reason: String,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(default)]
pub struct ServiceStatus {
    pub name: String,
    pub ready: u32,
    pub total: u32,
    pub real_servers: Vec<RealServerStatus>,
    pub sorry: Vec<SorryStatus>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(default)]
pub struct SorryStatus {
    pub pool: String,
    pub reason: String,
    pub real_servers: Vec<RealServerStatus>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(default)]
pub struct RealServerStatus {
    pub address: String,
    pub weight: u32,
    pub serving: bool,
    pub node: String,
    pub reason: String,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(default)]
pub struct PoolStatus {
    pub name: String,
    pub source: String,
    pub state: String,
    pub reason: String,
    pub real_servers: u32,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(default)]
pub struct NodeStatus {
    pub roles: Vec<String>,
    pub id: u64,
    pub name: String,
    pub raft: String,
    pub reachable: bool,
    pub revision: u64,
    pub converged: bool,
    pub warnings: Vec<String>,
    pub foreign: Vec<String>,
    pub drift_repaired: u64,
    pub last_drift: String,
    pub operations: u64,
    pub connections: Option<ConnectionCopy>,
}

/// How much of the holder's connections a standby has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct ConnectionCopy {
    pub state: String,
    pub reason: String,
}

impl Status {
    #[must_use]
    pub fn node(&self, name: &str) -> Option<&NodeStatus> {
        self.nodes.iter().find(|node| node.name == name)
    }

    /// Returns the warnings of the fleet and of all nodes, one per line.
    #[must_use]
    pub fn all_warnings(&self) -> String {
        let nodes = self.nodes.iter().flat_map(|node| &node.warnings);
        self.warnings.iter().chain(nodes).map(|line| format!("{line}\n")).collect()
    }
}

/// Returns the arguments of the `lvs-agent` command that `token create` has printed. Omits `--start`, which needs
/// systemd.
pub fn join_arguments(command: &str) -> Vec<&str> {
    command.split_whitespace().skip(1).filter(|word| *word != "--start").collect()
}
