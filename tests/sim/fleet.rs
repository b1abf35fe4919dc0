//! The initial fleet of a run, and the random changes that its operators make.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use lvsmesh_agent::raft::storage::{Disk, FIRST_INDEX, FIRST_TERM, LogStore, MemoryStore};
use lvsmesh_core::command::{Apply, Candidate, Command, HealthChange, SlowStartStep};
use lvsmesh_core::membership;
use lvsmesh_core::model::{
    Attach, Check, CheckKind, Document, Fleet, NewServers, NoQuorum, NodeId, Persistence, Pool,
    RealServer, Role, Scheduler, Service, Sorry, Vip,
};
use lvsmesh_core::state::State;
use lvsmesh_proto::convert;
use raft::eraftpb::{ConfState, Snapshot};

use crate::rng::Rng;
use crate::world::NODE_COUNT;

const FLEET_NAME: &str = "sim";

/// The real server whose health check fails and recovers in a [`state_with_fixed_document`] fleet.
pub(crate) const CHECKED_REAL_SERVER: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 1, 1)), 80);

pub(crate) fn node_address(node: usize) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, u8::try_from(node + 1).unwrap()))
}

pub(crate) fn candidate(node: usize, roles: &[Role]) -> Candidate {
    Candidate {
        name: format!("node-{}", node + 1),
        roles: roles.iter().copied().collect(),
        addresses: vec![node_address(node)],
        grpc: SocketAddr::new(node_address(node), 7400),
        lease: SocketAddr::new(node_address(node), 7401),
    }
}

/// Builds a state with two to five directors. The last director and all remaining nodes are real servers.
pub(crate) fn state_with_random_members(rng: &mut Rng) -> State {
    let directors = rng.index(4) + 2;
    let roles = |node: usize| -> &[Role] {
        if node + 1 == directors {
            &[Role::Director, Role::RealServer]
        } else if node < directors {
            &[Role::Director]
        } else {
            &[Role::RealServer]
        }
    };
    let mut state = State::init(FLEET_NAME, candidate(0, roles(0)));
    // The initial snapshot's state is built outside the log. Only its members matter.
    for node in 1..NODE_COUNT {
        state.apply(node as u64, Command::Admit(candidate(node, roles(node))));
    }
    let parts = lvsmesh_core::state::Parts { applied: FIRST_INDEX, ..state.parts() };
    State::from_parts(parts).unwrap()
}

/// Builds a state with `directors` directors followed by witnesses, and a document with two agentless real servers.
pub(crate) fn state_with_fixed_document(rng: &mut Rng, directors: usize, nodes: usize) -> State {
    let mut state = State::init(FLEET_NAME, candidate(0, &[Role::Director]));
    for node in 1..nodes {
        let role = if node < directors { Role::Director } else { Role::RealServer };
        state.apply(node as u64, Command::Admit(candidate(node, &[role])));
    }
    let mut document = random_document(rng);
    document.vips[0].preference.clear();
    let servers =
        [CHECKED_REAL_SERVER.ip(), [10, 0, 1, 2].into()].map(|it| RealServer::new(it, 80, 1));
    document.pools =
        vec![Pool { checks: vec![Check::new(CheckKind::Tcp)], ..Pool::new("web", servers.into()) }];
    let (author, message) = ("operator/sim".to_owned(), String::new());
    let apply = Apply { document, expected_revision: None, author, message, unix_ms: 0 };
    state.apply(nodes as u64, Command::Apply(apply));
    let parts = lvsmesh_core::state::Parts { applied: FIRST_INDEX, ..state.parts() };
    State::from_parts(parts).unwrap()
}

/// Builds the state of one director under `no_quorum: adaptive`.
pub(crate) fn adaptive_state(rng: &mut Rng) -> State {
    let mut document = Document::clone(state_with_fixed_document(rng, 1, 1).document());
    document.fleet.no_quorum = NoQuorum::Adaptive;
    let mut state = State::init(FLEET_NAME, candidate(0, &[Role::Director]));
    let (author, message) = ("operator/sim".to_owned(), String::new());
    let apply = Apply { document, expected_revision: None, author, message, unix_ms: 0 };
    state.apply(FIRST_INDEX, Command::Apply(apply));
    state
}

/// Returns `state` with these VIP groups, and without services.
pub(crate) fn state_with_groups(mut state: State, vips: Vec<Vip>) -> State {
    let document = Document { vips, services: Vec::new(), ..Document::clone(state.document()) };
    let (author, message) = ("operator/sim".to_owned(), String::new());
    let apply = Apply { document, expected_revision: None, author, message, unix_ms: 0 };
    state.apply(state.applied() + 1, Command::Apply(apply));
    state
}

/// Writes the initial logs. With `all_joined`, every node starts as a Raft member. Otherwise the first node is the only
/// member, and the other logs are empty.
pub(crate) fn write_initial_logs(disks: &[Disk], state: &State, all_joined: bool) {
    let voters = membership::voters(state.members());
    let learners = state.members().map(|member| member.id).filter(|id| !voters.contains(id));
    let conf = if all_joined {
        ConfState {
            voters: voters.iter().map(|id| id.0).collect(),
            learners: learners.map(|id| id.0).collect(),
            ..ConfState::default()
        }
    } else {
        ConfState { voters: vec![1], ..ConfState::default() }
    };
    let mut snapshot = Snapshot { data: convert::encode_snapshot(state), ..Snapshot::default() };
    let meta = snapshot.mut_metadata();
    (meta.index, meta.term) = (FIRST_INDEX, FIRST_TERM);
    meta.set_conf_state(conf);
    for (node, disk) in disks.iter().enumerate() {
        let initial_snapshot = (all_joined || node == 0).then_some(&snapshot);
        MemoryStore::open(disk).install(NodeId(node as u64 + 1), initial_snapshot).unwrap();
    }
}

/// Returns a random health result, slow start step or document change.
pub(crate) fn random_command(rng: &mut Rng, request: u64) -> Command {
    if rng.chance_permille(300) {
        let fault = rng.chance_permille(500).then(|| "connection refused".into());
        let real_server = SocketAddr::new(node_address(rng.index(NODE_COUNT)), 80);
        return Command::Health(vec![HealthChange { pool: "web".to_owned(), real_server, fault }]);
    }
    if rng.chance_permille(100) {
        let (pool, real_server) =
            ("web".to_owned(), SocketAddr::new(node_address(rng.index(NODE_COUNT)), 80));
        let tenths = u8::try_from(rng.in_range(1..11)).unwrap();
        return Command::SlowStart(vec![SlowStartStep { pool, real_server, tenths }]);
    }
    Command::Apply(Apply {
        document: random_document(rng),
        expected_revision: None,
        author: "operator/sim".to_owned(),
        message: String::new(),
        unix_ms: request,
    })
}

/// Returns a random document that differs for every value of `mark`.
pub(crate) fn unique_document(rng: &mut Rng, mark: u32) -> Document {
    let mut document = random_document(rng);
    let spare = RealServer::new([10, 0, 0, 99].into(), 80, 1 + mark);
    document.pools[1] = Pool::new("spare", vec![spare]);
    document
}

fn random_document(rng: &mut Rng) -> Document {
    let real_servers = (0..NODE_COUNT)
        .filter(|_| rng.chance_permille(700))
        .map(|node| RealServer::new(node_address(node), 80, 1))
        .collect();
    let preference = (0..NODE_COUNT)
        .filter(|_| rng.chance_permille(200))
        .map(|node| format!("node-{}", node + 1))
        .collect();
    Document {
        fleet: Fleet { name: FLEET_NAME.to_owned(), ..Fleet::default() },
        vips: vec![Vip {
            attach: Attach::Address,
            preference,
            ..Vip::new("main", "eth0", 51, vec![IpAddr::V4(Ipv4Addr::new(10, 0, 0, 100))])
        }],
        pools: vec![
            Pool {
                checks: vec![Check::new(CheckKind::Tcp)],
                // Whether it serves depends on what was before, which snapshots must carry.
                new_servers: NewServers::Down,
                slow_start: Some(Duration::from_secs(30)),
                sorry: Some(Sorry { quorum: 2, hysteresis: 1, ..Sorry::new("spare") }),
                ..Pool::new("web", real_servers)
            },
            Pool::new("spare", vec![RealServer::new([10, 0, 0, 99].into(), 80, 1)]),
        ],
        services: vec![Service {
            scheduler: if rng.chance_permille(500) { Scheduler::Rr } else { Scheduler::Wlc },
            persistence: Persistence {
                timeout: Duration::from_secs(rng.in_range(0..60)),
                ..Persistence::default()
            },
            ..Service::new("web", "main", 80, "web")
        }],
    }
}
