//! Who may try a change, and how many probes that sends.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use lvsmesh_proto::v1::{self, HistoryRequest, PlanRequest};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request};

use crate::agent::{self, Agent, Fleet};
use crate::{apply_request, document_with_weight};

/// Accepts connections on a loopback address, counts them, and never answers.
struct SilentServer {
    port: u16,
    connections: Arc<AtomicUsize>,
    task: JoinHandle<()>,
}

impl SilentServer {
    async fn start() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let connections = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&connections);
        let task = tokio::spawn(async move {
            let mut open = Vec::new();
            loop {
                open.push(listener.accept().await.unwrap());
                counter.fetch_add(1, Ordering::Relaxed);
            }
        });
        Self { port, connections, task }
    }

    fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }
}

impl Drop for SilentServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Adds a pool of `count` real servers, which differ in their ports. `check` probes them all at the port of `server`.
fn try_request(server: &SilentServer, count: u32, check: v1::Check) -> PlanRequest {
    let real_server = |index: u32| v1::RealServer {
        address: Ipv4Addr::LOCALHOST.to_string(),
        port: Some(index + 1),
        ..v1::RealServer::default()
    };
    let mut document = document_with_weight("web", 1);
    document.pools.push(v1::Pool {
        name: "new".into(),
        real_servers: (0..count).map(real_server).collect(),
        check: Some(v1::Check { port: server.port.into(), ..check }),
        ..v1::Pool::default()
    });
    PlanRequest {
        document: Some(document),
        clients_only: true,
        try_change: true,
        ..PlanRequest::default()
    }
}

async fn audit_log(agent: &Agent) -> Vec<String> {
    let history = agent.control().history(HistoryRequest { limit: 0 }).await.unwrap().into_inner();
    let tries = history.acts.iter().filter(|it| it.what.starts_with("plan"));
    tries.map(|it| format!("{}: {}", it.author, it.what)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_editor_can_try_a_change_and_it_is_audited() {
    let fleet = Fleet::with_external_ca().await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    let n2 = fleet.start_joined_agent("n2", &["realserver"], &n1).await;
    n2.wait_for_status("a leader", |status| status.quorum && status.nodes.len() == 2).await;
    n1.control().apply(apply_request(1, None)).await.unwrap();
    let server = SilentServer::start().await;
    let check = v1::Check { kind: v1::CheckKind::Tcp.into(), ..v1::Check::default() };
    let request = try_request(&server, 1, check);

    for agent in [&n1, &n2] {
        for role in ["viewer", "operator"] {
            let login = fleet.issue_operator_with_role("victor", role);
            let mut control = agent::control(agent, Some(&login));
            let refused = control.plan(request.clone()).await.unwrap_err();
            assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
            assert!(refused.message().contains("requires the role editor"), "{refused}");
            let plain = control.plan(PlanRequest { try_change: false, ..request.clone() }).await;
            assert_eq!(plain.unwrap().into_inner().tried, None);
        }
    }
    let local_viewer = n2.local_control().plan(request.clone()).await.unwrap_err();
    assert_eq!(local_viewer.code(), Code::PermissionDenied, "{local_viewer}");

    // The leader checks the role itself, and takes it from the headers only if an agent has sent them.
    let viewer = fleet.issue_operator_with_role("victor", "viewer");
    for (credentials, role) in [(fleet.issue_node_certificate("n2"), "viewer"), (viewer, "editor")]
    {
        let mut metadata = n1.fleet_metadata().await;
        metadata.insert("lvsmesh-forwarded", MetadataValue::from_static("1"));
        metadata.insert("lvsmesh-role", MetadataValue::from_static(role));
        let forwarded = Request::from_parts(metadata, tonic::Extensions::new(), request.clone());
        let refused = agent::control(&n1, Some(&credentials)).plan(forwarded).await.unwrap_err();
        assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    }
    assert_eq!((server.connections(), audit_log(&n1).await), (0, Vec::new()));

    let editor = fleet.issue_operator_with_role("ed", "editor");
    let plan = agent::control(&n2, Some(&editor)).plan(request).await.unwrap().into_inner();
    assert_eq!(
        plan.tried.unwrap().results,
        ["health checks of the real servers in pool new: 1 passed"]
    );
    assert_eq!(
        audit_log(&n1).await,
        [format!("operator/ed: plan --try (probes 127.0.0.1:{})", server.port)]
    );
    let status = n1.wait_for_status("a quorum", |status| status.quorum).await;
    assert_eq!((status.revision, status.pools.len()), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn pool_of_10000_silent_servers_is_sampled_and_cut_short_while_real_checks_go_on() {
    let fleet = Fleet::new("trying").await;
    let n1 = fleet.start_first_agent("n1", &["director"]).await;
    n1.wait_for_status("a leader", |status| status.quorum).await;
    let checked = SilentServer::start().await;
    let often =
        v1::Check { kind: v1::CheckKind::Tcp.into(), interval_ms: 100, ..v1::Check::default() };
    let document = try_request(&checked, 1, often).document;
    n1.control().apply(v1::ApplyRequest { document, ..apply_request(1, None) }).await.unwrap();

    let silent = SilentServer::start().await;
    // A call that waited for these probes would exceed its own timeout.
    let slow =
        v1::Check { kind: v1::CheckKind::Http.into(), timeout_ms: 60_000, ..v1::Check::default() };
    let mut request = Request::new(try_request(&silent, 10_000, slow));
    request.set_timeout(Duration::from_secs(50));
    let mut control = n1.control();
    let mut call = std::pin::pin!(control.plan(request));
    let real_checks_during_the_try = async {
        let pause = || tokio::time::sleep(Duration::from_millis(20));
        while silent.connections() == 0 {
            pause().await;
        }
        let before = checked.connections();
        while checked.connections() < before + 5 {
            pause().await;
        }
    };
    tokio::select! {
        () = real_checks_during_the_try => {}
        result = &mut call => panic!("the real checks have waited for {result:?}"),
    }
    let report = call.await.unwrap().into_inner().tried.unwrap();
    assert_eq!(
        report.results,
        ["health checks of the real servers in pool new: 10000 without a result"]
    );
    assert!(silent.connections() <= 64, "{}", silent.connections());
}
