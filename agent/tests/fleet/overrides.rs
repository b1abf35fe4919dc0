//! What operators say of real servers outlives the leader that took it.

use lvsmesh_proto::v1::{ExplainRequest, HistoryRequest, SetOverrideRequest};
use tonic::Code;

use crate::agent::Fleet;
use crate::apply;

#[tokio::test(flavor = "multi_thread")]
async fn an_override_outlives_its_leader_and_the_next_one_ends_it_in_time() {
    let fleet = Fleet::new("override").await;
    let mut one = fleet.first("n1", &["director"]).await;
    let two = fleet.joined("n2", &["director"], &one).await;
    let three = fleet.joined("n3", &["realserver"], &one).await;
    two.until("three voters", |status| {
        status.leader == "n1" && status.nodes.iter().all(|node| node.raft != "learner")
    })
    .await;
    two.control().apply(apply(1, None)).await.unwrap();

    let said = |what: &str| SetOverrideRequest { what: what.into(), ..Default::default() };
    let for_good = SetOverrideRequest { weight: Some(5), ..said("192.0.2.9:80") };
    let answer = three.control().set_override(for_good).await.unwrap().into_inner();
    assert_eq!((answer.real_servers, answer.end_unix_ms), (vec!["192.0.2.9:80".into()], 0));
    let for_now = SetOverrideRequest { up: Some(true), lifetime_ms: 8_000, ..said("192.0.2.9") };
    assert!(three.control().set_override(for_now).await.unwrap().into_inner().end_unix_ms > 0);
    let unknown = SetOverrideRequest { up: Some(true), ..said("192.0.2.8") };
    assert_eq!(three.control().set_override(unknown).await.unwrap_err().code(), Code::NotFound);

    one.kill();
    let status = two.until("the next leader ends what was for a time", |status| {
        status.quorum && status.overrides.len() == 1
    });
    assert_eq!(status.await.overrides[0].verdict, "weight 5");
    let history = two.control().history(HistoryRequest { limit: 1 }).await.unwrap().into_inner();
    let end = &history.acts[0];
    assert!(end.author.starts_with("node/"), "{end:?}");
    assert!(end.what.starts_with("end of an override: 192.0.2.9, forced up by "), "{end:?}");
    one.run().await;
    one.until("n1 has heard of it", |status| status.overrides.len() == 1).await;

    // The document has no service that could be explained.
    let explain = ExplainRequest { service: "web".into(), ..Default::default() };
    assert_eq!(one.control().explain(explain).await.unwrap_err().code(), Code::NotFound);
}
