//! Nodes compare their replicated state.

use lvsmesh_agent::raft::storage::{LogStore as _, RedbStore};
use lvsmesh_core::state::{Parts, State};
use lvsmesh_proto::convert::{decode_snapshot, encode_snapshot};
use lvsmesh_proto::v1::{ExamineRequest, ListEventsRequest};

use crate::agent::{Agent, Fleet};
use crate::{WAIT_TIMEOUT, apply_request, node_revisions};

/// Returns the `doctor` finding about the agent's replicated state, if any.
async fn state_finding(agent: &Agent) -> Option<String> {
    let response = agent.control().examine(ExamineRequest::default()).await.unwrap().into_inner();
    let finding = response.findings.into_iter().find(|finding| finding.name == "state")?;
    Some(format!("{}; {}", finding.what, finding.remedy))
}

async fn await_event(agent: &Agent, kind: &str) {
    let events = async || {
        agent.control().list_events(ListEventsRequest::default()).await.unwrap().into_inner().events
    };
    let found = async {
        while !events().await.iter().any(|event| event.kind == kind && event.node == "n3") {
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, found).await.expect(kind);
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_diverged_node_and_rejoin_repairs_it() {
    let fleet = Fleet::new("replicas").await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    let mut n3 = fleet.start_joined_agent("n3", &["realserver"], &n1).await;
    let apply_and_wait = async |revision: u32| {
        n1.control().apply(apply_request(revision, None)).await.unwrap();
        n1.wait_for_status("three voters have the revision", |status| {
            node_revisions(status) == [u64::from(revision); 3]
                && status.nodes.iter().all(|node| node.raft != "learner")
        })
        .await
    };
    apply_and_wait(1).await;
    assert_eq!([state_finding(&n1).await, state_finding(&n3).await], [None, None]);

    // Simulate a release that applied an entry differently.
    n3.stop().await;
    let mut store = RedbStore::open(&n3.data_path("raft.redb")).unwrap();
    let mut snapshot = store.stored_snapshot().unwrap().unwrap();
    let parts = decode_snapshot(&snapshot.data).unwrap().parts();
    let state = State::from_parts(Parts { next_id: parts.next_id + 1, ..parts }).unwrap();
    snapshot.data = encode_snapshot(&state);
    store.compact(&snapshot, 0).unwrap();
    drop(store);
    n3.start().await;

    apply_and_wait(2).await;
    let found = async |agent: &Agent| {
        for _ in 0..100 {
            match state_finding(agent).await {
                Some(found) => return found,
                // One node is an entry ahead, and there is no checkpoint yet.
                None => tokio::time::sleep(std::time::Duration::from_millis(100)).await,
            }
        }
        panic!("no difference is reported")
    };
    let (finding_on_n2, finding_on_n3) = (found(&n2).await, found(&n3).await);
    assert!(
        finding_on_n2.contains("from that of n3") && finding_on_n2.contains(": members;"),
        "{finding_on_n2}"
    );
    assert!(finding_on_n3.contains("remove and rejoin this node"), "{finding_on_n3}");
    let status =
        n2.wait_for_status("status fails", |status| !status.nodes[0].faults.is_empty()).await;
    let fault = &status.nodes[0].faults[0];
    assert!(fault.starts_with("node n3 has diverged") && fault.contains("--replace"), "{fault}");
    assert!(n1.metrics().await.contains("lvsmesh_raft_diverged_nodes 1"));
    await_event(&n1, "state-diverged").await;

    n3.stop().await;
    n3.wipe_data_dir();
    n3.join(&n1).await;
    n3.start().await;
    apply_and_wait(3).await;
    await_event(&n1, "state-repaired").await;
    assert_eq!([state_finding(&n1).await, state_finding(&n3).await], [None, None]);
}
