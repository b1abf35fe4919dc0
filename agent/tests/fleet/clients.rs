//! Programs that are not `lvsctl`: they follow the fleet, ask for its health, and for the calls that there are.

use futures_util::future::join_all;
use lvsmesh_proto::v1::control_client::ControlClient;
use lvsmesh_proto::v1::{ApplyRequest, GetRequest, StatusRequest};
use tokio::time::timeout;
use tokio_stream::StreamExt as _;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_types::StatusExt as _;

use crate::agent::{Agent, Fleet};
use crate::{PATIENCE, apply};

fn endpoint(agent: &Agent) -> Endpoint {
    Endpoint::from_shared(format!("http://{}:7400", agent.address())).unwrap()
}

fn channel(agent: &Agent) -> Channel {
    endpoint(agent).connect_lazy()
}

const fn after(revision: u64) -> StatusRequest {
    StatusRequest { after: Some(revision) }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_goes_on_at_another_agent_and_a_slow_client_is_told_to_begin_anew() {
    /// Of which 200 are kept.
    const REVISIONS: u32 = 600;
    let fleet = Fleet::new("watch").await;
    let one = fleet.first("n1", &["director"]).await;
    let two = fleet.joined("n2", &["director"], &one).await;

    // A client that does not read, behind a window that some of the revisions fill.
    let window = 65_535;
    let slow = endpoint(&one).initial_stream_window_size(window);
    let slow = slow.initial_connection_window_size(window).connect_lazy();
    let mut slow = ControlClient::new(slow).watch(after(0)).await.unwrap().into_inner();
    let change = async |mark: u32| {
        let request = ApplyRequest { message: "x".repeat(900), ..apply(mark, None) };
        one.control().apply(request).await.unwrap().into_inner().revision
    };
    let mut last = 0;
    for first in (1..=REVISIONS).step_by(20) {
        // Nobody waits for that client.
        let made = timeout(PATIENCE, join_all((first..first + 20).map(change))).await.unwrap();
        last = last.max(made.into_iter().max().unwrap());
    }
    assert_eq!(last, u64::from(REVISIONS));
    let mut seen = 0;
    let end = loop {
        match timeout(PATIENCE, slow.message()).await.unwrap() {
            Ok(answer) => {
                for revision in answer.expect("the agent runs").revisions {
                    assert_eq!(revision.revision, seen + 1, "one was left out");
                    seen += 1;
                }
            }
            Err(status) => break status,
        }
    };
    assert_eq!(end.code(), Code::NotFound, "{end}");
    assert_eq!(end.get_details_error_info().unwrap().reason, "UNKNOWN_REVISION");
    assert!(seen < last, "it was not slow");

    // It begins anew, and goes on at another agent.
    let known = one.control().get(GetRequest::default()).await.unwrap().into_inner().revision;
    assert_eq!(known, last);
    let mut stream = two.control().watch(after(known)).await.unwrap().into_inner();
    let new = change(1).await;
    let found = async {
        loop {
            let status = stream.message().await.unwrap().expect("the agent runs");
            if !status.revisions.is_empty() {
                return (status.revision, status.revisions.len(), status.revisions[0].revision);
            }
        }
    };
    assert_eq!(timeout(PATIENCE, found).await.unwrap(), (new, 1, new));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_without_protos_learns_which_calls_there_are_and_whether_they_work() {
    let fleet = Fleet::new("asked").await;
    let one = fleet.first("n1", &["director"]).await;
    let mut two = fleet.joined("n2", &["director"], &one).await;
    one.until("two voters", |status| {
        status.quorum && status.nodes.iter().filter(|node| node.raft == "voter").count() == 2
    })
    .await;

    let mut health = HealthClient::new(channel(&one));
    let of = |service: &str| HealthCheckRequest { service: service.to_owned() };
    let unknown = health.check(of("lvsmesh.internal.v1.Peer")).await.unwrap_err();
    assert_eq!(unknown.code(), Code::NotFound, "{unknown}");
    let mut serving = health.watch(of("lvsmesh.v1.Control")).await.unwrap().into_inner();
    let mut becomes = async |wanted: ServingStatus| {
        let told = async {
            while serving.message().await.unwrap().expect("the agent runs").status != wanted as i32
            {
            }
        };
        timeout(PATIENCE, told).await.unwrap();
    };
    becomes(ServingStatus::Serving).await;

    let (ask, questions) = tokio::sync::mpsc::channel(1);
    let questions = tokio_stream::wrappers::ReceiverStream::new(questions);
    let mut reflection = ServerReflectionClient::new(channel(&two));
    let answers = reflection.server_reflection_info(questions).await.unwrap();
    let mut answers = answers.into_inner();
    let list = MessageRequest::ListServices(String::new());
    let list = ServerReflectionRequest { host: String::new(), message_request: Some(list) };
    ask.send(list).await.unwrap();
    let answer = answers.next().await.unwrap().unwrap().message_response;
    let Some(MessageResponse::ListServicesResponse(list)) = answer else { panic!("{answer:?}") };
    let names: Vec<_> = list.service.iter().map(|service| service.name.as_str()).collect();
    assert!(names.contains(&"lvsmesh.v1.Control"), "{names:?}");
    assert!(!names.iter().any(|name| name.contains("internal")), "{names:?}");

    // Whoever keeps such a stream open does not keep the agent from stopping.
    two.stop().await;
    assert!(!two.log().contains("some tasks did not stop in time"), "{}", two.log());
    becomes(ServingStatus::NotServing).await;
    let agent = health.check(of("")).await.unwrap().into_inner();
    assert_eq!(agent.status, ServingStatus::Serving as i32, "it still answers");
    drop(ask);
}
