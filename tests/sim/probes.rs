//! The checks of a fleet under one seed: real servers flap and fail all at once, directors are cut off from them or have no processor time, and the leader
//! changes. The table always has somebody for new connections, and once all is calm everybody knows how things are.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::command::{Apply, Candidate, Command};
use lvsmesh_core::health_probes::{HealthViewTracker, ProbeScheduler};
use lvsmesh_core::kernel_planner::desired_service_table;
use lvsmesh_core::model::{
    Check, CheckKind, Document, Fleet, NodeId, Pool, RealServer, Role, Service, Sorry, Vip,
};
use lvsmesh_core::state::State;
use lvsmesh_core::time::Mono;

use crate::rng::Rng;

/// Real servers of the service's own pool, by the last byte of their address.
const OWN: std::ops::Range<u8> = 1..9;
/// The one that says sorry, which never fails.
const SORRY: u8 = 100;
/// Of the own pool's weight that must be up.
const QUORUM: u32 = 3;
const DIRECTORS: usize = 3;
const TICK: Duration = Duration::from_millis(250);

/// What one director sees.
struct Director {
    rounds: ProbeScheduler,
    opinions: HealthViewTracker,
    /// Real servers that it does not reach.
    lost: BTreeSet<u8>,
    /// It has no processor time before that moment.
    stalls: Mono,
}

struct Site {
    state: Arc<State>,
    now: Mono,
    directors: Vec<Director>,
    leader: usize,
    down: BTreeSet<u8>,
}

fn last(at: IpAddr) -> u8 {
    match at {
        IpAddr::V4(address) => address.octets()[3],
        IpAddr::V6(_) => panic!("{at} is nobody's"),
    }
}

fn document(floor: u32) -> Document {
    let real = |last: u8| RealServer::new([10, 0, 0, last].into(), 80, 1);
    let checks = || vec![Check { retries: 1, ..Check::new(CheckKind::Tcp) }];
    let sorry = Some(Sorry { quorum: QUORUM, hysteresis: 1, ..Sorry::new("sorry") });
    let own = Pool::new("web", OWN.map(real).collect());
    Document {
        fleet: Fleet { name: "sim".into(), ..Fleet::default() },
        vips: vec![Vip::new("web", "eth0", 51, vec![[10, 0, 0, 200].into()])],
        pools: vec![
            Pool { checks: checks(), min_healthy: floor, sorry, ..own },
            Pool { checks: checks(), ..Pool::new("sorry", vec![real(SORRY)]) },
        ],
        services: vec![Service::new("web", "web", 80, "web")],
    }
}

impl Site {
    fn new(floor: u32) -> Self {
        let address: IpAddr = [10, 0, 0, 250].into();
        let at = SocketAddr::new(address, 7400);
        let mut state = State::init(
            "sim",
            Candidate {
                name: "lvs-1".into(),
                roles: [Role::Director].into(),
                addresses: vec![address],
                grpc: at,
                lease: at,
            },
        );
        let outcome = state.apply(
            1,
            Command::Apply(Apply {
                document: document(floor),
                expected_revision: None,
                author: String::new(),
                message: String::new(),
                unix_ms: 0,
            }),
        );
        assert_eq!(outcome, lvsmesh_core::command::Outcome::Applied { revision: 1 });
        let director = |_| Director {
            rounds: ProbeScheduler::for_standby(usize::MAX),
            opinions: HealthViewTracker::default(),
            lost: BTreeSet::new(),
            stalls: Mono(0),
        };
        let mut site = Self {
            state: Arc::new(state),
            now: Mono(1_000_000_000),
            directors: (0..DIRECTORS).map(director).collect(),
            leader: 0,
            down: BTreeSet::new(),
        };
        site.lead(0);
        site
    }

    /// Another director leads, and knows what the fleet does.
    fn lead(&mut self, leader: usize) {
        self.directors[self.leader].rounds = ProbeScheduler::for_standby(usize::MAX);
        self.leader = leader;
        self.directors[leader].rounds = ProbeScheduler::default();
    }

    /// Lets a moment pass.
    fn tick(&mut self) {
        self.now = self.now.after(TICK);
        for (number, director) in self.directors.iter_mut().enumerate() {
            director.rounds.update(&self.state, self.now);
            for query in director.rounds.start(self.now, usize::MAX) {
                let target = last(query.target.ip());
                if self.now < director.stalls {
                    director.rounds.postpone(&query, self.now);
                } else if self.down.contains(&target) || director.lost.contains(&target) {
                    let _news = director.rounds.record(&query, &Err("refused".into()), self.now);
                } else {
                    let _news = director.rounds.record(&query, &Ok(()), self.now);
                }
            }
            let _opinion = director.opinions.update(&director.rounds, self.now);
            if number == self.leader && director.rounds.has_pending_changes() {
                let state = Arc::make_mut(&mut self.state);
                let news = director.rounds.take_pending_changes();
                let _outcome = state.apply(state.applied() + 1, Command::Health(news));
            }
        }
    }

    /// Who gets new connections.
    fn served_by(&self) -> BTreeSet<u8> {
        let table = desired_service_table(&self.state, "web", NodeId(1), true);
        let all = table.values().flat_map(|service| &service.destinations);
        all.filter(|(_, it)| it.weight > 0).map(|(at, _)| last(at.ip())).collect()
    }

    /// How many of the own pool the fleet holds for up.
    fn up(&self) -> usize {
        let is_up = |last: &u8| {
            let at = SocketAddr::new([10, 0, 0, *last].into(), 80);
            self.state.health_fault("web", at).is_none()
        };
        OWN.filter(is_up).count()
    }
}

/// Runs one seed.
pub(crate) fn run(seed: u64) {
    let mut rng = Rng::new(seed);
    let floor = u32::try_from(rng.of(0..4)).unwrap();
    let mut site = Site::new(floor);
    for step in 0..rng.of(200..1200) {
        let server = |rng: &mut Rng| OWN.start + u8::try_from(rng.index(OWN.len())).unwrap();
        if rng.permille(60) {
            let one = server(&mut rng);
            if !site.down.remove(&one) {
                site.down.insert(one);
            }
        }
        if rng.permille(5) {
            site.down = if rng.permille(500) { OWN.collect() } else { BTreeSet::new() };
        }
        if rng.permille(10) {
            let director = rng.index(DIRECTORS);
            let lost = (0..rng.of(0..9)).map(|_| server(&mut rng)).collect();
            site.directors[director].lost = lost;
        }
        if rng.permille(10) {
            let span = Duration::from_millis(rng.of(0..30_000));
            site.directors[rng.index(DIRECTORS)].stalls = site.now.after(span);
        }
        if rng.permille(5) {
            site.lead(rng.index(DIRECTORS));
        }
        let (before, stalls) = (site.up(), site.now < site.directors[site.leader].stalls);
        site.tick();
        if stalls && site.now < site.directors[site.leader].stalls {
            assert_eq!(site.up(), before, "seed {seed}, step {step}: nobody has asked");
        }
        let (served, up) = (site.served_by(), site.up());
        assert!(!served.is_empty(), "seed {seed}, step {step}: nobody gets new connections");
        let sorry = served.contains(&SORRY);
        // Between the two, what was before counts.
        let quorum = usize::try_from(QUORUM).unwrap();
        assert!(up < quorum + 1 || !sorry, "seed {seed}, step {step}: {up} are up");
        assert!(up + 1 >= quorum || sorry, "seed {seed}, step {step}: {up} are up");
        let least = usize::try_from(floor).unwrap();
        assert!(sorry || served.len() >= least, "seed {seed}, step {step}: {served:?}");
    }

    for director in &mut site.directors {
        (director.lost, director.stalls) = (BTreeSet::new(), Mono(0));
    }
    for _ in 0..4 * 120 {
        site.tick();
    }
    let well: BTreeSet<u8> = OWN.filter(|last| !site.down.contains(last)).collect();
    assert_eq!(site.up(), well.len(), "seed {seed}: the fleet knows who is well");
    let (leader, now) = (site.leader, site.now);
    for (number, director) in site.directors.iter_mut().enumerate().filter(|(at, _)| *at != leader)
    {
        let told = director.opinions.update(&director.rounds, now).describe();
        assert_eq!(told, None, "seed {seed}: director {number} finds the same");
    }
}
