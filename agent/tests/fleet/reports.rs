//! Real servers push their status to the leader.

use std::path::PathBuf;
use std::time::Duration;

use lvsmesh_proto::v1::{StatusRequest, StatusResponse};

use crate::agent::{Agent, Fleet};
use crate::{apply_request, node_revisions};

/// Returns whether `caller` has a TCP connection to the gRPC port of `callee`.
fn has_grpc_connection(caller: &Agent, callee: &Agent) -> bool {
    let remote = format!("{:08X}:{:04X}", u32::from_ne_bytes(callee.address().octets()), 7400);
    let files = std::fs::read_dir(format!("/proc/{}/fd", caller.pid())).unwrap().flatten();
    let files: Vec<PathBuf> = files.filter_map(|file| file.path().read_link().ok()).collect();
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let mut sockets = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    sockets.any(|it| it[2] == remote && files.contains(&format!("socket:[{}]", it[9]).into()))
}

fn is_reachable(status: &StatusResponse, name: &str) -> bool {
    status.nodes.iter().any(|node| node.name == name && node.reachable)
}

#[tokio::test(flavor = "multi_thread")]
async fn status_on_a_real_server_is_current_without_calling_other_real_servers() {
    let fleet = Fleet::new("reports").await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let _n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    let _n3 = fleet.start_joined_agent("n3", &["director"], &n1).await;
    let mut n4 = fleet.start_joined_agent("n4", &["realserver"], &n1).await;
    let mut n5 = fleet.start_joined_agent("n5", &["realserver"], &n1).await;
    n1.control().apply(apply_request(1, None)).await.unwrap();
    n1.wait_for_status("all have the revision", |status| node_revisions(status) == [1; 5]).await;

    // While the leader has no current report from n5, for example after a stall, n4 is expected to call n5. It keeps
    // that connection until it restarts.
    for revision in 2..=4 {
        // The leader subscribes within a second.
        tokio::time::sleep(Duration::from_secs(3)).await;
        let status = n4.control().status(StatusRequest::default()).await.unwrap().into_inner();
        assert_eq!(node_revisions(&status), [u64::from(revision - 1); 5]);
        n1.control().apply(apply_request(revision, None)).await.unwrap();
        let current = [u64::from(revision); 5];
        n4.wait_for_status("the change is reported", |status| node_revisions(status) == current)
            .await;
        if has_grpc_connection(&n4, &n1) && !has_grpc_connection(&n4, &n5) {
            break;
        }
        assert!(revision < 4, "n4 connected to n5, or not to the leader");
        n4.kill();
        n4.start().await;
    }

    n5.kill();
    n4.wait_for_status("its report is dropped", |status| !is_reachable(status, "n5")).await;
    n5.start().await;
    n4.wait_for_status("it is back", |status| is_reachable(status, "n5")).await;
}
