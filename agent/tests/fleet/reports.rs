//! Real servers push their status to the leader.

use std::path::PathBuf;
use std::time::Duration;

use lvsmesh_proto::v1::{StatusRequest, StatusResponse};

use crate::agent::{Agent, Fleet};
use crate::{apply, revisions};

/// Whether the first agent has a connection to the gRPC port of the second.
fn calls(caller: &Agent, called: &Agent) -> bool {
    let remote = format!("{:08X}:{:04X}", u32::from_ne_bytes(called.address().octets()), 7400);
    let files = std::fs::read_dir(format!("/proc/{}/fd", caller.pid())).unwrap().flatten();
    let files: Vec<PathBuf> = files.filter_map(|file| file.path().read_link().ok()).collect();
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let mut sockets = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    sockets.any(|it| it[2] == remote && files.contains(&format!("socket:[{}]", it[9]).into()))
}

fn reachable(status: &StatusResponse, name: &str) -> bool {
    status.nodes.iter().any(|node| node.name == name && node.reachable)
}

#[tokio::test(flavor = "multi_thread")]
async fn status_on_a_real_server_is_current_without_calling_other_real_servers() {
    let fleet = Fleet::new("reports").await;
    let one = fleet.first("n1", &["director"]).await;
    let _two = fleet.joined("n2", &["director"], &one).await;
    let _three = fleet.joined("n3", &["director"], &one).await;
    let mut asked = fleet.joined("n4", &["realserver"], &one).await;
    let mut other = fleet.joined("n5", &["realserver"], &one).await;
    one.control().apply(apply(1, None)).await.unwrap();
    one.until("all have the revision", |status| revisions(status) == [1; 5]).await;

    // While the leader has no current report of n5, as after a stall of either, n4 is meant to call n5. It keeps that connection until it restarts.
    for revision in 2..=4 {
        // The leader subscribes within a second.
        tokio::time::sleep(Duration::from_secs(3)).await;
        let status = asked.control().status(StatusRequest::default()).await.unwrap().into_inner();
        assert_eq!(revisions(&status), [u64::from(revision - 1); 5]);
        one.control().apply(apply(revision, None)).await.unwrap();
        let current = [u64::from(revision); 5];
        asked.until("the change is reported", |status| revisions(status) == current).await;
        if calls(&asked, &one) && !calls(&asked, &other) {
            break;
        }
        assert!(revision < 4, "n4 connected to n5, or not to the leader");
        asked.kill();
        asked.run().await;
    }

    other.kill();
    asked.until("its report is dropped", |status| !reachable(status, "n5")).await;
    other.run().await;
    asked.until("it is back", |status| reachable(status, "n5")).await;
}
