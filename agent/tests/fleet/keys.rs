//! Certificate and key rotation in a running fleet must not fail requests, break streams or move the VIPs.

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

use crate::WAIT_TIMEOUT;
use crate::agent::{self, Agent, Credentials, Fleet};
use crate::builtin_ca::{init_fleet_with_tokens, join_with_token, run_command};

/// Continuous client load: requests on new connections with the current certificate, requests on one long-lived
/// connection, and a watch stream.
struct ClientLoad {
    should_stop: Arc<AtomicBool>,
    request_count: Arc<AtomicU64>,
    tasks: Vec<JoinHandle<()>>,
}

impl ClientLoad {
    /// Starts the load. `client` is called for the current credentials before each new connection.
    async fn start(agent: &Agent, client: impl Fn() -> Credentials + Send + 'static) -> Self {
        let (should_stop, request_count) =
            (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let address = agent.address();
        let mut long_lived = agent::control_at(address, Some(&client()));
        let mut stream = long_lived.watch(StatusRequest::default()).await.unwrap().into_inner();
        let (stop, count) = (Arc::clone(&should_stop), Arc::clone(&request_count));
        let calls = tokio::spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                long_lived
                    .version(VersionRequest {})
                    .await
                    .expect("a request over an old connection");
                let mut fresh = agent::control_at(address, Some(&client()));
                fresh.version(VersionRequest {}).await.expect("a request over a new connection");
                count.fetch_add(1, Ordering::Relaxed);
                sleep(Duration::from_millis(20)).await;
            }
        });
        let stop = Arc::clone(&should_stop);
        let watch = tokio::spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                let next = timeout(Duration::from_millis(200), stream.message()).await;
                if let Ok(next) = next {
                    next.expect("the stream broke").expect("the stream has ended");
                }
            }
        });
        Self { should_stop, request_count, tasks: vec![calls, watch] }
    }

    /// Waits until `count` more requests have succeeded or one has failed. `finish` reports a failure.
    async fn await_requests(&self, count: u64) {
        let target = self.request_count.load(Ordering::Relaxed) + count;
        while self.request_count.load(Ordering::Relaxed) < target && !self.tasks[0].is_finished() {
            sleep(Duration::from_millis(20)).await;
        }
    }

    async fn finish(self) {
        self.should_stop.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.unwrap();
        }
        assert!(self.request_count.load(Ordering::Relaxed) > 20, "hardly anything was asked");
    }
}

async fn list_certificates(agent: &Agent) -> ListCertificatesResponse {
    agent.local_control().list_certificates(ListCertificatesRequest {}).await.unwrap().into_inner()
}

/// Polls the certificate list until `condition` holds.
async fn wait_for_certificates(
    agent: &Agent,
    description: &str,
    condition: impl Fn(&ListCertificatesResponse) -> bool,
) -> ListCertificatesResponse {
    let started = Instant::now();
    loop {
        let response = list_certificates(agent).await;
        if condition(&response) {
            return response;
        }
        assert!(started.elapsed() < WAIT_TIMEOUT, "{description}: {response:#?}");
        sleep(Duration::from_millis(100)).await;
    }
}

/// Returns whether the agent holds the lease, its epoch and its Raft term. A different term shows that the lease moved
/// or was interrupted.
async fn holding_epoch_and_term(agent: &Agent) -> (bool, u64, u64) {
    let status = agent::peer_self_status(agent).await;
    (status.holding, status.epoch, status.raft_term)
}

async fn wait_for_three_voters(agent: &Agent) {
    agent
        .wait_for_status("three voters", |status| {
            let voters = status.nodes.iter().filter(|node| node.raft != "learner");
            status.quorum && voters.count() == 3
        })
        .await;
}

/// Waits until each agent has a new certificate.
async fn wait_for_renewal(agents: [&Agent; 3]) {
    let read = |agent: &Agent| std::fs::read_to_string(agent.data_path("tls/node.pem")).unwrap();
    let (before, started) = (agents.map(read), Instant::now());
    for (agent, before) in agents.into_iter().zip(before) {
        while read(agent) == before {
            assert!(started.elapsed() < WAIT_TIMEOUT, "not renewed: {}", agent.read_log());
            sleep(Duration::from_millis(50)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn renewal_and_ca_rotation_do_not_interrupt_requests_or_lease() {
    let fleet = Fleet::with_builtin_ca("10s").await;
    let (n1, [director_token, server_token]) = init_fleet_with_tokens(&fleet).await;
    let n2 = join_with_token(&fleet, "n2", "director", &n1, &director_token).await;
    let n3 = join_with_token(&fleet, "n3", "realserver", &n1, &server_token).await;
    wait_for_three_voters(&n1).await;
    let before = holding_epoch_and_term(&n1).await;
    assert!(before.0, "n1 has no lease");
    let files = n3.tls_files();
    let load = ClientLoad::start(&n1, move || files.read()).await;

    for _ in 0..2 {
        wait_for_renewal([&n1, &n2, &n3]).await;
    }
    let old = list_certificates(&n1).await;
    assert_eq!((old.made_by.as_str(), old.rotation.is_none()), ("fleet", true));
    let old = old.nodes[0].authority.clone();
    let rotation =
        n2.local_control().rotate_authority(RotateAuthorityRequest::default()).await.unwrap();
    let rotation = rotation.into_inner();
    assert!(!rotation.under_way && rotation.to != old && rotation.tokens == 2, "{rotation:?}");
    let rotated = wait_for_certificates(&n1, "the new authority alone is trusted", |response| {
        let uses_new_ca = |node: &v1::NodeCertificate| {
            node.authority == rotation.to
                && node.trusts.len() == 1
                && node.keys.len() == usize::from(node.node != "n3")
        };
        response.rotation.is_none() && response.nodes.iter().all(uses_new_ca)
    })
    .await;
    assert_eq!(rotated.nodes.len(), 3);
    for _ in 0..3 {
        wait_for_renewal([&n1, &n2, &n3]).await;
    }
    load.finish().await;
    assert_eq!(holding_epoch_and_term(&n1).await, before, "the lease was lost, or has moved");

    // Join tokens are bound to the CA, so old tokens are invalid and new ones work.
    let n4 = fleet.create_agent("n4", &["realserver"]);
    let (succeeded, text) =
        run_command(&n4, &["join", &n1.address().to_string(), "--token", &server_token]).await;
    assert!(!succeeded && text.contains("has rotated its CA"), "{text}");
    let request = v1::CreateTokenRequest {
        roles: vec!["realserver".into()],
        uses: 1,
        lifetime_ms: 60_000,
        ..v1::CreateTokenRequest::default()
    };
    let token = n1.local_control().create_token(request).await.unwrap().into_inner().text;
    let (succeeded, text) =
        run_command(&n4, &["join", &n1.address().to_string(), "--token", &token]).await;
    assert!(succeeded, "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn ca_rotation_waits_for_offline_node_unless_it_is_excluded() {
    let fleet = Fleet::with_builtin_ca("720h").await;
    let (mut n1, [director_token, server_token]) = init_fleet_with_tokens(&fleet).await;
    let n2 = join_with_token(&fleet, "n2", "director", &n1, &director_token).await;
    let mut n3 = join_with_token(&fleet, "n3", "realserver", &n1, &server_token).await;
    wait_for_three_voters(&n1).await;
    wait_for_certificates(&n1, "both directors have the key", |response| {
        response.nodes.iter().filter(|node| !node.keys.is_empty()).count() == 2
    })
    .await;
    n3.stop().await;
    let rotate = async |via: &Agent, without: &[&str]| {
        let without = without.iter().map(|&name| name.to_owned()).collect();
        via.local_control()
            .rotate_authority(RotateAuthorityRequest { without, ..Default::default() })
            .await
            .unwrap()
            .into_inner()
    };
    let begun = rotate(&n1, &[]).await;
    let waits_for = |response: &ListCertificatesResponse, name: &str| {
        response.rotation.as_ref().is_some_and(|rotation| {
            rotation.waits_for.len() == 1 && rotation.waits_for[0].node == name
        })
    };
    wait_for_certificates(&n2, "it waits for n3 alone", |response| waits_for(response, "n3")).await;
    n2.wait_for_status("the status says so", |status| {
        status.warnings.iter().any(|line| line.contains("CA rotation is blocked until n3 is back"))
    })
    .await;
    // A new leader continues the rotation, because it has the new key.
    n1.stop().await;
    n3.start().await;
    n2.wait_for_status("n2 leads", |status| status.leader == "n2" && status.quorum).await;
    assert!(rotate(&n2, &[]).await.under_way);
    wait_for_certificates(&n2, "it waits for n1 alone", |response| waits_for(response, "n1")).await;
    n1.start().await;
    let is_rotation_complete = |response: &ListCertificatesResponse, to: &str, nodes: usize| {
        let uses_only_new_ca =
            |node: &&v1::NodeCertificate| node.trusts.len() == 1 && node.authority == to;
        response.rotation.is_none()
            && response.nodes.iter().filter(uses_only_new_ca).count() == nodes
    };
    wait_for_certificates(&n2, "the new one is alone", |response| {
        is_rotation_complete(response, &begun.to, 3)
    })
    .await;

    // An excluded node is locked out, and its log explains how to rejoin.
    n3.stop().await;
    let begun = rotate(&n2, &["n3"]).await;
    wait_for_certificates(&n2, "the new one is alone", |response| {
        is_rotation_complete(response, &begun.to, 2)
    })
    .await;
    n3.start().await;
    n3.wait_for_log("join again with a token").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_node_rotates_lease_key_and_denies_it_the_new_key() {
    let fleet = Fleet::with_external_ca().await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    let n3 = fleet.start_joined_agent("n3", &["realserver"], &n1).await;
    let mut n4 = fleet.start_joined_agent("n4", &["realserver"], &n1).await;
    n1.wait_for_status("four nodes, three of which vote", |status| {
        let voters = status.nodes.iter().filter(|node| node.raft != "learner");
        status.nodes.len() == 4 && voters.count() == 3
    })
    .await;
    let before = holding_epoch_and_term(&n1).await;
    assert!(before.0, "n1 has no lease");
    // A node that is offline fetches the new key when it returns.
    n4.stop().await;
    let remove = v1::RemoveNodeRequest { name: "n3".into() };
    n1.control().remove_node(remove).await.unwrap();
    let started = Instant::now();
    for agent in [&n1, &n2] {
        while agent::peer_self_status(agent).await.lease_keys != [2] {
            assert!(started.elapsed() < WAIT_TIMEOUT, "{}", agent.read_log());
            sleep(Duration::from_millis(100)).await;
        }
    }
    n4.start().await;
    while agent::peer_self_status(&n4).await.lease_keys != [2] {
        assert!(started.elapsed() < WAIT_TIMEOUT, "{}", n4.read_log());
        sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(holding_epoch_and_term(&n1).await, before, "the lease was lost, or has moved");
    let old = std::fs::read_to_string(n3.data_path("identity.toml")).unwrap();
    assert!(old.contains("lease_key_id = 1") && !old.contains("more_lease_keys"), "{old}");
    let fetch_key = async |client: Credentials| {
        let mut peer = PeerClient::new(agent::channel(&n1, Some(&client)));
        peer.fetch_lease_key(n1.peer_request(FetchLeaseKeyRequest { id: 2 }).await).await
    };
    let refused = fetch_key(n3.node_credentials()).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    assert!(fetch_key(n2.node_credentials()).await.is_ok());
    let kept = std::fs::read_to_string(n2.data_path("identity.toml")).unwrap();
    assert!(kept.contains("lease_key_id = 2") && !kept.contains("more_lease_keys"), "{kept}");
}

#[tokio::test(flavor = "multi_thread")]
async fn external_ca_and_certificate_files_are_rotated_without_interruption() {
    let fleet = Fleet::with_external_ca().await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let n2 = fleet.start_joined_agent("n2", &["director"], &n1).await;
    let n3 = fleet.start_joined_agent("n3", &["realserver"], &n1).await;
    wait_for_three_voters(&n1).await;
    let before = holding_epoch_and_term(&n1).await;
    assert!(before.0, "n1 has no lease");
    let files = n3.tls_files();
    let load = ClientLoad::start(&n1, move || files.read()).await;
    let (old, new) = (fleet.external_ca(), &agent::TestCa::new());
    #[rustfmt::skip]
    let steps: [(&agent::TestCa, i32, &[&agent::TestCa]); 7] = [
        // issuer, expiry year, trusted CAs
        (old,   3001,   &[old]),
        (old,   3002,   &[old]),
        (old,   3003,   &[old, new]),
        (new,   3004,   &[old, new]),
        (new,   3005,   &[old, new]),
        (new,   3006,   &[new]),
        (new,   3007,   &[new]),
    ];
    for (issuer, expiry, trusted) in steps {
        for agent in [&n1, &n2, &n3] {
            fleet.replace_certificate(agent, issuer, expiry, trusted);
        }
        let expiry =
            u64::try_from(rcgen::date_time_ymd(expiry, 1, 1).unix_timestamp()).unwrap() * 1000;
        let issuer = trusted.iter().position(|authority| std::ptr::eq(*authority, issuer)).unwrap();
        let has_new_files = |node: &v1::NodeCertificate| {
            node.end_unix_ms == expiry
                && node.trusts.len() == trusted.len()
                && node.authority == node.trusts[issuer].id
        };
        wait_for_certificates(&n1, "every node has its new files", |response| {
            response.made_by == "files" && response.nodes.iter().all(has_new_files)
        })
        .await;
        load.await_requests(4).await;
    }
    load.finish().await;
    assert_eq!(holding_epoch_and_term(&n1).await, before, "the lease was lost, or has moved");
    let refused = n1.local_control().rotate_authority(RotateAuthorityRequest::default()).await;
    let refused = refused.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
}
