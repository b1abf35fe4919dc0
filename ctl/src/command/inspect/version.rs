//! `lvsctl version`.

use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;
use lvsmesh_proto::version::{build, commit};
use serde::Serialize;

use crate::error::Failure;
use crate::options::Options;
use crate::output::{Outcome, format_output};

const LVSCTL_VERSION: &str = env!("CARGO_PKG_VERSION");

/// Print the versions of this program and of the agent.
#[derive(Debug, clap::Args)]
pub(crate) struct Version {}

impl Version {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let request = v1::VersionRequest {};
        let result = options.client()?.call(request, ControlClient::version).await;
        let agent = result.as_ref().ok();
        let json = Json {
            lvsctl: LVSCTL_VERSION,
            lvs_agent: agent.map(|it| &*it.version),
            lvsctl_commit: commit(),
            lvs_agent_commit: agent.map(|it| &*it.commit),
            node: agent.map(|it| &*it.node),
            fleet: agent.map(|it| &*it.fleet),
        };
        let outcome =
            Outcome::success(format_output(options.format(), &json, || render_versions(agent))?);
        Ok(match result {
            Ok(_) => outcome,
            // Print lvsctl's own version even if no agent responds.
            Err(failure) => outcome.with_failure(&failure),
        })
    }
}

fn render_versions(agent: Option<&v1::VersionResponse>) -> String {
    let agent = agent.map(|v1::VersionResponse { version, commit, node, fleet, .. }| {
        let commit = if commit.is_empty() { String::new() } else { format!("{commit}, ") };
        format!("lvs-agent {version} ({commit}node {node} of fleet {fleet})\n")
    });
    format!("lvsctl {}\n{}", build(), agent.unwrap_or_default())
}

#[derive(Debug, Serialize)]
struct Json<'a> {
    lvsctl: &'a str,
    lvs_agent: Option<&'a str>,
    lvsctl_commit: &'a str,
    lvs_agent_commit: Option<&'a str>,
    node: Option<&'a str>,
    fleet: Option<&'a str>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lvsctl_version_is_printed_first_even_without_agent() {
        let build = build();
        let agent = v1::VersionResponse {
            version: "0.2.0".into(),
            node: "lvs-1".into(),
            fleet: "blue".into(),
            commit: "1a2b3c4".into(),
            ..Default::default()
        };
        assert_eq!(
            render_versions(Some(&agent)),
            format!("lvsctl {build}\nlvs-agent 0.2.0 (1a2b3c4, node lvs-1 of fleet blue)\n")
        );
        assert_eq!(render_versions(None), format!("lvsctl {build}\n"));
    }
}
