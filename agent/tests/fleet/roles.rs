//! Role-based authorization, including calls that agents forward.

use std::time::Duration;

use lvsmesh_proto::v1::{self, DrainRequest, HistoryRequest, SaveSnapshotRequest};
use tokio::time::{Instant, sleep};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status};

use crate::agent::{self, Agent, Credentials, Fleet};
use crate::{WAIT_TIMEOUT, apply_request, builtin_ca, node_revisions};

fn drain_request(target: &str, undo: bool) -> DrainRequest {
    DrainRequest { what: target.into(), undo, ..DrainRequest::default() }
}

/// Builds an apply request whose pool lists these agents as real servers.
fn apply_request_with_servers(agents: [&Agent; 2]) -> v1::ApplyRequest {
    let mut request = apply_request(1, None);
    let pool = &mut request.document.as_mut().unwrap().pools[0];
    pool.real_servers = agents
        .map(|agent| v1::RealServer {
            address: agent.address().to_string(),
            port: Some(80),
            ..v1::RealServer::default()
        })
        .to_vec();
    request
}

fn assert_permission_denied<T: std::fmt::Debug>(result: Result<T, Status>, expected: &str) {
    let refused = result.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    assert!(refused.message().contains(expected), "{refused}");
    assert!(refused.metadata().get_bin("lvsmesh-hint-bin").is_some(), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn external_certificate_roles_apply_on_every_agent() {
    let fleet = Fleet::with_external_ca().await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let n2 = fleet.start_joined_agent("n2", &["realserver"], &n1).await;
    n2.wait_for_status("a leader", |status| status.quorum && status.nodes.len() == 2).await;

    // Any agent forwards an operator's call.
    let ada = fleet.issue_operator_certificate("ada");
    agent::control(&n2, Some(&ada)).apply(apply_request_with_servers([&n1, &n2])).await.unwrap();
    let tess = fleet.issue_operator_with_role("tess", "operator");
    agent::control(&n2, Some(&tess)).drain(drain_request("n1", false)).await.unwrap();
    for agent in [&n1, &n2] {
        assert_permission_denied(
            agent::control(agent, Some(&tess)).apply(apply_request(2, None)).await,
            "operator/tess has the role operator, but this operation requires the role editor",
        );
        let victor = fleet.issue_operator_with_role("victor", "viewer");
        let mut victor = agent::control(agent, Some(&victor));
        victor.history(HistoryRequest { limit: 1 }).await.unwrap();
        assert_permission_denied(
            victor.drain(drain_request("n1", true)).await,
            "operator/victor has the role viewer",
        );
        assert_permission_denied(
            victor.save_snapshot(SaveSnapshotRequest { stale: true }).await,
            "the role admin",
        );
    }

    let (server, identity) = (fleet.issue_node_certificate("n2"), n1.fleet_metadata().await);
    let forwarded_request = |role: Option<&'static str>| {
        let mut request =
            Request::from_parts(identity.clone(), tonic::Extensions::new(), apply_request(3, None));
        let metadata = request.metadata_mut();
        metadata.insert("lvsmesh-forwarded", MetadataValue::from_static("1"));
        metadata.insert_bin("lvsmesh-author-bin", MetadataValue::from_bytes(b"operator/eve"));
        if let Some(role) = role {
            metadata.insert("lvsmesh-role", MetadataValue::from_static(role));
        }
        request
    };
    let mut server = agent::control(&n1, Some(&server));
    assert_permission_denied(
        server.apply(forwarded_request(Some("operator"))).await,
        "operator/eve has the role operator",
    );
    let refusal = server.apply(forwarded_request(None)).await.unwrap_err();
    assert!(refusal.message().contains("lvsmesh-role"), "{refusal}");
    let applied = server.apply(forwarded_request(Some("editor"))).await.unwrap();
    assert_eq!(applied.into_inner().revision, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn init_gives_the_director_token_two_hours_and_the_other_a_day() {
    const HOUR_MS: u64 = 60 * 60 * 1000;

    let fleet = Fleet::with_builtin_ca("720h").await;
    let (n1, _) = builtin_ca::init_fleet_with_tokens(&fleet).await;
    let listed = n1.local_control().list_tokens(v1::ListTokensRequest {}).await.unwrap();
    let now_ms = lvsmesh_kernel::clock::unix_ms();
    let hours_left = |role: &str| {
        let token = listed.get_ref().tokens.iter().find(|it| it.roles == [role]);
        (token.unwrap().end_unix_ms - now_ms).div_ceil(HOUR_MS)
    };
    assert_eq!(["director", "realserver"].map(hours_left), [2, 24]);
}

#[tokio::test(flavor = "multi_thread")]
async fn real_server_may_drain_only_itself_and_cannot_read_secrets() {
    let fleet = Fleet::with_builtin_ca("720h").await;
    let (n1, [_, token]) = builtin_ca::init_fleet_with_tokens(&fleet).await;
    let n2 = builtin_ca::join_with_token(&fleet, "n2", "realserver", &n1, &token).await;
    let n3 = builtin_ca::join_with_token(&fleet, "n3", "realserver", &n1, &token).await;
    n1.local_control().apply(apply_request_with_servers([&n2, &n3])).await.unwrap();
    n2.wait_for_status("revision 1 everywhere", |status| node_revisions(status) == [1, 1, 1]).await;

    // Test both local root and a client that has the node's key and claims to forward calls.
    let own_servers_only = "node `n2` may change only its own real servers";
    assert_permission_denied(
        n2.local_control().drain(drain_request("n3", false)).await,
        own_servers_only,
    );
    assert_permission_denied(
        n2.local_control().remove_node(v1::RemoveNodeRequest { name: "n3".into() }).await,
        "viewer",
    );
    let (key, identity) = (n2.node_credentials(), n1.fleet_metadata().await);
    let mut stolen_key_client = agent::control(&n1, Some(&key));
    for forwarded in [false, true] {
        let metadata_for = |role: &'static str| {
            let mut metadata = tonic::metadata::MetadataMap::new();
            if forwarded {
                metadata = identity.clone();
                metadata.insert("lvsmesh-forwarded", MetadataValue::from_static("1"));
                metadata.insert("lvsmesh-role", MetadataValue::from_static(role));
            }
            metadata
        };
        let request = |role, target: &str| {
            Request::from_parts(
                metadata_for(role),
                tonic::Extensions::new(),
                drain_request(target, false),
            )
        };
        assert_permission_denied(
            stolen_key_client.drain(request("viewer", "n3")).await,
            own_servers_only,
        );
        if forwarded {
            assert_permission_denied(
                stolen_key_client.drain(request("admin", "n3")).await,
                "is not authorized: this operation is restricted to operators",
            );
        }
        let request = Request::from_parts(
            metadata_for("admin"),
            tonic::Extensions::new(),
            apply_request(9, None),
        );
        assert_permission_denied(
            stolen_key_client.apply(request).await,
            "is not authorized: this operation is restricted to operators",
        );
        let secrets = SaveSnapshotRequest { stale: true };
        let request = Request::from_parts(metadata_for("admin"), tonic::Extensions::new(), secrets);
        assert_permission_denied(
            stolen_key_client.save_snapshot(request).await,
            "is not authorized: this operation is restricted to operators",
        );
        let tokens = v1::ListTokensRequest {};
        let request = Request::from_parts(metadata_for("admin"), tonic::Extensions::new(), tokens);
        assert_permission_denied(
            stolen_key_client.list_tokens(request).await,
            "is not authorized: this operation is restricted to operators",
        );
    }

    // A real server may drain and undrain itself, but not undo an operator's drain.
    let drained = n2.local_control().drain(drain_request("n2", false)).await.unwrap().into_inner();
    assert_eq!(drained.real_servers, [format!("{}:80", n2.address())]);
    assert_eq!(
        n2.local_control().drain(drain_request("n2", true)).await.unwrap().into_inner(),
        drained
    );
    n1.local_control().drain(drain_request("n2", false)).await.unwrap();
    assert_permission_denied(
        n2.local_control().drain(drain_request("n2", true)).await,
        "was drained by local/n1",
    );
}

/// Generates a key and has the fleet issue an operator certificate for it.
async fn create_operator(
    agent: &Agent,
    name: &str,
    role: &str,
) -> (Credentials, v1::CreateOperatorResponse) {
    create_operator_with_lifetime(agent, name, role, 3_600_000).await
}

pub(crate) async fn create_operator_with_lifetime(
    agent: &Agent,
    name: &str,
    role: &str,
    lifetime_ms: u64,
) -> (Credentials, v1::CreateOperatorResponse) {
    create_scoped_operator(agent, name, role, lifetime_ms, "").await
}

pub(crate) async fn create_scoped_operator(
    agent: &Agent,
    name: &str,
    role: &str,
    lifetime_ms: u64,
    pools: &str,
) -> (Credentials, v1::CreateOperatorResponse) {
    let key = rcgen::KeyPair::generate().unwrap();
    let request = rcgen::CertificateParams::default().serialize_request(&key).unwrap();
    let create_request = v1::CreateOperatorRequest {
        name: name.into(),
        role: role.into(),
        lifetime_ms,
        request: request.der().to_vec(),
        pools: pools.into(),
    };
    let response =
        agent.local_control().create_operator(create_request).await.unwrap().into_inner();
    (
        Credentials::from_pem(&response.authority, &response.certificate, &key.serialize_pem()),
        response,
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_certificates_are_issued_audited_and_revoked() {
    let fleet = Fleet::with_builtin_ca("720h").await;
    let (one, [director_token, _]) = builtin_ca::init_fleet_with_tokens(&fleet).await;
    let two = builtin_ca::join_with_token(&fleet, "n2", "director", &one, &director_token).await;
    two.wait_for_status("two voters", |status| {
        status.quorum && status.nodes.iter().filter(|node| node.raft == "voter").count() == 2
    })
    .await;
    // Go through a follower, which may not have the CA key yet.
    let (ada, created) = create_operator(&two, "ada", "editor").await;
    let (bob, _) = create_operator(&one, "bob", "operator").await;
    assert_eq!(created.endpoints.len(), 2, "{:?}", created.endpoints);
    let id = created.operator.unwrap().id;
    let started = Instant::now();
    while agent::control(&two, Some(&ada)).version(v1::VersionRequest {}).await.is_err() {
        assert!(started.elapsed() < WAIT_TIMEOUT, "{}", two.read_log());
        sleep(Duration::from_millis(50)).await;
    }

    let mut ada_client = agent::control(&two, Some(&ada));
    let me = ada_client.who_am_i(v1::WhoAmIRequest::default()).await.unwrap().into_inner();
    assert_eq!(
        (me.name.as_str(), me.role.as_str(), me.node.as_str()),
        ("operator/ada", "editor", "n2")
    );
    assert!(me.from.starts_with("127.") && me.end_unix_ms > 0, "{me:?}");
    let is_allowed =
        |call: &str| me.permissions.iter().find(|one| one.call == call).unwrap().allowed;
    assert!(is_allowed("Apply") && !is_allowed("CreateOperator"));

    ada_client.apply(apply_request_with_servers([&one, &two])).await.unwrap();
    assert_permission_denied(
        ada_client.create_token(v1::CreateTokenRequest::default()).await,
        "requires the role admin",
    );
    agent::control(&one, Some(&bob)).drain(drain_request("n2", false)).await.unwrap();
    let history =
        one.local_control().history(HistoryRequest { limit: 10 }).await.unwrap().into_inner();
    let last = &history.revisions[0];
    assert_eq!((last.author.as_str(), last.from.as_str()), ("operator/ada", me.from.as_str()));
    let audit_entries: Vec<_> =
        history.acts.iter().map(|act| (act.author.as_str(), act.what.as_str())).collect();
    assert_eq!(
        audit_entries,
        [
            ("operator/bob", "drain n2"),
            ("local/n1", "operator create bob --role operator"),
            ("local/n2", "operator create ada --role editor"),
        ]
    );
    assert!(history.acts[0].from.starts_with("127.") && history.acts[1].from.is_empty());

    // Every agent rejects the revoked certificate and still accepts the other one.
    let revoke = v1::RevokeOperatorRequest { which: id };
    assert_eq!(
        one.local_control().revoke_operator(revoke).await.unwrap().into_inner().operators.len(),
        1
    );
    for agent in [&one, &two] {
        let started = Instant::now();
        let refused = loop {
            match agent::control(agent, Some(&ada)).version(v1::VersionRequest {}).await {
                Err(refused) => break refused,
                Ok(_) => assert!(started.elapsed() < WAIT_TIMEOUT, "{}", agent.read_log()),
            }
            sleep(Duration::from_millis(50)).await;
        };
        assert_permission_denied(
            Err::<(), _>(refused),
            "the certificate of operator/ada was revoked",
        );
        agent::control(agent, Some(&bob)).version(v1::VersionRequest {}).await.unwrap();
    }
    let remaining =
        two.local_control().list_operators(v1::ListOperatorsRequest {}).await.unwrap().into_inner();
    assert_eq!(
        remaining.operators.iter().map(|one| one.name.as_str()).collect::<Vec<_>>(),
        ["bob"]
    );
}
