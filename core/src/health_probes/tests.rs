use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;

use super::scheduler::{SPREAD, spread};
use super::*;
use crate::command::{Apply, Candidate, Command, HealthChange};
use crate::health::Unhealthy;
use crate::model::{
    self, By, CheckKind, Document, Encapsulation, Forwarding, NewServers, Pool, RealServer, Role,
    Service, Through, Vip,
};
use crate::state::State;
use crate::time::Mono;

mod routed;

const UNPROBED: &str = "unprobed";
const T0: Mono = Mono(1_000_000_000_000);
const SECOND: Duration = Duration::from_secs(1);

/// Every 6 s, 3 s to answer, retries 3 s apart.
fn settings(retries: u32) -> model::Check {
    model::Check { retries, ..model::Check::new(CheckKind::Tcp) }
}

#[test]
fn first_probes_fit_into_one_interval() {
    let of = |count| spread(std::iter::repeat_n(6 * SECOND, count), SPREAD);
    assert_eq!((of(0), of(2)), (Duration::from_millis(5), Duration::from_millis(5)));
    assert!(of(10_000) * 10_000 <= 6 * SECOND);
}

/// A fleet that takes what it is told, and real servers that are well or not.
struct Site {
    state: State,
    rounds: ProbeScheduler,
    now: Mono,
    /// Probes made.
    probes: u32,
}

fn at(port: u16) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, 1], port))
}

fn pool(name: &str, check: model::Check, ports: &[u16]) -> Pool {
    let real = |&port: &u16| RealServer::new(at(port).ip(), port, 1);
    let mut pool = Pool::new(name, ports.iter().map(real).collect());
    pool.checks.push(check);
    pool
}

impl Site {
    fn new(pools: Vec<Pool>) -> Self {
        let nowhere = SocketAddr::from(([0, 0, 0, 0], 0));
        let first = Candidate {
            name: "lvs-1".into(),
            roles: [Role::Director].into(),
            addresses: vec![nowhere.ip()],
            grpc: nowhere,
            lease: nowhere,
        };
        let state = State::init("f", first);
        let mut site = Self { state, rounds: ProbeScheduler::default(), now: T0, probes: 0 };
        site.apply(pools);
        site
    }

    fn run(&mut self, command: Command) {
        self.state.apply(self.state.applied() + 1, command);
        self.rounds.update(&Arc::new(self.state.clone()), self.now);
    }

    fn apply(&mut self, pools: Vec<Pool>) {
        let mut document = Document { pools, ..Document::default() };
        document.fleet.name = "f".into();
        self.apply_document(document);
    }

    fn apply_document(&mut self, document: Document) {
        self.run(Command::Apply(Apply {
            document,
            expected_revision: None,
            author: String::new(),
            message: String::new(),
            unix_ms: 0,
        }));
    }

    /// Another leader, who knows what the fleet does.
    fn succeed(&mut self) {
        self.succeed_with_room(usize::MAX);
    }

    /// The same, who may have so many probes under way.
    fn succeed_with_room(&mut self, room: usize) {
        self.rounds = ProbeScheduler::with_room(room);
        self.rounds.update(&Arc::new(self.state.clone()), self.now);
    }

    /// Makes every probe that is due until `span` has passed. `fault`: what is wrong at a port.
    fn pass(&mut self, span: Duration, fault: impl Fn(u16) -> Option<&'static str>) {
        let end = self.now.after(span);
        loop {
            for query in self.rounds.start(self.now, usize::MAX) {
                self.probes += 1;
                let result = fault(query.target.port()).map_or(Ok(()), |it| Err(it.to_owned()));
                let _lines = self.rounds.record(&query, &result, self.now);
            }
            if self.rounds.has_news() {
                let news = self.rounds.take_news();
                self.run(Command::Health(news));
            }
            let next = self.rounds.deadline().expect("there is a next probe");
            if next > end {
                break;
            }
            self.now = next;
        }
        self.now = end;
    }

    fn fault(&self, pool: &str, port: u16) -> Option<&str> {
        self.state.health_fault(pool, at(port)).map(|fault| fault.failure().unwrap_or(UNPROBED))
    }
}

#[test]
fn pools_that_ask_the_same_share_their_probes_and_decide_apart() {
    let names: Vec<String> = (0..100).map(|number| format!("p{number}")).collect();
    let mut pools: Vec<Pool> = names.iter().map(|name| pool(name, settings(1), &[80])).collect();
    let mut site = Site::new(pools.clone());
    site.pass(59 * SECOND, |_| None);
    assert_eq!(site.probes, 10, "one each 6 s, for 100 pools");

    // One that has other settings asks for itself, and one that comes later falls into step.
    pools.push(pool("patient", settings(9), &[80]));
    site.apply(pools.clone());
    site.pass(SECOND, |_| None);
    pools.push(pool("late", settings(1), &[80]));
    site.apply(pools);
    site.pass(SECOND, |_| None);
    site.probes = 0;
    site.pass(60 * SECOND, |_| None);
    assert_eq!(site.probes, 20);

    site.pass(12 * SECOND, |_| Some("refused"));
    let down = Some("refused (2 probes in a row)");
    assert!(names.iter().all(|name| site.fault(name, 80) == down));
    assert_eq!((site.fault("late", 80), site.fault("patient", 80)), (down, None));
    site.pass(6 * SECOND, |_| None);
    assert!(names.iter().all(|name| site.fault(name, 80).is_none()));
}

#[test]
fn a_machine_is_pinged_once_for_all_its_ports() {
    let ping = model::Check::new(CheckKind::Ping);
    let mut site = Site::new(vec![pool("web", ping, &[80, 81])]);
    assert_eq!(site.rounds.start(T0.after(SECOND), 9).len(), 1);
}

#[test]
fn a_hiccup_that_ever_more_pools_ask_about_is_one() {
    let of =
        |count: u32| (0..count).map(|it| pool(&format!("p{it}"), settings(3), &[80])).collect();
    let mut site = Site::new(of(1));
    site.pass(7 * SECOND, |_| None);
    for count in 2..30 {
        site.apply(of(count));
        site.pass(Duration::from_millis(100), |_| Some("refused"));
    }
    site.pass(9 * SECOND, |_| None);
    assert_eq!(site.state.faults().count(), 0);
}

#[test]
fn a_query_has_one_probe_under_way_whoever_comes_meanwhile() {
    let mut site = Site::new(vec![pool("one", settings(0), &[80])]);
    let started = site.rounds.start(T0, 9);
    assert_eq!(started.len(), 1);
    site.apply(vec![pool("one", settings(0), &[80]), pool("two", settings(0), &[80])]);
    assert_eq!((site.rounds.start(T0, 9), site.rounds.deadline()), (vec![], None));
    let changes = site.rounds.record(&started[0], &Err("refused".to_owned()), T0);
    assert_eq!(changes.iter().map(|it| &*it.pool).collect::<Vec<_>>(), ["one"]);
    // The second did not ask yet when it was sent.
    assert_eq!(site.rounds.start(T0, 9), started);

    // Nobody wants to know any more.
    site.apply(vec![]);
    assert!(site.rounds.record(&started[0], &Err("refused".to_owned()), T0).is_empty());
    assert_eq!((site.rounds.deadline(), site.rounds.has_news()), (None, false));
}

#[test]
fn what_was_not_told_is_told_again_as_it_is_by_then() {
    let mut site = Site::new(vec![pool("web", settings(0), &[80, 81])]);
    for query in site.rounds.start(T0.after(SECOND), 9) {
        let _lines = site.rounds.record(&query, &Err("refused".to_owned()), T0);
    }
    let news = site.rounds.take_news();
    assert_eq!((news.len(), site.rounds.has_news()), (2, false));
    // One is back before the fleet has heard that it was gone.
    let query = site.rounds.start(T0.after(9 * SECOND), 1).remove(0);
    let changes = site.rounds.record(&query, &Ok(()), T0);
    assert_eq!((changes.len(), changes[0].fault.as_ref()), (1, None));
    site.rounds.not_told(news);
    let news = site.rounds.take_news();
    let of = |change: &HealthChange| (change.real_server, change.fault.is_some());
    assert_eq!(news.iter().map(of).collect::<Vec<_>>(), [(at(81), true)]);
}

#[test]
fn a_real_server_that_is_back_gets_its_weight_in_ten_steps() {
    let mut slow = pool("web", settings(0), &[80, 81]);
    slow.slow_start = Some(30 * SECOND);
    let mut site = Site::new(vec![slow]);
    site.pass(7 * SECOND, |port| (port == 80).then_some("refused"));
    let (share, mut easing) =
        (|site: &Site| site.state.slow_start_tenths("web", at(80)), SlowStart::default());
    site.pass(6 * SECOND, |_| None);
    assert_eq!((share(&site), site.state.slow_start_tenths("web", at(81))), (Some(1), None));

    let mut now = site.now;
    for step in 2..=10 {
        easing.update(&site.state, now);
        let due = easing.deadline().unwrap();
        assert_eq!(due.since(now), 3 * SECOND);
        // Another entry changes nothing.
        easing.update(&site.state, now.after(SECOND));
        assert_eq!(easing.deadline(), Some(due));
        let shares = easing.take(due);
        // As long as the fleet does not have it, it is proposed again.
        assert!(easing.take(due).is_empty());
        assert_eq!(easing.take(due.after(SECOND)), shares);
        site.run(Command::Shares(shares));
        assert_eq!(share(&site), Some(step).filter(|step| *step < 10));
        now = due;
    }
    easing.update(&site.state, now);
    assert_eq!(easing.deadline(), None);
}

#[test]
fn checks_must_all_pass_and_the_one_that_fails_is_named() {
    let mut both = pool("web", settings(0), &[80]);
    let second = model::Check { port: Some(25), ..model::Check::new(CheckKind::Tls) };
    both.checks.push(model::Check { retries: 0, ..second });
    let mut site = Site::new(vec![both]);
    let one = |down: u16| move |port: u16| (port == down).then_some("refused");
    site.pass(7 * SECOND, |_| None);
    assert_eq!((site.fault("web", 80), site.probes), (None, 4));
    site.pass(6 * SECOND, one(25));
    assert_eq!(site.fault("web", 80), Some("tls: refused (1 probe in a row)"));
    site.succeed();
    // The other fails now: who is told that it is still down is told why.
    site.pass(7 * SECOND, one(80));
    assert_eq!(site.fault("web", 80), Some("tcp: refused (1 probe in a row)"));
    site.pass(7 * SECOND, |_| None);
    assert_eq!(site.fault("web", 80), None);
}

#[test]
fn a_new_real_server_is_down_until_its_checks_have_passed_where_the_pool_says_so() {
    let careful = |name: &str, retries, ports: &[u16]| {
        let check = model::Check { rise: 3, ..settings(retries) };
        Pool { new_servers: NewServers::Down, ..pool(name, check, ports) }
    };
    let mut site = Site::new(vec![careful("web", 1, &[80, 81])]);
    assert_eq!((site.fault("web", 80), site.fault("web", 81)), (Some(UNPROBED), Some(UNPROBED)));
    let dead = |port: u16| (port == 81).then_some("refused");
    site.pass(SECOND, dead);
    assert_eq!((site.fault("web", 80), site.fault("web", 81)), (None, Some(UNPROBED)));
    site.pass(3 * SECOND, dead);
    assert_eq!(site.fault("web", 81), Some("refused (2 probes in a row)"));

    // Other settings, another name, a new leader: nobody is new.
    site.apply(vec![careful("web", 2, &[80, 81])]);
    assert_eq!(site.fault("web", 80), None);
    site.succeed();
    assert_eq!(site.fault("web", 80), None);
    site.apply(vec![careful("site", 2, &[80, 81, 82])]);
    let faults = [80, 81, 82].map(|port| site.fault("site", port));
    assert_eq!(faults, [None, Some(UNPROBED), Some(UNPROBED)]);
    // What has no check is up.
    site.apply(vec![Pool::new("site", vec![RealServer::new(at(83).ip(), 83, 1)])]);
    assert_eq!(site.fault("site", 83), None);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Real servers flap, leaders change, probes are late: what the fleet knows in the end is what holds.
    #[test]
    fn in_the_end_the_fleet_knows_how_real_servers_are(
        retries in 0u32..3,
        steps in proptest::collection::vec((0u64..30_000, any::<[bool; 3]>(), any::<[bool; 2]>()), 0..12),
        last in any::<[bool; 3]>(),
    ) {
        let ports = [80, 81, 82];
        let pools = vec![
            pool("one", settings(retries), &ports),
            pool("two", settings(retries), &ports[1..]),
            pool("three", settings(retries + 1), &ports),
        ];
        let fault = |well: [bool; 3]| move |port: u16| {
            (!well[usize::from(port - 80)]).then_some("refused")
        };
        let mut site = Site::new(pools);
        for (ms, well, [succeeds, stalls]) in steps {
            if succeeds {
                site.succeed();
            }
            if stalls {
                // Nobody probes for a while.
                site.now = site.now.after(Duration::from_millis(ms));
            }
            site.pass(Duration::from_millis(ms), fault(well));
        }
        site.pass(60 * SECOND, fault(last));
        for (name, ports) in [("one", &ports[..]), ("two", &ports[1..]), ("three", &ports[..])] {
            for &port in ports {
                let down = site.fault(name, port).is_some();
                prop_assert_eq!(down, fault(last)(port).is_some(), "{} {}", name, port);
            }
        }
    }
}

#[test]
fn each_vip_that_leads_to_a_real_server_is_probed_and_must_answer() {
    let check = model::Check { through: Through::Vip, ..settings(0) };
    let mut site = Site::new(vec![pool("web", check, &[80])]);
    assert_eq!(site.rounds.deadline(), None, "no service has the pool");

    let mut document = site.state.document().as_ref().clone();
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
    site.run(Command::Apply(Apply {
        document,
        expected_revision: None,
        author: String::new(),
        message: String::new(),
        unix_ms: 0,
    }));
    let queries = site.rounds.start(T0.after(SECOND), 9);
    let ways: Vec<_> = queries.iter().map(|it| it.way.unwrap()).collect();
    let way = |last: u8, forwarding| ForwardingPath { vip: [192, 0, 2, last].into(), forwarding };
    let tunnel = Forwarding::Tunnel(Encapsulation::Ipip);
    assert_eq!(ways, [way(10, Forwarding::Dr), way(20, tunnel)]);
    assert!(queries.iter().all(|it| it.target == at(80)));

    let _up = site.rounds.record(&queries[0], &Ok(()), T0);
    let changes = site.rounds.record(&queries[1], &Err("silence".to_owned()), T0);
    let fault = changes[0].fault.as_ref().and_then(Unhealthy::failure);
    assert_eq!(fault, Some("tcp: silence (1 probe in a row)"));
}

#[test]
fn the_agent_of_a_real_server_is_asked_where_its_word_counts() {
    let by = |by, port| model::Check { by, port: Some(port), ..settings(0) };
    let mut pool = pool("web", by(By::Agent, 1), &[80]);
    pool.checks.extend([by(By::Both, 2), by(By::Director, 3)]);
    let mut site = Site::new(vec![pool]);
    let asked = |site: &mut Site| {
        let queries = site.rounds.start(site.now.after(SECOND), 9);
        let mut whom: Vec<_> =
            queries.iter().map(|it| (it.target.port(), it.agent.map(|it| it.alone))).collect();
        whom.sort_unstable();
        (queries, whom)
    };
    assert_eq!(asked(&mut site).1, [(1, None), (2, None), (3, None)], "there is no agent");

    let grpc = SocketAddr::from(([192, 0, 2, 1], 7400));
    site.run(Command::Admit(Candidate {
        name: "web-1".into(),
        roles: [Role::RealServer].into(),
        addresses: vec![grpc.ip()],
        grpc,
        lease: grpc,
    }));
    site.succeed();
    let (queries, whom) = asked(&mut site);
    assert_eq!(whom, [(1, Some(true)), (2, None), (2, Some(false)), (3, None)]);
    assert!(queries.iter().all(|it| it.agent.is_none_or(|agent| agent.at == grpc)));

    // What an agent alone can see does not cut another director's leader off.
    let mut standby = Standby {
        rounds: ProbeScheduler::sparse(usize::MAX),
        opinions: HealthViewTracker::default(),
        probes: 0,
    };
    let fault = Some(Unhealthy::FailedOnAgent("refused".to_owned()));
    let change = HealthChange { pool: "web".into(), real_server: at(80), fault };
    site.run(Command::Health(vec![change]));
    for _ in 0..200 {
        standby.rounds.update(&Arc::new(site.state.clone()), site.now);
        for query in standby.rounds.start(site.now, usize::MAX) {
            assert_eq!(query.agent, None, "only the leader asks agents");
            let _changes = standby.rounds.record(&query, &Ok(()), site.now);
        }
        site.now = site.now.after(SECOND);
        assert_eq!(standby.look(&site).told(), None);
    }
}

/// Half of 1,024 files are for probes. Silent real servers keep theirs for 3 s each.
#[test]
fn thousands_of_silent_real_servers_hide_none_that_dies() {
    const ROOM: usize = 512;
    const SILENT: u16 = 8_000;
    let ports: Vec<u16> = (1..=SILENT + 20).collect();
    let mut site = Site::new(vec![pool("web", settings(3), &ports)]);
    site.succeed_with_room(ROOM);
    let (victim, died) = (SILENT + 7, T0.after(300 * SECOND));
    let mut under_way: BTreeSet<(Mono, Query)> = BTreeSet::new();
    let mut down_at = None;
    while site.now < died.after(60 * SECOND) {
        for query in site.rounds.start(site.now, ROOM - under_way.len()) {
            let port = query.target.port();
            let answers = port > SILENT && (port != victim || site.now < died);
            let takes = if answers { Duration::from_millis(1) } else { 3 * SECOND };
            under_way.insert((site.now.after(takes), query));
        }
        let next = site.rounds.deadline().filter(|_| under_way.len() < ROOM);
        let ended = under_way.first().map(|(at, _)| *at);
        site.now = next.into_iter().chain(ended).min().expect("something comes next").max(site.now);
        while under_way.first().is_some_and(|(at, _)| *at <= site.now) {
            let (_, query) = under_way.pop_first().expect("it is there");
            let port = query.target.port();
            let answers = port > SILENT && (port != victim || site.now < died);
            let result = if answers { Ok(()) } else { Err("silence".to_owned()) };
            for change in site.rounds.record(&query, &result, site.now) {
                let port = change.real_server.port();
                assert!(port <= SILENT || port == victim, "{port} is well");
                if port == victim {
                    down_at.get_or_insert(site.now);
                }
            }
        }
    }
    // As the manual has it: `interval` + `retries` x `delay_before_retry` + (`retries` + 1) x `timeout`.
    let took = down_at.expect("it is found").since(died);
    assert!(took <= 27 * SECOND, "{took:?}");
}

#[test]
fn a_director_that_does_not_lead_asks_a_tenth_as_often_and_says_what_it_finds_otherwise() {
    let mut site =
        Site::new(vec![pool("web", settings(1), &[80, 81]), pool("mail", settings(1), &[80])]);
    let mut standby = Standby {
        rounds: ProbeScheduler::sparse(usize::MAX),
        opinions: HealthViewTracker::default(),
        probes: 0,
    };
    let well = |_| None;
    let lost = |port: u16| (port == 80).then_some("refused");
    standby.follow(&mut site, 600, well, well);
    assert_eq!(standby.probes, 20, "two real servers, each once a minute");
    assert_eq!(standby.look(&site), HealthView { probed: 2, ..HealthView::default() });

    // It is cut off from one. Before the leader must have noticed, that says nothing.
    let mut seconds = 0;
    while standby.look(&site).told().is_none() {
        standby.follow(&mut site, 1, well, lost);
        seconds += 1;
    }
    assert!((18..=80).contains(&seconds), "after {seconds} s");
    let told = "does not reach 1 of 2 real servers that another director reaches, such as 192.0.2.1:80: refused (2 probes in a row)";
    let opinion = standby.look(&site);
    assert_eq!((opinion.told().as_deref(), opinion.is_cut_off()), (Some(told), true));
    standby.follow(&mut site, 65, well, well);
    assert_eq!(standby.look(&site).told(), None);

    // Nobody reaches it: both agree, and nothing was ever said.
    standby.probes = 0;
    for _ in 0..100 {
        standby.follow(&mut site, 1, lost, lost);
        assert_eq!(standby.look(&site).told(), None);
    }
    assert!(standby.probes < 12, "{}", standby.probes);
    // It is back, for this director first.
    standby.follow(&mut site, 100, lost, well);
    let told = "reaches 1 of 2 real servers that the leader does not reach, such as 192.0.2.1:80: refused (2 probes in a row)";
    let opinion = standby.look(&site);
    assert_eq!((opinion.told().as_deref(), opinion.finds_leader_cut_off()), (Some(told), true));
    standby.follow(&mut site, 30, well, well);
    assert_eq!(standby.look(&site).told(), None);
}

/// Another director, beside the leader.
struct Standby {
    rounds: ProbeScheduler,
    opinions: HealthViewTracker,
    probes: u32,
}

impl Standby {
    /// Lets so many seconds pass. `one`: what is wrong at a port for the leader; `other`: for this director.
    fn follow(
        &mut self,
        site: &mut Site,
        seconds: u32,
        one: impl Fn(u16) -> Option<&'static str>,
        other: impl Fn(u16) -> Option<&'static str>,
    ) {
        for _ in 0..seconds {
            site.pass(SECOND, &one);
            self.rounds.update(&Arc::new(site.state.clone()), site.now);
            for query in self.rounds.start(site.now, usize::MAX) {
                self.probes += 1;
                let result = other(query.target.port()).map_or(Ok(()), |it| Err(it.to_owned()));
                let _changes = self.rounds.record(&query, &result, site.now);
            }
            let _opinion = self.look(site);
        }
    }

    fn look(&mut self, site: &Site) -> HealthView {
        self.opinions.look(&self.rounds, site.now)
    }
}
