//! Input that is large, wrong or blocked fails only its own source or call.

use std::net::Ipv4Addr;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use lvsmesh_proto::v1::{self, ApplyRequest, PlanRequest, StatusRequest, StatusResponse};
use prost::Message as _;
use tokio::net::TcpListener;
use tonic::Code;
use tonic_types::StatusExt as _;

use crate::agent::{Agent, Fleet, control};
use crate::document_with_weight;

/// Returns the largest resident size that the agent has had, in bytes.
fn peak_memory(agent: &Agent) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", agent.pid())).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmHWM:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<usize>().unwrap() << 10
}

async fn apply_sources(agent: &Agent, sources: Vec<(&str, v1::discovery::Source)>) {
    let pool = |(name, source): (&str, _)| v1::Pool {
        name: name.to_owned(),
        discovery: Some(v1::Discovery { source: Some(source), ..v1::Discovery::default() }),
        ..v1::Pool::default()
    };
    let document = v1::Document {
        pools: sources.into_iter().map(pool).collect(),
        ..document_with_weight("web", 1)
    };
    let request = ApplyRequest { document: Some(document), ..ApplyRequest::default() };
    agent.control().apply(request).await.unwrap();
}

fn pool<'a>(status: &'a StatusResponse, name: &str) -> &'a v1::PoolStatus {
    status.pools.iter().find(|pool| pool.name == name).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_discovery_url_fails_only_its_source() {
    const BODY_LEN: usize = 8 << 20;
    let numbers = format!("[{}1]", "1,".repeat(BODY_LEN / 2));
    let row = r#"{"id":1,"name":"vm","rack":2,"role":"web"},"#;
    let host_names = format!(r#"[{{"targets": [{}"192.0.2.1:80"]}}]"#, r#""web:80","#.repeat(5000));
    let bodies = [
        (
            "inventory",
            format!("[{}{{}}]", row.repeat(BODY_LEN / row.len())),
            "[0].targets: is missing",
        ),
        ("wrapped", format!(r#"{{"results": {numbers}}}"#), "expected a list, found a map"),
        ("numbers", numbers, "[0]: expected a map with `targets`"),
        ("page", format!(r#"[{{"targets": ["{}"]}}]"#, "x".repeat(1 << 20)), "is not ADDRESS:PORT"),
        ("valid", host_names, ""),
    ];
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut router = Router::new();
    let mut sources = Vec::new();
    for (name, body, _) in &bodies {
        router = router.route(&format!("/{name}"), get(body.clone()));
        let url = format!("http://{address}/{name}");
        let source = v1::HttpSource { url, interval_ms: 600_000, ..v1::HttpSource::default() };
        sources.push((*name, v1::discovery::Source::Http(source)));
    }
    tokio::spawn(async move { axum::serve(listener, router).await });

    let fleet = Fleet::new("wrong-url").await;
    let agent = fleet.start_first_agent("n1", &["director"]).await;
    let memory_before = peak_memory(&agent);
    apply_sources(&agent, sources).await;
    for (name, _, reason) in &bodies {
        let has_result = |status: &StatusResponse| {
            status.revision == 1
                && pool(status, name).reason.ends_with(reason)
                && pool(status, name).real_servers == u32::from(reason.is_empty())
        };
        let status = agent.wait_for_status(name, has_result).await;
        assert!(pool(&status, name).reason.len() <= 2048, "{name}");
    }
    let counts_all = |line: &String| line.ends_with("and 4999 more: see the log");
    agent.wait_for_status("all are counted", |status| status.warnings.iter().any(counts_all)).await;
    agent.wait_for_log("and 4900 more").await;
    // The tree of one list of numbers alone would take 16 times its text.
    let growth = peak_memory(&agent) - memory_before;
    assert!(growth < 12 * BODY_LEN, "{} MiB", growth >> 20);
}

/// A FIFO without a writer stands in for a hung file system.
#[tokio::test(flavor = "multi_thread")]
async fn blocked_discovery_file_is_stale_and_does_not_delay_the_exit() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("web.json");
    std::fs::write(&path, r#"[{"targets": ["192.0.2.1:80"]}]"#).unwrap();
    let fleet = Fleet::new("blocked").await;
    let mut agent = fleet.start_first_agent("n1", &["director"]).await;
    let source = v1::FileSource { path: path.display().to_string(), interval_ms: 1000 };
    apply_sources(&agent, vec![("web", v1::discovery::Source::File(source))]).await;
    let is_in_state =
        |status: &StatusResponse, state: &str| status.pools.iter().any(|it| it.state == state);
    agent.wait_for_status("the file is read", |status| is_in_state(status, "synced")).await;

    let fifo = directory.path().join("fifo");
    nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
    std::fs::rename(&fifo, &path).unwrap();
    let status =
        agent.wait_for_status("the read is overdue", |status| is_in_state(status, "stale")).await;
    assert!(pool(&status, "web").reason.ends_with("reading it takes more than 10s"), "{status:?}");
    assert_eq!(pool(&status, "web").real_servers, 1);
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn refusal_of_a_large_document_is_short_and_counts_every_error() {
    const SERVERS: u32 = 30_000;
    let mut document = document_with_weight("web", 1);
    // The address has a port, and the port is out of range.
    let real_server = |number| v1::RealServer {
        address: format!("{}:80", Ipv4Addr::from_bits(0x0a00_0001 + number)),
        port: Some(65_536),
        ..v1::RealServer::default()
    };
    document.pools[0].real_servers = (0..SERVERS).map(real_server).collect();
    let fleet = Fleet::new("refusal").await;
    let agent = fleet.start_first_agent("n1", &["director"]).await;

    let plan = PlanRequest { document: Some(document.clone()), ..PlanRequest::default() };
    let apply = ApplyRequest { document: Some(document), ..ApplyRequest::default() };
    let calls = async {
        [
            agent.control().plan(plan).await.unwrap_err(),
            agent.control().apply(apply).await.unwrap_err(),
        ]
    };
    for refusal in tokio::time::timeout(Duration::from_secs(120), calls).await.unwrap() {
        assert_eq!(
            (refusal.code(), refusal.message()),
            (Code::InvalidArgument, "the document has 60000 errors")
        );
        let trailer = refusal.metadata().get_bin("lvsmesh-faults-bin").unwrap().to_bytes().unwrap();
        assert!(trailer.len() <= 3 * 1024);
        let faults = v1::Faults::decode(trailer).unwrap().faults;
        let (omission, shown) = faults.split_last().unwrap();
        assert_eq!(shown[0].path, "pools[0].real_servers[0].address");
        assert_eq!(omission.message, format!("and {} more", 60_000 - shown.len()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_are_limited_for_each_identity() {
    let fleet = Fleet::with_external_ca().await;
    let agent = fleet.start_first_agent("n1", &["director"]).await;
    let ada = fleet.issue_operator_with_role("ada", "viewer");
    let mut watches = Vec::new();
    // One connection carries at most 256 streams.
    for _ in 0..8 {
        let mut client = control(&agent, Some(&ada));
        for _ in 0..128 {
            watches.push(client.watch(StatusRequest::default()).await.unwrap());
        }
    }

    let mut client = control(&agent, Some(&ada));
    let refusals = [
        client.watch(StatusRequest::default()).await.unwrap_err(),
        client.watch_events(v1::WatchEventsRequest::default()).await.unwrap_err(),
        client.watch_traffic(v1::WatchTrafficRequest::default()).await.unwrap_err(),
    ];
    for refusal in refusals {
        assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
        assert_eq!(refusal.get_details_error_info().unwrap().reason, "TOO_MANY_WATCHES");
    }
    client.status(StatusRequest::default()).await.unwrap();
    agent.wait_for_status("another identity can watch", |_| true).await;

    watches.pop();
    let reopen = async {
        while client.watch(StatusRequest::default()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), reopen)
        .await
        .expect("a closed watch no longer counts");
}
