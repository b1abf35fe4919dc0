//! Tests which servers a Kubernetes service without endpoints takes down.

use lvsmesh_core::model::KubernetesSource;
use lvsmesh_proto::convert::{decode_snapshot, encode_snapshot, hash_state};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::*;

const POD_PORT: u16 = 8080;

/// An API server with one service. It answers a watch with a line that is no event, so the source keeps listing.
struct ApiServer {
    url: String,
    slices: watch::Sender<Value>,
}

impl ApiServer {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (slices, current) = watch::channel(json!([]));
        let list = move || {
            let list =
                json!({ "metadata": { "resourceVersion": "1" }, "items": *current.borrow() });
            std::future::ready(format!("{list}\n"))
        };
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(list)).into_future());
        Self { url, slices }
    }

    fn document(&self) -> Document {
        document_with_source(Discovery::Kubernetes(KubernetesSource {
            service: "web".to_owned(),
            namespace: Some("default".to_owned()),
            port: None,
            url: Some(self.url.clone()),
            token_file: None,
            verify: true,
            tls: Default::default(),
        }))
    }

    fn set_pods(&self, addresses: &[&str]) {
        let endpoints = Vec::from_iter(addresses.iter().map(|it| json!({ "addresses": [it] })));
        self.slices.send_replace(json!([{
            "metadata": { "name": "web-a", "resourceVersion": "1" },
            "addressType": "IPv4",
            "endpoints": endpoints,
            "ports": [{ "port": POD_PORT }],
        }]));
    }
}

fn start_leader(log: &FakeLog) -> JoinHandle<()> {
    let log = log.clone();
    tokio::spawn(async move {
        let (_status, raft_status) = watch::channel(leader_status());
        run_discovery(log, raft_status, SourceWarnings::default()).await;
    })
}

/// Replaces the leader with one that knows only a snapshot.
async fn restart_leader(log: &FakeLog, leader: JoinHandle<()>) -> JoinHandle<()> {
    leader.abort();
    let _aborted = leader.await;
    log.update_fleet(|fleet| {
        fleet.state = decode_snapshot(&encode_snapshot(&fleet.state)).unwrap();
    });
    start_leader(log)
}

/// Waits for a stale result whose reason has `text`, and returns the ports of the servers that are down.
async fn down_ports(log: &FakeLog, text: &str) -> Vec<u16> {
    let has_reason = |it: &Discovered| matches!(&it.status, SourceStatus::Stale(reason) if reason.contains(text));
    let mut state = log.state.subscribe();
    let found = state.wait_for(|it| it.state.discovered("web").is_some_and(has_reason));
    let applied = timeout(Duration::from_secs(20), found).await.expect(text).unwrap();
    applied.state.discovered("web").unwrap().unhealthy.iter().map(SocketAddr::port).collect()
}

/// Returns a log whose pool has just been switched to `api` from three machines on port 80.
fn switch_from_machines(api: &ApiServer) -> FakeLog {
    let machines = [1, 2, 3].map(|host| RealServer::new([10, 0, 0, host].into(), 80, 1));
    let mut document = api.document();
    document.pools[0].source = PoolSource::Listed(machines.into());
    let log = FakeLog::new(document);
    log.update_fleet(|fleet| fleet.apply_document(api.document()));
    log
}

#[tokio::test]
async fn last_pods_are_down_only_if_their_slices_exist_and_are_empty() {
    let api = ApiServer::start().await;
    api.set_pods(&["10.1.0.1"]);
    let log = FakeLog::new(api.document());
    let leader = start_leader(&log);
    log.wait_for_pool("synced", &[POD_PORT]).await;
    api.slices.send_replace(json!([]));
    assert_eq!(down_ports(&log, "").await, [0; 0]);

    let _leader = restart_leader(&log, leader).await;
    api.set_pods(&[]);
    assert_eq!(down_ports(&log, "no endpoints").await, [POD_PORT]);
}

#[tokio::test]
async fn machines_outlast_a_failing_source_a_new_leader_and_a_pod_that_vanishes() {
    let api = ApiServer::start().await;
    let log = switch_from_machines(&api);
    api.slices.send_replace(json!("no list"));
    let leader = start_leader(&log);
    assert_eq!(down_ports(&log, &api.url).await, [0; 0]);

    let leader = restart_leader(&log, leader).await;
    api.set_pods(&[]);
    assert_eq!(down_ports(&log, "no endpoints").await, [0; 0]);

    api.set_pods(&["10.1.0.1"]);
    assert_eq!(down_ports(&log, "only 1 of 3").await, [0; 0]);
    let _leader = restart_leader(&log, leader).await;
    api.set_pods(&[]);
    assert_eq!(down_ports(&log, "no endpoints").await, [POD_PORT]);
}

#[tokio::test]
async fn pods_outlast_the_switch_to_an_empty_service_of_another_cluster() {
    let (old, new) = (ApiServer::start().await, ApiServer::start().await);
    old.set_pods(&["10.1.0.1"]);
    new.set_pods(&[]);
    let log = FakeLog::new(old.document());
    let _leader = start_leader(&log);
    log.wait_for_pool("synced", &[POD_PORT]).await;
    log.update_fleet(|fleet| fleet.apply_document(new.document()));
    assert_eq!(down_ports(&log, "no endpoints").await, [0; 0]);

    log.update_fleet(|fleet| fleet.apply_document(old.document()));
    log.wait_for_pool("synced", &[POD_PORT]).await;
    old.set_pods(&[]);
    assert_eq!(down_ports(&log, "no endpoints").await, [POD_PORT], "they are its own again");
}

#[tokio::test]
async fn state_without_the_inherited_servers_has_the_same_hash() {
    let log = switch_from_machines(&ApiServer::start().await);
    let state = log.state.borrow().state.clone();
    let mut parts = state.parts();
    assert_eq!(std::mem::take(&mut parts.discovered[0].inherited).len(), 3);
    assert_eq!(hash_state(&State::from_parts(parts).unwrap()), hash_state(&state));
}
