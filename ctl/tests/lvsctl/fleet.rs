//! A mock fleet to run `lvsctl` against.

use lvsmesh_proto::v1;

use crate::agent::{Behaviour, MockAgent, serve};
use crate::{RunOutput, run_lvsctl, write_temp_file};

/// A mock agent with the director `lvs-1`.
pub(super) struct Fleet {
    pub(super) agent: MockAgent,
    pub(super) endpoint: String,
}

impl Fleet {
    pub(super) async fn start() -> Self {
        let agent = MockAgent { behaviour: Behaviour::AllFields, ..MockAgent::default() };
        let endpoint = serve(agent.clone(), None).await.to_string();
        Self { agent, endpoint }
    }

    pub(super) async fn with_document(document: &str) -> Self {
        let (fleet, (_directory, path)) = (Self::start().await, write_temp_file(document));
        let level = lvsmesh_core::version::LEVEL;
        fleet.agent.script.respond(v1::VersionResponse { level, ..Default::default() });
        fleet.succeed(&format!("apply -f {path}")).await;
        fleet
    }

    pub(super) async fn run(&self, line: &str) -> RunOutput {
        let connection = ["--insecure", "--endpoint", &self.endpoint];
        let arguments: Vec<&str> = connection.into_iter().chain(line.split(' ')).collect();
        run_lvsctl(&arguments).await
    }

    /// Asserts that the command exits with 0, and returns its standard output followed by its standard error.
    pub(super) async fn succeed(&self, line: &str) -> String {
        let output = self.run(line).await;
        assert_eq!(output.code, 0, "{line}: {}", output.stderr);
        format!("{}{}", output.stdout, output.stderr)
    }
}

/// Returns the status of a pair in which `lvs-2` holds the VIP group `www`, as an agent without director states does.
pub(super) fn pair_status() -> v1::StatusResponse {
    let director = |name: &str| v1::NodeStatus {
        name: name.into(),
        roles: vec!["director".into()],
        raft: "voter".into(),
        reachable: true,
        stop_outage: Some(String::new()),
        ..Default::default()
    };
    let vip = v1::VipStatus {
        name: "www".into(),
        addresses: vec!["192.0.2.100".into(), "2001:db8::1".into()],
        holder: "lvs-2".into(),
        authority: "lease".into(),
        verdict: "serving".into(),
        ..Default::default()
    };
    let nodes = vec![director("lvs-1"), director("lvs-2")];
    v1::StatusResponse { quorum: true, vips: vec![vip], nodes, ..Default::default() }
}
