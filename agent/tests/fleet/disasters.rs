//! Disaster recovery: a lost quorum, a corrupt log, and snapshots.

use std::collections::BTreeSet;

use futures_util::StreamExt as _;
use lvsmesh_proto::backup::{self, Backup};
use lvsmesh_proto::v1::SaveSnapshotRequest;
use tonic::{Code, Status};

use crate::agent::{Agent, Fleet};
use crate::members::{are_all_voters, assert_not_a_member, raft_term_metric};
use crate::{apply_request, error_reason, node_revisions};

/// Runs an `lvs-agent` command. Returns whether it succeeded, and its stdout and stderr.
async fn run_command(agent: &Agent, arguments: &[&str]) -> (bool, String) {
    let output = agent.command(arguments).output().await.unwrap();
    let combined = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy_owned(combined))
}

#[tokio::test(flavor = "multi_thread")]
async fn force_new_fleet_keeps_survivor_and_old_members_must_rejoin() {
    let fleet = Fleet::new("recover").await;
    let mut n1 = fleet.start_first_agent("n1", &["director"]).await;
    let mut n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    let mut n3 = fleet.start_joined_agent("n3", &["realserver"], &n1).await;
    n1.wait_for_status("three voters", |status| are_all_voters(status, 3)).await;
    n1.control().apply(apply_request(1, None)).await.unwrap();
    n2.wait_for_status("revision 1 everywhere", |status| node_revisions(status) == [1, 1, 1]).await;

    let force = ["recover", "force-new-fleet", "--fleet", "web", "--survivor", "n2"];
    for arguments in [&["recover", "inspect"][..], &force[..]] {
        let (succeeded, output) = run_command(&n2, arguments).await;
        assert!(
            !succeeded && output.contains("error: an agent is running with the data directory "),
            "{output}"
        );
    }
    n2.kill();
    let (succeeded, output) = run_command(&n2, &force).await;
    assert!(
        !succeeded && output.contains("voters of this fleet are still reachable: n1 ("),
        "{output}"
    );
    n1.kill();
    n3.kill();
    let (succeeded, output) = run_command(&n2, &["recover", "inspect"]).await;
    assert!(succeeded && output.contains("or 1 with the uncommitted entries"), "{output}");
    let (succeeded, output) =
        run_command(&n2, &["recover", "force-new-fleet", "--fleet", "mail", "--survivor", "n2"])
            .await;
    assert!(!succeeded && output.contains("--fleet mail: this is web"), "{output}");
    let (succeeded, output) = run_command(&n2, &force).await;
    assert!(succeeded && output.contains("this node is now the only member"), "{output}");

    n2.start().await;
    let status = n2.wait_for_status("n2 alone", |status| are_all_voters(status, 1)).await;
    assert_eq!((status.leader.as_str(), status.revision), ("n2", 1));
    assert_eq!(
        n2.control().apply(apply_request(2, Some(1))).await.unwrap().into_inner().revision,
        2
    );

    // The old majority restarts with its old disks. It elects its own leader, and then the survivor reports that its
    // epoch is superseded.
    let term_before = raft_term_metric(&n2).await;
    n1.start().await;
    n3.start().await;
    let expected_reason = "was recovered from a surviving node: it is in epoch 1, and node ";
    assert_not_a_member(&n1, "n1", "superseded", expected_reason).await;
    assert_not_a_member(&n3, "n3", "superseded", expected_reason).await;
    assert_eq!(
        n2.control().apply(apply_request(3, Some(2))).await.unwrap().into_inner().revision,
        3
    );
    assert_eq!(raft_term_metric(&n2).await, term_before, "nobody campaigned against the survivor");

    // After a wipe, the old members join as new nodes.
    for agent in [&mut n1, &mut n3] {
        agent.kill();
        agent.wipe_data_dir();
        agent.join(&n2).await;
        agent.start().await;
    }
    let status = n2.wait_for_status("three voters", |status| are_all_voters(status, 3)).await;
    let ids = status.nodes.iter().map(|node| node.id).collect::<BTreeSet<_>>();
    assert_eq!(ids, BTreeSet::from([2, 4, 5]), "no id is used again");
    n1.wait_for_status("revision 3 everywhere", |status| node_revisions(status) == [3, 3, 3]).await;
    assert_eq!(
        n1.control().apply(apply_request(4, Some(3))).await.unwrap().into_inner().revision,
        4
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_raft_log_is_rejected_with_rejoin_hint() {
    let fleet = Fleet::new("damaged").await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let mut n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    n1.wait_for_status("two voters", |status| are_all_voters(status, 2)).await;
    n2.stop().await;
    n2.corrupt_raft_log();
    let (succeeded, output) = run_command(&n2, &["run", "--insecure"]).await;
    assert!(!succeeded && output.contains("raft.redb is corrupt"), "{output}");
    assert!(output.contains("hint: ") && output.contains("lvs-agent join ADDRESS"), "{output}");
    let (succeeded, output) = run_command(&n2, &["recover", "inspect"]).await;
    assert!(!succeeded && output.contains("raft.redb is corrupt"), "{output}");
}

async fn fetch_snapshot(agent: &Agent, stale: bool) -> Result<Backup, Status> {
    let mut chunks =
        agent.control().save_snapshot(SaveSnapshotRequest { stale }).await?.into_inner();
    let mut file = Vec::new();
    while let Some(chunk) = chunks.next().await {
        file.extend(chunk?.piece);
    }
    Ok(backup::decode(&file).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_from_any_node_is_current_unless_quorum_is_lost() {
    let fleet = Fleet::new("backup").await;
    let mut n1 = fleet.start_first_agent("n1", &["director"]).await;
    let mut n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    let n3 = fleet.start_joined_agent("n3", &["realserver"], &n1).await;
    n1.wait_for_status("three voters", |status| are_all_voters(status, 3)).await;
    for (weight, agent) in (1..).zip([&n1, &n2, &n3]) {
        let revision =
            agent.control().apply(apply_request(weight, None)).await.unwrap().into_inner().revision;
        // Every node's snapshot must include that revision at once.
        for node in [&n3, &n1, &n2] {
            let backup = fetch_snapshot(node, false).await.unwrap();
            assert_eq!(backup.state.revision(), revision);
            assert!(!backup.header.stale);
        }
    }
    let backup = fetch_snapshot(&n3, false).await.unwrap();
    assert_eq!((backup.header.fleet.as_str(), backup.header.epoch), ("web", 0));
    assert_eq!(backup.header.voters, [1, 2, 3]);
    assert_eq!(backup.state.members().len(), 3);
    assert_eq!(backup.state.history().summaries().count(), 3, "revisions are in it");

    n1.kill();
    n2.kill();
    let refused = fetch_snapshot(&n3, false).await.unwrap_err();
    assert_eq!(
        (refused.code(), error_reason(&refused)),
        (Code::Unavailable, Some("no-quorum")),
        "{refused}"
    );
    let backup = fetch_snapshot(&n3, true).await.unwrap();
    assert_eq!((backup.state.revision(), backup.header.stale), (3, true));
    assert_eq!(backup.header.taken_by, "n3");
}
