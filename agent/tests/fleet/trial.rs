//! A change that nobody confirms is taken back, whatever becomes of the leader that took it and of whoever asked for it.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use lvsmesh_proto::v1::control_client::ControlClient;
use lvsmesh_proto::v1::{
    ApplyOnTrialRequest, ApplyRequest, ConfirmRequest, GetRequest, HistoryRequest,
    ListEventsRequest, Trial, VersionRequest,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tonic::transport::Endpoint;
use tonic::{Code, Status};

use crate::agent::{Agent, Fleet};
use crate::{PATIENCE, apply, revisions};

fn attempt(mark: u32, confirm_within_ms: u64) -> ApplyOnTrialRequest {
    ApplyOnTrialRequest { change: Some(apply(mark, None)), confirm_within_ms }
}

async fn weight(agent: &Agent) -> u32 {
    let document = agent.control().get(GetRequest::default()).await.unwrap().into_inner().document;
    document.unwrap().pools[0].real_servers[0].weight.unwrap()
}

/// A way to an agent that can be cut: then nothing comes back any more, and nobody is told.
async fn link(agent: &Agent, mut cut: watch::Receiver<bool>) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let (address, to) = (listener.local_addr().unwrap(), agent.address());
    tokio::spawn(async move {
        let (near, _) = listener.accept().await.unwrap();
        let far = TcpStream::connect((to, 7400)).await.unwrap();
        let ((mut near_read, mut near_write), (mut far_read, mut far_write)) =
            (near.into_split(), far.into_split());
        let there = async { tokio::io::copy(&mut near_read, &mut far_write).await.map(drop) };
        let back = async {
            let mut piece = [0; 4096];
            loop {
                let length = far_read.read(&mut piece).await?;
                if length == 0 || *cut.borrow_and_update() {
                    return std::future::pending::<std::io::Result<()>>().await;
                }
                near_write.write_all(&piece[..length]).await?;
            }
        };
        drop(tokio::join!(there, back));
    });
    address
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_taken_back_though_its_leader_is_killed_and_the_operators_link_is_cut() {
    let fleet = Fleet::new("trial").await;
    let mut one = fleet.first("n1", &["director"]).await;
    let two = fleet.joined("n2", &["director"], &one).await;
    let three = fleet.joined("n3", &["realserver"], &one).await;
    two.until("three voters", |status| {
        status.leader == "n1" && status.nodes.iter().all(|node| node.raft != "learner")
    })
    .await;
    two.control().apply(apply(1, None)).await.unwrap();
    let nothing = two.control().confirm(ConfirmRequest::default()).await.unwrap_err();
    assert_eq!(nothing.code(), Code::NotFound, "{nothing}");
    let never = two.control().apply_on_trial(attempt(2, 0)).await.unwrap_err();
    assert_eq!(never.code(), Code::InvalidArgument, "{never}");

    // Confirmed: it stays.
    let tried = three.control().apply_on_trial(attempt(2, 600_000)).await.unwrap().into_inner();
    let Trial { revision, back_to, left_ms, .. } = tried.trial.unwrap();
    assert_eq!((tried.change.unwrap().revision, revision, back_to), (2, 2, 1));
    assert!((1..=600_000).contains(&left_ms), "{left_ms}");
    two.until("the status says so", |status| status.trial.is_some()).await;
    let other = ConfirmRequest { revision: 1, ..Default::default() };
    assert_eq!(three.control().confirm(other).await.unwrap_err().code(), Code::NotFound);
    let confirmed = three.control().confirm(ConfirmRequest::default()).await.unwrap().into_inner();
    assert_eq!(confirmed.revision, 2);
    two.until("it stays", |status| status.trial.is_none()).await;

    // The leader that takes the change is killed.
    three.control().apply_on_trial(attempt(3, 8_000)).await.unwrap();
    assert_eq!(weight(&two).await, 3);
    one.kill();
    two.until("the next leader takes it back", |status| status.quorum && status.revision == 4)
        .await;
    assert_eq!(weight(&two).await, 2);
    let history = two.control().history(HistoryRequest { limit: 1 }).await.unwrap().into_inner();
    let back = &history.revisions[0];
    assert_eq!(back.message, "revision 3 was rolled back: it was not confirmed within 8s");
    assert!(back.author.starts_with("node/"), "{back:?}");
    one.run().await;
    one.until("n1 has heard of it", |status| revisions(status) == [4, 4, 4]).await;

    // The operator's link is cut while the change is on its way: the answer never comes.
    let (cut, is_cut) = watch::channel(false);
    let address = link(&two, is_cut).await;
    let channel = Endpoint::from_shared(format!("http://{address}")).unwrap().connect_lazy();
    let mut far = ControlClient::new(channel);
    far.get(GetRequest::default()).await.unwrap();
    cut.send_replace(true);
    let call = tokio::time::timeout(Duration::from_secs(3), far.apply_on_trial(attempt(5, 4_000)));
    assert!(call.await.is_err(), "nothing comes back");
    two.until("it is taken back", |status| status.revision == 6 && status.trial.is_none()).await;
    assert_eq!(weight(&two).await, 2);
    let events = two.control().list_events(ListEventsRequest { limit: 0 }).await.unwrap();
    let events = events.into_inner().events;
    let kinds: Vec<&str> = events.iter().map(|event| event.kind.as_str()).collect();
    let of_trials = ["on-trial", "confirmed", "taken-back"];
    let told: Vec<&str> = kinds.into_iter().filter(|kind| of_trials.contains(kind)).collect();
    assert_eq!(told, ["on-trial", "confirmed", "on-trial", "taken-back", "on-trial", "taken-back"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_whose_answer_was_lost_is_made_once_under_its_name() {
    let fleet = Fleet::new("names").await;
    let mut one = fleet.first("n1", &["director"]).await;
    let two = fleet.joined("n2", &["director"], &one).await;
    let three = fleet.joined("n3", &["realserver"], &one).await;
    two.until("three voters", |status| {
        status.leader == "n1" && status.nodes.iter().all(|node| node.raft != "learner")
    })
    .await;
    let version = two.control().version(VersionRequest {}).await.unwrap().into_inner();
    assert!(version.remembers_requests);
    let named = |mark, name: &str| ApplyRequest { request_id: name.into(), ..apply(mark, None) };
    let wrong = two.control().apply(named(1, "a name")).await.unwrap_err();
    assert_eq!(wrong.code(), Code::InvalidArgument, "{wrong}");

    let (cut, is_cut) = watch::channel(false);
    let address = link(&two, is_cut).await;
    let channel = Endpoint::from_shared(format!("http://{address}")).unwrap().connect_lazy();
    let mut far = ControlClient::new(channel);
    far.version(VersionRequest {}).await.unwrap();
    cut.send_replace(true);
    let lost = tokio::time::timeout(Duration::from_secs(3), far.apply(named(1, "first")));
    assert!(lost.await.is_err(), "nothing comes back");
    // Somebody else changes the same, and the leader dies.
    three.until("it was made", |status| status.revision == 1).await;
    three.control().apply(apply(2, None)).await.unwrap();
    one.kill();
    let again = three.control().apply(named(1, "first")).await.unwrap().into_inner();
    assert_eq!((again.revision, again.unchanged), (1, false), "as it was answered at first");
    assert_eq!(weight(&three).await, 2, "and nothing was undone");
}

/// Asks again until there is an answer, as `lvsctl` does with a request that has a name.
async fn insist<A>(ask: impl AsyncFn() -> Result<A, Status>) -> A {
    let answered = async {
        loop {
            match ask().await {
                Ok(answer) => return answer,
                Err(status) if status.code() == Code::Unavailable => {
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
                Err(status) => panic!("{status}"),
            }
        }
    };
    tokio::time::timeout(PATIENCE, answered).await.expect("somebody answers")
}

/// Waits until all three vote and a director leads; returns its place.
async fn leader(witness: &Agent) -> usize {
    let status = witness.until("a director leads three voters", |status| {
        status.quorum
            && ["n1", "n2"].contains(&status.leader.as_str())
            && status.nodes.iter().all(|node| node.reachable && node.raft != "learner")
    });
    usize::from(status.await.leader == "n2")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_on_trial_is_whole_whenever_its_leader_is_killed() {
    let fleet = Fleet::new("steps").await;
    let one = fleet.first("n1", &["director"]).await;
    let two = fleet.joined("n2", &["director"], &one).await;
    let three = fleet.joined("n3", &["realserver"], &one).await;
    let mut directors = [one, two];
    let leads = leader(&three).await;
    // Until it has heard from everybody, it does not know that all can read such changes.
    let known = async || directors[leads].control().version(VersionRequest {}).await.unwrap();
    let started = std::time::Instant::now();
    while !known().await.into_inner().remembers_requests {
        assert!(started.elapsed() < PATIENCE, "{}", directors[leads].log());
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    three.control().apply(apply(1, None)).await.unwrap();

    // While it takes the change.
    let first = leader(&three).await;
    let change = ApplyRequest { request_id: "first".into(), ..apply(2, None) };
    let tried = ApplyOnTrialRequest { change: Some(change), confirm_within_ms: 600_000 };
    let asked = insist(async || three.control().apply_on_trial(tried.clone()).await);
    let (answer, ()) = tokio::join!(asked, async { directors[first].kill() });
    assert_eq!(answer.into_inner().change.unwrap().revision, 2, "it is made once");
    directors[first].run().await;

    // While it is confirmed.
    let second = leader(&three).await;
    let confirm = ConfirmRequest { request_id: "second".into(), ..Default::default() };
    let asked = insist(async || three.control().confirm(confirm.clone()).await);
    let (answer, ()) = tokio::join!(asked, async { directors[second].kill() });
    assert_eq!(answer.into_inner().revision, 2);
    directors[second].run().await;

    // When its time is over.
    let third = leader(&three).await;
    three.control().apply_on_trial(attempt(3, 2_000)).await.unwrap();
    tokio::time::sleep(Duration::from_millis(2_000)).await;
    directors[third].kill();
    three.until("it is taken back", |status| status.quorum && status.trial.is_none()).await;
    assert_eq!(weight(&three).await, 2, "what was confirmed stays");
    let history = three.control().history(HistoryRequest { limit: 9 }).await.unwrap().into_inner();
    let told: Vec<&str> = history.revisions.iter().map(|made| made.message.as_str()).collect();
    let back = "revision 3 was rolled back: it was not confirmed within 2s";
    assert_eq!(told, [back, "weight 3", "weight 2", "weight 1"]);
}
