//! The `Plan` call, which previews a change on every node.

use lvsmesh_proto::v1::PlanRequest;
use tonic::Code;

use crate::agent::Fleet;
use crate::{apply_request, document_with_weight};

#[tokio::test(flavor = "multi_thread")]
async fn plan_covers_every_node_and_reports_unreachable_nodes() {
    let fleet = Fleet::new("plan").await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    let mut n3 = fleet.start_joined_agent("n3", &["realserver"], &n1).await;
    n2.wait_for_status("three voters", |status| {
        status.quorum && status.nodes.iter().all(|node| node.raft != "learner")
    })
    .await;
    n1.control().apply(apply_request(1, None)).await.unwrap();
    n2.wait_for_status("n2 knows it", |status| status.revision == 1).await;

    let request_plan = async |request: PlanRequest| n2.control().plan(request).await;
    let next_document_request =
        || PlanRequest { document: Some(document_with_weight("web", 2)), ..PlanRequest::default() };
    let plan = request_plan(next_document_request()).await.unwrap().into_inner();
    assert_eq!((plan.revision, plan.unchanged), (1, false));
    assert!(plan.changes[0].contains("192.0.2.9:80"), "{:?}", plan.changes);
    let names: Vec<_> = plan.nodes.iter().map(|node| (&*node.node, &*node.fault)).collect();
    assert_eq!(names, [("n1", ""), ("n2", ""), ("n3", "")]);
    let unchanged_request =
        PlanRequest { document: Some(document_with_weight("web", 1)), ..PlanRequest::default() };
    assert!(request_plan(unchanged_request).await.unwrap().into_inner().unchanged);

    // Planning changed nothing. A plan against an outdated revision is rejected.
    assert_eq!(n1.wait_for_status("nothing happened", |status| status.quorum).await.revision, 1);
    let stale = request_plan(PlanRequest { expected_revision: Some(0), ..next_document_request() })
        .await
        .unwrap_err();
    assert_eq!(stale.code(), Code::Aborted, "{stale}");
    let unknown = request_plan(PlanRequest { node: "n9".into(), ..next_document_request() })
        .await
        .unwrap_err();
    assert_eq!(unknown.code(), Code::NotFound, "{unknown}");

    n3.kill();
    let plan = request_plan(next_document_request()).await.unwrap().into_inner();
    assert!(!plan.nodes[2].fault.is_empty(), "{:?}", plan.nodes[2]);
    let kernel = PlanRequest { node: "n1".into(), ..PlanRequest::default() };
    let kernel = request_plan(kernel).await.unwrap().into_inner();
    assert_eq!((kernel.nodes.len(), kernel.nodes[0].count), (1, 0), "as it should be");
}
