//! Who may what, by way of agents that pass calls on.

use std::time::Duration;

use lvsmesh_proto::v1::{self, DrainRequest, HistoryRequest, SaveSnapshotRequest};
use tokio::time::{Instant, sleep};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status};

use crate::agent::{self, Agent, Client, Fleet};
use crate::{PATIENCE, apply, own, revisions};

fn drain(what: &str, undo: bool) -> DrainRequest {
    DrainRequest { what: what.into(), undo, ..DrainRequest::default() }
}

/// A document whose pool has these machines.
fn listing(agents: [&Agent; 2]) -> v1::ApplyRequest {
    let mut wish = apply(1, None);
    let pool = &mut wish.document.as_mut().unwrap().pools[0];
    pool.real_servers = agents
        .map(|agent| v1::RealServer {
            address: agent.address().to_string(),
            port: Some(80),
            ..v1::RealServer::default()
        })
        .to_vec();
    wish
}

fn denied<T: std::fmt::Debug>(answer: Result<T, Status>, expected: &str) {
    let refused = answer.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    assert!(refused.message().contains(expected), "{refused}");
    assert!(refused.metadata().get_bin("lvsmesh-hint-bin").is_some(), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_of_certificates_from_files_count_at_every_agent_and_those_without_are_admins() {
    let fleet = Fleet::with_certificates().await;
    let one = fleet.first("n1", &["director"]).await;
    let two = fleet.joined("n2", &["realserver"], &one).await;
    two.until("a leader", |status| status.quorum && status.nodes.len() == 2).await;

    // As in a fleet of the released version: any agent passes on what an operator asks.
    let ada = fleet.operator("ada");
    agent::control(&two, Some(&ada)).apply(listing([&one, &two])).await.unwrap();
    let tess = fleet.operator_as("tess", "operator");
    agent::control(&two, Some(&tess)).drain(drain("n1", false)).await.unwrap();
    for agent in [&one, &two] {
        denied(
            agent::control(agent, Some(&tess)).apply(apply(2, None)).await,
            "operator/tess has the role operator, but this operation requires the role editor",
        );
        let victor = fleet.operator_as("victor", "viewer");
        let mut victor = agent::control(agent, Some(&victor));
        victor.history(HistoryRequest { limit: 1 }).await.unwrap();
        denied(victor.drain(drain("n1", true)).await, "operator/victor has the role viewer");
        denied(victor.save_snapshot(SaveSnapshotRequest { stale: true }).await, "the role admin");
    }

    // What an agent passes on that knows no roles, and what one does that knows them.
    let (server, identity) = (fleet.node("n2"), one.fleet_metadata().await);
    let passed_on = |role: Option<&'static str>| {
        let mut request =
            Request::from_parts(identity.clone(), tonic::Extensions::new(), apply(3, None));
        let metadata = request.metadata_mut();
        metadata.insert("lvsmesh-forwarded", MetadataValue::from_static("1"));
        metadata.insert_bin("lvsmesh-author-bin", MetadataValue::from_bytes(b"operator/eve"));
        if let Some(role) = role {
            metadata.insert("lvsmesh-role", MetadataValue::from_static(role));
        }
        request
    };
    let mut server = agent::control(&one, Some(&server));
    denied(server.apply(passed_on(Some("operator"))).await, "operator/eve has the role operator");
    assert_eq!(server.apply(passed_on(None)).await.unwrap().into_inner().revision, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_real_server_changes_itself_alone_and_reads_no_secret() {
    let fleet = Fleet::of_its_own("720h").await;
    let (one, [_, token]) = own::first(&fleet).await;
    let two = own::joined(&fleet, "n2", "realserver", &one, &token).await;
    let three = own::joined(&fleet, "n3", "realserver", &one, &token).await;
    one.local().apply(listing([&two, &three])).await.unwrap();
    two.until("revision 1 everywhere", |status| revisions(status) == [1, 1, 1]).await;

    // Root there, and whoever has the machine's key and says that others have asked.
    let alone = "node `n2` may change only its own real servers";
    denied(two.local().drain(drain("n3", false)).await, alone);
    denied(two.local().remove_node(v1::RemoveNodeRequest { name: "n3".into() }).await, "viewer");
    let (key, identity) = (two.as_client(), one.fleet_metadata().await);
    let mut thief = agent::control(&one, Some(&key));
    for forwarded in [false, true] {
        let ask = |role: &'static str| {
            let mut metadata = tonic::metadata::MetadataMap::new();
            if forwarded {
                metadata = identity.clone();
                metadata.insert("lvsmesh-forwarded", MetadataValue::from_static("1"));
                metadata.insert("lvsmesh-role", MetadataValue::from_static(role));
            }
            metadata
        };
        let request = |role, what: &str| {
            Request::from_parts(ask(role), tonic::Extensions::new(), drain(what, false))
        };
        denied(thief.drain(request("viewer", "n3")).await, alone);
        if forwarded {
            denied(
                thief.drain(request("admin", "n3")).await,
                "is not authorized: this operation is restricted to operators",
            );
        }
        let request = Request::from_parts(ask("admin"), tonic::Extensions::new(), apply(9, None));
        denied(
            thief.apply(request).await,
            "is not authorized: this operation is restricted to operators",
        );
        let secrets = SaveSnapshotRequest { stale: true };
        let request = Request::from_parts(ask("admin"), tonic::Extensions::new(), secrets);
        denied(
            thief.save_snapshot(request).await,
            "is not authorized: this operation is restricted to operators",
        );
        let tokens = v1::ListTokensRequest {};
        let request = Request::from_parts(ask("admin"), tonic::Extensions::new(), tokens);
        denied(
            thief.list_tokens(request).await,
            "is not authorized: this operation is restricted to operators",
        );
    }

    // Its own maintenance it does itself, and does not undo what an operator did.
    let drained = two.local().drain(drain("n2", false)).await.unwrap().into_inner();
    assert_eq!(drained.real_servers, [format!("{}:80", two.address())]);
    assert_eq!(two.local().drain(drain("n2", true)).await.unwrap().into_inner(), drained);
    one.local().drain(drain("n2", false)).await.unwrap();
    denied(two.local().drain(drain("n2", true)).await, "was drained by local/n1");
}

/// An operator's key, and what the fleet has made for it.
async fn operator(agent: &Agent, name: &str, role: &str) -> (Client, v1::CreateOperatorResponse) {
    operator_for(agent, name, role, 3_600_000).await
}

pub(crate) async fn operator_for(
    agent: &Agent,
    name: &str,
    role: &str,
    lifetime_ms: u64,
) -> (Client, v1::CreateOperatorResponse) {
    let key = rcgen::KeyPair::generate().unwrap();
    let request = rcgen::CertificateParams::default().serialize_request(&key).unwrap();
    let wish = v1::CreateOperatorRequest {
        name: name.into(),
        role: role.into(),
        lifetime_ms,
        request: request.der().to_vec(),
    };
    let made = agent.local().create_operator(wish).await.unwrap().into_inner();
    (Client::of(&made.authority, &made.certificate, &key.serialize_pem()), made)
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_get_certificates_that_can_be_withdrawn_and_the_history_knows_them() {
    let fleet = Fleet::of_its_own("720h").await;
    let (one, [director, _]) = own::first(&fleet).await;
    let two = own::joined(&fleet, "n2", "director", &one, &director).await;
    two.until("two voters", |status| {
        status.quorum && status.nodes.iter().filter(|node| node.raft == "voter").count() == 2
    })
    .await;
    // By way of an agent that does not lead, and has no key yet perhaps.
    let (ada, made) = operator(&two, "ada", "editor").await;
    let (bob, _) = operator(&one, "bob", "operator").await;
    assert_eq!(made.endpoints.len(), 2, "{:?}", made.endpoints);
    let id = made.operator.unwrap().id;
    let started = Instant::now();
    while agent::control(&two, Some(&ada)).version(v1::VersionRequest {}).await.is_err() {
        assert!(started.elapsed() < PATIENCE, "{}", two.log());
        sleep(Duration::from_millis(50)).await;
    }

    let mut asked = agent::control(&two, Some(&ada));
    let me = asked.who_am_i(v1::WhoAmIRequest::default()).await.unwrap().into_inner();
    assert_eq!(
        (me.name.as_str(), me.role.as_str(), me.node.as_str()),
        ("operator/ada", "editor", "n2")
    );
    assert!(me.from.starts_with("127.") && me.end_unix_ms > 0, "{me:?}");
    let may = |call: &str| me.permissions.iter().find(|one| one.call == call).unwrap().allowed;
    assert!(may("Apply") && !may("CreateOperator"));

    asked.apply(listing([&one, &two])).await.unwrap();
    denied(asked.create_token(v1::CreateTokenRequest::default()).await, "requires the role admin");
    agent::control(&one, Some(&bob)).drain(drain("n2", false)).await.unwrap();
    let history = one.local().history(HistoryRequest { limit: 10 }).await.unwrap().into_inner();
    let last = &history.revisions[0];
    assert_eq!((last.author.as_str(), last.from.as_str()), ("operator/ada", me.from.as_str()));
    let acts: Vec<_> =
        history.acts.iter().map(|act| (act.author.as_str(), act.what.as_str())).collect();
    assert_eq!(
        acts,
        [
            ("operator/bob", "drain n2"),
            ("local/n1", "operator create bob --role operator"),
            ("local/n2", "operator create ada --role editor"),
        ]
    );
    assert!(history.acts[0].from.starts_with("127.") && history.acts[1].from.is_empty());

    // Each agent refuses what was withdrawn, and takes the others.
    let which = v1::RevokeOperatorRequest { which: id };
    assert_eq!(one.local().revoke_operator(which).await.unwrap().into_inner().operators.len(), 1);
    for agent in [&one, &two] {
        let started = Instant::now();
        let refused = loop {
            match agent::control(agent, Some(&ada)).version(v1::VersionRequest {}).await {
                Err(refused) => break refused,
                Ok(_) => assert!(started.elapsed() < PATIENCE, "{}", agent.log()),
            }
            sleep(Duration::from_millis(50)).await;
        };
        denied(Err::<(), _>(refused), "the certificate of operator/ada was revoked");
        agent::control(agent, Some(&bob)).version(v1::VersionRequest {}).await.unwrap();
    }
    let left = two.local().list_operators(v1::ListOperatorsRequest {}).await.unwrap().into_inner();
    assert_eq!(left.operators.iter().map(|one| one.name.as_str()).collect::<Vec<_>>(), ["bob"]);
}
