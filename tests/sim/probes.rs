//! Simulation of a fleet's health checks. Real servers flap or all fail at once, directors lose connectivity to them or
//! are starved of CPU, and the leader changes. The IPVS table must always have a destination for new connections, and
//! all directors must agree on the health results once the faults end.
//!
//! The real servers' agents send hints, some of which are lost or false. A suspect must stay in the table, must leave
//! half of the pool serving, and must not flood the event log.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::command::{Apply, Candidate, Command, Readiness};
use lvsmesh_core::events::Kind;
use lvsmesh_core::kernel_target::desired_service_table;
use lvsmesh_core::model::{
    Check, CheckKind, Document, Fleet, NodeId, Pool, RealServer, Role, Service, Sorry, Vip,
};
use lvsmesh_core::probes::{HealthViewTracker, ProbeScheduler};
use lvsmesh_core::probes::{Hint, Suspects};
use lvsmesh_core::state::State;
use lvsmesh_core::time::Mono;

use crate::rng::Rng;

/// Last address octets of the real servers in the service's main pool.
const MAIN_POOL_OCTETS: std::ops::Range<u8> = 1..9;
/// Last address octet of the sorry server, which never fails.
const SORRY_OCTET: u8 = 100;
/// Minimum healthy weight of the main pool.
const QUORUM: u32 = 3;
const DIRECTORS: usize = 3;
const TICK: Duration = Duration::from_millis(250);

/// One director's health check state.
struct Director {
    scheduler: ProbeScheduler,
    health_view: HealthViewTracker,
    /// Real servers that this director cannot reach.
    unreachable: BTreeSet<u8>,
    /// Time until which the director gets no CPU.
    stalled_until: Mono,
}

struct HealthSimulation {
    state: Arc<State>,
    now: Mono,
    directors: Vec<Director>,
    leader: usize,
    suspects: Suspects,
    /// Number of times that a director has become the leader.
    terms: u64,
    /// Last address octets of the real servers that are down.
    down: BTreeSet<u8>,
}

fn last_octet(ip: IpAddr) -> u8 {
    match ip {
        IpAddr::V4(address) => address.octets()[3],
        IpAddr::V6(_) => panic!("{ip} is nobody's"),
    }
}

fn node_of(octet: u8) -> NodeId {
    NodeId(u64::from(octet) + 1)
}

fn document(min_healthy: u32) -> Document {
    let real_server = |octet: u8| RealServer::new([10, 0, 0, octet].into(), 80, 1);
    let checks = || vec![Check { retries: 1, ..Check::new(CheckKind::Tcp) }];
    let sorry = Some(Sorry { quorum: QUORUM, hysteresis: 1, ..Sorry::new("sorry") });
    let main_pool = Pool::new("web", MAIN_POOL_OCTETS.map(real_server).collect());
    Document {
        fleet: Fleet { name: "sim".into(), ..Fleet::default() },
        vips: vec![Vip::new("web", "eth0", 51, vec![[10, 0, 0, 200].into()])],
        pools: vec![
            Pool { checks: checks(), min_healthy, sorry, ..main_pool },
            Pool { checks: checks(), ..Pool::new("sorry", vec![real_server(SORRY_OCTET)]) },
        ],
        services: vec![Service::new("web", "web", 80, "web")],
    }
}

impl HealthSimulation {
    fn new(min_healthy: u32) -> Self {
        let address: IpAddr = [10, 0, 0, 250].into();
        let endpoint = SocketAddr::new(address, 7400);
        let mut state = State::init(
            "sim",
            Candidate {
                name: "lvs-1".into(),
                roles: [Role::Director].into(),
                addresses: vec![address],
                grpc: endpoint,
                lease: endpoint,
            },
        );
        let outcome = state.apply(
            1,
            Command::Apply(Apply {
                document: document(min_healthy),
                expected_revision: None,
                author: String::new(),
                message: String::new(),
                unix_ms: 0,
            }),
        );
        assert_eq!(outcome, lvsmesh_core::command::Outcome::Applied { revision: 1 });
        for octet in MAIN_POOL_OCTETS {
            let grpc = SocketAddr::new([10, 0, 0, octet].into(), 7400);
            let (name, roles) = (format!("rs-{octet}"), [Role::RealServer].into());
            let candidate =
                Candidate { name, roles, addresses: vec![grpc.ip()], grpc, lease: grpc };
            for command in
                [Command::Admit(candidate), Command::Ready(Readiness::adopted(node_of(octet)))]
            {
                let _outcome = state.apply(state.applied() + 1, command);
            }
        }
        let director = |_| Director {
            scheduler: ProbeScheduler::for_standby(usize::MAX),
            health_view: HealthViewTracker::default(),
            unreachable: BTreeSet::new(),
            stalled_until: Mono(0),
        };
        let mut simulation = Self {
            state: Arc::new(state),
            now: Mono(1_000_000_000),
            directors: (0..DIRECTORS).map(director).collect(),
            leader: 0,
            suspects: Suspects::default(),
            terms: 0,
            down: BTreeSet::new(),
        };
        simulation.set_leader(0);
        simulation
    }

    /// Makes another director the leader. Its new scheduler starts from the replicated health state.
    fn set_leader(&mut self, leader: usize) {
        self.directors[self.leader].scheduler = ProbeScheduler::for_standby(usize::MAX);
        self.leader = leader;
        self.directors[leader].scheduler = ProbeScheduler::default();
        (self.suspects, self.terms) = (Suspects::default(), self.terms + 1);
    }

    /// Advances time by one `TICK` and runs the probes that are due.
    fn tick(&mut self) {
        self.now = self.now.after(TICK);
        for (index, director) in self.directors.iter_mut().enumerate() {
            director.scheduler.update(&self.state, self.now);
            if index == self.leader {
                self.suspects.update(&director.scheduler);
            }
            for query in director.scheduler.start(self.now, usize::MAX) {
                let target = last_octet(query.target.ip());
                if index == self.leader {
                    let is_up =
                        !self.down.contains(&target) && !director.unreachable.contains(&target);
                    self.suspects
                        .record_regular(&query, !is_up && self.now >= director.stalled_until);
                }
                if self.now < director.stalled_until {
                    director.scheduler.postpone(&query, self.now);
                } else if self.down.contains(&target) || director.unreachable.contains(&target) {
                    let _news = director.scheduler.record(&query, &Err("refused".into()), self.now);
                } else {
                    let _news = director.scheduler.record(&query, &Ok(()), self.now);
                }
            }
            let _opinion = director.health_view.update(&director.scheduler, self.now);
            if index == self.leader && director.scheduler.has_pending_changes() {
                let state = Arc::make_mut(&mut self.state);
                let changes = director.scheduler.take_pending_changes();
                let _outcome = state.apply(state.applied() + 1, Command::Health(changes));
            }
        }
        self.run_hinted_probes();
    }

    fn run_hinted_probes(&mut self) {
        let leader = &self.directors[self.leader];
        for probe in self.suspects.step(&leader.scheduler, self.now, usize::MAX) {
            let target = last_octet(probe.query.target.ip());
            // A server that the leader does not reach gives no answer.
            if !leader.unreachable.contains(&target) {
                self.suspects
                    .record_hinted(probe, self.down.contains(&target).then_some("refused"));
            }
        }
        let changes = self.suspects.take_changes(&leader.scheduler);
        if !changes.is_empty() {
            let state = Arc::make_mut(&mut self.state);
            let _outcome = state.apply(state.applied() + 1, Command::Suspect(changes));
        }
    }

    /// Checks the rules for suspects, given the servers that get new connections.
    fn check_suspects(&self, serving: &BTreeSet<u8>, context: &str) {
        let table = desired_service_table(&self.state, "web", NodeId(1), true);
        let is_listed =
            |address: &SocketAddr| table.values().all(|it| it.destinations.contains_key(address));
        assert!(
            self.state.suspects().all(|(_, address, _)| is_listed(&address)),
            "{context}: a suspect was removed"
        );
        assert!(
            serving.contains(&SORRY_OCTET) || serving.len() * 2 >= self.healthy_count(),
            "{context}: {serving:?}"
        );
        // Each leader allows a burst of ten hints, and then one in ten seconds.
        let events = self.state.events().all().filter(|it| it.kind == Kind::RealServerSuspect);
        let limit = 10 * self.terms + self.now.since(Mono(0)).as_secs() / 10;
        assert!(
            events.filter(|it| it.real_server == "10.0.0.1:80").count() as u64 <= limit,
            "{context}: a flood"
        );
    }

    /// Returns the last octets of the real servers that get new connections.
    fn serving_real_servers(&self) -> BTreeSet<u8> {
        let table = desired_service_table(&self.state, "web", NodeId(1), true);
        let destinations = table.values().flat_map(|service| &service.destinations);
        destinations
            .filter(|(_, it)| it.weight > 0)
            .map(|(address, _)| last_octet(address.ip()))
            .collect()
    }

    /// Returns the number of main pool servers that are healthy in the replicated state.
    fn healthy_count(&self) -> usize {
        let is_healthy = |octet: &u8| {
            let address = SocketAddr::new([10, 0, 0, *octet].into(), 80);
            self.state.health_fault("web", address).is_none()
        };
        MAIN_POOL_OCTETS.filter(is_healthy).count()
    }
}

pub(crate) fn run_health_simulation(seed: u64) {
    let mut rng = Rng::new(seed);
    let min_healthy = u32::try_from(rng.in_range(0..4)).unwrap();
    let mut simulation = HealthSimulation::new(min_healthy);
    for step in 0..rng.in_range(200..1200) {
        let random_server = |rng: &mut Rng| {
            MAIN_POOL_OCTETS.start + u8::try_from(rng.index(MAIN_POOL_OCTETS.len())).unwrap()
        };
        // In every third run, the first server flaps all the time.
        let flapping = if rng.chance_permille(60) {
            Some(random_server(&mut rng))
        } else {
            seed.is_multiple_of(3).then_some(1)
        };
        if let Some(flapping) = flapping {
            let has_crashed =
                !simulation.down.remove(&flapping) && simulation.down.insert(flapping);
            if rng.chance_permille(800) {
                simulation.suspects.hint(
                    node_of(flapping),
                    if has_crashed { Hint::ListenerClosed } else { Hint::Recovered },
                );
            }
        }
        if rng.chance_permille(30) {
            simulation.suspects.hint(node_of(random_server(&mut rng)), Hint::Silent);
        }
        if rng.chance_permille(5) {
            simulation.down =
                if rng.chance_permille(500) { MAIN_POOL_OCTETS.collect() } else { BTreeSet::new() };
        }
        if rng.chance_permille(10) {
            let director = rng.index(DIRECTORS);
            let unreachable = (0..rng.in_range(0..9)).map(|_| random_server(&mut rng)).collect();
            simulation.directors[director].unreachable = unreachable;
        }
        if rng.chance_permille(10) {
            let stall_duration = Duration::from_millis(rng.in_range(0..30_000));
            simulation.directors[rng.index(DIRECTORS)].stalled_until =
                simulation.now.after(stall_duration);
        }
        if rng.chance_permille(5) {
            simulation.set_leader(rng.index(DIRECTORS));
        }
        let (healthy_before, leader_stalled) = (
            simulation.healthy_count(),
            simulation.now < simulation.directors[simulation.leader].stalled_until,
        );
        simulation.tick();
        if leader_stalled && simulation.now < simulation.directors[simulation.leader].stalled_until
        {
            assert_eq!(
                simulation.healthy_count(),
                healthy_before,
                "seed {seed}, step {step}: nobody has asked"
            );
        }
        let (serving, healthy) = (simulation.serving_real_servers(), simulation.healthy_count());
        assert!(!serving.is_empty(), "seed {seed}, step {step}: nobody gets new connections");
        simulation.check_suspects(&serving, &format!("seed {seed}, step {step}"));
        let uses_sorry_server = serving.contains(&SORRY_OCTET);
        // Within the hysteresis band, the result depends on the previous state.
        let quorum = usize::try_from(QUORUM).unwrap();
        assert!(
            healthy < quorum + 1 || !uses_sorry_server,
            "seed {seed}, step {step}: {healthy} are up"
        );
        assert!(
            healthy + 1 >= quorum || uses_sorry_server,
            "seed {seed}, step {step}: {healthy} are up"
        );
        let min_serving = usize::try_from(min_healthy).unwrap();
        assert!(
            uses_sorry_server || serving.len() >= min_serving,
            "seed {seed}, step {step}: {serving:?}"
        );
    }

    for director in &mut simulation.directors {
        (director.unreachable, director.stalled_until) = (BTreeSet::new(), Mono(0));
    }
    for _ in 0..4 * 120 {
        simulation.tick();
    }
    let actually_healthy: BTreeSet<u8> =
        MAIN_POOL_OCTETS.filter(|octet| !simulation.down.contains(octet)).collect();
    assert_eq!(
        simulation.healthy_count(),
        actually_healthy.len(),
        "seed {seed}: the fleet knows who is well"
    );
    assert_eq!(simulation.state.suspects().count(), 0, "seed {seed}: every suspicion has ended");
    if let Some(&crashed) = actually_healthy.first().filter(|_| actually_healthy.len() > 4) {
        simulation.down.insert(crashed);
        simulation.suspects.hint(node_of(crashed), Hint::ListenerClosed);
        simulation.tick();
        assert!(
            !simulation.serving_real_servers().contains(&crashed),
            "seed {seed}: a crashed server gets clients"
        );
    }
    let (leader, now) = (simulation.leader, simulation.now);
    for (index, director) in
        simulation.directors.iter_mut().enumerate().filter(|(at, _)| *at != leader)
    {
        let reported = director.health_view.update(&director.scheduler, now).describe();
        assert_eq!(reported, None, "seed {seed}: director {index} finds the same");
    }
}
