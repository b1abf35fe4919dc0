//! Tests what Consul's duplicates, maintenance mode and ACL filter do to a pool.

use lvsmesh_core::kernel_target::{RealServerView, explain};
use lvsmesh_core::model::{ConsulSource, Scheduler};
use lvsmesh_core::model::{Listen, Protocol};
use serde_json::{Value, json};

use super::*;

const NODE_MAINTENANCE: &str = "_node_maintenance";
const SERVICE_MAINTENANCE: &str = "_service_maintenance:web";

fn instance(host: u8, weight: u32, critical_checks: &[&str]) -> Value {
    let check = |id| json!({ "CheckID": id, "Status": "critical" });
    json!({
        "Node": { "Address": format!("10.0.0.{host}") },
        "Service": { "ID": "web", "Port": 80, "Weights": { "Passing": weight, "Warning": 1 } },
        "Checks": Vec::from_iter(critical_checks.iter().map(check)),
    })
}

/// A leader whose pool follows a mock Consul.
struct ConsulPool {
    /// The instances, and whether ACLs have filtered them.
    response: watch::Sender<(Value, bool)>,
    log: FakeLog,
    warnings: SourceWarnings,
    _raft_status: watch::Sender<RaftStatus>,
}

impl ConsulPool {
    async fn start(edit: impl FnOnce(&mut Document)) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (response, current) = watch::channel((json!([instance(1, 3, &[])]), false));
        let list = move |uri: axum::http::Uri| {
            let (instances, is_filtered) = current.borrow().clone();
            // The streaming backend answers blocking queries, and never reports the filter.
            let is_filtered = is_filtered && !uri.to_string().contains("index=");
            let headers = [
                ("x-consul-index", "7".to_owned()),
                ("x-consul-results-filtered-by-acls", is_filtered.to_string()),
            ];
            std::future::ready((headers, instances.to_string()))
        };
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(list)).into_future());
        let mut document = reference_document();
        document.pools[0].source = PoolSource::Discovery(Discovery::Consul(ConsulSource {
            service: "web".to_owned(),
            url,
            datacenter: None,
            tags: Vec::new(),
            token_file: None,
            verify: true,
            tls: Default::default(),
        }));
        edit(&mut document);
        let log = FakeLog::new(document);
        let (status, raft_status) = watch::channel(leader_status());
        let warnings = SourceWarnings::default();
        tokio::spawn(run_discovery(log.clone(), raft_status, warnings.clone()));
        log.wait_for_pool("synced", &[80]).await;
        Self { response, log, warnings, _raft_status: status }
    }

    /// Returns the servers after the pool's next change, as `HOST:WEIGHT`, or why the service does not have them.
    async fn respond(&self, instances: &[Value], is_filtered: bool) -> String {
        let mut state = self.log.state.subscribe();
        self.response.send_replace((json!(instances), is_filtered));
        timeout(Duration::from_secs(20), state.changed()).await.unwrap().unwrap();
        let describe = |view: &RealServerView| {
            let host = view.address.to_string().replace("10.0.0.", "").replace(":80", "");
            match (view.serving, view.is_down()) {
                (true, _) => format!("{host}:{}", view.weight),
                (false, true) => format!("{host}:down"),
                (false, false) => format!("{host}:removed"),
            }
        };
        let views = explain(&state.borrow().state).remove(0).real_servers;
        Vec::from_iter(views.iter().map(describe)).join(" ")
    }

    async fn list(&self, instances: &[Value]) -> String {
        self.respond(instances, false).await
    }
}

#[tokio::test]
async fn rebuilt_machine_serves_beside_its_dead_predecessor() {
    let pool = ConsulPool::start(|_| {}).await;
    assert_eq!(pool.list(&[instance(1, 3, &["serfHealth"]), instance(1, 5, &[])]).await, "1:5");
}

#[tokio::test]
async fn maintenance_drains_a_server_unless_another_check_fails() {
    let pool = ConsulPool::start(|it| it.pools[0].min_healthy = 1).await;
    assert_eq!(pool.list(&[instance(1, 3, &[NODE_MAINTENANCE])]).await, "1:0");
    assert_eq!(pool.list(&[instance(1, 3, &[NODE_MAINTENANCE, "http"])]).await, "1:down");
    assert_eq!(pool.list(&[instance(1, 3, &[SERVICE_MAINTENANCE])]).await, "1:0");
    assert_eq!(pool.list(&[instance(1, 3, &[])]).await, "1:3");
}

#[tokio::test]
async fn maintenance_is_not_held_back_with_other_removals() {
    let pool = ConsulPool::start(|_| {}).await;
    assert_eq!(pool.list(&[1, 2, 3].map(|host| instance(host, 3, &[]))).await, "1:3 2:3 3:3");
    assert_eq!(pool.list(&[instance(1, 3, &[NODE_MAINTENANCE])]).await, "1:0 2:3 3:3");
    let failing = instance(1, 3, &[NODE_MAINTENANCE, "http"]);
    assert_eq!(pool.list(&[failing]).await, "1:down 2:3 3:3");
}

#[tokio::test]
async fn server_in_maintenance_does_not_bridge_a_setup() {
    let pool = ConsulPool::start(|_| {}).await;
    let mut unprepared = instance(2, 3, &[]);
    unprepared["Node"]["Address"] = json!(crate::fixtures::ip(3));
    let found = pool.list(&[instance(1, 3, &[NODE_MAINTENANCE]), unprepared]).await;
    assert_eq!(found, "1:0 192.168.3.3:down");
}

#[tokio::test]
async fn maintenance_removes_a_server_that_cannot_drain() {
    type Edit = fn(&mut Document);
    let cases: [(Edit, &str); 4] = [
        (|it| it.services[0].persistence.timeout = Duration::from_secs(60), "1:removed"),
        (|it| it.pools[0].guard.drain = Duration::ZERO, "1:down"),
        (|it| it.services[0].scheduler = Scheduler::Dh, "1:down"),
        (|it| it.services[0].listen = Listen::Port { protocol: Protocol::Udp, port: 80 }, "1:down"),
    ];
    for (edit, expected) in cases {
        let pool = ConsulPool::start(edit).await;
        assert_eq!(pool.list(&[instance(1, 3, &[NODE_MAINTENANCE])]).await, expected);
        assert_eq!(pool.list(&[instance(1, 3, &[])]).await, "1:3");
    }
}

#[tokio::test]
async fn slow_start_follows_maintenance() {
    let pool = ConsulPool::start(|it| it.pools[0].slow_start = Some(Duration::from_secs(60))).await;
    let slow_starts = || pool.log.state.borrow().state.slow_starts().count();
    for _ in 0..2 {
        pool.list(&[instance(1, 3, &[NODE_MAINTENANCE])]).await;
        assert_eq!(slow_starts(), 0);
        pool.list(&[instance(1, 3, &[])]).await;
        assert_eq!(slow_starts(), 1);
    }
}

#[tokio::test]
async fn only_instances_that_vanish_when_the_acl_filter_begins_are_kept() {
    let pool = ConsulPool::start(|it| it.pools[0].guard.drain = Duration::ZERO).await;
    let healthy = |hosts: &[u8]| Vec::from_iter(hosts.iter().map(|&host| instance(host, 3, &[])));
    assert_eq!(pool.list(&healthy(&[1, 2, 3])).await, "1:3 2:3 3:3");
    assert_eq!(pool.respond(&healthy(&[1, 2, 4]), true).await, "1:3 2:3 3:3 4:3");
    assert_eq!(pool.respond(&healthy(&[1, 4]), true).await, "1:3 3:3 4:3");
    assert!(pool.warnings.summary_lines()[0].sentence.contains("hides from the token"));
    assert_eq!(pool.list(&healthy(&[1, 4])).await, "1:3 4:3");
}
