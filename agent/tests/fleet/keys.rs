//! Certificates and keys that are replaced while a fleet runs: no request is lost, no stream breaks, the VIPs' holder stays.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use lvsmesh_proto::internal::v1::FetchLeaseKeyRequest;
use lvsmesh_proto::internal::v1::peer_client::PeerClient;
use lvsmesh_proto::v1::{
    self, ListCertificatesRequest, ListCertificatesResponse, RotateAuthorityRequest, StatusRequest,
    VersionRequest,
};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;

use crate::PATIENCE;
use crate::agent::{self, Agent, Client, Fleet};
use crate::own::{first, joined, run};

/// Asks all the time: over new connections with the certificate of the moment, over one that stays, and on a stream.
struct Load {
    over: Arc<AtomicBool>,
    asked: Arc<AtomicU64>,
    tasks: Vec<JoinHandle<()>>,
}

impl Load {
    /// `client`: whom the caller is at that moment; it is asked again before each new connection.
    async fn on(agent: &Agent, client: impl Fn() -> Client + Send + 'static) -> Self {
        let (over, asked) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let address = agent.address();
        let mut steady = agent::control_at(address, Some(&client()));
        let mut stream = steady.watch(StatusRequest::default()).await.unwrap().into_inner();
        let (stop, count) = (Arc::clone(&over), Arc::clone(&asked));
        let calls = tokio::spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                steady.version(VersionRequest {}).await.expect("a request over an old connection");
                let mut fresh = agent::control_at(address, Some(&client()));
                fresh.version(VersionRequest {}).await.expect("a request over a new connection");
                count.fetch_add(1, Ordering::Relaxed);
                sleep(Duration::from_millis(20)).await;
            }
        });
        let stop = Arc::clone(&over);
        let watch = tokio::spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                let next = timeout(Duration::from_millis(200), stream.message()).await;
                if let Ok(next) = next {
                    next.expect("the stream broke").expect("the stream has ended");
                }
            }
        });
        Self { over, asked, tasks: vec![calls, watch] }
    }

    /// Returns when that many more requests have succeeded, or one has failed, which `end` reports.
    async fn await_requests(&self, count: u64) {
        let target = self.asked.load(Ordering::Relaxed) + count;
        while self.asked.load(Ordering::Relaxed) < target && !self.tasks[0].is_finished() {
            sleep(Duration::from_millis(20)).await;
        }
    }

    async fn end(self) {
        self.over.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.unwrap();
        }
        assert!(self.asked.load(Ordering::Relaxed) > 20, "hardly anything was asked");
    }
}

async fn certificates(agent: &Agent) -> ListCertificatesResponse {
    agent.local().list_certificates(ListCertificatesRequest {}).await.unwrap().into_inner()
}

/// Waits until the certificates are like that.
async fn until(
    agent: &Agent,
    what: &str,
    holds: impl Fn(&ListCertificatesResponse) -> bool,
) -> ListCertificatesResponse {
    let started = Instant::now();
    loop {
        let answer = certificates(agent).await;
        if holds(&answer) {
            return answer;
        }
        assert!(started.elapsed() < PATIENCE, "{what}: {answer:#?}");
        sleep(Duration::from_millis(100)).await;
    }
}

/// Who has the lease, and since which term: another term is another holder, or the same one after an interruption.
async fn tenure(agent: &Agent) -> (bool, u64, u64) {
    let said = agent::own_status(agent).await;
    (said.holding, said.epoch, said.raft_term)
}

async fn three_vote(agent: &Agent) {
    agent
        .until("three voters", |status| {
            let voters = status.nodes.iter().filter(|node| node.raft != "learner");
            status.quorum && voters.count() == 3
        })
        .await;
}

/// Waits until each of them has another certificate.
async fn renewed(agents: [&Agent; 3]) {
    let read = |agent: &Agent| std::fs::read_to_string(agent.data("tls/node.pem")).unwrap();
    let (before, started) = (agents.map(read), Instant::now());
    for (agent, before) in agents.into_iter().zip(before) {
        while read(agent) == before {
            assert!(started.elapsed() < PATIENCE, "not renewed: {}", agent.log());
            sleep(Duration::from_millis(50)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn renewals_and_another_authority_interrupt_nothing() {
    let fleet = Fleet::of_its_own("10s").await;
    let (one, [director, server]) = first(&fleet).await;
    let two = joined(&fleet, "n2", "director", &one, &director).await;
    let three = joined(&fleet, "n3", "realserver", &one, &server).await;
    three_vote(&one).await;
    let before = tenure(&one).await;
    assert!(before.0, "n1 has no lease");
    let files = three.files();
    let load = Load::on(&one, move || files.read()).await;

    for _ in 0..2 {
        renewed([&one, &two, &three]).await;
    }
    let old = certificates(&one).await;
    assert_eq!((old.made_by.as_str(), old.rotation.is_none()), ("fleet", true));
    let old = old.nodes[0].authority.clone();
    let begun = two.local().rotate_authority(RotateAuthorityRequest::default()).await.unwrap();
    let begun = begun.into_inner();
    assert!(!begun.under_way && begun.to != old && begun.tokens == 2, "{begun:?}");
    let alone = until(&one, "the new authority alone is trusted", |answer| {
        let new = |node: &v1::NodeCertificate| {
            node.authority == begun.to
                && node.trusts.len() == 1
                && node.keys.len() == usize::from(node.node != "n3")
        };
        answer.rotation.is_none() && answer.nodes.iter().all(new)
    })
    .await;
    assert_eq!(alone.nodes.len(), 3);
    for _ in 0..3 {
        renewed([&one, &two, &three]).await;
    }
    load.end().await;
    assert_eq!(tenure(&one).await, before, "the lease was lost, or has moved");

    // Tokens name the authority: the old ones are void, and new ones let machines in.
    let four = fleet.agent("n4", &["realserver"]);
    let (done, text) = run(&four, &["join", &one.address().to_string(), "--token", &server]).await;
    assert!(!done && text.contains("has rotated its CA"), "{text}");
    let wish = v1::CreateTokenRequest {
        roles: vec!["realserver".into()],
        uses: 1,
        lifetime_ms: 60_000,
        ..v1::CreateTokenRequest::default()
    };
    let token = one.local().create_token(wish).await.unwrap().into_inner().text;
    let (done, text) = run(&four, &["join", &one.address().to_string(), "--token", &token]).await;
    assert!(done, "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_authority_stays_until_a_node_that_was_off_has_come_back_or_is_given_up() {
    let fleet = Fleet::of_its_own("720h").await;
    let (mut one, [director, server]) = first(&fleet).await;
    let two = joined(&fleet, "n2", "director", &one, &director).await;
    let mut three = joined(&fleet, "n3", "realserver", &one, &server).await;
    three_vote(&one).await;
    until(&one, "both directors have the key", |answer| {
        answer.nodes.iter().filter(|node| !node.keys.is_empty()).count() == 2
    })
    .await;
    three.stop().await;
    let rotate = async |by: &Agent, without: &[&str]| {
        let without = without.iter().map(|&name| name.to_owned()).collect();
        by.local()
            .rotate_authority(RotateAuthorityRequest { without, ..Default::default() })
            .await
            .unwrap()
            .into_inner()
    };
    let begun = rotate(&one, &[]).await;
    let waits_for = |answer: &ListCertificatesResponse, name: &str| {
        answer.rotation.as_ref().is_some_and(|rotation| {
            rotation.waits_for.len() == 1 && rotation.waits_for[0].node == name
        })
    };
    until(&two, "it waits for n3 alone", |answer| waits_for(answer, "n3")).await;
    two.until("the status says so", |status| {
        status.warnings.iter().any(|line| line.contains("CA rotation is blocked until n3 is back"))
    })
    .await;
    // Another leader goes on. It has the new key.
    one.stop().await;
    three.run().await;
    two.until("n2 leads", |status| status.leader == "n2" && status.quorum).await;
    assert!(rotate(&two, &[]).await.under_way);
    until(&two, "it waits for n1 alone", |answer| waits_for(answer, "n1")).await;
    one.run().await;
    let over = |answer: &ListCertificatesResponse, to: &str, nodes: usize| {
        let done = |node: &&v1::NodeCertificate| node.trusts.len() == 1 && node.authority == to;
        answer.rotation.is_none() && answer.nodes.iter().filter(done).count() == nodes
    };
    until(&two, "the new one is alone", |answer| over(answer, &begun.to, 3)).await;

    // Not waited for, it is locked out, and its log says the way back.
    three.stop().await;
    let begun = rotate(&two, &["n3"]).await;
    until(&two, "the new one is alone", |answer| over(answer, &begun.to, 2)).await;
    three.run().await;
    let started = Instant::now();
    while !three.log().contains("join again with a token") {
        assert!(started.elapsed() < PATIENCE, "{}", three.log());
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_node_takes_along_a_key_of_the_lease_that_counts_nothing_any_more() {
    let fleet = Fleet::with_certificates().await;
    let one = fleet.first("n1", &["director"]).await;
    let two = fleet.joined("n2", &["director"], &one).await;
    let three = fleet.joined("n3", &["realserver"], &one).await;
    let mut four = fleet.joined("n4", &["realserver"], &one).await;
    one.until("four nodes, three of which vote", |status| {
        let voters = status.nodes.iter().filter(|node| node.raft != "learner");
        status.nodes.len() == 4 && voters.count() == 3
    })
    .await;
    let before = tenure(&one).await;
    assert!(before.0, "n1 has no lease");
    // It hears of the new key when it is back.
    four.stop().await;
    let remove = v1::RemoveNodeRequest { name: "n3".into() };
    one.control().remove_node(remove).await.unwrap();
    let started = Instant::now();
    for agent in [&one, &two] {
        while agent::own_status(agent).await.lease_keys != [2] {
            assert!(started.elapsed() < PATIENCE, "{}", agent.log());
            sleep(Duration::from_millis(100)).await;
        }
    }
    four.run().await;
    while agent::own_status(&four).await.lease_keys != [2] {
        assert!(started.elapsed() < PATIENCE, "{}", four.log());
        sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(tenure(&one).await, before, "the lease was lost, or has moved");
    let old = std::fs::read_to_string(three.data("identity.toml")).unwrap();
    assert!(old.contains("lease_key_id = 1") && !old.contains("more_lease_keys"), "{old}");
    let ask = async |client: Client| {
        let mut peer = PeerClient::new(agent::channel(&one, Some(&client)));
        peer.fetch_lease_key(one.peer_request(FetchLeaseKeyRequest { id: 2 }).await).await
    };
    let refused = ask(three.as_client()).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    assert!(ask(two.as_client()).await.is_ok());
    let kept = std::fs::read_to_string(two.data("identity.toml")).unwrap();
    assert!(kept.contains("lease_key_id = 2") && !kept.contains("more_lease_keys"), "{kept}");
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_and_their_authority_are_replaced_in_files_by_the_manual() {
    let fleet = Fleet::with_certificates().await;
    let one = fleet.first("n1", &["director"]).await;
    let two = fleet.joined("n2", &["director"], &one).await;
    let three = fleet.joined("n3", &["realserver"], &one).await;
    three_vote(&one).await;
    let before = tenure(&one).await;
    assert!(before.0, "n1 has no lease");
    let files = three.files();
    let load = Load::on(&one, move || files.read()).await;
    let (old, new) = (fleet.authority(), &agent::Authority::new());
    #[rustfmt::skip]
    let steps: [(&agent::Authority, i32, &[&agent::Authority]); 7] = [
        // by   ends    trusted
        (old,   3001,   &[old]),
        (old,   3002,   &[old]),
        (old,   3003,   &[old, new]),
        (new,   3004,   &[old, new]),
        (new,   3005,   &[old, new]),
        (new,   3006,   &[new]),
        (new,   3007,   &[new]),
    ];
    for (by, end, trusted) in steps {
        for agent in [&one, &two, &three] {
            fleet.replace(agent, by, end, trusted);
        }
        let end = u64::try_from(rcgen::date_time_ymd(end, 1, 1).unix_timestamp()).unwrap() * 1000;
        let by = trusted.iter().position(|authority| std::ptr::eq(*authority, by)).unwrap();
        let fits = |node: &v1::NodeCertificate| {
            node.end_unix_ms == end
                && node.trusts.len() == trusted.len()
                && node.authority == node.trusts[by].id
        };
        until(&one, "every node has its new files", |answer| {
            answer.made_by == "files" && answer.nodes.iter().all(fits)
        })
        .await;
        load.await_requests(4).await;
    }
    load.end().await;
    assert_eq!(tenure(&one).await, before, "the lease was lost, or has moved");
    let refused = one.local().rotate_authority(RotateAuthorityRequest::default()).await;
    let refused = refused.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
}
