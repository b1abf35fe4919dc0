//! Third-party gRPC clients: watch streams, the health service and reflection.

use futures_util::future::join_all;
use lvsmesh_core::version::OLDEST_CLIENT;
use lvsmesh_proto::v1::control_client::ControlClient;
use lvsmesh_proto::v1::{ApplyOnTrialRequest, ApplyRequest, GetRequest, Ipvs, StatusRequest};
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
use crate::{WAIT_TIMEOUT, apply_request};

fn endpoint(agent: &Agent) -> Endpoint {
    Endpoint::from_shared(format!("http://{}:7400", agent.address())).unwrap()
}

fn channel(agent: &Agent) -> Channel {
    endpoint(agent).connect_lazy()
}

const fn watch_request_after(revision: u64) -> StatusRequest {
    StatusRequest { after: Some(revision), pool_servers: false, test_disks: false }
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_must_be_restarted_when_client_lags_behind_retained_revisions() {
    /// Number of revisions to apply: more than the 200 that the fleet retains.
    const REVISION_COUNT: u32 = 600;
    let fleet = Fleet::new("watch").await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;

    // A client that does not read, with a flow control window smaller than all revisions together.
    let window = 65_535;
    let slow = endpoint(&n1).initial_stream_window_size(window);
    let slow = slow.initial_connection_window_size(window).connect_lazy();
    let mut slow =
        ControlClient::new(slow).watch(watch_request_after(0)).await.unwrap().into_inner();
    let apply_revision = async |weight: u32| {
        let request = ApplyRequest { message: "x".repeat(900), ..apply_request(weight, None) };
        n1.control().apply(request).await.unwrap().into_inner().revision
    };
    let mut last = 0;
    for first in (1..=REVISION_COUNT).step_by(20) {
        // Writes must not block on the slow client.
        let applied =
            timeout(WAIT_TIMEOUT, join_all((first..first + 20).map(apply_revision))).await.unwrap();
        last = last.max(applied.into_iter().max().unwrap());
    }
    assert_eq!(last, u64::from(REVISION_COUNT));
    let mut seen = 0;
    let error = loop {
        match timeout(WAIT_TIMEOUT, slow.message()).await.unwrap() {
            Ok(response) => {
                for revision in response.expect("the agent runs").revisions {
                    assert_eq!(revision.revision, seen + 1, "one was left out");
                    seen += 1;
                }
            }
            Err(status) => break status,
        }
    };
    assert_eq!(error.code(), Code::NotFound, "{error}");
    assert_eq!(error.get_details_error_info().unwrap().reason, "UNKNOWN_REVISION");
    assert!(seen < last, "it was not slow");

    // The client fetches the current revision and resumes the watch on another agent.
    let current_revision =
        n1.control().get(GetRequest::default()).await.unwrap().into_inner().revision;
    assert_eq!(current_revision, last);
    let mut stream =
        n2.control().watch(watch_request_after(current_revision)).await.unwrap().into_inner();
    let new = apply_revision(1).await;
    let found = async {
        loop {
            let status = stream.message().await.unwrap().expect("the agent runs");
            if !status.revisions.is_empty() {
                return (status.revision, status.revisions.len(), status.revisions[0].revision);
            }
        }
    };
    assert_eq!(timeout(WAIT_TIMEOUT, found).await.unwrap(), (new, 1, new));
}

#[tokio::test(flavor = "multi_thread")]
async fn reflection_lists_public_services_and_health_follows_quorum() {
    let fleet = Fleet::new("asked").await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let mut n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    n1.wait_for_status("two voters", |status| {
        status.quorum && status.nodes.iter().filter(|node| node.raft == "voter").count() == 2
    })
    .await;

    let mut health = HealthClient::new(channel(&n1));
    let health_request = |service: &str| HealthCheckRequest { service: service.to_owned() };
    let unknown = health.check(health_request("lvsmesh.internal.v1.Peer")).await.unwrap_err();
    assert_eq!(unknown.code(), Code::NotFound, "{unknown}");
    let mut serving =
        health.watch(health_request("lvsmesh.v1.Control")).await.unwrap().into_inner();
    let mut wait_for_serving_status = async |wanted: ServingStatus| {
        let reached = async {
            while serving.message().await.unwrap().expect("the agent runs").status != wanted as i32
            {
            }
        };
        timeout(WAIT_TIMEOUT, reached).await.unwrap();
    };
    wait_for_serving_status(ServingStatus::Serving).await;

    let (request_tx, requests) = tokio::sync::mpsc::channel(1);
    let requests = tokio_stream::wrappers::ReceiverStream::new(requests);
    let mut reflection = ServerReflectionClient::new(channel(&n2));
    let responses = reflection.server_reflection_info(requests).await.unwrap();
    let mut responses = responses.into_inner();
    let list = MessageRequest::ListServices(String::new());
    let list = ServerReflectionRequest { host: String::new(), message_request: Some(list) };
    request_tx.send(list).await.unwrap();
    let response = responses.next().await.unwrap().unwrap().message_response;
    let Some(MessageResponse::ListServicesResponse(list)) = response else {
        panic!("{response:?}")
    };
    let names: Vec<_> = list.service.iter().map(|service| service.name.as_str()).collect();
    assert!(names.contains(&"lvsmesh.v1.Control"), "{names:?}");
    assert!(!names.iter().any(|name| name.contains("internal")), "{names:?}");

    // An open reflection stream does not keep the agent from stopping.
    n2.stop().await;
    assert!(!n2.read_log().contains("some tasks did not stop in time"), "{}", n2.read_log());
    wait_for_serving_status(ServingStatus::NotServing).await;
    let agent = health.check(health_request("")).await.unwrap().into_inner();
    assert_eq!(agent.status, ServingStatus::Serving as i32, "it still answers");
    drop(request_tx);
}

fn declaring<T>(level: Option<u32>, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    if let Some(level) = level {
        lvsmesh_proto::version::set_client_level(request.metadata_mut(), level);
    }
    request
}

#[tokio::test(flavor = "multi_thread")]
async fn client_without_the_oldest_level_reads_every_key_and_cannot_apply() {
    let fleet = Fleet::new("levels").await;
    let leader = fleet.start_first_agent("n1", &["director"]).await;
    let follower = fleet.start_joined_agent("n2", &["director"], &leader).await;
    let mut change = apply_request(1, None);
    let ipvs = Ipvs { notrack: true, ..Ipvs::default() };
    change.document.as_mut().unwrap().fleet.as_mut().unwrap().ipvs = Some(ipvs);
    leader.control().apply(change).await.unwrap();

    for level in [None, Some(OLDEST_CLIENT - 1)] {
        for agent in [&leader, &follower] {
            let mut client = ControlClient::new(channel(agent));
            let read = client.get(declaring(level, GetRequest::default())).await.unwrap();
            assert_eq!(read.get_ref().revision, 1);
            assert!(read.into_inner().document.unwrap().fleet.unwrap().ipvs.unwrap().notrack);

            let change = Some(apply_request(2, None));
            let pending = ApplyOnTrialRequest { change, confirm_within_ms: 60_000 };
            for refusal in [
                client.apply(declaring(level, apply_request(2, None))).await.unwrap_err(),
                client.apply_on_trial(declaring(level, pending)).await.unwrap_err(),
            ] {
                assert_eq!(refusal.code(), Code::FailedPrecondition, "{refusal}");
                assert_eq!(refusal.get_details_error_info().unwrap().reason, "CLIENT_TOO_OLD");
                let hint = refusal.metadata().get_bin("lvsmesh-hint-bin").unwrap();
                let hint = String::from_utf8(hint.to_bytes().unwrap().to_vec()).unwrap();
                assert!(hint.contains("`lvsmesh-level: "), "{hint}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn oldest_client_changes_the_document_unless_it_would_drop_a_newer_key() {
    let fleet = Fleet::new("oldest-client").await;
    let leader = fleet.start_first_agent("n1", &["director"]).await;
    let follower = fleet.start_joined_agent("n2", &["director"], &leader).await;
    let mut oldest = ControlClient::new(channel(&follower));
    oldest.apply(declaring(Some(OLDEST_CLIENT), apply_request(1, None))).await.unwrap();

    let mut change = apply_request(2, None);
    let ipvs = Ipvs { ip_forward: lvsmesh_proto::v1::IpForward::All.into(), ..Ipvs::default() };
    change.document.as_mut().unwrap().fleet.as_mut().unwrap().ipvs = Some(ipvs);
    leader.control().apply(change).await.unwrap();
    let omitting = declaring(Some(OLDEST_CLIENT), apply_request(3, None));
    let refusal = oldest.apply(omitting).await.unwrap_err();
    assert_eq!(refusal.get_details_error_info().unwrap().reason, "CLIENT_TOO_OLD");
    assert!(refusal.message().contains("fleet.ipvs.ip_forward"), "{refusal}");
}
