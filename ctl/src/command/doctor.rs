//! `lvsctl doctor`.

use std::path::PathBuf;
use std::process::Command;

use futures_util::future::join_all;
use lvsmesh_core::doctor::{Check, Finding};
use lvsmesh_proto::v1;
use serde::Deserialize;
use tonic::{Code, Response};

use crate::client::{Client, Repeat};
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::PerNode;
use crate::output::{Done, present};
use crate::render::doctor as render;

/// The program that looks at a machine without an agent that runs.
const AGENT: &str = "lvs-agent";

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
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let answers = match self.local {
            true => vec![self.here()?],
            false => self.fleet(&options.client()?).await?,
        };
        let text =
            present(options.format(), &PerNode::from_iter(&answers), || render::table(&answers))?;
        let healthy = answers.iter().all(|answer| answer.findings.is_empty());
        Ok(Done::printed(text).with_exit(if healthy { Exit::Done } else { Exit::Degraded }))
    }

    /// Runs the agent's program, which may look into the kernel.
    fn here(&self) -> Result<v1::ExamineResponse, Failure> {
        let beside = std::env::current_exe().ok().map(|own| own.with_file_name(AGENT));
        let program = beside.filter(|program| program.exists()).unwrap_or_else(|| AGENT.into());
        let mut command = Command::new(&program);
        command.arg("doctor");
        if let Some(roles) = &self.roles {
            command.args(["--roles", roles]);
        }
        if let Some(config) = &self.config {
            command.arg("--config").arg(config);
        }
        let failed = |reason: String| {
            Failure::new(Exit::Failed, format!("{} doctor: {reason}", program.display()))
        };
        let output = command.output().map_err(|error| {
            failed(error.to_string())
                .hint("--local needs lvs-agent on this machine, next to lvsctl or in PATH")
        })?;
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr);
            return Err(failed(said.trim().trim_start_matches("error: ").to_owned()));
        }
        let found: Found = serde_json::from_slice(&output.stdout)
            .map_err(|error| failed(format!("invalid output: {error}")))?;
        Ok(found.into())
    }

    async fn fleet(&self, client: &Client) -> Result<Vec<v1::ExamineResponse>, Failure> {
        let status = client
            .call(Repeat::Freely, v1::StatusRequest::default(), async |control, request| {
                control.status(request).await
            })
            .await?;
        let asked = &status.answered_by;
        let name = self.node.as_ref().unwrap_or(asked);
        let mut nodes: Vec<&v1::NodeStatus> =
            status.nodes.iter().filter(|node| self.all || node.name == *name).collect();
        if nodes.is_empty() {
            return Err(Failure::new(Exit::NotFound, format!("node `{name}` not found"))
                .hint("`lvsctl node list` lists the nodes"));
        }
        nodes.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(join_all(nodes.into_iter().map(|node| examined(client, node, asked))).await)
    }
}

/// What a node says of itself, or that it says nothing.
pub(super) async fn examined(
    client: &Client,
    node: &v1::NodeStatus,
    asked: &str,
) -> v1::ExamineResponse {
    let name = &node.name;
    let alone = |finding: Finding| v1::ExamineResponse {
        node: name.clone(),
        findings: vec![(&finding).into()],
    };
    let silent = |reason: String| {
        let remedy =
            format!("check that the machine is up, and run `lvsctl doctor --local` on {name}");
        alone(Finding::fault(Check::Unreachable, reason, remedy))
    };
    if !node.sign_of_life.is_empty() {
        let what = format!(
            "its agent {}, but its gRPC port is unreachable from {asked}",
            node.sign_of_life
        );
        return alone(Finding::fault(
            Check::Port,
            what,
            "open the gRPC and lease ports between all voters, in both directions",
        ));
    }
    if !node.reachable {
        return silent(format!("its agent is unreachable from {asked}"));
    }
    match examine(client, name).await {
        Ok(Some(answer)) => answer,
        Err(failure) => silent(failure.message),
        // Either may be the one that does not know the question.
        Ok(None) if name != asked && matches!(examine(client, asked).await, Ok(None)) => {
            let what = format!("the agent on {asked} is too old to forward the request");
            let remedy = format!("upgrade {asked}, or use another agent: --endpoint HOST");
            alone(Finding::warning(Check::Outdated, what, remedy))
        }
        Ok(None) => {
            let what = format!("its version, {}, does not support `lvsctl doctor`", node.version);
            let remedy = format!(
                "upgrade lvs-agent on {name}; until then, see its warnings in `lvsctl status`"
            );
            alone(Finding::warning(Check::Outdated, what, remedy))
        }
    }
}

/// `None`: an agent on the way does not know the question.
async fn examine(client: &Client, node: &str) -> Result<Option<v1::ExamineResponse>, Failure> {
    let request = v1::ExamineRequest { node: node.to_owned() };
    client
        .call(Repeat::Freely, request, async |control, request| {
            match control.examine(request).await {
                Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
                answer => answer.map(|answer| answer.map(Some)),
            }
        })
        .await
}

/// What `lvs-agent doctor` prints.
#[derive(Debug, Deserialize)]
struct Found {
    node: String,
    findings: Vec<One>,
}

#[derive(Debug, Deserialize)]
struct One {
    name: String,
    severity: String,
    what: String,
    remedy: String,
}

impl From<Found> for v1::ExamineResponse {
    fn from(Found { node, findings }: Found) -> Self {
        let findings = findings.into_iter().map(|One { name, severity, what, remedy }| {
            v1::Finding { name, severity, what, remedy }
        });
        Self { node, findings: findings.collect() }
    }
}
