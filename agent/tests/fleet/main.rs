//! Integration tests with agent processes on loopback addresses. They use no VIPs, so they need neither privileges nor
//! network namespaces.
#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "this whole crate is a test, helpers included"
)]

mod agent;
mod builtin_ca;
mod callers;
mod clients;
mod disasters;
mod identity;
mod input;
mod keys;
mod members;
mod overrides;
mod plan;
mod replicas;
mod reports;
mod roles;
mod rollback;
mod teams;
mod trying;

use std::collections::BTreeSet;
use std::time::Duration;

use agent::Fleet;
use lvsmesh_proto::internal::v1::SelfRequest;
use lvsmesh_proto::internal::v1::peer_client::PeerClient;
use lvsmesh_proto::v1::{
    self, ApplyRequest, GetRequest, HistoryRequest, HistoryResponse, StatusResponse,
};
use prost::Message;
use tonic::{Code, Status};

/// Builds a document with one real server, whose `weight` distinguishes revisions.
fn document_with_weight(fleet: &str, weight: u32) -> v1::Document {
    let real_server = v1::RealServer {
        address: "192.0.2.9".into(),
        port: Some(80),
        weight: Some(weight),
        ..v1::RealServer::default()
    };
    let pool =
        v1::Pool { name: "web".into(), real_servers: vec![real_server], ..v1::Pool::default() };
    v1::Document {
        fleet: Some(v1::Fleet { name: fleet.into(), ..v1::Fleet::default() }),
        pools: vec![pool],
        ..v1::Document::default()
    }
}

fn apply_request(weight: u32, expected_revision: Option<u64>) -> ApplyRequest {
    ApplyRequest {
        document: Some(document_with_weight("web", weight)),
        expected_revision,
        message: format!("weight {weight}"),
        unverified_author: "ada@desk".into(),
        ..ApplyRequest::default()
    }
}

fn node_revisions(status: &StatusResponse) -> Vec<u64> {
    status.nodes.iter().map(|node| node.revision).collect()
}

/// Returns whether the error comes from the transport rather than from an agent.
fn is_transport_error(status: &Status) -> bool {
    std::error::Error::source(status).is_some_and(|source| source.is::<tonic::transport::Error>())
}

fn error_reason(status: &Status) -> Option<&str> {
    status.metadata().get("lvsmesh-reason")?.to_str().ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_converge_after_kill_and_after_disk_wipe() {
    let fleet = Fleet::new("three").await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let mut n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    let n3 = fleet.start_joined_agent("n3", &["realserver"], &n1).await;
    let status = n1.wait_for_status("three voters", |status| {
        status.quorum && status.nodes.iter().filter(|node| node.raft != "learner").count() == 3
    });
    let status = status.await;
    assert_eq!(status.leader, "n1");
    assert_eq!(status.nodes.iter().find(|node| node.name == "n3").unwrap().raft, "witness");

    // Write through a follower. A dry run first, which changes nothing.
    let dry_run_request = ApplyRequest { dry_run: true, ..apply_request(1, Some(0)) };
    let response = n3.control().apply(dry_run_request).await.unwrap().into_inner();
    assert_eq!((response.revision, response.unchanged), (0, false));
    assert!(response.changes.iter().any(|line| line.contains("web")), "{:?}", response.changes);
    let response = n3.control().apply(apply_request(1, Some(0))).await.unwrap().into_inner();
    assert_eq!(response.revision, 1);
    for agent in [&n1, &n2, &n3] {
        agent
            .wait_for_status("revision 1 everywhere", |status| node_revisions(status) == [1, 1, 1])
            .await;
    }

    // A write against an old revision is rejected, and the error lists the later revisions.
    let refused = n2.control().apply(apply_request(2, Some(0))).await.unwrap_err();
    assert_eq!(refused.code(), Code::Aborted, "{refused}");
    let trailer = refused.metadata().get_bin("lvsmesh-conflict-bin").unwrap().to_bytes().unwrap();
    let later_revisions = HistoryResponse::decode(trailer).unwrap().revisions;
    assert_eq!(later_revisions[0].author, "ada@desk (unverified)");
    assert_eq!(later_revisions[0].message, "weight 1");

    // Applying the same document again creates no revision.
    let response = n1.control().apply(apply_request(1, None)).await.unwrap().into_inner();
    assert_eq!((response.revision, response.unchanged), (1, true));

    // A killed node restarts from its disk and then catches up from the leader.
    n2.kill();
    n1.wait_for_status("n2 is missed", |status| {
        status.quorum && status.warnings.iter().any(|line| line.contains("node n2"))
    })
    .await;
    assert_eq!(
        n1.control().apply(apply_request(2, Some(1))).await.unwrap().into_inner().revision,
        2
    );
    n2.start().await;
    n2.wait_for_status("revision 2 everywhere", |status| node_revisions(status) == [2, 2, 2]).await;

    // After a disk wipe, the node rejoins under the same name with a new ID.
    n2.kill();
    n2.wipe_data_dir();
    n2.join(&n1).await;
    n2.start().await;
    let status = n2
        .wait_for_status("n2 is back and votes", |status| {
            node_revisions(status) == [2, 2, 2]
                && status.nodes.iter().all(|node| node.raft != "learner")
        })
        .await;
    let ids = status.nodes.iter().map(|node| node.id).collect::<BTreeSet<_>>();
    assert_eq!(ids, BTreeSet::from([1, 3, 4]));
    assert_eq!(
        n2.control().apply(apply_request(3, Some(2))).await.unwrap().into_inner().revision,
        3
    );
    n1.wait_for_status("revision 3 everywhere", |status| node_revisions(status) == [3, 3, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fleet_without_quorum_is_read_only_and_warns() {
    let fleet = Fleet::new("minority").await;
    let mut n1 = fleet.start_first_agent("n1", &["director"]).await;
    let n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    let mut n3 = fleet.start_joined_agent("n3", &["realserver"], &n1).await;
    n2.wait_for_status("three voters", |status| {
        status.quorum && status.nodes.iter().all(|node| node.raft != "learner")
    })
    .await;
    n2.control().apply(apply_request(1, None)).await.unwrap();
    n2.wait_for_status("revision 1 everywhere", |status| node_revisions(status) == [1, 1, 1]).await;

    // In the other order, n3 could still elect n2, which would then propose the change.
    n3.kill();
    n1.kill();
    let status = n2.wait_for_status("no quorum", |status| !status.quorum).await;
    assert!(
        status.warnings[0].starts_with("no quorum: 1 of 3 voters are reachable"),
        "{:?}",
        status.warnings
    );

    let refused = n2.control().apply(apply_request(2, None)).await.unwrap_err();
    assert_eq!(
        (refused.code(), error_reason(&refused)),
        (Code::Unavailable, Some("no-quorum")),
        "{refused}"
    );
    let response = n2.control().get(GetRequest { revision: 0 }).await.unwrap().into_inner();
    assert_eq!((response.revision, response.stale), (1, true));
    assert_eq!(response.document.unwrap().pools, document_with_weight("web", 1).pools);

    // One returning voter restores the quorum.
    n3.start().await;
    n2.wait_for_status("a quorum again", |status| status.quorum).await;
    assert_eq!(n2.control().apply(apply_request(2, None)).await.unwrap().into_inner().revision, 2);
}

/// With only real servers, the leader holds no lease, so nothing makes it step down when its followers die.
#[tokio::test(flavor = "multi_thread")]
async fn leader_without_lease_rejects_writes_after_losing_quorum() {
    let fleet = Fleet::new("quiet").await;
    let n1 = fleet.start_first_agent("n1", &["realserver"]).await;
    let mut n2 = fleet.start_joined_agent("n2", &["realserver"], &n1).await;
    let mut n3 = fleet.start_joined_agent("n3", &["realserver"], &n1).await;
    n1.wait_for_status("three voters and n1 leads", |status| {
        status.quorum
            && status.leader == "n1"
            && status.nodes.len() == 3
            && status.nodes.iter().all(|node| node.raft != "learner")
    })
    .await;
    n1.control().apply(apply_request(1, None)).await.unwrap();
    for agent in [&n1, &n2] {
        let response = agent.control().get(GetRequest { revision: 0 }).await.unwrap().into_inner();
        assert_eq!(
            (response.revision, response.stale),
            (1, false),
            "nobody holds, and a majority answers"
        );
    }
    n2.kill();
    n3.kill();
    let refused = n1.control().apply(apply_request(2, None)).await.unwrap_err();
    assert_eq!(
        (refused.code(), error_reason(&refused)),
        (Code::Unavailable, Some("unconfirmed")),
        "it may come to be made: {refused}"
    );
    // The agent has now detected the quorum loss and rejects the write without proposing it.
    let refused = n1.control().apply(apply_request(3, None)).await.unwrap_err();
    assert!(refused.message().contains("no leader was found"), "{refused}");
    assert_eq!(error_reason(&refused), Some("no-quorum"));
    let response = n1.control().get(GetRequest { revision: 0 }).await.unwrap().into_inner();
    assert!(response.stale, "a leader without a majority may not know the newest revision");
    n3.start().await;
    n1.wait_for_status("a quorum again", |status| status.quorum).await;
    let applied = n1.control().apply(apply_request(4, None)).await.unwrap().into_inner();
    assert!(applied.revision >= 2, "{applied:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_hands_over_on_failover_request_and_on_shutdown() {
    let fleet = Fleet::new("handover").await;
    let mut n1 = fleet.start_first_agent("n1", &["director"]).await;
    let n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    let n3 = fleet.start_joined_agent("n3", &["realserver"], &n1).await;
    n3.wait_for_status("three voters", |status| {
        status.quorum && status.nodes.iter().all(|node| node.raft != "learner")
    })
    .await;

    // Send the requests through an agent that is neither the leader nor a director.
    let refused = n3
        .control()
        .failover(v1::FailoverRequest { to: "n3".into(), ..Default::default() })
        .await
        .unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
    assert!(refused.message().contains("not a director"), "{refused}");
    let refused = n3
        .control()
        .failover(v1::FailoverRequest { to: "n9".into(), ..Default::default() })
        .await
        .unwrap_err();
    assert_eq!(refused.code(), Code::NotFound, "{refused}");
    let moved = n3
        .control()
        .failover(v1::FailoverRequest { to: "n2".into(), ..Default::default() })
        .await
        .unwrap();
    assert_eq!(moved.into_inner().to, "n2");
    n3.wait_for_status("n2 leads", |status| status.leader == "n2").await;

    // Fail back to the only other director. The first failover did not exclude it permanently.
    let moved = n2
        .control()
        .failover(v1::FailoverRequest { to: String::new(), ..Default::default() })
        .await
        .unwrap();
    assert_eq!(moved.into_inner().to, "n1");
    n3.wait_for_status("n1 leads", |status| status.leader == "n1").await;

    n1.stop().await;
    n3.wait_for_status("n2 leads", |status| status.leader == "n2" && status.quorum).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_node_no_longer_counts_towards_quorum() {
    let fleet = Fleet::new("remove").await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let refused =
        n1.control().remove_node(v1::RemoveNodeRequest { name: "n1".into() }).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");

    let mut n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    n1.wait_for_status("two voters", |status| {
        status.nodes.len() == 2 && status.nodes.iter().all(|node| node.raft == "voter")
    })
    .await;
    let removed = n2.control().remove_node(v1::RemoveNodeRequest { name: "n2".into() }).await;
    assert_eq!(removed.unwrap().into_inner().id, 2);
    n2.kill();
    // If n2 were still a voter, there would be no quorum now.
    assert_eq!(n1.control().apply(apply_request(1, None)).await.unwrap().into_inner().revision, 1);
    let status = n1.wait_for_status("n2 is gone", |status| status.nodes.len() == 1).await;
    assert!(status.quorum, "{:?}", status.warnings);
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_are_identified_by_their_certificates() {
    let fleet = Fleet::with_external_ca().await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;

    let ada = fleet.issue_operator_certificate("ada");
    let response = agent::control(&n2, Some(&ada)).apply(apply_request(1, None)).await.unwrap();
    assert_eq!(response.into_inner().revision, 1);
    let history = agent::control(&n1, Some(&ada)).history(HistoryRequest { limit: 1 }).await;
    // n2 forwarded the call with the name from the certificate, not the author that the client claimed.
    assert_eq!(history.unwrap().into_inner().revisions[0].author, "operator/ada");

    let mut peer = PeerClient::new(agent::channel(&n1, Some(&ada)));
    let refused = peer.self_(SelfRequest {}).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");

    let foreign_operator = Fleet::foreign_operator().with_ca_of(&ada);
    let refused = agent::control(&n1, Some(&foreign_operator))
        .version(v1::VersionRequest {})
        .await
        .unwrap_err();
    assert!(is_transport_error(&refused), "{refused}");
    let refused = agent::control(&n1, None).version(v1::VersionRequest {}).await.unwrap_err();
    assert!(is_transport_error(&refused), "{refused}");

    // Each validation error in a document is reported separately.
    let mut invalid = apply_request(2, None);
    invalid.document.as_mut().unwrap().pools[0].real_servers[0].port = Some(70000);
    invalid.document.as_mut().unwrap().services.push(v1::Service::default());
    let refused = agent::control(&n2, Some(&ada)).apply(invalid).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");
    let trailer = refused.metadata().get_bin("lvsmesh-faults-bin").unwrap().to_bytes().unwrap();
    let faults = v1::Faults::decode(trailer).unwrap().faults;
    let paths = faults.iter().map(|fault| fault.path.as_str()).collect::<Vec<_>>();
    assert!(paths.contains(&"pools[0].real_servers[0].port"), "{paths:?}");
    assert!(paths.iter().any(|path| path.starts_with("services[0]")), "{paths:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn local_root_needs_no_certificate() {
    let fleet = Fleet::with_external_ca().await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let mut n2 = fleet.start_joined_agent("n2", &["realserver"], &n1).await;
    n1.wait_for_status("both are known", |status| status.nodes.len() == 2).await;

    assert_eq!(
        n1.local_control().apply(apply_request(1, None)).await.unwrap().into_inner().revision,
        1
    );
    n2.wait_for_status("revision 1 everywhere", |status| node_revisions(status) == [1, 1]).await;
    let history =
        n2.local_control().history(HistoryRequest { limit: 1 }).await.unwrap().into_inner();
    assert_eq!(history.revisions[0].author, "local/n1");
    let refused = n2.local_control().apply(apply_request(2, None)).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    assert!(refused.message().contains("root on real server n2 has the role viewer"), "{refused}");
    n2.stop().await;
    let refused = n2.local_control().version(v1::VersionRequest {}).await.unwrap_err();
    assert!(is_transport_error(&refused), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_endpoint_reports_agent_state() {
    let fleet = Fleet::new("metrics").await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    n1.wait_for_status("a leader", |status| status.quorum).await;
    n1.control().apply(apply_request(1, None)).await.unwrap();
    let metrics = n1.metrics().await;
    assert!(metrics.lines().next().unwrap().ends_with(" 200 OK"), "{metrics}");
    assert!(metrics.contains("application/openmetrics-text; version=1.0.0"), "{metrics}");
    for line in
        ["lvsmesh_revision 1.0", "lvsmesh_raft_leader 1.0", "lvsmesh_kernel_operations_total 0.0"]
    {
        assert!(metrics.lines().any(|found| found == line), "no line `{line}` in:\n{metrics}");
    }
    assert!(metrics.contains("lvsmesh_build{version="), "{metrics}");
    assert!(metrics.trim_end().ends_with("# EOF"), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn run_without_identity_and_join_without_token_fail_with_hints() {
    let fleet = Fleet::new("none").await;
    let agent = fleet.create_agent("n1", &["director"]);
    let output = agent.command(&["run", "--insecure"]).output().await.unwrap();
    assert_eq!(output.status.code(), Some(1));
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(text.contains("hint: `lvs-agent init --fleet NAME`"), "{text}");

    let output = agent.command(&["join", "127.0.0.1"]).output().await.unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(text.contains("error: a join token is required"), "{text}");
    assert!(text.contains("hint: `lvsctl token create`"), "{text}");
    assert_eq!(output.status.code(), Some(1));
}

/// Timeout for every wait in these tests. Generous because the machine may be busy.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Passes on any kernel: the target node returns its own result if it has IPVS, and its own error otherwise.
#[cfg(feature = "privileged")]
#[tokio::test(flavor = "multi_thread")]
async fn ipvs_requests_are_forwarded_to_the_named_node() {
    let fleet = Fleet::new("ipvs").await;
    let mut n1 = fleet.start_first_agent("n1", &["director"]).await;
    let n2 = fleet.start_joined_agent("n2", &["realserver"], &n1).await;
    n2.wait_for_status("both are known", |status| status.nodes.len() == 2).await;
    let node = || "n1".to_owned();
    let call_ipvs_methods = async || {
        let mut control = n2.control();
        let service = Some(v1::IpvsService { mark: 99, ..v1::IpvsService::default() });
        [
            control
                .list_ipvs(v1::ListIpvsRequest { node: node(), count_connections: false })
                .await
                .map(|response| response.into_inner().node),
            control
                .get_ipvs_config(v1::GetIpvsConfigRequest { node: node() })
                .await
                .map(|response| response.into_inner().node),
            control
                .zero_ipvs(v1::ZeroIpvsRequest { node: node(), service })
                .await
                .map(|response| response.into_inner().node),
            control
                .restore_ipvs(v1::RestoreIpvsRequest {
                    node: node(),
                    services: vec![],
                    dry_run: true,
                })
                .await
                .map(|response| response.into_inner().node),
            match control
                .list_ipvs_connections(v1::ListIpvsConnectionsRequest {
                    node: node(),
                    filter: None,
                })
                .await
            {
                Ok(chunks) => chunks.into_inner().message().await.map(|chunk| chunk.unwrap().node),
                Err(status) => Err(status),
            },
        ]
    };
    for (number, response) in call_ipvs_methods().await.into_iter().enumerate() {
        match response {
            Ok(answered_by) => assert_eq!(answered_by, "n1", "call {number}"),
            // With IPVS, the call for the nonexistent service fails.
            Err(status) if status.code() == Code::NotFound => {
                assert_eq!(status.message(), "node `n1` has no IPVS service fwmark 99");
            }
            Err(status) => {
                assert_eq!(status.code(), Code::FailedPrecondition, "call {number}: {status}");
                assert!(
                    status.message().starts_with("node `n1` has no IPVS table: "),
                    "call {number}: {status}"
                );
                assert!(status.metadata().get_bin("lvsmesh-hint-bin").is_some(), "{status}");
            }
        }
    }

    let unknown_node = v1::GetIpvsConfigRequest { node: "n9".into() };
    let refused = n2.control().get_ipvs_config(unknown_node).await.unwrap_err();
    assert_eq!(refused.code(), Code::NotFound, "{refused}");
    let mark = v1::IpvsService { mark: 99, port: 80, ..v1::IpvsService::default() };
    let invalid = v1::ZeroIpvsRequest { node: node(), service: Some(mark) };
    let refused = n2.control().zero_ipvs(invalid).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");

    n1.kill();
    for (number, response) in call_ipvs_methods().await.into_iter().enumerate() {
        let status = response.unwrap_err();
        assert_eq!(status.code(), Code::Unavailable, "call {number}: {status}");
        assert!(status.message().contains("node `n1` at "), "call {number}: {status}");
    }
}
