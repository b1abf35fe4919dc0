use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;

use super::scheduler::{MAX_PROBE_STAGGER, probe_stagger};
use super::*;
use crate::command::{Apply, Candidate, Command, HealthChange};
use crate::health::Unhealthy;
use crate::model::{
    self, By, CheckKind, Document, Encapsulation, Forwarding, NewServers, Pool, RealServer, Role,
    Service, Through, Vip,
};
use crate::state::State;
use crate::time::Mono;

mod failover_sets;
mod routed;
mod suspects;

const UNPROBED: &str = "unprobed";
const T0: Mono = Mono(1_000_000_000_000);
const SECOND: Duration = Duration::from_secs(1);

/// A TCP check with a 6 s interval, a 3 s timeout and retries 3 s apart.
fn tcp_check(retries: u32) -> model::Check {
    model::Check { retries, ..model::Check::new(CheckKind::Tcp) }
}

#[test]
fn first_probes_fit_into_one_interval() {
    let stagger_for =
        |count| probe_stagger(std::iter::repeat_n(6 * SECOND, count), MAX_PROBE_STAGGER);
    assert_eq!(
        (stagger_for(0), stagger_for(2)),
        (Duration::from_millis(5), Duration::from_millis(5))
    );
    assert!(stagger_for(10_000) * 10_000 <= 6 * SECOND);
}

/// A leader's probe scheduler on a simulated clock. Its health changes are committed immediately.
struct TestFleet {
    state: State,
    scheduler: ProbeScheduler,
    now: Mono,
    probe_count: u32,
}

fn server_addr(port: u16) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, 1], port))
}

fn pool_with_check(name: &str, check: model::Check, ports: &[u16]) -> Pool {
    let real_server = |&port: &u16| RealServer::new(server_addr(port).ip(), port, 1);
    let mut pool = Pool::new(name, ports.iter().map(real_server).collect());
    pool.checks.push(check);
    pool
}

impl TestFleet {
    fn new(pools: Vec<Pool>) -> Self {
        let unspecified = SocketAddr::from(([0, 0, 0, 0], 0));
        let first = Candidate {
            name: "lvs-1".into(),
            roles: [Role::Director].into(),
            addresses: vec![unspecified.ip()],
            grpc: unspecified,
            lease: unspecified,
        };
        let state = State::init("f", first);
        let mut fleet =
            Self { state, scheduler: ProbeScheduler::default(), now: T0, probe_count: 0 };
        fleet.apply_pools(pools);
        fleet
    }

    fn commit(&mut self, command: Command) {
        self.state.apply(self.state.applied() + 1, command);
        self.scheduler.update(&Arc::new(self.state.clone()), self.now);
    }

    fn apply_pools(&mut self, pools: Vec<Pool>) {
        let mut document = Document { pools, ..Document::default() };
        document.fleet.name = "f".into();
        self.apply_document(document);
    }

    fn apply_document(&mut self, document: Document) {
        self.commit(Command::Apply(Apply {
            document,
            expected_revision: None,
            author: String::new(),
            message: String::new(),
            unix_ms: 0,
        }));
    }

    /// Simulates a new leader, which starts from the replicated state.
    fn change_leader(&mut self) {
        self.change_leader_with_probe_limit(usize::MAX);
    }

    fn change_leader_with_probe_limit(&mut self, max_in_flight: usize) {
        self.scheduler = ProbeScheduler::with_max_in_flight(max_in_flight);
        self.scheduler.update(&Arc::new(self.state.clone()), self.now);
    }

    /// Advances the clock by `duration` and runs every due probe. `fault` returns the failure at a port, if any.
    fn advance(&mut self, duration: Duration, fault: impl Fn(u16) -> Option<&'static str>) {
        let end = self.now.after(duration);
        loop {
            for query in self.scheduler.start(self.now, usize::MAX) {
                self.probe_count += 1;
                let result = fault(query.target.port()).map_or(Ok(()), |it| Err(it.to_owned()));
                let _changes = self.scheduler.record(&query, &result, self.now);
            }
            if self.scheduler.has_pending_changes() {
                let changes = self.scheduler.take_pending_changes();
                self.commit(Command::Health(changes));
            }
            let next = self.scheduler.deadline().expect("there is a next probe");
            if next > end {
                break;
            }
            self.now = next;
        }
        self.now = end;
    }

    fn fault(&self, pool: &str, port: u16) -> Option<&str> {
        self.state
            .health_fault(pool, server_addr(port))
            .map(|fault| fault.failure().unwrap_or(UNPROBED))
    }
}

#[test]
fn pools_with_identical_checks_share_probes_but_decide_separately() {
    let names: Vec<String> = (0..100).map(|number| format!("p{number}")).collect();
    let mut pools: Vec<Pool> =
        names.iter().map(|name| pool_with_check(name, tcp_check(1), &[80])).collect();
    let mut fleet = TestFleet::new(pools.clone());
    fleet.advance(59 * SECOND, |_| None);
    assert_eq!(fleet.probe_count, 10, "one each 6 s, for 100 pools");

    // A pool with different settings gets its own probes. A pool added later joins the shared probes.
    pools.push(pool_with_check("patient", tcp_check(9), &[80]));
    fleet.apply_pools(pools.clone());
    fleet.advance(SECOND, |_| None);
    pools.push(pool_with_check("late", tcp_check(1), &[80]));
    fleet.apply_pools(pools);
    fleet.advance(SECOND, |_| None);
    fleet.probe_count = 0;
    fleet.advance(60 * SECOND, |_| None);
    assert_eq!(fleet.probe_count, 20);

    fleet.advance(12 * SECOND, |_| Some("refused"));
    let down = Some("refused (2 probes in a row)");
    assert!(names.iter().all(|name| fleet.fault(name, 80) == down));
    assert_eq!((fleet.fault("late", 80), fleet.fault("patient", 80)), (down, None));
    fleet.advance(6 * SECOND, |_| None);
    assert!(names.iter().all(|name| fleet.fault(name, 80).is_none()));
}

#[test]
fn ping_is_shared_by_all_ports_of_a_machine() {
    let ping = model::Check::new(CheckKind::Ping);
    let mut fleet = TestFleet::new(vec![pool_with_check("web", ping, &[80, 81])]);
    assert_eq!(fleet.scheduler.start(T0.after(SECOND), 9).len(), 1);
}

#[test]
fn brief_outage_does_not_mark_server_down_while_pools_are_added() {
    let make_pools = |count: u32| {
        (0..count).map(|it| pool_with_check(&format!("p{it}"), tcp_check(3), &[80])).collect()
    };
    let mut fleet = TestFleet::new(make_pools(1));
    fleet.advance(7 * SECOND, |_| None);
    for count in 2..30 {
        fleet.apply_pools(make_pools(count));
        fleet.advance(Duration::from_millis(100), |_| Some("refused"));
    }
    fleet.advance(9 * SECOND, |_| None);
    assert_eq!(fleet.state.health_faults().count(), 0);
}

#[test]
fn query_has_at_most_one_probe_in_flight() {
    let mut fleet = TestFleet::new(vec![pool_with_check("one", tcp_check(0), &[80])]);
    let started = fleet.scheduler.start(T0, 9);
    assert_eq!(started.len(), 1);
    fleet.apply_pools(vec![
        pool_with_check("one", tcp_check(0), &[80]),
        pool_with_check("two", tcp_check(0), &[80]),
    ]);
    assert_eq!((fleet.scheduler.start(T0, 9), fleet.scheduler.deadline()), (vec![], None));
    let changes = fleet.scheduler.record(&started[0], &Err("refused".to_owned()), T0);
    assert_eq!(changes.iter().map(|it| &*it.pool).collect::<Vec<_>>(), ["one"]);
    // The second pool did not exist when the first probe was sent.
    assert_eq!(fleet.scheduler.start(T0, 9), started);

    // No pool uses the probe any more.
    fleet.apply_pools(vec![]);
    assert!(fleet.scheduler.record(&started[0], &Err("refused".to_owned()), T0).is_empty());
    assert_eq!((fleet.scheduler.deadline(), fleet.scheduler.has_pending_changes()), (None, false));
}

#[test]
fn requeued_changes_reflect_latest_results() {
    let mut fleet = TestFleet::new(vec![pool_with_check("web", tcp_check(0), &[80, 81])]);
    for query in fleet.scheduler.start(T0.after(SECOND), 9) {
        let _changes = fleet.scheduler.record(&query, &Err("refused".to_owned()), T0);
    }
    let pending = fleet.scheduler.take_pending_changes();
    assert_eq!((pending.len(), fleet.scheduler.has_pending_changes()), (2, false));
    // One server recovers before its failure is replicated.
    let query = fleet.scheduler.start(T0.after(9 * SECOND), 1).remove(0);
    let changes = fleet.scheduler.record(&query, &Ok(()), T0);
    assert_eq!((changes.len(), changes[0].fault.as_ref()), (1, None));
    fleet.scheduler.requeue_changes(pending);
    let pending = fleet.scheduler.take_pending_changes();
    let summarize = |change: &HealthChange| (change.real_server, change.fault.is_some());
    assert_eq!(pending.iter().map(summarize).collect::<Vec<_>>(), [(server_addr(81), true)]);
}

#[test]
fn slow_start_restores_weight_in_ten_steps() {
    let mut slow = pool_with_check("web", tcp_check(0), &[80, 81]);
    slow.slow_start = Some(30 * SECOND);
    let mut fleet = TestFleet::new(vec![slow]);
    fleet.advance(7 * SECOND, |port| (port == 80).then_some("refused"));
    let (share, mut slow_start) = (
        |fleet: &TestFleet| fleet.state.slow_start_tenths("web", server_addr(80)),
        SlowStart::default(),
    );
    fleet.advance(6 * SECOND, |_| None);
    assert_eq!(
        (share(&fleet), fleet.state.slow_start_tenths("web", server_addr(81))),
        (Some(1), None)
    );

    let mut now = fleet.now;
    for step in 2..=10 {
        slow_start.update(&fleet.state, now);
        let due = slow_start.deadline().unwrap();
        assert_eq!(due.since(now), 3 * SECOND);
        // An unrelated log entry does not move the deadline.
        slow_start.update(&fleet.state, now.after(SECOND));
        assert_eq!(slow_start.deadline(), Some(due));
        let shares = slow_start.take_due_steps(due);
        // A step is proposed again until it is replicated.
        assert!(slow_start.take_due_steps(due).is_empty());
        assert_eq!(slow_start.take_due_steps(due.after(SECOND)), shares);
        fleet.commit(Command::SlowStart(shares));
        assert_eq!(share(&fleet), Some(step).filter(|step| *step < 10));
        now = due;
    }
    slow_start.update(&fleet.state, now);
    assert_eq!(slow_start.deadline(), None);
}

#[test]
fn all_checks_must_pass_and_fault_names_failing_check() {
    let mut both = pool_with_check("web", tcp_check(0), &[80]);
    let second = model::Check { port: Some(25), ..model::Check::new(CheckKind::Tls) };
    both.checks.push(model::Check { retries: 0, ..second });
    let mut fleet = TestFleet::new(vec![both]);
    let fail_port = |down: u16| move |port: u16| (port == down).then_some("refused");
    fleet.advance(7 * SECOND, |_| None);
    assert_eq!((fleet.fault("web", 80), fleet.probe_count), (None, 4));
    fleet.advance(6 * SECOND, fail_port(25));
    assert_eq!(fleet.fault("web", 80), Some("tls: refused (1 probe in a row)"));
    fleet.change_leader();
    // Now the other check fails, so the server stays down with a new reason.
    fleet.advance(7 * SECOND, fail_port(80));
    assert_eq!(fleet.fault("web", 80), Some("tcp: refused (1 probe in a row)"));
    fleet.advance(7 * SECOND, |_| None);
    assert_eq!(fleet.fault("web", 80), None);
}

#[test]
fn new_server_stays_down_until_checks_pass_when_pool_requires_it() {
    let starts_down_pool = |name: &str, retries, ports: &[u16]| {
        let check = model::Check { rise: 3, ..tcp_check(retries) };
        Pool { new_servers: NewServers::Down, ..pool_with_check(name, check, ports) }
    };
    let mut fleet = TestFleet::new(vec![starts_down_pool("web", 1, &[80, 81])]);
    assert_eq!((fleet.fault("web", 80), fleet.fault("web", 81)), (Some(UNPROBED), Some(UNPROBED)));
    let dead = |port: u16| (port == 81).then_some("refused");
    fleet.advance(SECOND, dead);
    assert_eq!((fleet.fault("web", 80), fleet.fault("web", 81)), (None, Some(UNPROBED)));
    fleet.advance(3 * SECOND, dead);
    assert_eq!(fleet.fault("web", 81), Some("refused (2 probes in a row)"));

    // Changed settings, a renamed pool or a new leader do not make a server new.
    fleet.apply_pools(vec![starts_down_pool("web", 2, &[80, 81])]);
    assert_eq!(fleet.fault("web", 80), None);
    fleet.change_leader();
    assert_eq!(fleet.fault("web", 80), None);
    fleet.apply_pools(vec![starts_down_pool("site", 2, &[80, 81, 82])]);
    let faults = [80, 81, 82].map(|port| fleet.fault("site", port));
    assert_eq!(faults, [None, Some(UNPROBED), Some(UNPROBED)]);
    // A server without checks is up.
    fleet.apply_pools(vec![Pool::new("site", vec![RealServer::new(server_addr(83).ip(), 83, 1)])]);
    assert_eq!(fleet.fault("site", 83), None);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Despite flapping servers, leader changes and late probes, the replicated health converges to the true state.
    #[test]
    fn replicated_health_converges_to_actual_health(
        retries in 0u32..3,
        steps in proptest::collection::vec((0u64..30_000, any::<[bool; 3]>(), any::<[bool; 2]>()), 0..12),
        last in any::<[bool; 3]>(),
    ) {
        let ports = [80, 81, 82];
        let pools = vec![
            pool_with_check("one", tcp_check(retries), &ports),
            pool_with_check("two", tcp_check(retries), &ports[1..]),
            pool_with_check("three", tcp_check(retries + 1), &ports),
        ];
        let fault = |healthy: [bool; 3]| move |port: u16| {
            (!healthy[usize::from(port - 80)]).then_some("refused")
        };
        let mut fleet = TestFleet::new(pools);
        for (ms, healthy, [leader_changes, stalls]) in steps {
            if leader_changes {
                fleet.change_leader();
            }
            if stalls {
                // No probes run during the stall.
                fleet.now = fleet.now.after(Duration::from_millis(ms));
            }
            fleet.advance(Duration::from_millis(ms), fault(healthy));
        }
        fleet.advance(60 * SECOND, fault(last));
        for (name, ports) in [("one", &ports[..]), ("two", &ports[1..]), ("three", &ports[..])] {
            for &port in ports {
                let down = fleet.fault(name, port).is_some();
                prop_assert_eq!(down, fault(last)(port).is_some(), "{} {}", name, port);
            }
        }
    }
}

#[test]
fn check_through_vip_passes_only_when_every_vip_passes() {
    let check = model::Check { through: Through::Vip, ..tcp_check(0) };
    let mut fleet = TestFleet::new(vec![pool_with_check("web", check, &[80])]);
    assert_eq!(fleet.scheduler.deadline(), None, "no service has the pool");

    let mut document = fleet.state.document().as_ref().clone();
    let vip = |name: &str, last: u8| {
        let v6 = "2001:db8::9".parse().unwrap();
        Vip::new(name, "eth0", last, vec![[192, 0, 2, last].into(), v6])
    };
    document.vips = vec![vip("one", 10), vip("two", 20)];
    document.services = vec![
        Service::new("a", "one", 80, "web"),
        Service::new("b", "one", 81, "web"),
        Service::new("c", "two", 80, "web"),
    ];
    document.services[2].forwarding = Forwarding::Tunnel(Encapsulation::Ipip);
    fleet.commit(Command::Apply(Apply {
        document,
        expected_revision: None,
        author: String::new(),
        message: String::new(),
        unix_ms: 0,
    }));
    let queries = fleet.scheduler.start(T0.after(SECOND), 9);
    let paths: Vec<_> = queries.iter().map(|it| it.way.unwrap()).collect();
    let path = |last: u8, forwarding| ForwardingPath { vip: [192, 0, 2, last].into(), forwarding };
    let tunnel = Forwarding::Tunnel(Encapsulation::Ipip);
    assert_eq!(paths, [path(10, Forwarding::Dr), path(20, tunnel)]);
    assert!(queries.iter().all(|it| it.target == server_addr(80)));

    let _up = fleet.scheduler.record(&queries[0], &Ok(()), T0);
    let changes = fleet.scheduler.record(&queries[1], &Err("silence".to_owned()), T0);
    let fault = changes[0].fault.as_ref().and_then(Unhealthy::failure);
    assert_eq!(fault, Some("tcp: silence (1 probe in a row)"));
}

#[test]
fn probe_is_delegated_to_real_server_agent_when_check_selects_it() {
    let by = |by, port| model::Check { by, port: Some(port), ..tcp_check(0) };
    let mut pool = pool_with_check("web", by(By::Agent, 1), &[80]);
    pool.checks.extend([by(By::Both, 2), by(By::Director, 3)]);
    let mut fleet = TestFleet::new(vec![pool]);
    let start_probes = |fleet: &mut TestFleet| {
        let queries = fleet.scheduler.start(fleet.now.after(SECOND), 9);
        let mut probers: Vec<_> =
            queries.iter().map(|it| (it.target.port(), it.agent.map(|it| it.alone))).collect();
        probers.sort_unstable();
        (queries, probers)
    };
    assert_eq!(start_probes(&mut fleet).1, [(1, None), (2, None), (3, None)], "there is no agent");

    let grpc = SocketAddr::from(([192, 0, 2, 1], 7400));
    fleet.commit(Command::Admit(Candidate {
        name: "web-1".into(),
        roles: [Role::RealServer].into(),
        addresses: vec![grpc.ip()],
        grpc,
        lease: grpc,
    }));
    fleet.change_leader();
    let (queries, probers) = start_probes(&mut fleet);
    assert_eq!(probers, [(1, Some(true)), (2, None), (2, Some(false)), (3, None)]);
    assert!(queries.iter().all(|it| it.agent.is_none_or(|agent| agent.at == grpc)));

    // A failure that only the agent detects does not make the leader appear cut off to a standby.
    let mut standby = Standby {
        scheduler: ProbeScheduler::for_standby(usize::MAX),
        tracker: HealthViewTracker::default(),
        probe_count: 0,
    };
    let fault = Some(Unhealthy::FailedOnAgent("refused".to_owned()));
    let change = HealthChange { pool: "web".into(), real_server: server_addr(80), fault };
    fleet.commit(Command::Health(vec![change]));
    for _ in 0..200 {
        standby.scheduler.update(&Arc::new(fleet.state.clone()), fleet.now);
        for query in standby.scheduler.start(fleet.now, usize::MAX) {
            assert_eq!(query.agent, None, "only the leader asks agents");
            let _changes = standby.scheduler.record(&query, &Ok(()), fleet.now);
        }
        fleet.now = fleet.now.after(SECOND);
        assert_eq!(standby.health_view(&fleet).describe(), None);
    }
}

/// Probes may use half of 1,024 file descriptors. A probe of an unresponsive server holds its descriptor for 3 s.
#[test]
fn unresponsive_servers_do_not_delay_detecting_a_new_failure() {
    const MAX_IN_FLIGHT: usize = 512;
    const UNRESPONSIVE_SERVERS: u16 = 8_000;
    let ports: Vec<u16> = (1..=UNRESPONSIVE_SERVERS + 20).collect();
    let mut fleet = TestFleet::new(vec![pool_with_check("web", tcp_check(3), &ports)]);
    fleet.change_leader_with_probe_limit(MAX_IN_FLIGHT);
    let (victim, died_at) = (UNRESPONSIVE_SERVERS + 7, T0.after(300 * SECOND));
    let mut in_flight: BTreeSet<(Mono, Query)> = BTreeSet::new();
    let mut down_at = None;
    while fleet.now < died_at.after(60 * SECOND) {
        for query in fleet.scheduler.start(fleet.now, MAX_IN_FLIGHT - in_flight.len()) {
            let port = query.target.port();
            let answers = port > UNRESPONSIVE_SERVERS && (port != victim || fleet.now < died_at);
            let latency = if answers { Duration::from_millis(1) } else { 3 * SECOND };
            in_flight.insert((fleet.now.after(latency), query));
        }
        let next = fleet.scheduler.deadline().filter(|_| in_flight.len() < MAX_IN_FLIGHT);
        let ended = in_flight.first().map(|(at, _)| *at);
        fleet.now =
            next.into_iter().chain(ended).min().expect("something comes next").max(fleet.now);
        while in_flight.first().is_some_and(|(at, _)| *at <= fleet.now) {
            let (_, query) = in_flight.pop_first().expect("it is there");
            let port = query.target.port();
            let answers = port > UNRESPONSIVE_SERVERS && (port != victim || fleet.now < died_at);
            let result = if answers { Ok(()) } else { Err("silence".to_owned()) };
            for change in fleet.scheduler.record(&query, &result, fleet.now) {
                let port = change.real_server.port();
                assert!(port <= UNRESPONSIVE_SERVERS || port == victim, "{port} is well");
                if port == victim {
                    down_at.get_or_insert(fleet.now);
                }
            }
        }
    }
    // The documented limit: `interval` + `retries` x `delay_before_retry` + (`retries` + 1) x `timeout`.
    let detection_time = down_at.expect("it is found").since(died_at);
    assert!(detection_time <= 27 * SECOND, "{detection_time:?}");
}

#[test]
fn standby_probes_a_tenth_as_often_and_reports_differences() {
    let mut fleet = TestFleet::new(vec![
        pool_with_check("web", tcp_check(1), &[80, 81]),
        pool_with_check("mail", tcp_check(1), &[80]),
    ]);
    let mut standby = Standby {
        scheduler: ProbeScheduler::for_standby(usize::MAX),
        tracker: HealthViewTracker::default(),
        probe_count: 0,
    };
    let healthy = |_| None;
    let port_80_down = |port: u16| (port == 80).then_some("refused");
    standby.advance(&mut fleet, 600, healthy, healthy);
    assert_eq!(standby.probe_count, 20, "two real servers, each once a minute");
    assert_eq!(standby.health_view(&fleet), HealthView { probed: 2, ..HealthView::default() });

    // The standby is cut off from one server. Nothing is reported until the leader has had time to detect a failure.
    let mut seconds = 0;
    while standby.health_view(&fleet).describe().is_none() {
        standby.advance(&mut fleet, 1, healthy, port_80_down);
        seconds += 1;
    }
    assert!((18..=80).contains(&seconds), "after {seconds} s");
    let expected = "does not reach 1 of 2 real servers that another director reaches, such as 192.0.2.1:80: refused (2 probes in a row)";
    let view = standby.health_view(&fleet);
    assert_eq!((view.describe().as_deref(), view.is_cut_off()), (Some(expected), true));
    standby.advance(&mut fleet, 65, healthy, healthy);
    assert_eq!(standby.health_view(&fleet).describe(), None);

    // Neither director reaches the server, so no difference is ever reported.
    standby.probe_count = 0;
    for _ in 0..100 {
        standby.advance(&mut fleet, 1, port_80_down, port_80_down);
        assert_eq!(standby.health_view(&fleet).describe(), None);
    }
    assert!(standby.probe_count < 12, "{}", standby.probe_count);
    // The server recovers for the standby first.
    standby.advance(&mut fleet, 100, port_80_down, healthy);
    let expected = "reaches 1 of 2 real servers that the leader does not reach, such as 192.0.2.1:80: refused (2 probes in a row)";
    let view = standby.health_view(&fleet);
    assert_eq!((view.describe().as_deref(), view.finds_leader_cut_off()), (Some(expected), true));
    standby.advance(&mut fleet, 30, healthy, healthy);
    assert_eq!(standby.health_view(&fleet).describe(), None);
}

/// A director that is not the leader.
struct Standby {
    scheduler: ProbeScheduler,
    tracker: HealthViewTracker,
    probe_count: u32,
}

impl Standby {
    /// Advances the leader and this standby by `seconds`. The closures return the failure that each director sees at a
    /// port.
    fn advance(
        &mut self,
        fleet: &mut TestFleet,
        seconds: u32,
        leader_fault: impl Fn(u16) -> Option<&'static str>,
        standby_fault: impl Fn(u16) -> Option<&'static str>,
    ) {
        for _ in 0..seconds {
            fleet.advance(SECOND, &leader_fault);
            self.scheduler.update(&Arc::new(fleet.state.clone()), fleet.now);
            for query in self.scheduler.start(fleet.now, usize::MAX) {
                self.probe_count += 1;
                let result =
                    standby_fault(query.target.port()).map_or(Ok(()), |it| Err(it.to_owned()));
                let _changes = self.scheduler.record(&query, &result, fleet.now);
            }
            let _view = self.health_view(fleet);
        }
    }

    fn health_view(&mut self, fleet: &TestFleet) -> HealthView {
        self.tracker.update(&self.scheduler, fleet.now)
    }
}

#[test]
fn server_without_retries_is_down_at_its_first_failure_unless_it_has_passed_since() {
    for passes_first in [false, true] {
        let mut fleet = TestFleet::new(vec![pool_with_check("web", tcp_check(3), &[80])]);
        fleet.scheduler.spend_retries([("web".into(), server_addr(80))].into(), fleet.now);
        fleet.advance(2 * SECOND, |_| (!passes_first).then_some("refused"));
        fleet.advance(6 * SECOND, |_| Some("refused"));
        assert_eq!(fleet.fault("web", 80).is_none(), passes_first);
    }
}

#[test]
fn server_is_probed_at_once_when_it_leaves_maintenance_mode() {
    let source = model::PoolSource::Discovery(model::Discovery::Consul(model::ConsulSource {
        service: "web".into(),
        url: model::ConsulSource::URL.into(),
        datacenter: None,
        tags: Vec::new(),
        token_file: None,
        verify: true,
        tls: model::TlsFiles::default(),
    }));
    let mut fleet =
        TestFleet::new(vec![Pool { source, ..pool_with_check("web", tcp_check(0), &[]) }]);
    let result = |weight| {
        let server = RealServer::new(server_addr(80).ip(), 80, weight);
        crate::discovery::merge_discovery_result("web", Ok(vec![server]), None)
    };
    let unlisted = [server_addr(80)].into();
    fleet.commit(Command::Discovered(crate::command::Discovered { unlisted, ..result(0) }));
    fleet.advance(SECOND, |_| Some("refused"));
    assert!(fleet.fault("web", 80).is_some());
    fleet.commit(Command::Discovered(result(1)));
    fleet.advance(Duration::ZERO, |_| None);
    assert_eq!(fleet.fault("web", 80), None);
}

#[test]
fn server_is_probed_at_once_when_its_source_reports_it_healthy_again() {
    let source = model::PoolSource::Discovery(model::Discovery::Push);
    let mut fleet =
        TestFleet::new(vec![Pool { source, ..pool_with_check("web", tcp_check(0), &[]) }]);
    let pod = RealServer::new(server_addr(80).ip(), 80, 1);
    let ready = crate::discovery::merge_discovery_result("web", Ok(vec![pod]), None);
    let starting =
        crate::command::Discovered { unhealthy: [server_addr(80)].into(), ..ready.clone() };
    fleet.commit(Command::Discovered(starting));
    fleet.advance(SECOND, |_| Some("refused"));
    assert_eq!(fleet.fault("web", 80), Some("refused (1 probe in a row)"));
    fleet.commit(Command::Discovered(ready));
    fleet.advance(Duration::ZERO, |_| None);
    assert_eq!(fleet.fault("web", 80), None);
}
