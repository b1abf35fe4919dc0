//! Fleets with the built-in CA: join tokens and certificate renewal.

use std::time::Duration;

use lvsmesh_proto::internal::v1::peer_client::PeerClient;
use lvsmesh_proto::internal::v1::{Candidate, EntrustRequest, JoinRequest, RenewRequest};
use lvsmesh_proto::v1::{self, CreateTokenRequest, HistoryRequest, StatusRequest, VersionRequest};
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;

use crate::agent::{self, Agent, Fleet};
use crate::{WAIT_TIMEOUT, apply_request, node_revisions};

/// Runs an `lvs-agent` command. Returns whether it succeeded, and its stdout and stderr.
pub(crate) async fn run_command(agent: &Agent, arguments: &[&str]) -> (bool, String) {
    let output = timeout(WAIT_TIMEOUT, agent.command(arguments).output()).await.unwrap().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8(text).unwrap())
}

/// Splits the `lvs-agent` command lines that `init` or `lvsctl token create` prints into arguments.
fn parse_join_commands(text: &str) -> Vec<Vec<&str>> {
    let lines = text.lines().filter_map(|line| line.strip_prefix("lvs-agent "));
    lines.map(|line| line.split_whitespace().collect()).collect()
}

/// Initializes a fleet and starts its first director. Returns that agent and the join tokens for a director and a real
/// server.
pub(crate) async fn init_fleet_with_tokens(fleet: &Fleet) -> (Agent, [String; 2]) {
    let mut n1 = fleet.create_agent("n1", &["director"]);
    let (succeeded, text) = run_command(&n1, &["init", "--fleet", "web"]).await;
    assert!(succeeded, "{text}");
    let tokens: Vec<String> =
        parse_join_commands(&text).iter().map(|words| words[3].to_owned()).collect();
    assert_eq!(parse_join_commands(&text)[0][..3], ["join", &n1.address().to_string(), "--token"]);
    n1.start().await;
    n1.wait_for_status("a leader", |status| status.quorum).await;
    (n1, tokens.try_into().unwrap())
}

pub(crate) async fn join_with_token(
    fleet: &Fleet,
    name: &str,
    role: &str,
    via: &Agent,
    token: &str,
) -> Agent {
    let mut agent = fleet.create_agent(name, &[role]);
    let (succeeded, text) =
        run_command(&agent, &["join", &via.address().to_string(), "--token", token]).await;
    assert!(succeeded, "{text}");
    agent.start().await;
    agent
}

#[tokio::test(flavor = "multi_thread")]
async fn machines_join_with_tokens_and_root_needs_no_certificate() {
    let fleet = Fleet::with_builtin_ca("720h").await;
    let (n1, [director_token, server_token]) = init_fleet_with_tokens(&fleet).await;
    let n2 = join_with_token(&fleet, "n2", "director", &n1, &director_token).await;
    // Join through an agent that may not be the leader.
    let n3 = join_with_token(&fleet, "n3", "realserver", &n2, &server_token).await;
    n1.wait_for_status("three voters", |status| {
        status.quorum && status.nodes.iter().filter(|node| node.raft != "learner").count() == 3
    })
    .await;

    assert_eq!(
        n2.local_control().apply(apply_request(1, None)).await.unwrap().into_inner().revision,
        1
    );
    let refused = n3.local_control().apply(apply_request(2, None)).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    n3.wait_for_status("revision 1 everywhere", |status| node_revisions(status) == [1, 1, 1]).await;
    let history =
        n3.local_control().history(HistoryRequest { limit: 1 }).await.unwrap().into_inner();
    assert_eq!(history.revisions[0].author, "local/n2");

    // Only directors have the CA's private key.
    let started = Instant::now();
    while !n2.data_path("authority/ca.key").exists() {
        assert!(started.elapsed() < WAIT_TIMEOUT, "{}", n2.read_log());
        sleep(Duration::from_millis(100)).await;
    }
    assert!(!n3.data_path("authority").exists());
    let mut peer = PeerClient::new(agent::channel(&n1, Some(&n3.node_credentials())));
    let refused = peer.entrust(n1.peer_request(EntrustRequest::default()).await).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    // A valid node certificate does not admit another machine, or the same machine with another role.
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
        ..JoinRequest::default()
    };
    let refused = peer.join(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    assert!(refused.message().contains("a join token is required"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_join_token_is_rejected_with_reason_and_leaves_no_state() {
    let fleet = Fleet::with_builtin_ca("720h").await;
    let (n1, [director_token, server_token]) = init_fleet_with_tokens(&fleet).await;
    let token_request = || CreateTokenRequest {
        roles: vec!["realserver".into()],
        uses: 1,
        lifetime_ms: 3_600_000,
        ..CreateTokenRequest::default()
    };
    let create_token = async |token_request: CreateTokenRequest| {
        n1.local_control().create_token(token_request).await.unwrap().into_inner().text
    };
    let expired = create_token(CreateTokenRequest { lifetime_ms: 1, ..token_request() }).await;
    let name_restricted =
        create_token(CreateTokenRequest { names: "web-*".into(), ..token_request() }).await;
    let subnet_restricted =
        create_token(CreateTokenRequest { from: "192.0.2.0/24".into(), ..token_request() }).await;
    let single_use = create_token(token_request()).await;
    let revoked = create_token(token_request()).await;
    let id = revoked.split('-').nth(1).unwrap().to_owned();
    n1.local_control().revoke_token(v1::RevokeTokenRequest { id }).await.unwrap();
    let _n2 = join_with_token(&fleet, "n2", "realserver", &n1, &single_use).await;
    let parts: Vec<&str> = server_token.split('-').collect();
    let other: Vec<&str> = director_token.split('-').collect();
    let wrong_secret = [parts[0], parts[1], other[2], parts[3]].join("-");
    let other_fleet = [parts[0], parts[1], parts[2], &"a".repeat(32)].join("-");

    let join_address = n1.address().to_string();
    let expect_join_failure = async |agent: &Agent, token: &str| {
        let (succeeded, text) =
            run_command(agent, &["join", &join_address, "--token", token]).await;
        assert!(!succeeded, "{text}");
        assert!(!agent.data_path("").exists(), "something was left behind after: {text}");
        text
    };
    let n3 = fleet.create_agent("n3", &["realserver"]);
    let n4 = fleet.create_agent("n4", &["director"]);
    let twin = fleet.create_agent_in_dir("twin", "n2", &["realserver"]);
    #[rustfmt::skip]
    let cases = [
        (&n3,    expired.as_str(),     "has expired"),
        (&n3,    &name_restricted,             "is for machines named web-*, not for `n3`"),
        (&n3,    &subnet_restricted,            "is for machines in 192.0.2.0/24"),
        (&n3,    &single_use,              "has no uses left"),
        (&n3,    &revoked,           "not found: it was revoked"),
        (&n3,    &wrong_secret,           "wrong secret for join token"),
        (&n4,     &server_token,            "is for a realserver, not for a director"),
        (&twin,     &server_token,            "node `n2` is already running"),
        (&n3,    &other_fleet,         "does not belong to the fleet that issued this token"),
        (&n3,    "lvsmesh-abc",      "invalid or incomplete join token"),
    ];
    for (agent, token, expected) in cases {
        let text = expect_join_failure(agent, token).await;
        assert!(text.contains(expected), "{expected}: {text}");
    }
    let status = n1.local_control().status(StatusRequest::default()).await.unwrap().into_inner();
    assert_eq!(status.nodes.len(), 2, "nobody else was admitted");

    // Eight failed attempts have been counted. Two more reach the limit.
    for _ in 0..2 {
        let text = expect_join_failure(&n3, &wrong_secret).await;
        assert!(text.contains("wrong secret for join token"), "{text}");
    }
    let text = expect_join_failure(&n3, &server_token).await;
    assert!(text.contains("too many invalid tokens from 127."), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_renew_during_open_streams_and_after_expiry() {
    let fleet = Fleet::with_builtin_ca("12s").await;
    let (n1, [_, server_token]) = init_fleet_with_tokens(&fleet).await;
    let n2 = join_with_token(&fleet, "n2", "realserver", &n1, &server_token).await;
    let mut n3 = join_with_token(&fleet, "n3", "realserver", &n1, &server_token).await;
    n1.wait_for_status("three voters", |status| {
        status.nodes.iter().all(|node| node.raft != "learner")
    })
    .await;
    let certificate =
        |agent: &Agent| std::fs::read_to_string(agent.data_path("tls/node.pem")).unwrap();
    let before = [certificate(&n1), certificate(&n2)];
    let client = n2.node_credentials();
    let mut stream =
        agent::control(&n1, Some(&client)).watch(StatusRequest::default()).await.unwrap();
    let stream = stream.get_mut();

    // Keep n3 offline until its certificate has expired.
    n3.stop().await;
    sleep(Duration::from_secs(20)).await;
    assert!(before[0] != certificate(&n1) && before[1] != certificate(&n2), "not renewed");
    // A member is identified by its key, even if its certificate has expired.
    agent::control(&n1, Some(&client)).version(VersionRequest {}).await.unwrap();
    let fresh = n2.node_credentials();
    agent::control(&n1, Some(&fresh)).version(VersionRequest {}).await.unwrap();
    n3.start().await;
    n1.wait_for_status("n3 is back", |status| status.nodes.iter().all(|node| node.reachable)).await;

    // The stream has outlived the certificates of both peers.
    n1.local_control().apply(apply_request(1, None)).await.unwrap();
    let revision_arrives = async {
        while let Some(status) = stream.message().await.unwrap() {
            if status.revision == 1 {
                return;
            }
        }
        panic!("the stream has ended");
    };
    timeout(WAIT_TIMEOUT, revision_arrives).await.unwrap();

    // Renewal with a different key is rejected with a hint, whatever node ID is claimed.
    let key = rcgen::KeyPair::generate().unwrap();
    let request = rcgen::CertificateParams::default().serialize_request(&key).unwrap();
    let request = RenewRequest { id: 2, request: request.der().to_vec() };
    let mut peer = PeerClient::new(agent::channel(&n1, Some(&fresh)));
    let refused = peer.renew(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    let hint = refused.metadata().get_bin("lvsmesh-hint-bin").unwrap().to_bytes().unwrap();
    assert!(String::from_utf8_lossy(&hint).contains("lvsctl token create"), "{hint:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn fleet_restarts_after_all_certificates_expire() {
    let fleet = Fleet::with_builtin_ca("10s").await;
    let (mut n1, [_, server_token]) = init_fleet_with_tokens(&fleet).await;
    let mut n2 = join_with_token(&fleet, "n2", "realserver", &n1, &server_token).await;
    n2.wait_for_status("it has the state", |status| {
        status.quorum && status.nodes.iter().all(|node| node.converged)
    })
    .await;
    n1.kill();
    n2.kill();
    sleep(Duration::from_secs(11)).await;
    // Start the real server first, while no director can renew its certificate.
    n2.start().await;
    n1.start().await;
    n1.wait_for_status("both are back with new certificates", |status| {
        status.quorum
            && status.nodes.iter().all(|node| node.reachable)
            && !status.warnings.iter().any(|line| line.contains("certificate"))
    })
    .await;
    n1.local_control().apply(apply_request(1, None)).await.unwrap();
    n2.wait_for_status("revision 1 everywhere", |status| node_revisions(status) == [1, 1]).await;
}
