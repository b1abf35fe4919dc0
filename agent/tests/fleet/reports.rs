//! Real servers push their status to the leader.

use std::time::Duration;

use lvsmesh_proto::v1::{StatusRequest, StatusResponse};

use crate::agent::{Agent, Fleet};
use crate::{apply, revisions};

/// Established connections to the agent's gRPC port.
fn callers(agent: &Agent) -> usize {
    let local = format!("{:08X}:{:04X}", u32::from_ne_bytes(agent.address().octets()), 7400);
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let established = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    established.filter(|fields| fields[1] == local && fields[3] == "01").count()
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
    let asked = fleet.joined("n4", &["realserver"], &one).await;
    let mut other = fleet.joined("n5", &["realserver"], &one).await;
    one.control().apply(apply(1, None)).await.unwrap();
    one.until("all have the revision", |status| revisions(status) == [1; 5]).await;
    // The leader subscribes within a second.
    tokio::time::sleep(Duration::from_secs(3)).await;

    let before = callers(&other);
    let status = asked.control().status(StatusRequest::default()).await.unwrap().into_inner();
    assert_eq!(revisions(&status), [1; 5]);
    one.control().apply(apply(2, None)).await.unwrap();
    asked.until("the change is reported", |status| revisions(status) == [2; 5]).await;
    assert!(before > 0 && callers(&other) <= before, "n4 connected to n5");

    other.kill();
    asked.until("its report is dropped", |status| !reachable(status, "n5")).await;
    other.run().await;
    asked.until("it is back", |status| reachable(status, "n5")).await;
}
