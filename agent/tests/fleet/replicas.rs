//! Nodes compare their replicated state.

use lvsmesh_agent::raft::storage::{LogStore as _, RedbStore};
use lvsmesh_core::state::{Parts, State};
use lvsmesh_proto::convert::{decode_snapshot, encode_snapshot};
use lvsmesh_proto::v1::{ExamineRequest, ListEventsRequest};

use crate::agent::{Agent, Fleet};
use crate::{PATIENCE, apply, revisions};

/// What `doctor` says of the replicated state there.
async fn finding(agent: &Agent) -> Option<String> {
    let examined = agent.control().examine(ExamineRequest::default()).await.unwrap().into_inner();
    let finding = examined.findings.into_iter().find(|finding| finding.name == "state")?;
    Some(format!("{}; {}", finding.what, finding.remedy))
}

async fn await_event(agent: &Agent, kind: &str) {
    let events = async || {
        agent
            .control()
            .list_events(ListEventsRequest { limit: 0 })
            .await
            .unwrap()
            .into_inner()
            .events
    };
    let found = async {
        while !events().await.iter().any(|event| event.kind == kind && event.node == "n3") {
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    };
    tokio::time::timeout(PATIENCE, found).await.expect(kind);
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_the_node_whose_state_differs_and_joining_again_repairs_it() {
    let fleet = Fleet::new("replicas").await;
    let one = fleet.first("n1", &["director"]).await;
    let two = fleet.joined("n2", &["director"], &one).await;
    let mut three = fleet.joined("n3", &["realserver"], &one).await;
    let settle = async |revision: u32| {
        one.control().apply(apply(revision, None)).await.unwrap();
        one.until("three voters have the revision", |status| {
            revisions(status) == [u64::from(revision); 3]
                && status.nodes.iter().all(|node| node.raft != "learner")
        })
        .await
    };
    settle(1).await;
    assert_eq!([finding(&one).await, finding(&three).await], [None, None]);

    // As if its version had applied an entry differently.
    three.stop().await;
    let mut store = RedbStore::open(&three.data("raft.redb")).unwrap();
    let mut snapshot = store.stored_snapshot().unwrap().unwrap();
    let parts = decode_snapshot(&snapshot.data).unwrap().parts();
    let state = State::from_parts(Parts { next_id: parts.next_id + 1, ..parts }).unwrap();
    snapshot.data = encode_snapshot(&state);
    store.compact(&snapshot, 0).unwrap();
    drop(store);
    three.run().await;

    settle(2).await;
    let found = async |agent: &Agent| {
        for _ in 0..100 {
            match finding(agent).await {
                Some(found) => return found,
                // One of them is an entry ahead, and there is no checkpoint yet.
                None => tokio::time::sleep(std::time::Duration::from_millis(100)).await,
            }
        }
        panic!("no difference is reported")
    };
    let (theirs, own) = (found(&two).await, found(&three).await);
    assert!(theirs.contains("from that of n3") && theirs.contains(": members;"), "{theirs}");
    assert!(own.contains("remove and rejoin this node"), "{own}");
    let status = two.until("status fails", |status| !status.nodes[0].faults.is_empty()).await;
    let fault = &status.nodes[0].faults[0];
    assert!(fault.starts_with("node n3 has diverged") && fault.contains("--replace"), "{fault}");
    assert!(one.metrics().await.contains("lvsmesh_raft_diverged_nodes 1"));
    await_event(&one, "state-diverged").await;

    three.stop().await;
    three.empty_disk();
    three.join(&one).await;
    three.run().await;
    settle(3).await;
    await_event(&one, "state-repaired").await;
    assert_eq!([finding(&one).await, finding(&three).await], [None, None]);
}
