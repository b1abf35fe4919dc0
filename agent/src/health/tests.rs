use std::assert_matches;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use lvsmesh_core::command::HealthChange;
use lvsmesh_core::model::{self, CheckKind, Document, NodeId, Pool, PoolSource, RealServer};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use super::connect::ProbeResult;
use super::probe::{Probe, ProbeKind, run_probe};
use super::*;
use crate::fixtures::ReservedPort;
use crate::fixtures::{LVS_1, TestFleet, reference_document};
use crate::fleet::changes::leader_task::run_in_each_leader_term;
use crate::raft::RaftStatus;
use crate::transport::channels::Channels;
use crate::transport::dial::Connector;

/// A fake Raft log that applies each proposal, or rejects it while `rejects_proposals` is set.
#[derive(Clone)]
struct FakeLog {
    fleet: Arc<Mutex<TestFleet>>,
    state: watch::Sender<Applied>,
    rejects_proposals: Arc<Mutex<bool>>,
}

impl FakeLog {
    fn new(document: Document) -> Self {
        let fleet = TestFleet::with_document(document);
        let (state, _) = watch::channel(fleet.applied());
        Self { fleet: Arc::new(Mutex::new(fleet)), state, rejects_proposals: Arc::default() }
    }

    fn modify_fleet(&self, change: impl FnOnce(&mut TestFleet)) {
        let mut fleet = self.fleet.lock().unwrap();
        change(&mut fleet);
        self.state.send_replace(fleet.applied());
    }

    /// Waits until the replicated state has the real server down or up, and returns its fault.
    async fn wait_for_health(&self, real_server: SocketAddr, down: bool) -> Option<String> {
        let mut state = self.state.subscribe();
        let matching = state
            .wait_for(|applied| applied.state.health_fault("web", real_server).is_some() == down);
        let matching =
            timeout(Duration::from_secs(20), matching).await.expect("the verdict comes").unwrap();
        matching.state.health_fault("web", real_server).map(ToString::to_string)
    }
}

impl Proposer for FakeLog {
    async fn propose(&self, command: Command) -> Result<(), String> {
        if *self.rejects_proposals.lock().unwrap() {
            return Err("no".into());
        }
        self.modify_fleet(|fleet| {
            fleet.apply_command(command);
        });
        Ok(())
    }
}

fn document_with_tcp_check(address: SocketAddr) -> Document {
    let mut document = reference_document();
    document.pools[0].checks = vec![model::Check {
        interval: Duration::from_millis(20),
        timeout: Duration::from_secs(5),
        retries: 1,
        delay_before_retry: Duration::from_millis(5),
        ..model::Check::new(CheckKind::Tcp)
    }];
    let real_server = RealServer::new(address.ip(), address.port(), 1);
    document.pools[0].source = PoolSource::Listed(vec![real_server]);
    document
}

fn leader_checks() -> Checks {
    Checks::new(check_resources(LVS_1), ProbeScheduler::with_max_in_flight(99))
}

pub(super) fn check_resources(own: NodeId) -> CheckResources {
    let channels = Channels::new(Connector::default());
    CheckResources {
        own,
        files: 99,
        programs: Arc::default(),
        channels,
        last_checks: last_checks::LastChecks::default(),
        hints: hints::Hints::default(),
        on_demand: on_demand::OnDemandChecks::default(),
    }
}

async fn run_leader_checks(log: FakeLog, state: watch::Receiver<Applied>) {
    run_checks(log, state, leader_checks(), 99).await;
}

fn raft_status(settled: bool) -> RaftStatus {
    RaftStatus { settled, ..RaftStatus::default() }
}

#[tokio::test]
async fn real_server_goes_down_and_recovers() {
    let port = ReservedPort::new();
    let address = port.address();
    let log = FakeLog::new(document_with_tcp_check(address));
    let (_status, status_rx) = watch::channel(raft_status(true));
    let task = tokio::spawn(run_in_each_leader_term(
        log.clone(),
        log.state.subscribe(),
        status_rx,
        run_leader_checks,
    ));
    let fault = log.wait_for_health(address, true).await.unwrap();
    assert_eq!(fault, format!("connecting to {address}: Connection refused (2 probes in a row)"));

    let _listener = TcpListener::bind(address).await.unwrap();
    log.wait_for_health(address, false).await;
    task.abort();
}

#[tokio::test]
async fn follower_does_not_probe_and_deposed_leader_stops() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let log = FakeLog::new(document_with_tcp_check(address));
    let (status, status_rx) = watch::channel(raft_status(false));
    let task = tokio::spawn(run_in_each_leader_term(
        log.clone(),
        log.state.subscribe(),
        status_rx,
        run_leader_checks,
    ));
    // Five intervals without a probe.
    assert!(timeout(Duration::from_millis(100), listener.accept()).await.is_err());

    status.send_replace(raft_status(true));
    timeout(Duration::from_secs(20), listener.accept()).await.expect("a probe comes").unwrap();
    status.send_replace(raft_status(false));
    // Drain the probes that were in flight.
    while timeout(Duration::from_millis(100), listener.accept()).await.is_ok() {}
    task.abort();
}

#[tokio::test]
async fn new_leader_keeps_replicated_fault_until_probe_passes() {
    let port = ReservedPort::new();
    let address = port.address();
    let known_fault = format!("connecting to {address}: Connection refused (3 probes in a row)");
    let log = FakeLog::new(document_with_tcp_check(address));
    log.modify_fleet(|fleet| {
        let fault = Some(known_fault.clone());
        fleet.apply_command(Command::Health(vec![HealthChange {
            pool: "web".into(),
            real_server: address,
            fault: fault.map(Into::into),
        }]));
    });
    let applied_index = || log.fleet.lock().unwrap().state.applied();
    let before = applied_index();
    let (_status, status_rx) = watch::channel(raft_status(true));
    let task = tokio::spawn(run_in_each_leader_term(
        log.clone(),
        log.state.subscribe(),
        status_rx,
        run_leader_checks,
    ));
    sleep(Duration::from_millis(200)).await;
    assert_eq!(log.wait_for_health(address, true).await.as_deref(), Some(known_fault.as_str()));
    assert_eq!(applied_index(), before, "still down is no news");

    let _listener = TcpListener::bind(address).await.unwrap();
    log.wait_for_health(address, false).await;
    task.abort();
}

#[tokio::test]
async fn rejected_health_change_is_proposed_again() {
    let port = ReservedPort::new();
    let address = port.address();
    let log = FakeLog::new(document_with_tcp_check(address));
    *log.rejects_proposals.lock().unwrap() = true;
    let (_status, status_rx) = watch::channel(raft_status(true));
    let task = tokio::spawn(run_in_each_leader_term(
        log.clone(),
        log.state.subscribe(),
        status_rx,
        run_leader_checks,
    ));
    sleep(Duration::from_millis(200)).await;
    *log.rejects_proposals.lock().unwrap() = false;
    log.wait_for_health(address, true).await;
    task.abort();
}

#[tokio::test]
async fn unresponsive_real_server_fails_at_timeout() {
    // A listener with a full backlog drops SYNs. Probes of an RFC 5737 address would leave this machine.
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    socket.bind(&"127.0.0.1:0".parse::<SocketAddr>().unwrap().into()).unwrap();
    socket.listen(0).unwrap();
    let address = socket.local_addr().unwrap().as_socket().unwrap();
    let probe_timeout = Duration::from_millis(50);
    let mut connections = vec![];
    let fault = loop {
        match timeout(probe_timeout, tokio::net::TcpStream::connect(address)).await {
            Ok(connected) => connections.push(connected.unwrap()),
            Err(_) => {
                let probe = Probe {
                    kind: ProbeKind::Connect(None),
                    target: address.into(),
                    timeout: probe_timeout,
                };
                break probe.run().await;
            }
        }
    };
    let expected = format!("connecting to {address}: no response within 50ms");
    assert_eq!(fault, ProbeResult::Failed(expected));
}

#[tokio::test]
async fn check_restarts_only_when_its_settings_change() {
    let address = SocketAddr::from(([192, 0, 2, 1], 80));
    let mut fleet = TestFleet::with_document(document_with_tcp_check(address));
    let mut checks = leader_checks();
    checks.sync_with_state(&fleet.applied().state);
    let mut started = checks.take_due_probes(9);
    assert_eq!(started.len(), 1);
    let (first, _) = started.remove(0);
    checks.record_result(&first, ProbeResult::Healthy);
    let due = checks.next_batch_at().unwrap();

    let mut same_check = document_with_tcp_check(address);
    same_check.pools[0].min_healthy = 1;
    fleet.apply_document(same_check);
    checks.sync_with_state(&fleet.applied().state);
    assert_eq!(checks.next_batch_at(), Some(due), "nothing about the check changed");

    let mut changed_check = document_with_tcp_check(address);
    changed_check.pools[0].checks[0].port = Some(81);
    fleet.apply_document(changed_check);
    checks.sync_with_state(&fleet.applied().state);
    let started = checks.take_due_probes(9);
    assert_eq!(started[0].1.target.address.port(), 81);
    assert_eq!(checks.next_batch_at(), None, "one probe at a time");

    let mut no_checks = document_with_tcp_check(address);
    no_checks.pools[0].checks.clear();
    fleet.apply_document(no_checks);
    checks.sync_with_state(&fleet.applied().state);
    checks.record_result(&first, ProbeResult::Failed("late".into()));
    assert!(
        checks.probe_kinds.is_empty()
            && !checks.scheduler.has_pending_changes()
            && checks.next_batch_at().is_none()
    );
}

#[tokio::test]
async fn hundred_pools_share_one_probe_per_interval() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut document = document_with_tcp_check(address);
    let pool = document.pools.remove(0);
    let numbered_pool = |number| Pool { name: format!("web-{number}"), ..pool.clone() };
    document.pools = (0..100).map(numbered_pool).collect();
    document.services.clear();
    let interval = Duration::from_millis(200);
    for pool in &mut document.pools {
        pool.checks[0].interval = interval;
    }
    let log = FakeLog::new(document);
    let (_status, status_rx) = watch::channel(raft_status(true));
    let started_at = Instant::now();
    let task = tokio::spawn(run_in_each_leader_term(
        log.clone(),
        log.state.subscribe(),
        status_rx,
        run_leader_checks,
    ));
    let mut probes = 0;
    while started_at.elapsed() < interval * 5 {
        probes += u32::from(timeout(interval, listener.accept()).await.is_ok());
    }
    // The initial probe, plus one per interval.
    let max_probes =
        1 + u32::try_from(started_at.elapsed().as_millis() / interval.as_millis()).unwrap();
    assert!((1..=max_probes).contains(&probes), "{probes} probes, {max_probes} at most");
    task.abort();
}

#[tokio::test]
async fn unanswered_probes_do_not_starve_other_probes() {
    // The listener never accepts and its backlog is full, so further SYNs are dropped.
    let silent = tokio::net::TcpSocket::new_v4().unwrap();
    silent.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let silent = silent.listen(0).unwrap();
    let address = silent.local_addr().unwrap();
    let _full = [tokio::net::TcpStream::connect(address).await.unwrap()];
    let answering = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let healthy_address = answering.local_addr().unwrap();

    let mut document = document_with_tcp_check(address);
    document.pools[0].checks[0].timeout = Duration::from_millis(100);
    let real_server = |address: SocketAddr| RealServer::new(address.ip(), address.port(), 1);
    document.pools[0].source =
        PoolSource::Listed(vec![real_server(address), real_server(healthy_address)]);
    let log = FakeLog::new(document);
    let (_status, status_rx) = watch::channel(raft_status(true));
    let run_one_at_a_time = |log, state| run_checks(log, state, leader_checks(), 1);
    let task = tokio::spawn(run_in_each_leader_term(
        log.clone(),
        log.state.subscribe(),
        status_rx,
        run_one_at_a_time,
    ));
    log.wait_for_health(address, true).await;
    timeout(Duration::from_secs(20), answering.accept()).await.expect("its turn comes").unwrap();
    task.abort();
}

#[tokio::test]
async fn local_error_does_not_mark_real_server_down() {
    let address = SocketAddr::from(([192, 0, 2, 3], 80));
    let mut checks = leader_checks();
    checks.sync_with_state(
        &TestFleet::with_document(document_with_tcp_check(address)).applied().state,
    );
    let mut query = checks.take_due_probes(9).remove(0).0;
    for _ in 0..9 {
        checks.record_result(&query, ProbeResult::NotRun("Too many open files".into()));
        sleep_until(checks.next_batch_at().expect("it is tried again")).await;
        query = checks.take_due_probes(9).remove(0).0;
    }
    assert!(!checks.scheduler.has_pending_changes());
    assert_eq!(checks.prober_errors[&None], "Too many open files");
    checks.record_result(&query, ProbeResult::Healthy);
    assert!(checks.prober_errors.is_empty());
}

#[test]
fn failure_of_stalled_probe_is_discarded() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let settings = model::Check::new(CheckKind::Http);
    let kind = ProbeKind::from_check(&settings, &Arc::default());
    let target = listener.local_addr().unwrap();
    let probe =
        |kind, ms| Probe { kind, target: target.into(), timeout: Duration::from_millis(ms) };
    let results = runtime.block_on(async {
        let stalled = tokio::spawn(run_probe(probe(kind.clone(), 50)));
        tokio::task::yield_now().await;
        // Block the single-threaded runtime.
        std::thread::sleep(Duration::from_millis(300));
        (stalled.await.unwrap(), run_probe(probe(kind, 1000)).await)
    });
    assert_matches!(results.0, ProbeResult::NotRun(_), "{results:?}");
    assert_matches!(results.1, ProbeResult::Failed(_), "{results:?}");
}

/// How a fake server misbehaves after it accepts a connection.
#[derive(Clone, Copy, Debug)]
enum Misbehavior {
    /// Shuts down its write half and keeps reading.
    HalfClosed,
    /// Sends garbage without end.
    Endless,
    /// Sends garbage without end, one byte at a time.
    Dripping,
}

#[tokio::test]
async fn garbage_response_fails_every_protocol_check() {
    let probe_timeout = Duration::from_millis(300);
    let kinds = CheckKind::ALL.into_iter().filter(|it| it.connects() && *it != CheckKind::Tcp);
    for kind in kinds {
        for misbehavior in [Misbehavior::HalfClosed, Misbehavior::Endless, Misbehavior::Dripping] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let server_task = tokio::spawn(async move {
                let (mut connection, _) = listener.accept().await.unwrap();
                match misbehavior {
                    Misbehavior::HalfClosed => {
                        connection.shutdown().await.unwrap();
                        let _read = connection.read_to_end(&mut Vec::new()).await;
                    }
                    Misbehavior::Endless => {
                        while connection.write_all(&[b'x'; 4096]).await.is_ok() {}
                    }
                    Misbehavior::Dripping => {
                        while connection.write_all(b"x").await.is_ok() {
                            sleep(Duration::from_millis(10)).await;
                        }
                    }
                }
            });
            let check = model::Check { verify: false, ..model::Check::new(kind) };
            let probe_kind = ProbeKind::from_check(&check, &Arc::default());
            let result = Probe { kind: probe_kind, target: address.into(), timeout: probe_timeout }
                .run()
                .await;
            assert_matches!(result, ProbeResult::Failed(_), "{kind:?} {misbehavior:?}: {result:?}");
            let server_task = timeout(Duration::from_secs(20), server_task).await;
            server_task.unwrap_or_else(|_| panic!("{kind:?} {misbehavior:?}: it goes on")).unwrap();
        }
    }
}
