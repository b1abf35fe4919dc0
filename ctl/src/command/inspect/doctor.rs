//! `lvsctl doctor`.

mod status_concerns;

use std::path::PathBuf;
use std::process::Command;

use futures_util::future::join_all;
use lvsmesh_core::doctor::{Check, Finding};
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;
use serde::Deserialize;

use crate::client::Client;
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::PerNode;
use crate::output::{Outcome, format_output};
use crate::render::doctor as render;

/// The agent binary, which `--local` runs to diagnose a machine without a running agent.
const AGENT_BINARY: &str = "lvs-agent";

/// Diagnose a machine, and suggest fixes.
#[derive(Debug, clap::Args)]
pub(crate) struct Doctor {
    /// The node to diagnose. Default: the one that lvsctl connects to.
    #[arg(add = Names::Nodes)]
    node: Option<String>,

    /// Diagnose all nodes.
    #[arg(long, conflicts_with = "node")]
    all: bool,

    /// Diagnose this machine without an agent: before it joins a fleet, or when its agent does not start.
    #[arg(long, conflicts_with_all = ["node", "all"])]
    local: bool,

    /// With --local and no agent.toml: the intended roles, `director`, `realserver`, or both separated by a comma.
    #[arg(long, requires = "local", value_name = "ROLES")]
    roles: Option<String>,

    /// With --local: the agent's configuration file. Default: /etc/lvsmesh/agent.toml.
    #[arg(long, requires = "local", value_name = "FILE")]
    config: Option<PathBuf>,
}

impl Doctor {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let reports = match self.local {
            true => vec![self.diagnose_local_machine()?],
            false => self.diagnose_nodes(&options.client()?).await?,
        };
        let table = || render::render_findings(&reports);
        let text = format_output(options.format(), &PerNode::from_iter(&reports), table)?;
        let healthy = reports.iter().all(|report| report.findings.is_empty());
        Ok(Outcome::success(text).with_exit_code_if(!healthy, Exit::Degraded))
    }

    /// Runs `lvs-agent doctor`, because the agent binary has the code to inspect the kernel.
    fn diagnose_local_machine(&self) -> Result<v1::ExamineResponse, Failure> {
        let lvsctl_path = std::env::current_exe().ok();
        let sibling_path = lvsctl_path.map(|path| path.with_file_name(AGENT_BINARY));
        let program =
            sibling_path.filter(|program| program.exists()).unwrap_or_else(|| AGENT_BINARY.into());
        let mut command = Command::new(&program);
        command.arg("doctor");
        if let Some(roles) = &self.roles {
            command.args(["--roles", roles]);
        }
        if let Some(config) = &self.config {
            command.arg("--config").arg(config);
        }
        let doctor_error =
            |reason: String| Failure::failed(format!("{} doctor: {reason}", program.display()));
        let output = command.output().map_err(|error| {
            doctor_error(error.to_string())
                .with_hint("--local needs lvs-agent on this machine, next to lvsctl or in PATH")
        })?;
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr);
            return Err(doctor_error(stderr.trim().trim_start_matches("error: ").to_owned()));
        }
        let report: DoctorOutput = serde_json::from_slice(&output.stdout)
            .map_err(|error| doctor_error(format!("invalid output: {error}")))?;
        Ok(report.into())
    }

    async fn diagnose_nodes(&self, client: &Client) -> Result<Vec<v1::ExamineResponse>, Failure> {
        let status = client.fetch_status().await?;
        let via_node = &status.answered_by;
        let name = self.node.as_ref().unwrap_or(via_node);
        let mut nodes: Vec<&v1::NodeStatus> =
            status.nodes.iter().filter(|node| self.all || node.name == *name).collect();
        if nodes.is_empty() {
            return Err(Failure::new(Exit::NotFound, format!("node `{name}` not found"))
                .with_hint("`lvsctl node list` lists the nodes"));
        }
        nodes.sort_by(|one, other| one.name.cmp(&other.name));
        let diagnoses = nodes.into_iter().map(|node| diagnose_node(client, node, via_node));
        let mut reports = join_all(diagnoses).await;
        status_concerns::add_unexplained(&mut reports, &status, self.all);
        Ok(reports)
    }
}

/// Returns the node's findings, or a single finding that explains why the node cannot be diagnosed.
pub(crate) async fn diagnose_node(
    client: &Client,
    node: &v1::NodeStatus,
    via_node: &str,
) -> v1::ExamineResponse {
    let name = &node.name;
    let single_finding = |finding: Finding| v1::ExamineResponse {
        node: name.clone(),
        findings: vec![(&finding).into()],
        ..Default::default()
    };
    let unreachable_report = |reason: String| {
        let remedy =
            format!("check that the machine is up, and run `lvsctl doctor --local` on {name}");
        single_finding(Finding::fault(Check::Unreachable, reason, remedy))
    };
    if !node.sign_of_life.is_empty() {
        let problem = format!(
            "its agent {}, but its gRPC port is unreachable from {via_node}",
            node.sign_of_life
        );
        let remedy = "open the gRPC and lease ports between all voters, in both directions";
        return single_finding(Finding::fault(Check::Port, problem, remedy));
    }
    if !node.reachable {
        return unreachable_report(format!("its agent is unreachable from {via_node}"));
    }
    let request = v1::ExamineRequest { node: name.clone() };
    let report = client.call(request, ControlClient::examine).await;
    report.unwrap_or_else(|failure| unreachable_report(failure.message))
}

/// JSON output of `lvs-agent doctor`.
#[derive(Debug, Deserialize)]
struct DoctorOutput {
    node: String,
    findings: Vec<FindingJson>,
}

#[derive(Debug, Deserialize)]
struct FindingJson {
    name: String,
    severity: String,
    what: String,
    remedy: String,
}

impl From<DoctorOutput> for v1::ExamineResponse {
    fn from(DoctorOutput { node, findings }: DoctorOutput) -> Self {
        let findings = findings.into_iter().map(|FindingJson { name, severity, what, remedy }| {
            v1::Finding { name, severity, what, remedy }
        });
        Self { node, findings: findings.collect(), ..Self::default() }
    }
}
