//! Real server overrides survive a leader change.

use lvsmesh_proto::v1::{ExplainRequest, HistoryRequest, SetOverrideRequest};
use tonic::Code;

use crate::agent::Fleet;
use crate::apply_request;

#[tokio::test(flavor = "multi_thread")]
async fn override_persists_until_expiry_when_leader_changes() {
    let fleet = Fleet::new("override").await;
    let mut n1 = fleet.start_first_agent("n1", &["director"]).await;
    let n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    let n3 = fleet.start_joined_agent("n3", &["realserver"], &n1).await;
    n2.wait_for_status("three voters", |status| {
        status.leader == "n1" && status.nodes.iter().all(|node| node.raft != "learner")
    })
    .await;
    n2.control().apply(apply_request(1, None)).await.unwrap();

    let override_request =
        |target: &str| SetOverrideRequest { what: target.into(), ..Default::default() };
    let permanent = SetOverrideRequest { weight: Some(5), ..override_request("192.0.2.9:80") };
    let response = n3.control().set_override(permanent).await.unwrap().into_inner();
    assert_eq!((response.real_servers, response.end_unix_ms), (vec!["192.0.2.9:80".into()], 0));
    let temporary =
        SetOverrideRequest { up: Some(true), lifetime_ms: 8_000, ..override_request("192.0.2.9") };
    assert!(n3.control().set_override(temporary).await.unwrap().into_inner().end_unix_ms > 0);
    let unknown = SetOverrideRequest { up: Some(true), ..override_request("192.0.2.8") };
    assert_eq!(n3.control().set_override(unknown).await.unwrap_err().code(), Code::NotFound);

    n1.kill();
    let status = n2.wait_for_status("the next leader ends what was for a time", |status| {
        status.quorum && status.overrides.len() == 1
    });
    assert_eq!(status.await.overrides[0].verdict, "weight 5");
    let history = n2.control().history(HistoryRequest { limit: 1 }).await.unwrap().into_inner();
    let expiry_entry = &history.acts[0];
    assert!(expiry_entry.author.starts_with("node/"), "{expiry_entry:?}");
    assert!(
        expiry_entry.what.starts_with("end of an override: 192.0.2.9, forced up by "),
        "{expiry_entry:?}"
    );
    n1.start().await;
    n1.wait_for_status("n1 has heard of it", |status| status.overrides.len() == 1).await;

    // The document has no service to explain.
    let explain = ExplainRequest { service: "web".into(), ..Default::default() };
    assert_eq!(n1.control().explain(explain).await.unwrap_err().code(), Code::NotFound);

    // Clearing the override of a server that has left its pool is reported as a change.
    let mut without_pools = apply_request(1, None);
    without_pools.document.as_mut().unwrap().pools.clear();
    n2.control().apply(without_pools).await.unwrap();
    let clear = override_request("192.0.2.9");
    let response = n2.control().set_override(clear).await.unwrap().into_inner();
    assert_eq!(response.real_servers, ["192.0.2.9:80"]);
}
