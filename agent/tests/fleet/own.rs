//! Fleets that make their own certificates: who gets in, and how certificates live on.

use std::time::Duration;

use lvsmesh_proto::internal::v1::peer_client::PeerClient;
use lvsmesh_proto::internal::v1::{Candidate, EntrustRequest, JoinRequest, RenewRequest};
use lvsmesh_proto::v1::{self, CreateTokenRequest, HistoryRequest, StatusRequest, VersionRequest};
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;

use crate::agent::{self, Agent, Fleet};
use crate::{PATIENCE, apply, revisions};

/// What an agent's command said, and whether it did its work.
pub(crate) async fn run(agent: &Agent, arguments: &[&str]) -> (bool, String) {
    let output = timeout(PATIENCE, agent.command(arguments).output()).await.unwrap().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8(text).unwrap())
}

/// The words of the commands that `init` or `lvsctl token create` prints.
fn joins(text: &str) -> Vec<Vec<&str>> {
    let lines = text.lines().filter_map(|line| line.strip_prefix("lvs-agent "));
    lines.map(|line| line.split_whitespace().collect()).collect()
}

/// A director that has started a fleet and runs, and what it says that a director and a real server have to run.
pub(crate) async fn first(fleet: &Fleet) -> (Agent, [String; 2]) {
    let mut one = fleet.agent("n1", &["director"]);
    let (done, text) = run(&one, &["init", "--fleet", "web"]).await;
    assert!(done, "{text}");
    let tokens: Vec<String> = joins(&text).iter().map(|words| words[3].to_owned()).collect();
    assert_eq!(joins(&text)[0][..3], ["join", &one.address().to_string(), "--token"]);
    one.run().await;
    one.until("a leader", |status| status.quorum).await;
    (one, tokens.try_into().unwrap())
}

pub(crate) async fn joined(
    fleet: &Fleet,
    name: &str,
    role: &str,
    by: &Agent,
    token: &str,
) -> Agent {
    let mut agent = fleet.agent(name, &[role]);
    let (done, text) = run(&agent, &["join", &by.address().to_string(), "--token", token]).await;
    assert!(done, "{text}");
    agent.run().await;
    agent
}

#[tokio::test(flavor = "multi_thread")]
async fn machines_join_with_tokens_and_root_needs_no_certificate() {
    let fleet = Fleet::of_its_own("720h").await;
    let (one, [director, server]) = first(&fleet).await;
    let two = joined(&fleet, "n2", "director", &one, &director).await;
    // By way of an agent that may not lead.
    let three = joined(&fleet, "n3", "realserver", &two, &server).await;
    one.until("three voters", |status| {
        status.quorum && status.nodes.iter().filter(|node| node.raft != "learner").count() == 3
    })
    .await;

    assert_eq!(two.local().apply(apply(1, None)).await.unwrap().into_inner().revision, 1);
    let refused = three.local().apply(apply(2, None)).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    three.until("revision 1 everywhere", |status| revisions(status) == [1, 1, 1]).await;
    let history = three.local().history(HistoryRequest { limit: 1 }).await.unwrap().into_inner();
    assert_eq!(history.revisions[0].author, "local/n2");

    // Only directors have the key that makes certificates.
    let started = Instant::now();
    while !two.data("authority/ca.key").exists() {
        assert!(started.elapsed() < PATIENCE, "{}", two.log());
        sleep(Duration::from_millis(100)).await;
    }
    assert!(!three.data("authority").exists());
    let mut peer = PeerClient::new(agent::channel(&one, Some(&three.as_client())));
    let refused =
        peer.entrust(one.peer_request(EntrustRequest::default()).await).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    // A certificate of today does not admit another machine, nor the same one as something else.
    let request = JoinRequest {
        candidate: Some(Candidate {
            name: "n3".into(),
            director: true,
            addresses: vec!["192.0.2.1".into()],
            grpc: "192.0.2.1:7400".into(),
            lease: "192.0.2.1:7401".into(),
            ..Candidate::default()
        }),
        level: lvsmesh_core::version::LEVEL,
    };
    let refused = peer.join(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    assert!(refused.message().contains("a join token is required"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_that_does_not_fit_is_refused_by_name_and_leaves_nothing_behind() {
    let fleet = Fleet::of_its_own("720h").await;
    let (one, [director, server]) = first(&fleet).await;
    let wish = || CreateTokenRequest {
        roles: vec!["realserver".into()],
        uses: 1,
        lifetime_ms: 3_600_000,
        ..CreateTokenRequest::default()
    };
    let make = async |wish: CreateTokenRequest| {
        one.local().create_token(wish).await.unwrap().into_inner().text
    };
    let ended = make(CreateTokenRequest { lifetime_ms: 1, ..wish() }).await;
    let named = make(CreateTokenRequest { names: "web-*".into(), ..wish() }).await;
    let placed = make(CreateTokenRequest { from: "192.0.2.0/24".into(), ..wish() }).await;
    let once = make(wish()).await;
    let revoked = make(wish()).await;
    let id = revoked.split('-').nth(1).unwrap().to_owned();
    one.local().revoke_token(v1::RevokeTokenRequest { id }).await.unwrap();
    let _two = joined(&fleet, "n2", "realserver", &one, &once).await;
    let parts: Vec<&str> = server.split('-').collect();
    let other: Vec<&str> = director.split('-').collect();
    let guessed = [parts[0], parts[1], other[2], parts[3]].join("-");
    let elsewhere = [parts[0], parts[1], parts[2], &"a".repeat(32)].join("-");

    let by = one.address().to_string();
    let refused = async |agent: &Agent, token: &str| {
        let (done, text) = run(agent, &["join", &by, "--token", token]).await;
        assert!(!done, "{text}");
        assert!(!agent.data("").exists(), "something was left behind after: {text}");
        text
    };
    let three = fleet.agent("n3", &["realserver"]);
    let four = fleet.agent("n4", &["director"]);
    let twin = fleet.machine("twin", "n2", &["realserver"]);
    #[rustfmt::skip]
    let cases = [
        (&three,    ended.as_str(),     "has expired"),
        (&three,    &named,             "is for machines named web-*, not for `n3`"),
        (&three,    &placed,            "is for machines in 192.0.2.0/24"),
        (&three,    &once,              "has no uses left"),
        (&three,    &revoked,           "not found: it was revoked"),
        (&three,    &guessed,           "wrong secret for join token"),
        (&four,     &server,            "is for a realserver, not for a director"),
        (&twin,     &server,            "node `n2` is already running"),
        (&three,    &elsewhere,         "does not belong to the fleet that issued this token"),
        (&three,    "lvsmesh-abc",      "invalid or incomplete join token"),
    ];
    for (agent, token, expected) in cases {
        let text = refused(agent, token).await;
        assert!(text.contains(expected), "{expected}: {text}");
    }
    let status = one.local().status(StatusRequest::default()).await.unwrap().into_inner();
    assert_eq!(status.nodes.len(), 2, "nobody else was admitted");

    // Eight were counted.
    for _ in 0..2 {
        let text = refused(&three, &guessed).await;
        assert!(text.contains("wrong secret for join token"), "{text}");
    }
    let text = refused(&three, &server).await;
    assert!(text.contains("too many invalid tokens from 127."), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_renewed_below_open_streams_and_after_their_end() {
    let fleet = Fleet::of_its_own("12s").await;
    let (one, [_, server]) = first(&fleet).await;
    let two = joined(&fleet, "n2", "realserver", &one, &server).await;
    let mut three = joined(&fleet, "n3", "realserver", &one, &server).await;
    one.until("three voters", |status| status.nodes.iter().all(|node| node.raft != "learner"))
        .await;
    let certificate = |agent: &Agent| std::fs::read_to_string(agent.data("tls/node.pem")).unwrap();
    let before = [certificate(&one), certificate(&two)];
    let client = two.as_client();
    let mut stream =
        agent::control(&one, Some(&client)).watch(StatusRequest::default()).await.unwrap();
    let stream = stream.get_mut();

    // Off past the end of its certificate.
    three.stop().await;
    sleep(Duration::from_secs(20)).await;
    assert!(before[0] != certificate(&one) && before[1] != certificate(&two), "not renewed");
    // A member is known by its key, whatever the dates on its certificate.
    agent::control(&one, Some(&client)).version(VersionRequest {}).await.unwrap();
    let fresh = two.as_client();
    agent::control(&one, Some(&fresh)).version(VersionRequest {}).await.unwrap();
    three.run().await;
    one.until("n3 is back", |status| status.nodes.iter().all(|node| node.reachable)).await;

    // The stream has outlived the certificates of both its ends.
    one.local().apply(apply(1, None)).await.unwrap();
    let seen = async {
        while let Some(status) = stream.message().await.unwrap() {
            if status.revision == 1 {
                return;
            }
        }
        panic!("the stream has ended");
    };
    timeout(PATIENCE, seen).await.unwrap();

    // A machine with another key gets none, whatever it says it is, and is told what to do.
    let key = rcgen::KeyPair::generate().unwrap();
    let request = rcgen::CertificateParams::default().serialize_request(&key).unwrap();
    let request = RenewRequest { id: 2, request: request.der().to_vec() };
    let mut peer = PeerClient::new(agent::channel(&one, Some(&fresh)));
    let refused = peer.renew(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    let hint = refused.metadata().get_bin("lvsmesh-hint-bin").unwrap().to_bytes().unwrap();
    assert!(String::from_utf8_lossy(&hint).contains("lvsctl token create"), "{hint:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_fleet_comes_back_after_the_end_of_all_its_certificates() {
    let fleet = Fleet::of_its_own("10s").await;
    let (mut one, [_, server]) = first(&fleet).await;
    let mut two = joined(&fleet, "n2", "realserver", &one, &server).await;
    two.until("it has the state", |status| {
        status.quorum && status.nodes.iter().all(|node| node.converged)
    })
    .await;
    one.kill();
    two.kill();
    sleep(Duration::from_secs(11)).await;
    // The real server first: nobody is there to give it a certificate.
    two.run().await;
    one.run().await;
    one.until("both are back with new certificates", |status| {
        status.quorum
            && status.nodes.iter().all(|node| node.reachable)
            && !status.warnings.iter().any(|line| line.contains("certificate"))
    })
    .await;
    one.local().apply(apply(1, None)).await.unwrap();
    two.until("revision 1 everywhere", |status| revisions(status) == [1, 1]).await;
}
