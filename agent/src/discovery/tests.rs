mod consul_health;
mod consul_queries;
mod empty_service;
mod name_servers;
mod partial_dns;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use hickory_resolver::proto::op::{Message, MessageType, OpCode, ResponseCode};
use hickory_resolver::proto::rr::rdata::{A, SRV};
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};
use lvsmesh_core::command::SourceStatus;
use lvsmesh_core::discovery::Targets;
use lvsmesh_core::model::{DnsRecord, DnsSource, Document, FileSource};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, UdpSocket};
use tokio::time::{sleep, timeout};

use super::dns::{DnsError, ResolvConf};
use super::*;
use crate::fixtures::{ReservedPort, TestFleet, reference_document};
use crate::fleet::changes::leader_task::run_in_each_leader_term;
use crate::raft::RaftStatus;

/// Fake Raft log that applies each proposal immediately.
#[derive(Clone)]
struct FakeLog {
    fleet: Arc<Mutex<TestFleet>>,
    state: watch::Sender<Applied>,
    proposal_count: Arc<Mutex<usize>>,
}

impl FakeLog {
    fn new(document: Document) -> Self {
        let fleet = TestFleet::with_document(document);
        let (state, _) = watch::channel(fleet.applied());
        Self { fleet: Arc::new(Mutex::new(fleet)), state, proposal_count: Arc::default() }
    }

    fn update_fleet(&self, change: impl FnOnce(&mut TestFleet)) {
        let mut fleet = self.fleet.lock().unwrap();
        change(&mut fleet);
        self.state.send_replace(fleet.applied());
    }

    /// Waits until pool `web` has status `kind` and real servers on exactly `ports`.
    async fn wait_for_pool(&self, kind: &str, ports: &[u16]) {
        let mut state = self.state.subscribe();
        let condition = state.wait_for(|applied| {
            applied.state.discovered("web").is_some_and(|found| {
                let status = match found.status {
                    SourceStatus::Synced => "synced",
                    SourceStatus::Stale(_) => "stale",
                    SourceStatus::Lost(_) => "lost",
                };
                status == kind
                    && found.real_servers.iter().map(|rs| rs.port).eq(ports.iter().copied())
            })
        });
        let outcome = timeout(Duration::from_secs(20), condition).await.map(|_| ());
        assert!(
            outcome.is_ok(),
            "{kind} {ports:?}: {:?}",
            self.state.borrow().state.discovered("web")
        );
    }
}

impl Proposer for FakeLog {
    async fn propose(&self, command: Command) -> Result<(), String> {
        *self.proposal_count.lock().unwrap() += 1;
        self.update_fleet(|fleet| {
            fleet.apply_command(command);
        });
        Ok(())
    }
}

fn document_with_source(source: Discovery) -> Document {
    let mut document = reference_document();
    document.pools[0].source = PoolSource::Discovery(source);
    // The tests tell results apart by port. No removal must wait for a server on another port than the service's.
    document.services.clear();
    document
}

fn file_source(path: &std::path::Path) -> Discovery {
    let path = path.to_str().unwrap().to_owned();
    Discovery::File(FileSource { path, interval: Duration::from_millis(100) })
}

#[derive(Clone)]
struct NoConnections;

impl ConnectionTracker for NoConnections {
    async fn real_servers_in_use(&mut self, _pool: &str) -> Option<BTreeSet<SocketAddr>> {
        Some(BTreeSet::new())
    }
}

async fn run_discovery(
    log: FakeLog,
    raft_status: watch::Receiver<RaftStatus>,
    warnings: SourceWarnings,
) {
    let state = log.state.subscribe();
    let secrets = Secrets::below("/".as_ref());
    let context = SourceContext {
        warnings,
        secrets,
        consul_connections: ConsulConnections::default(),
        push_queues: PushQueues::default(),
        passing: PassingServers::default(),
        checks: OnDemandChecks::default(),
        connection_tracker: NoConnections,
        vip_sockets: None,
    };
    run_in_each_leader_term(log, state, raft_status, |proposer, state| {
        supervise_sources(proposer, state, context.clone())
    })
    .await;
}

fn leader_status() -> RaftStatus {
    RaftStatus { settled: true, ..RaftStatus::default() }
}

#[tokio::test]
async fn pool_tracks_file_and_keeps_real_servers_on_errors() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("web.json");
    let write_file = |text: &str| std::fs::write(&path, text).unwrap();
    let log = FakeLog::new(document_with_source(file_source(&path)));
    let (_status, raft_status) = watch::channel(leader_status());
    let warnings = SourceWarnings::default();
    let task = tokio::spawn(run_discovery(log.clone(), raft_status, warnings.clone()));

    log.wait_for_pool("lost", &[]).await;
    write_file(r#"[{"targets": ["10.0.0.1:80", "255.255.255.255:80"], "colour": 1}]"#);
    log.wait_for_pool("synced", &[80]).await;
    let messages = warnings.summary_lines();
    assert!(
        messages[0].sentence.contains("colour") && messages[0].sentence.contains("and 1 more"),
        "{messages:?}"
    );
    write_file(r#"[{"targets": ["10.0.0.1:80", "10.0.0.1:81"]}]"#);
    log.wait_for_pool("synced", &[80, 81]).await;
    write_file("[{");
    log.wait_for_pool("stale", &[80, 81]).await;
    write_file("[]");
    write_file("[]");
    log.wait_for_pool("stale", &[80, 81]).await;
    std::fs::remove_file(&path).unwrap();
    log.wait_for_pool("stale", &[80, 81]).await;
    write_file(r#"[{"targets": ["10.0.0.1:81"]}]"#);
    log.wait_for_pool("synced", &[81]).await;

    let proposed = *log.proposal_count.lock().unwrap();
    sleep(Duration::from_millis(350)).await;
    assert_eq!(
        *log.proposal_count.lock().unwrap(),
        proposed,
        "an answer that is known is not proposed"
    );
    task.abort();
}

#[tokio::test]
async fn pool_follows_changed_source_only_while_node_is_leader() {
    let directory = tempfile::tempdir().unwrap();
    let (first, second) = (directory.path().join("one.json"), directory.path().join("two.json"));
    std::fs::write(&first, r#"[{"targets": ["10.0.0.1:80"]}]"#).unwrap();
    std::fs::write(&second, r#"[{"targets": ["10.0.0.1:81"]}]"#).unwrap();
    let log = FakeLog::new(document_with_source(file_source(&first)));
    let (status, raft_status) = watch::channel(leader_status());
    let task = tokio::spawn(run_discovery(log.clone(), raft_status, SourceWarnings::default()));
    log.wait_for_pool("synced", &[80]).await;
    log.update_fleet(|fleet| fleet.apply_document(document_with_source(file_source(&second))));
    log.wait_for_pool("synced", &[81]).await;

    status.send_replace(RaftStatus::default());
    std::fs::write(&second, r#"[{"targets": ["10.0.0.1:82"]}]"#).unwrap();
    sleep(Duration::from_millis(350)).await;
    assert_eq!(
        log.state.borrow().state.discovered("web").unwrap().real_servers[0].port,
        81,
        "no longer the leader"
    );
    status.send_replace(leader_status());
    log.wait_for_pool("synced", &[82]).await;
    task.abort();
}

/// Mock DNS server on loopback. Answers from `records`, or with NXDOMAIN. Does not respond while `records` is `None`.
struct MockNameServer {
    port: Arc<ReservedPort>,
    address: SocketAddr,
    records: Arc<Mutex<Option<Vec<Record>>>>,
    response_count: Arc<Mutex<usize>>,
    ignores_tcp: Arc<AtomicBool>,
    /// Each open TCP connection holds a receiver.
    connections: watch::Sender<()>,
}

#[derive(Clone, Copy, Default)]
struct ServerOptions {
    supports_tcp: bool,
    /// Silently truncates UDP responses to this many answers, unless the query uses EDNS.
    max_udp_answers: Option<usize>,
    /// Silently truncates UDP responses to this many answers if the query uses EDNS.
    max_edns_answers: Option<usize>,
    /// Whether SRV responses include the targets' addresses.
    sends_additionals: bool,
    udp_delay: Duration,
    /// Each answer has only this many records, and starts that many further on than the one before.
    rotating_subset: Option<usize>,
}

impl MockNameServer {
    async fn start() -> Self {
        Self::start_with(ServerOptions::default()).await
    }

    async fn start_with(options: ServerOptions) -> Self {
        let port = Arc::new(ReservedPort::new());
        Self::listen(port.address(), port, options).await
    }

    async fn listen(address: SocketAddr, port: Arc<ReservedPort>, options: ServerOptions) -> Self {
        let socket = Arc::new(UdpSocket::bind(address).await.unwrap());
        let server = Self {
            address,
            port,
            records: Arc::default(),
            response_count: Arc::default(),
            ignores_tcp: Arc::default(),
            connections: watch::Sender::default(),
        };
        if options.supports_tcp {
            let listener = TcpListener::bind(address).await.unwrap();
            let (records, response_count) =
                (Arc::clone(&server.records), Arc::clone(&server.response_count));
            let ignores_tcp = Arc::clone(&server.ignores_tcp);
            let connections = server.connections.clone();
            tokio::spawn(async move {
                while let Ok((mut stream, _)) = listener.accept().await {
                    let ignores_tcp = Arc::clone(&ignores_tcp);
                    let (records, response_count) =
                        (Arc::clone(&records), Arc::clone(&response_count));
                    let open = connections.subscribe();
                    tokio::spawn(async move {
                        let _open = open;
                        while let Ok(length) = stream.read_u16().await {
                            let mut query = vec![0; length.into()];
                            stream.read_exact(&mut query).await.unwrap();
                            if ignores_tcp.load(Ordering::Relaxed) {
                                continue;
                            }
                            let Some(answer) = build_response(&query, &records, options, true)
                            else {
                                continue;
                            };
                            *response_count.lock().unwrap() += 1;
                            let length = u16::try_from(answer.len()).unwrap().to_be_bytes();
                            stream.write_all(&[&length, &answer[..]].concat()).await.unwrap();
                        }
                    });
                }
            });
        }
        let (records, response_count) =
            (Arc::clone(&server.records), Arc::clone(&server.response_count));
        tokio::spawn(async move {
            let mut buffer = [0; 1500];
            while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
                let Some(answer) = build_response(&buffer[..length], &records, options, false)
                else {
                    continue;
                };
                *response_count.lock().unwrap() += 1;
                let socket = Arc::clone(&socket);
                tokio::spawn(async move {
                    sleep(options.udp_delay).await;
                    socket.send_to(&answer, from).await.unwrap();
                });
            }
        });
        server
    }

    fn set_records(&self, records: Vec<Record>) {
        *self.records.lock().unwrap() = Some(records);
    }
}

fn build_response(
    query_bytes: &[u8],
    records: &Mutex<Option<Vec<Record>>>,
    options: ServerOptions,
    is_tcp: bool,
) -> Option<Vec<u8>> {
    let request = Message::from_vec(query_bytes).unwrap();
    let mut records = records.lock().unwrap();
    let records = records.as_mut()?;
    records.rotate_left(options.rotating_subset.unwrap_or(0));
    let query = request.queries[0].clone();
    let mut answer = Message::new(request.metadata.id, MessageType::Response, OpCode::Query);
    let udp_limit =
        if request.edns.is_some() { options.max_edns_answers } else { options.max_udp_answers };
    let max_answers =
        udp_limit.filter(|_| !is_tcp).or(options.rotating_subset).unwrap_or(usize::MAX);
    let matching = records.iter().filter(|record| {
        record.name == *query.name() && record.record_type() == query.query_type()
    });
    for record in matching.take(max_answers) {
        answer.add_answer(record.clone());
    }
    if options.sends_additionals && query.query_type() == RecordType::SRV {
        let addresses = records.iter().filter(|record| record.record_type() == RecordType::A);
        answer.add_additionals(addresses.cloned());
    }
    if !records.iter().any(|record| record.name == *query.name()) {
        answer.metadata.response_code = ResponseCode::NXDomain;
    }
    answer.add_query(query);
    Some(answer.to_vec().unwrap())
}

fn dns_name(text: &str) -> Name {
    Name::from_ascii(text).unwrap()
}

fn srv_record(priority: u16, weight: u16, port: u16, target: &str) -> Record {
    let data = RData::SRV(SRV::new(priority, weight, port, dns_name(target)));
    Record::from_rdata(dns_name("_web._tcp.example."), 60, data)
}

fn a_record(owner: &str, last_octet: u8) -> Record {
    Record::from_rdata(dns_name(owner), 60, RData::A(A::new(10, 0, 0, last_octet)))
}

fn dns_source(server: SocketAddr, record: DnsRecord, query_name: &str) -> DnsSource {
    DnsSource {
        name: query_name.into(),
        record,
        port: (record != DnsRecord::Srv).then_some(80),
        weight: 2,
        servers: vec![server],
        interval: Duration::from_millis(100),
    }
}

fn format_real_servers(result: Result<Targets, DnsError>) -> Vec<String> {
    result
        .unwrap()
        .real_servers
        .iter()
        .map(|rs| format!("{} {}", rs.socket_addr(), rs.weight))
        .collect()
}

#[tokio::test]
async fn srv_records_yield_target_addresses_ports_and_weights() {
    let server = MockNameServer::start().await;
    let mut source = Dns::new(&dns_source(server.address, DnsRecord::Srv, "_web._tcp.example"));
    server.set_records(vec![
        srv_record(10, 3, 80, "one.example."),
        srv_record(10, 0, 81, "two.example."),
        srv_record(20, 5, 82, "reserve.example."),
        a_record("one.example.", 1),
        a_record("one.example.", 2),
        a_record("two.example.", 3),
        a_record("reserve.example.", 4),
    ]);
    assert_eq!(
        format_real_servers(source.snapshot().await),
        ["10.0.0.1:80 3", "10.0.0.2:80 3", "10.0.0.3:81 1"]
    );

    server.set_records(vec![
        srv_record(10, 3, 80, "one.example."),
        srv_record(10, 3, 80, "gone.example."),
        a_record("one.example.", 1),
    ]);
    let error = source.snapshot().await.unwrap_err().to_string();
    assert_eq!(error, "_web._tcp.example: target gone.example. has no address");

    server.set_records(vec![srv_record(0, 0, 0, ".")]);
    assert_eq!(format_real_servers(source.snapshot().await), [""; 0], "RFC 2782: no such service");
}

#[tokio::test]
async fn a_records_use_configured_port_and_weight_and_are_not_cached() {
    let server = MockNameServer::start().await;
    let mut source = Dns::new(&dns_source(server.address, DnsRecord::A, "web.example"));
    server.set_records(vec![a_record("web.example.", 2), a_record("web.example.", 1)]);
    assert_eq!(format_real_servers(source.snapshot().await), ["10.0.0.1:80 2", "10.0.0.2:80 2"]);
    server.set_records(vec![a_record("web.example.", 3)]);
    assert_eq!(format_real_servers(source.snapshot().await), ["10.0.0.3:80 2"]);
    server.set_records(vec![]);
    assert_eq!(
        format_real_servers(source.snapshot().await),
        [""; 0],
        "a name that does not exist is an empty answer"
    );
}

#[tokio::test]
async fn answer_is_complete_when_server_truncates_udp() {
    for supports_tcp in [true, false] {
        let options =
            ServerOptions { supports_tcp, max_udp_answers: Some(3), ..ServerOptions::default() };
        let server = MockNameServer::start_with(options).await;
        server.set_records((1..=9).map(|last| a_record("web.example.", last)).collect());
        let mut source = Dns::new(&dns_source(server.address, DnsRecord::A, "web.example"));
        assert_eq!(
            format_real_servers(source.snapshot().await).len(),
            9,
            "over TCP: {supports_tcp}"
        );
    }
}

#[tokio::test]
async fn srv_targets_in_additional_section_are_not_queried() {
    let server = MockNameServer::start_with(ServerOptions {
        sends_additionals: true,
        ..ServerOptions::default()
    })
    .await;
    server.set_records(vec![
        srv_record(10, 3, 80, "one.example."),
        srv_record(10, 3, 81, "One.example."),
        srv_record(10, 3, 80, "two.example."),
        a_record("one.example.", 1),
        a_record("two.example.", 2),
    ]);
    let mut source = Dns::new(&dns_source(server.address, DnsRecord::Srv, "_web._tcp.example"));
    assert_eq!(
        format_real_servers(source.snapshot().await),
        ["10.0.0.1:80 3", "10.0.0.1:81 3", "10.0.0.2:80 3"]
    );
    assert_eq!(*server.response_count.lock().unwrap(), 1);
}

/// Sequential queries would take 20 s, twice the snapshot timeout.
#[tokio::test]
async fn srv_targets_are_resolved_concurrently() {
    let udp_delay = Duration::from_millis(200);
    let server =
        MockNameServer::start_with(ServerOptions { udp_delay, ..ServerOptions::default() }).await;
    let name = |last: u8| format!("rs-{last}.example.");
    let records =
        (1..=100).flat_map(|last| [srv_record(0, 1, 80, &name(last)), a_record(&name(last), last)]);
    server.set_records(records.collect());
    let mut source = Dns::new(&dns_source(server.address, DnsRecord::Srv, "_web._tcp.example"));
    assert_eq!(format_real_servers(source.snapshot().await).len(), 100);
}

/// The old server keeps returning NXDOMAIN, which is a valid answer.
#[tokio::test]
async fn changed_resolv_conf_applies_to_next_query() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("resolv.conf");
    let old = MockNameServer::start().await;
    let port = old.address.port();
    let new_address = SocketAddr::from(([127, 0, 0, 4], port));
    let new =
        MockNameServer::listen(new_address, Arc::clone(&old.port), ServerOptions::default()).await;
    old.set_records(vec![]);
    new.set_records(vec![a_record("web.example.", 1)]);
    let mut source = Dns::new(&DnsSource {
        servers: vec![],
        ..dns_source(old.address, DnsRecord::A, "web.example")
    });
    source.resolv_conf = ResolvConf { path: file.clone(), port };
    std::fs::write(&file, "nameserver 127.0.0.3\n").unwrap();
    assert_eq!(format_real_servers(source.snapshot().await), [""; 0]);
    std::fs::write(&file, "search example\nnameserver 127.0.0.4\n").unwrap();
    assert_eq!(format_real_servers(source.snapshot().await), ["10.0.0.1:80 2"]);
}

#[tokio::test]
async fn unresponsive_name_server_fails_snapshot_within_seconds() {
    let server = MockNameServer::start().await;
    let mut source = Dns::new(&dns_source(server.address, DnsRecord::A, "web.example"));
    let error =
        timeout(Duration::from_secs(15), source.snapshot()).await.unwrap().unwrap_err().to_string();
    assert!(error.starts_with("web.example: "), "{error}");
    server.set_records(vec![a_record("web.example.", 3)]);
    assert_eq!(format_real_servers(source.snapshot().await), ["10.0.0.3:80 2"], "and it recovers");
}

#[tokio::test]
async fn pool_tracks_dns_records() {
    let server = MockNameServer::start().await;
    server.set_records(vec![srv_record(0, 1, 80, "one.example."), a_record("one.example.", 1)]);
    let source = Discovery::Dns(dns_source(server.address, DnsRecord::Srv, "_web._tcp.example."));
    let log = FakeLog::new(document_with_source(source));
    let (_status, raft_status) = watch::channel(leader_status());
    let task = tokio::spawn(run_discovery(log.clone(), raft_status, SourceWarnings::default()));
    log.wait_for_pool("synced", &[80]).await;
    server.set_records(vec![srv_record(0, 1, 81, "one.example."), a_record("one.example.", 1)]);
    log.wait_for_pool("synced", &[81]).await;
    server.set_records(vec![]);
    log.wait_for_pool("stale", &[81]).await;
    task.abort();
}

#[test]
fn only_a_server_that_its_agent_has_not_set_up_waits_for_the_log() {
    let found = [3, 77].map(|host| RealServer::new(crate::fixtures::ip(host), 80, 1));
    let services = reference_document().services;
    let mut fleet = TestFleet::without_readiness(Document {
        services,
        ..document_with_source(file_source("/a".as_ref()))
    });
    assert_eq!(
        servers_awaiting_setup(&fleet.state, "web", &found),
        [found[0].socket_addr()].into()
    );
    let result = lvsmesh_core::discovery::merge_discovery_result("web", Ok(found.to_vec()), None);
    fleet.apply_command(Command::Discovered(result));
    fleet.mark_ready(crate::fixtures::WEB_1);
    assert_eq!(servers_awaiting_setup(&fleet.state, "web", &found), BTreeSet::new());
}
