use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use lvsmesh_core::command::HealthChange;
use lvsmesh_core::model::{self, CheckKind, Document, NodeId, Pool, PoolSource, RealServer};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use super::connect::ProbeResult;
use super::probe::{Probe, ProbeKind, made};
use super::*;
use crate::fixtures::ReservedPort;
use crate::fixtures::{LVS_1, TestFleet, document};
use crate::fleet::leader_task::drive_while_leading;
use crate::raft::RaftStatus;
use crate::transport::channels::Channels;
use crate::transport::dial::Connector;

/// Applies what is proposed, as the log would; refuses while `refusing`.
#[derive(Clone)]
struct Log {
    fleet: Arc<Mutex<TestFleet>>,
    state: watch::Sender<Applied>,
    refusing: Arc<Mutex<bool>>,
}

impl Log {
    fn new(document: Document) -> Self {
        let fleet = TestFleet::with(document);
        let (state, _) = watch::channel(fleet.applied());
        Self { fleet: Arc::new(Mutex::new(fleet)), state, refusing: Arc::default() }
    }

    fn change(&self, change: impl FnOnce(&mut TestFleet)) {
        let mut fleet = self.fleet.lock().unwrap();
        change(&mut fleet);
        self.state.send_replace(fleet.applied());
    }

    /// Waits until the replicated verdict on a real server is that it is down, or up.
    async fn until(&self, real_server: SocketAddr, down: bool) -> Option<String> {
        let mut state = self.state.subscribe();
        let seen = state
            .wait_for(|applied| applied.state.health_fault("web", real_server).is_some() == down);
        let seen =
            timeout(Duration::from_secs(20), seen).await.expect("the verdict comes").unwrap();
        seen.state.health_fault("web", real_server).map(ToString::to_string)
    }
}

impl Proposer for Log {
    async fn propose(&self, command: Command) -> Result<(), String> {
        if *self.refusing.lock().unwrap() {
            return Err("no".into());
        }
        self.change(|fleet| {
            fleet.run(command);
        });
        Ok(())
    }
}

fn probed(at: SocketAddr) -> Document {
    let mut document = document();
    document.pools[0].checks = vec![model::Check {
        interval: Duration::from_millis(20),
        timeout: Duration::from_secs(5),
        retries: 1,
        delay_before_retry: Duration::from_millis(5),
        ..model::Check::new(CheckKind::Tcp)
    }];
    let real_server = RealServer::new(at.ip(), at.port(), 1);
    document.pools[0].source = PoolSource::Listed(vec![real_server]);
    document
}

fn checks() -> Checks {
    Checks::new(means(LVS_1), ProbeScheduler::with_max_in_flight(99))
}

pub(super) fn means(own: NodeId) -> CheckResources {
    let channels = Channels::new(Connector::default());
    CheckResources { own, files: 99, programs: Arc::default(), channels }
}

async fn unbounded(log: Log, state: watch::Receiver<Applied>) {
    lead(log, state, checks(), 99).await;
}

fn leads(settled: bool) -> RaftStatus {
    RaftStatus { settled, ..RaftStatus::default() }
}

#[tokio::test]
async fn a_real_server_goes_down_and_comes_back_by_itself() {
    let port = ReservedPort::new();
    let at = port.address();
    let log = Log::new(probed(at));
    let (_status, seen) = watch::channel(leads(true));
    let task =
        tokio::spawn(drive_while_leading(log.clone(), log.state.subscribe(), seen, unbounded));
    let fault = log.until(at, true).await.unwrap();
    assert_eq!(fault, format!("connecting to {at}: Connection refused (2 probes in a row)"));

    let _listener = TcpListener::bind(at).await.unwrap();
    log.until(at, false).await;
    task.abort();
}

#[tokio::test]
async fn a_follower_probes_nothing_and_a_deposed_leader_stops() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    let log = Log::new(probed(at));
    let (status, seen) = watch::channel(leads(false));
    let task =
        tokio::spawn(drive_while_leading(log.clone(), log.state.subscribe(), seen, unbounded));
    // Five intervals without a probe.
    assert!(timeout(Duration::from_millis(100), listener.accept()).await.is_err());

    status.send_replace(leads(true));
    timeout(Duration::from_secs(20), listener.accept()).await.expect("a probe comes").unwrap();
    status.send_replace(leads(false));
    // Probes that were under way.
    while timeout(Duration::from_millis(100), listener.accept()).await.is_ok() {}
    task.abort();
}

#[tokio::test]
async fn a_new_leader_keeps_what_is_replicated_until_a_probe_decides() {
    let port = ReservedPort::new();
    let at = port.address();
    let known = format!("connecting to {at}: Connection refused (3 probes in a row)");
    let log = Log::new(probed(at));
    log.change(|fleet| {
        let fault = Some(known.clone());
        fleet.run(Command::Health(vec![HealthChange {
            pool: "web".into(),
            real_server: at,
            fault: fault.map(Into::into),
        }]));
    });
    let entries = || log.fleet.lock().unwrap().state.applied();
    let before = entries();
    let (_status, seen) = watch::channel(leads(true));
    let task =
        tokio::spawn(drive_while_leading(log.clone(), log.state.subscribe(), seen, unbounded));
    sleep(Duration::from_millis(200)).await;
    assert_eq!(log.until(at, true).await.as_deref(), Some(known.as_str()));
    assert_eq!(entries(), before, "still down is no news");

    let _listener = TcpListener::bind(at).await.unwrap();
    log.until(at, false).await;
    task.abort();
}

#[tokio::test]
async fn a_verdict_that_was_not_taken_is_proposed_again() {
    let port = ReservedPort::new();
    let at = port.address();
    let log = Log::new(probed(at));
    *log.refusing.lock().unwrap() = true;
    let (_status, seen) = watch::channel(leads(true));
    let task =
        tokio::spawn(drive_while_leading(log.clone(), log.state.subscribe(), seen, unbounded));
    sleep(Duration::from_millis(200)).await;
    *log.refusing.lock().unwrap() = false;
    log.until(at, true).await;
    task.abort();
}

#[tokio::test]
async fn a_silent_real_server_fails_at_its_deadline() {
    // A full backlog answers nothing: RFC 5737 addresses would leave this machine.
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    socket.bind(&"127.0.0.1:0".parse::<SocketAddr>().unwrap().into()).unwrap();
    socket.listen(0).unwrap();
    let at = socket.local_addr().unwrap().as_socket().unwrap();
    let patience = Duration::from_millis(50);
    let mut kept = vec![];
    let fault = loop {
        match timeout(patience, tokio::net::TcpStream::connect(at)).await {
            Ok(connected) => kept.push(connected.unwrap()),
            Err(_) => {
                let probe = Probe { how: ProbeKind::Connect(None), target: at.into(), patience };
                break probe.run().await;
            }
        }
    };
    let expected = format!("connecting to {at}: no response within 50ms");
    assert_eq!(fault, ProbeResult::Failed(expected));
}

#[tokio::test]
async fn settings_that_change_start_the_check_anew_and_others_do_not() {
    let at = SocketAddr::from(([192, 0, 2, 1], 80));
    let mut fleet = TestFleet::with(probed(at));
    let mut checks = checks();
    checks.update(&fleet.applied().state);
    let mut started = checks.start(9);
    assert_eq!(started.len(), 1);
    let (first, _) = started.remove(0);
    checks.record(&first, ProbeResult::Well);
    let due = checks.deadline().unwrap();

    let mut same = probed(at);
    same.pools[0].min_healthy = 1;
    fleet.apply(same);
    checks.update(&fleet.applied().state);
    assert_eq!(checks.deadline(), Some(due), "nothing about the check changed");

    let mut other = probed(at);
    other.pools[0].checks[0].port = Some(81);
    fleet.apply(other);
    checks.update(&fleet.applied().state);
    let started = checks.start(9);
    assert_eq!(started[0].1.target.at.port(), 81);
    assert_eq!(checks.deadline(), None, "one probe at a time");

    let mut none = probed(at);
    none.pools[0].checks.clear();
    fleet.apply(none);
    checks.update(&fleet.applied().state);
    checks.record(&first, ProbeResult::Failed("late".into()));
    assert!(
        checks.prepared.is_empty()
            && !checks.rounds.has_pending_changes()
            && checks.deadline().is_none()
    );
}

#[tokio::test]
async fn a_hundred_pools_with_one_real_server_cost_it_one_probe_each_interval() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    let mut document = probed(at);
    let pool = document.pools.remove(0);
    let named = |number| Pool { name: format!("web-{number}"), ..pool.clone() };
    document.pools = (0..100).map(named).collect();
    document.services.clear();
    let interval = Duration::from_millis(200);
    for pool in &mut document.pools {
        pool.checks[0].interval = interval;
    }
    let log = Log::new(document);
    let (_status, seen) = watch::channel(leads(true));
    let started = Instant::now();
    let task =
        tokio::spawn(drive_while_leading(log.clone(), log.state.subscribe(), seen, unbounded));
    let mut probes = 0;
    while started.elapsed() < interval * 5 {
        probes += u32::from(timeout(interval, listener.accept()).await.is_ok());
    }
    // The first, and one each interval after it.
    let most = 1 + u32::try_from(started.elapsed().as_millis() / interval.as_millis()).unwrap();
    assert!((1..=most).contains(&probes), "{probes} probes, {most} at most");
    task.abort();
}

#[tokio::test]
async fn probes_that_get_no_answer_leave_room_for_others() {
    // Nobody accepts, and the queue of connections is full: more of them get no answer.
    let silent = tokio::net::TcpSocket::new_v4().unwrap();
    silent.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let silent = silent.listen(0).unwrap();
    let at = silent.local_addr().unwrap();
    let _full = [tokio::net::TcpStream::connect(at).await.unwrap()];
    let answering = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let well = answering.local_addr().unwrap();

    let mut document = probed(at);
    document.pools[0].checks[0].timeout = Duration::from_millis(100);
    let real = |at: SocketAddr| RealServer::new(at.ip(), at.port(), 1);
    document.pools[0].source = PoolSource::Listed(vec![real(at), real(well)]);
    let log = Log::new(document);
    let (_status, seen) = watch::channel(leads(true));
    let one = |log, state| lead(log, state, checks(), 1);
    let task = tokio::spawn(drive_while_leading(log.clone(), log.state.subscribe(), seen, one));
    log.until(at, true).await;
    timeout(Duration::from_secs(20), answering.accept()).await.expect("its turn comes").unwrap();
    task.abort();
}

#[tokio::test]
async fn a_real_server_is_not_down_because_this_machine_is_in_trouble() {
    let at = SocketAddr::from(([192, 0, 2, 3], 80));
    let mut checks = checks();
    checks.update(&TestFleet::with(probed(at)).applied().state);
    let mut query = checks.start(9).remove(0).0;
    for _ in 0..9 {
        checks.record(&query, ProbeResult::Unasked("Too many open files".into()));
        sleep_until(checks.deadline().expect("it is tried again")).await;
        query = checks.start(9).remove(0).0;
    }
    assert!(!checks.rounds.has_pending_changes());
    assert_eq!(checks.trouble[&None], "Too many open files");
    checks.record(&query, ProbeResult::Well);
    assert!(checks.trouble.is_empty());
}

#[test]
fn a_probe_that_ended_far_too_late_says_nothing_of_the_real_server() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let settings = model::Check::new(CheckKind::Http);
    let how = ProbeKind::of(&settings, &Arc::default());
    let target = listener.local_addr().unwrap();
    let probe = |how, ms| Probe { how, target: target.into(), patience: Duration::from_millis(ms) };
    let found = runtime.block_on(async {
        let stalled = tokio::spawn(made(probe(how.clone(), 50)));
        tokio::task::yield_now().await;
        // Nothing else runs meanwhile.
        std::thread::sleep(Duration::from_millis(300));
        (stalled.await.unwrap(), made(probe(how, 1000)).await)
    });
    assert!(matches!(found.0, ProbeResult::Unasked(_)), "{found:?}");
    assert!(matches!(found.1, ProbeResult::Failed(_)), "{found:?}");
}

/// What a real server does with a connection that it has taken.
#[derive(Clone, Copy, Debug)]
enum Manner {
    /// It ends its half, and listens.
    HalfClosed,
    /// It talks without end, and about something else.
    Endless,
    /// The same, a byte at a time.
    Dripping,
}

#[tokio::test]
async fn no_kind_of_check_takes_noise_for_an_answer() {
    let patience = Duration::from_millis(300);
    let kinds = CheckKind::ALL.into_iter().filter(|it| it.connects() && *it != CheckKind::Tcp);
    for kind in kinds {
        for manner in [Manner::HalfClosed, Manner::Endless, Manner::Dripping] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let at = listener.local_addr().unwrap();
            let ended = tokio::spawn(async move {
                let (mut connection, _) = listener.accept().await.unwrap();
                match manner {
                    Manner::HalfClosed => {
                        connection.shutdown().await.unwrap();
                        let _read = connection.read_to_end(&mut Vec::new()).await;
                    }
                    Manner::Endless => while connection.write_all(&[b'x'; 4096]).await.is_ok() {},
                    Manner::Dripping => {
                        while connection.write_all(b"x").await.is_ok() {
                            sleep(Duration::from_millis(10)).await;
                        }
                    }
                }
            });
            let check = model::Check { verify: false, ..model::Check::new(kind) };
            let how = ProbeKind::of(&check, &Arc::default());
            let found = Probe { how, target: at.into(), patience }.run().await;
            assert!(matches!(found, ProbeResult::Failed(_)), "{kind:?} {manner:?}: {found:?}");
            let ended = timeout(Duration::from_secs(20), ended).await;
            ended.unwrap_or_else(|_| panic!("{kind:?} {manner:?}: it goes on")).unwrap();
        }
    }
}
