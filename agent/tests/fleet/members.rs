//! Fleet membership: removing, replacing, cloning and promoting nodes.

use lvsmesh_proto::v1::{GetRequest, RemoveNodeRequest, StatusResponse};
use tonic::Code;

use crate::agent::{Agent, Fleet};
use crate::{apply_request, error_reason, node_revisions};

fn raft_role<'a>(status: &'a StatusResponse, name: &str) -> Option<&'a str> {
    status.nodes.iter().find(|node| node.name == name).map(|node| node.raft.as_str())
}

pub(crate) fn are_all_voters(status: &StatusResponse, count: usize) -> bool {
    status.quorum
        && status.nodes.len() == count
        && status.nodes.iter().all(|node| node.reachable && node.raft != "learner")
}

/// Returns the `lvsmesh_raft_term` line of the agent's metrics.
pub(crate) async fn raft_term_metric(agent: &Agent) -> String {
    let metrics = agent.metrics().await;
    let line = metrics.lines().find(|line| line.starts_with("lvsmesh_raft_term "));
    line.unwrap_or_else(|| panic!("no term in:\n{metrics}")).to_owned()
}

/// Waits until the agent reports that it is not a member, and checks that it warns and rejects requests.
pub(crate) async fn assert_not_a_member(
    agent: &Agent,
    name: &str,
    expected_role: &str,
    expected_reason: &str,
) {
    let status = agent.wait_for_status("it says that it is out", |status| {
        raft_role(status, name) == Some(expected_role)
    });
    let status = status.await;
    let warning = &status.warnings[0];
    assert!(
        warning.starts_with(&format!("{name} is not a fleet member ({expected_role}): ")),
        "{warning}"
    );
    assert!(warning.contains(expected_reason) && warning.contains("lvs-agent leave"), "{warning}");
    let refused = agent.control().apply(apply_request(99, None)).await.unwrap_err();
    assert_eq!(
        (refused.code(), error_reason(&refused)),
        (Code::FailedPrecondition, Some("no-member")),
        "{refused}"
    );
    let metrics = agent.metrics().await;
    assert!(metrics.lines().any(|line| line == "lvsmesh_member 0.0"), "{metrics}");
    let refused = agent.control().get(GetRequest { revision: 0 }).await.unwrap_err();
    assert_eq!(error_reason(&refused), Some("no-member"), "{refused}");
    agent.wait_for_log("this machine is not a fleet member").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_node_detects_removal_and_stays_out_after_restart() {
    let fleet = Fleet::new("removed").await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let mut n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    let mut n3 = fleet.start_joined_agent("n3", &["realserver"], &n1).await;
    n1.wait_for_status("three voters", |status| are_all_voters(status, 3)).await;
    n1.control().apply(apply_request(1, None)).await.unwrap();
    n3.wait_for_status("revision 1 everywhere", |status| node_revisions(status) == [1, 1, 1]).await;

    // A node removed while it is down cannot be notified, so it must check at startup.
    n3.kill();
    n1.control().remove_node(RemoveNodeRequest { name: "n3".into() }).await.unwrap();
    n3.start().await;
    assert_not_a_member(
        &n3,
        "n3",
        "removed",
        "node 3 was removed from fleet `web`, according to node `n",
    )
    .await;

    // Remove a running node.
    n1.control().remove_node(RemoveNodeRequest { name: "n2".into() }).await.unwrap();
    assert_not_a_member(&n2, "n2", "removed", "node 2 was removed from fleet `web`").await;

    // After a restart the node detects its removal again, and does not disturb the fleet.
    let term_before = raft_term_metric(&n1).await;
    n2.kill();
    n2.start().await;
    assert_not_a_member(&n2, "n2", "removed", "node 2 was removed from fleet `web`").await;
    n1.control().apply(apply_request(2, None)).await.unwrap();
    let status = n1.wait_for_status("n1 alone", |status| node_revisions(status) == [2]).await;
    assert_eq!((status.leader.as_str(), status.warnings.as_slice()), ("n1", [].as_slice()));
    assert_eq!(raft_term_metric(&n1).await, term_before, "nobody campaigned");
}

#[tokio::test(flavor = "multi_thread")]
async fn cloned_node_is_rejected_and_original_keeps_running() {
    let fleet = Fleet::new("copy").await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let mut n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    let n3 = fleet.start_joined_agent("n3", &["realserver"], &n1).await;
    n1.wait_for_status("three voters", |status| are_all_voters(status, 3)).await;
    n2.stop().await;
    let mut copy = fleet.clone_agent_disk("n2", &["director"], &n2);
    n2.start().await;
    n1.wait_for_status("n2 is back", |status| are_all_voters(status, 3)).await;
    let term_before = raft_term_metric(&n1).await;

    copy.start().await;
    assert_not_a_member(&copy, "n2", "copy", "node 2 is already running at ").await;
    assert!(!copy.data_path("removed.json").exists(), "only a removal is stored");
    for agent in [&n1, &n2, &n3] {
        let status = agent.wait_for_status("all vote", |status| are_all_voters(status, 3)).await;
        assert_eq!(raft_role(&status, "n2"), Some("voter"), "{status:?}");
    }
    n1.control().apply(apply_request(1, None)).await.unwrap();
    n2.wait_for_status("revision 1 everywhere", |status| node_revisions(status) == [1, 1, 1]).await;
    assert_eq!(raft_term_metric(&n1).await, term_before, "nobody campaigned");
    // The fleet's status warns about the clone.
    n1.wait_for_status("a warning", |status| {
        let line = "refusing a clone of node n2";
        status.warnings.iter().any(|warning| warning.contains(line))
    })
    .await;
}

/// No other node could reject the clone, so it must find the original before it elects itself.
#[tokio::test(flavor = "multi_thread")]
async fn clone_of_single_node_fleet_detects_original_before_electing_itself() {
    let fleet = Fleet::new("copy-of-one").await;
    let mut n1 = fleet.start_first_agent("n1", &["director"]).await;
    n1.wait_for_status("a leader", |status| status.quorum).await;
    n1.stop().await;
    let mut copy = fleet.clone_agent_disk("n1", &["director"], &n1);
    n1.start().await;
    n1.wait_for_status("a leader", |status| status.quorum).await;
    copy.start().await;
    assert_not_a_member(&copy, "n1", "copy", "node 1 is already running at ").await;
    assert!(!copy.read_log().contains("lease acquired"), "{}", copy.read_log());
    n1.control().apply(apply_request(1, None)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn third_director_takes_over_vote_from_witness() {
    let fleet = Fleet::new("promote").await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let _n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    let n3 = fleet.start_joined_agent("n3", &["realserver"], &n1).await;
    let status = n3.wait_for_status("three voters", |status| are_all_voters(status, 3)).await;
    assert_eq!(raft_role(&status, "n3"), Some("witness"));
    let _n4 = fleet.start_joined_agent("n4", &["director"], &n1).await;
    let status = n1.wait_for_status("n4 votes in place of n3", |status| {
        raft_role(status, "n4") == Some("voter") && raft_role(status, "n3") == Some("learner")
    });
    assert!(status.await.quorum);
    // Any further real server is only a learner.
    let n5 = fleet.start_joined_agent("n5", &["realserver"], &n1).await;
    n5.wait_for_status("n5 has the state", |status| status.quorum && status.nodes.len() == 5).await;
    // `Watch` may begin with a cached status from before n5 joined.
    let status = n1.wait_for_status("all five answer", |status| {
        status.nodes.iter().filter(|node| node.reachable).count() == 5
    });
    assert_eq!(raft_role(&status.await, "n5"), Some("learner"));
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_voter_is_replaced_by_new_node() {
    let fleet = Fleet::new("replace").await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let mut n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    let _n3 = fleet.start_joined_agent("n3", &["realserver"], &n1).await;
    n1.wait_for_status("three voters", |status| are_all_voters(status, 3)).await;
    n1.control().apply(apply_request(1, None)).await.unwrap();
    n2.kill();
    let n4 = fleet.start_joined_agent("n4", &["director"], &n1).await;
    n1.control().remove_node(RemoveNodeRequest { name: "n2".into() }).await.unwrap();
    let status =
        n4.wait_for_status("n4 votes in place of n2", |status| are_all_voters(status, 3)).await;
    assert_eq!((raft_role(&status, "n2"), raft_role(&status, "n4")), (None, Some("voter")));
    n4.control().apply(apply_request(2, Some(1))).await.unwrap();
    n1.wait_for_status("revision 2 everywhere", |status| node_revisions(status) == [2, 2, 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_new_address_rejoins_under_same_name() {
    let fleet = Fleet::new("moved").await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let mut n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    let _n3 = fleet.start_joined_agent("n3", &["realserver"], &n1).await;
    let before = n1.wait_for_status("three voters", |status| are_all_voters(status, 3)).await;
    n2.stop().await;
    // With a new address and the old disk, the node is unreachable and does not disturb the fleet.
    let term_before = raft_term_metric(&n1).await;
    let mut with_old_disk = fleet.clone_agent_disk("n2", &["director"], &n2);
    with_old_disk.start().await;
    with_old_disk
        .wait_for_status("it says what is wrong", |status| {
            let differs = |line: &String| {
                line.contains("addresses is ") && line.contains("but the node joined with")
            };
            status.warnings.iter().any(differs)
        })
        .await;
    n1.control().apply(apply_request(1, None)).await.unwrap();
    assert_eq!(raft_term_metric(&n1).await, term_before, "nobody campaigned");
    with_old_disk.kill();
    // With a new address and an empty data directory, it rejoins with the same name and certificate.
    let mut moved = fleet.create_agent_in_dir("n2-moved", "n2", &["director"]);
    moved.join(&n1).await;
    moved.start().await;
    let after = n1
        .wait_for_status("n2 votes again", |status| {
            are_all_voters(status, 3) && status.nodes.iter().any(|node| node.id == 4)
        })
        .await;
    let id_and_addresses = |status: &StatusResponse| {
        let node = status.nodes.iter().find(|node| node.name == "n2").unwrap();
        (node.id, node.addresses.clone())
    };
    let ((old_id, old_addresses), (new_id, new_addresses)) =
        (id_and_addresses(&before), id_and_addresses(&after));
    assert_eq!((old_id, new_id), (2, 4));
    assert_ne!(old_addresses, new_addresses);
    n1.control().apply(apply_request(2, None)).await.unwrap();
    moved
        .wait_for_status("revision 2 everywhere", |status| node_revisions(status) == [2, 2, 2])
        .await;
    // With its old disk and old address, it is no longer a member.
    n2.start().await;
    assert_not_a_member(&n2, "n2", "removed", "node 2 was removed from fleet `web`").await;
}
