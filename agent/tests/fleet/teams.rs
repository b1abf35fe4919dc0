//! Logins that are limited to pools.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt as _;
use lvsmesh_core::version::LEVEL;
use lvsmesh_proto::v1::{self, DrainRequest, SetOverrideRequest, SyncPoolRequest};
use prost::Message as _;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Request, Status};

use crate::agent::{self, Agent, Control, Credentials, Fleet};
use crate::roles::create_scoped_operator;
use crate::{WAIT_TIMEOUT, apply_request, builtin_ca, error_reason};

/// Every RPC must be in one of these lists, after considering what a team may do with it.
const READS: &str = "Get Plan Status History ListEvents WatchEvents Watch WatchTraffic Trace Explain ProbeService \
    ListIpvs ListIpvsConnections GetIpvsConfig Examine Describe Version GetUpgrade ListCertificates WhoAmI OpenPage";
const LIMITED_TO_POOLS: &str = "Drain SetOverride SyncPool";
const REFUSED: &str = "Apply ApplyOnTrial Confirm RollBackPending Failover DrainDirector RemoveNode ForceRemoveNode \
    DeclareNodeDown ZeroIpvs RestoreIpvs SaveSnapshot FinalizeUpgrade CreateToken ListTokens RevokeToken \
    RotateAuthority CreateOperator ListOperators RevokeOperator";

/// In the other team's list.
const THEIR_SERVER: &str = "192.0.2.9";

/// Returns the RPCs of a service, as its `.proto` file declares them.
fn declared_rpcs(service: &str) -> BTreeSet<String> {
    let files = prost_types::FileDescriptorSet::decode(lvsmesh_proto::DESCRIPTORS).unwrap().file;
    let mut services = files.iter().flat_map(|file| &file.service);
    let methods = &services.find(|it| it.name() == service).unwrap().method;
    methods.iter().map(|it| it.name().to_owned()).collect()
}

/// Calls an RPC with one empty message, and returns its error.
async fn call_with_empty_message(
    agent: &Agent,
    login: &Credentials,
    path: String,
) -> Option<Status> {
    let mut client = tonic::client::Grpc::new(agent::channel(agent, Some(login)));
    client.ready().await.unwrap();
    let mut request = Request::new(());
    lvsmesh_proto::version::set_client_level(request.metadata_mut(), LEVEL);
    let codec = tonic_prost::ProstCodec::<(), ()>::default();
    let call = client.server_streaming(request, path.try_into().unwrap(), codec);
    timeout(WAIT_TIMEOUT, call).await.unwrap().err()
}

/// Pushes the other team's server into `pool`. The push lasts as long as the returned stream.
async fn push(
    team: &mut Control,
    pool: &str,
) -> Result<tonic::Streaming<v1::SyncPoolResponse>, Status> {
    let server = v1::FoundServer { address: THEIR_SERVER.into(), port: 80, weight: None };
    let list = SyncPoolRequest { pool: pool.into(), real_servers: vec![server] };
    let lists = futures_util::stream::iter([list]).chain(futures_util::stream::pending());
    let mut responses = team.sync_pool(lists).await?.into_inner();
    while responses.message().await?.unwrap().real_servers == 0 {}
    Ok(responses)
}

fn drain_request(pool: &str) -> DrainRequest {
    DrainRequest { what: THEIR_SERVER.into(), pool: pool.into(), ..Default::default() }
}

fn override_request(pool: &str) -> SetOverrideRequest {
    SetOverrideRequest {
        what: THEIR_SERVER.into(),
        weight: Some(0),
        pool: pool.into(),
        ..Default::default()
    }
}

async fn assert_out_of_scope(team: &mut Control, pool: &str) {
    let errors = [
        team.drain(DrainRequest { allow_unknown: true, ..drain_request(pool) }).await.unwrap_err(),
        team.drain(DrainRequest { undo: true, all_authors: true, ..drain_request(pool) })
            .await
            .unwrap_err(),
        team.set_override(override_request(pool)).await.unwrap_err(),
    ];
    assert_eq!(errors.each_ref().map(Status::code), [Code::PermissionDenied; 3], "{errors:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn scoped_login_changes_only_its_pools_on_every_path() {
    let fleet = Fleet::with_builtin_ca("720h").await;
    let (mut leader, [token, _]) = builtin_ca::init_fleet_with_tokens(&fleet).await;
    let follower = builtin_ca::join_with_token(&fleet, "n2", "director", &leader, &token).await;
    follower
        .wait_for_status("two voters", |it| {
            it.quorum && it.nodes.iter().all(|it| it.raft == "voter")
        })
        .await;
    let mut request = apply_request(1, None);
    let discovery = Some(v1::Discovery {
        source: Some(v1::discovery::Source::Push(v1::PushSource {})),
        ..Default::default()
    });
    let pool = v1::Pool { name: "shop-web".into(), discovery, ..Default::default() };
    request.document.as_mut().unwrap().pools.push(pool);
    leader.local_control().apply(request).await.unwrap();
    let (login, _) = create_scoped_operator(&leader, "shop", "operator", 3_600_000, "shop-*").await;
    let started = Instant::now();
    while agent::control(&follower, Some(&login)).version(v1::VersionRequest {}).await.is_err() {
        assert!(started.elapsed() < WAIT_TIMEOUT, "{}", follower.read_log());
        sleep(Duration::from_millis(50)).await;
    }

    let listed = [READS, LIMITED_TO_POOLS, REFUSED].into_iter().flat_map(str::split_whitespace);
    assert_eq!(listed.map(str::to_owned).collect::<BTreeSet<_>>(), declared_rpcs("Control"));
    for agent in [&leader, &follower] {
        for rpc in READS.split_whitespace().chain(REFUSED.split_whitespace()) {
            let error =
                call_with_empty_message(agent, &login, format!("/lvsmesh.v1.Control/{rpc}")).await;
            let is_refused = error.as_ref().is_some_and(|it| it.code() == Code::PermissionDenied);
            assert_eq!(
                is_refused,
                REFUSED.split_whitespace().any(|it| it == rpc),
                "{rpc}: {error:?}"
            );
        }
        // Anybody may ask for a certificate.
        for rpc in declared_rpcs("Peer").into_iter().filter(|it| it != "Enrol" && it != "Renew") {
            let path = format!("/lvsmesh.internal.v1.Peer/{rpc}");
            let error = call_with_empty_message(agent, &login, path).await;
            assert_eq!(error.map(|it| it.code()), Some(Code::PermissionDenied), "{rpc}");
        }
        let mut team = agent::control(agent, Some(&login));
        assert_out_of_scope(&mut team, "").await;
        let refusal = push(&mut team, "web").await.unwrap_err();
        assert_eq!(refusal.code(), Code::PermissionDenied, "{:?}", error_reason(&refusal));
    }

    // Pushing another team's address gives no authority over it in that team's pool.
    let mut team = agent::control(&follower, Some(&login));
    let _pushing = push(&mut team, "shop-web").await.unwrap();
    assert_out_of_scope(&mut team, "web").await;
    team.drain(drain_request("")).await.unwrap();
    team.set_override(override_request("")).await.unwrap();
    let status = follower
        .wait_for_status("both apply", |it| it.drains.len() + it.overrides.len() == 2)
        .await;
    assert_eq!([&status.drains[0].pool, &status.overrides[0].pool], ["shop-web"; 2]);
    let me = team.who_am_i(v1::WhoAmIRequest::default()).await.unwrap().into_inner();
    assert_eq!((me.role.as_str(), me.pools.as_str()), ("operator", "shop-*"));

    leader.kill();
    follower.wait_for_status("no quorum", |status| !status.quorum).await;
    for pool in ["web", ""] {
        drop(team.drain(drain_request(pool)).await);
    }
    let status =
        follower.local_control().status(v1::StatusRequest::default()).await.unwrap().into_inner();
    assert!(status.drains.iter().all(|it| it.pool == "shop-web"), "{:?}", status.drains);
}
