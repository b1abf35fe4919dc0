//! An unconfirmed change is rolled back, even if the leader dies or the client is disconnected.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use lvsmesh_proto::v1::{
    ApplyOnTrialRequest, ApplyRequest, ConfirmRequest, GetRequest, HistoryRequest,
    ListEventsRequest, RollBackPendingRequest, Trial, VersionRequest,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tonic::transport::Endpoint;
use tonic::{Code, Status};

use crate::agent::{Agent, Fleet};
use crate::{WAIT_TIMEOUT, apply_request, node_revisions};

fn unconfirmed_apply_request(weight: u32, confirm_within_ms: u64) -> ApplyOnTrialRequest {
    ApplyOnTrialRequest { change: Some(apply_request(weight, None)), confirm_within_ms }
}

async fn current_weight(agent: &Agent) -> u32 {
    let document = agent.control().get(GetRequest::default()).await.unwrap().into_inner().document;
    document.unwrap().pools[0].real_servers[0].weight.unwrap()
}

/// Starts a TCP proxy to `agent`. Once `cut` is set, it silently drops responses.
async fn start_lossy_proxy(agent: &Agent, mut cut: watch::Receiver<bool>) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let (address, to) = (listener.local_addr().unwrap(), agent.address());
    tokio::spawn(async move {
        let (client, _) = listener.accept().await.unwrap();
        let upstream = TcpStream::connect((to, 7400)).await.unwrap();
        let ((mut client_read, mut client_write), (mut upstream_read, mut upstream_write)) =
            (client.into_split(), upstream.into_split());
        let forward_requests =
            async { tokio::io::copy(&mut client_read, &mut upstream_write).await.map(drop) };
        let forward_responses = async {
            let mut buffer = [0; 4096];
            loop {
                let length = upstream_read.read(&mut buffer).await?;
                if length == 0 || *cut.borrow_and_update() {
                    return std::future::pending::<std::io::Result<()>>().await;
                }
                client_write.write_all(&buffer[..length]).await?;
            }
        };
        drop(tokio::join!(forward_requests, forward_responses));
    });
    address
}

#[tokio::test(flavor = "multi_thread")]
async fn unconfirmed_change_rolls_back_after_leader_kill_or_client_disconnect() {
    let fleet = Fleet::new("trial").await;
    let mut n1 = fleet.start_first_agent("n1", &["director"]).await;
    let n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    let n3 = fleet.start_joined_agent("n3", &["realserver"], &n1).await;
    n2.wait_for_status("three voters", |status| {
        status.leader == "n1" && status.nodes.iter().all(|node| node.raft != "learner")
    })
    .await;
    n2.control().apply(apply_request(1, None)).await.unwrap();
    let nothing_to_confirm = n2.control().confirm(ConfirmRequest::default()).await.unwrap_err();
    assert_eq!(nothing_to_confirm.code(), Code::NotFound, "{nothing_to_confirm}");
    let zero_timeout =
        n2.control().apply_on_trial(unconfirmed_apply_request(2, 0)).await.unwrap_err();
    assert_eq!(zero_timeout.code(), Code::InvalidArgument, "{zero_timeout}");

    // A confirmed change stays.
    let response = n3
        .control()
        .apply_on_trial(unconfirmed_apply_request(2, 600_000))
        .await
        .unwrap()
        .into_inner();
    let Trial { revision, back_to, left_ms, .. } = response.trial.unwrap();
    assert_eq!((response.change.unwrap().revision, revision, back_to), (2, 2, 1));
    assert!((1..=600_000).contains(&left_ms), "{left_ms}");
    n2.wait_for_status("the status says so", |status| status.trial.is_some()).await;
    let wrong_revision = ConfirmRequest { revision: 1, ..Default::default() };
    assert_eq!(n3.control().confirm(wrong_revision).await.unwrap_err().code(), Code::NotFound);
    let confirmed = n3.control().confirm(ConfirmRequest::default()).await.unwrap().into_inner();
    assert_eq!(confirmed.revision, 2);
    n2.wait_for_status("it stays", |status| status.trial.is_none()).await;

    // Kill the leader that accepted the change.
    n3.control().apply_on_trial(unconfirmed_apply_request(3, 8_000)).await.unwrap();
    assert_eq!(current_weight(&n2).await, 3);
    n1.kill();
    n2.wait_for_status("the next leader takes it back", |status| {
        status.quorum && status.revision == 4
    })
    .await;
    assert_eq!(current_weight(&n2).await, 2);
    let history = n2.control().history(HistoryRequest { limit: 1 }).await.unwrap().into_inner();
    let rollback = &history.revisions[0];
    assert_eq!(rollback.message, "revision 3 was rolled back: it was not confirmed within 8s");
    assert!(rollback.author.starts_with("node/"), "{rollback:?}");
    n1.start().await;
    n1.wait_for_status("n1 has heard of it", |status| node_revisions(status) == [4, 4, 4]).await;

    // Cut the client's connection during the request, so that the response never arrives.
    let (cut, is_cut) = watch::channel(false);
    let address = start_lossy_proxy(&n2, is_cut).await;
    let channel = Endpoint::from_shared(format!("http://{address}")).unwrap().connect_lazy();
    let mut proxied = crate::agent::control_over(channel);
    proxied.get(GetRequest::default()).await.unwrap();
    cut.send_replace(true);
    let call = tokio::time::timeout(
        Duration::from_secs(3),
        proxied.apply_on_trial(unconfirmed_apply_request(5, 4_000)),
    );
    assert!(call.await.is_err(), "nothing comes back");
    n2.wait_for_status("it is taken back", |status| status.revision == 6 && status.trial.is_none())
        .await;
    assert_eq!(current_weight(&n2).await, 2);
    let events = n2.control().list_events(ListEventsRequest::default()).await.unwrap();
    let events = events.into_inner().events;
    let kinds: Vec<&str> = events.iter().map(|event| event.kind.as_str()).collect();
    let confirmation_kinds = ["on-trial", "confirmed", "taken-back"];
    let recorded: Vec<&str> =
        kinds.into_iter().filter(|kind| confirmation_kinds.contains(kind)).collect();
    assert_eq!(
        recorded,
        ["on-trial", "confirmed", "on-trial", "taken-back", "on-trial", "taken-back"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_with_same_request_id_applies_change_once() {
    let fleet = Fleet::new("names").await;
    let mut n1 = fleet.start_first_agent("n1", &["director"]).await;
    let n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    let n3 = fleet.start_joined_agent("n3", &["realserver"], &n1).await;
    n2.wait_for_status("three voters", |status| {
        status.leader == "n1" && status.nodes.iter().all(|node| node.raft != "learner")
    })
    .await;
    let version = n2.control().version(VersionRequest {}).await.unwrap().into_inner();
    assert!(version.remembers_requests);
    let request_with_id = |weight, name: &str| ApplyRequest {
        request_id: name.into(),
        ..apply_request(weight, None)
    };
    let invalid_id = n2.control().apply(request_with_id(1, "a name")).await.unwrap_err();
    assert_eq!(invalid_id.code(), Code::InvalidArgument, "{invalid_id}");

    let (cut, is_cut) = watch::channel(false);
    let address = start_lossy_proxy(&n2, is_cut).await;
    let channel = Endpoint::from_shared(format!("http://{address}")).unwrap().connect_lazy();
    let mut proxied = crate::agent::control_over(channel);
    proxied.version(VersionRequest {}).await.unwrap();
    cut.send_replace(true);
    let lost =
        tokio::time::timeout(Duration::from_secs(3), proxied.apply(request_with_id(1, "first")));
    assert!(lost.await.is_err(), "nothing comes back");
    // Another client changes the same weight, and the leader dies.
    n3.wait_for_status("it was made", |status| status.revision == 1).await;
    n3.control().apply(apply_request(2, None)).await.unwrap();
    n1.kill();
    let retried = n3.control().apply(request_with_id(1, "first")).await.unwrap().into_inner();
    assert_eq!((retried.revision, retried.unchanged), (1, false), "as it was answered at first");
    assert_eq!(current_weight(&n3).await, 2, "and nothing was undone");
}

/// Retries while the call returns `Unavailable`, as `lvsctl` does for a request with an ID.
async fn retry_while_unavailable<A>(call: impl AsyncFn() -> Result<A, Status>) -> A {
    let attempts = async {
        loop {
            match call().await {
                Ok(response) => return response,
                Err(status) if status.code() == Code::Unavailable => {
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
                Err(status) => panic!("{status}"),
            }
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, attempts).await.expect("somebody answers")
}

/// Waits until all three nodes vote and a director is the leader. Returns that director's index.
async fn wait_for_leader_index(witness: &Agent) -> usize {
    let status = witness.wait_for_status("a director leads three voters", |status| {
        status.quorum
            && ["n1", "n2"].contains(&status.leader.as_str())
            && status.nodes.iter().all(|node| node.reachable && node.raft != "learner")
    });
    usize::from(status.await.leader == "n2")
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_confirm_and_rollback_each_survive_leader_kill() {
    let fleet = Fleet::new("steps").await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    let n3 = fleet.start_joined_agent("n3", &["realserver"], &n1).await;
    let mut directors = [n1, n2];
    let leader_index = wait_for_leader_index(&n3).await;
    // The leader enables request IDs only after every node has reported that it can read them.
    let leader_version =
        async || directors[leader_index].control().version(VersionRequest {}).await.unwrap();
    let started = std::time::Instant::now();
    while !leader_version().await.into_inner().remembers_requests {
        assert!(started.elapsed() < WAIT_TIMEOUT, "{}", directors[leader_index].read_log());
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    n3.control().apply(apply_request(1, None)).await.unwrap();

    // Kill the leader during the apply.
    let first = wait_for_leader_index(&n3).await;
    let change = ApplyRequest { request_id: "first".into(), ..apply_request(2, None) };
    let request = ApplyOnTrialRequest { change: Some(change), confirm_within_ms: 600_000 };
    let call = retry_while_unavailable(async || n3.control().apply_on_trial(request.clone()).await);
    let (response, ()) = tokio::join!(call, async { directors[first].kill() });
    assert_eq!(response.into_inner().change.unwrap().revision, 2, "it is made once");
    directors[first].start().await;

    // Kill the leader during the confirmation.
    let second = wait_for_leader_index(&n3).await;
    let confirm = ConfirmRequest { request_id: "second".into(), ..Default::default() };
    let call = retry_while_unavailable(async || n3.control().confirm(confirm.clone()).await);
    let (response, ()) = tokio::join!(call, async { directors[second].kill() });
    assert_eq!(response.into_inner().revision, 2);
    directors[second].start().await;

    // Kill the leader at the confirmation deadline.
    let third = wait_for_leader_index(&n3).await;
    n3.control().apply_on_trial(unconfirmed_apply_request(3, 2_000)).await.unwrap();
    tokio::time::sleep(Duration::from_millis(2_000)).await;
    directors[third].kill();
    n3.wait_for_status("it is taken back", |status| status.quorum && status.trial.is_none()).await;
    assert_eq!(current_weight(&n3).await, 2, "what was confirmed stays");
    let history = n3.control().history(HistoryRequest { limit: 9 }).await.unwrap().into_inner();
    let messages: Vec<&str> =
        history.revisions.iter().map(|revision| revision.message.as_str()).collect();
    let rollback_message = "revision 3 was rolled back: it was not confirmed within 2s";
    assert_eq!(messages, [rollback_message, "weight 3", "weight 2", "weight 1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn pending_revision_is_rolled_back_once_and_never_after_its_confirmation() {
    let fleet = Fleet::new("pending").await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let n2 = fleet.start_joined_agent("n2", &["realserver"], &n1).await;
    let try_weight = async |weight| {
        let response =
            n2.control().apply_on_trial(unconfirmed_apply_request(weight, 600_000)).await;
        response.unwrap().into_inner().trial.unwrap().revision
    };
    let roll_back = async |revision, request_id: &str| {
        let request_id = request_id.to_owned();
        let request = RollBackPendingRequest { revision, request_id, ..Default::default() };
        n2.control().roll_back_pending(request).await.unwrap().into_inner().rolled_back
    };
    n2.control().apply(apply_request(1, None)).await.unwrap();
    assert!(!roll_back(1, "").await, "it never awaited confirmation");

    let (replaced, pending) = (try_weight(2).await, try_weight(3).await);
    let request = RollBackPendingRequest { revision: replaced, ..Default::default() };
    let refusal = n2.control().roll_back_pending(request).await.unwrap_err();
    assert!(refusal.message().contains("is still in force"), "{refusal}");
    assert_eq!(current_weight(&n2).await, 3);
    assert!(roll_back(pending, "first").await);
    assert!(roll_back(pending, "first").await, "a retry gets the same response");
    assert!(!roll_back(pending, "second").await);
    assert_eq!(current_weight(&n2).await, 1);

    let mut kept = 1;
    for weight in 10..30 {
        let revision = try_weight(weight).await;
        let confirm = async {
            n2.control().confirm(ConfirmRequest { revision, ..Default::default() }).await.is_ok()
        };
        let (is_confirmed, is_rolled_back) = tokio::join!(confirm, roll_back(revision, ""));
        assert_ne!(is_confirmed, is_rolled_back);
        kept = if is_confirmed { weight } else { kept };
        assert_eq!(current_weight(&n2).await, kept);
    }
}
