//! The fleet that a seed starts with, and the changes that its operators make.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use lvsmesh_agent::raft::storage::{Disk, FIRST_INDEX, FIRST_TERM, LogStore, MemoryStore};
use lvsmesh_core::command::{Apply, Candidate, Command, HealthChange, SlowStartStep};
use lvsmesh_core::membership;
use lvsmesh_core::model::{
    Attach, Check, CheckKind, Checksum, Coexist, Document, Fleet, NewServers, NodeId, Persistence,
    Pool, RealServer, Role, Scheduler, Service, Sorry, Vip, Vrrp, VrrpVersion,
};
use lvsmesh_core::state::State;
use lvsmesh_proto::convert;
use raft::eraftpb::{ConfState, Snapshot};

use crate::rng::Rng;
use crate::world::NODES;

const FLEET: &str = "sim";

/// The real server that fails in a [`steady`] fleet.
pub(crate) const CHECKED: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 1, 1)), 80);

pub(crate) fn address(node: usize) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, u8::try_from(node + 1).unwrap()))
}

fn candidate(node: usize, roles: &[Role]) -> Candidate {
    Candidate {
        name: format!("node-{}", node + 1),
        roles: roles.iter().copied().collect(),
        addresses: vec![address(node)],
        grpc: SocketAddr::new(address(node), 7400),
        lease: SocketAddr::new(address(node), 7401),
    }
}

/// Two to five directors, the rest real servers, one of them both.
pub(crate) fn members(rng: &mut Rng) -> State {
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
    let mut state = State::init(FLEET, candidate(0, roles(0)));
    // The floor's state is made outside the log; only its members count.
    for node in 1..NODES {
        state.apply(node as u64, Command::Admit(candidate(node, roles(node))));
    }
    let parts = lvsmesh_core::state::Parts { applied: FIRST_INDEX, ..state.parts() };
    State::from_parts(parts).unwrap()
}

/// So many directors, then witnesses, with one document for good: two real servers without agents.
pub(crate) fn steady(rng: &mut Rng, directors: usize, nodes: usize) -> State {
    let mut state = State::init(FLEET, candidate(0, &[Role::Director]));
    for node in 1..nodes {
        let role = if node < directors { Role::Director } else { Role::RealServer };
        state.apply(node as u64, Command::Admit(candidate(node, &[role])));
    }
    let mut document = document(rng);
    document.vips[0].preference.clear();
    let servers = [CHECKED.ip(), [10, 0, 1, 2].into()].map(|it| RealServer::new(it, 80, 1));
    document.pools =
        vec![Pool { checks: vec![Check::new(CheckKind::Tcp)], ..Pool::new("web", servers.into()) }];
    let (author, message) = ("operator/sim".to_owned(), String::new());
    let apply = Apply { document, expected_revision: None, author, message, unix_ms: 0 };
    state.apply(nodes as u64, Command::Apply(apply));
    let parts = lvsmesh_core::state::Parts { applied: FIRST_INDEX, ..state.parts() };
    State::from_parts(parts).unwrap()
}

/// Writes the logs from which a fleet starts: all nodes in place, or the first alone and the others with nothing.
pub(crate) fn found(disks: &[Disk], state: &State, grown: bool) {
    let voters = membership::voters(state.members());
    let learners = state.members().map(|member| member.id).filter(|id| !voters.contains(id));
    let conf = if grown {
        ConfState {
            voters: voters.iter().map(|id| id.0).collect(),
            learners: learners.map(|id| id.0).collect(),
            ..ConfState::default()
        }
    } else {
        ConfState { voters: vec![1], ..ConfState::default() }
    };
    let mut floor = Snapshot { data: convert::encode_snapshot(state), ..Snapshot::default() };
    let meta = floor.mut_metadata();
    (meta.index, meta.term) = (FIRST_INDEX, FIRST_TERM);
    meta.set_conf_state(conf);
    for (node, disk) in disks.iter().enumerate() {
        let from = Some(&floor).filter(|_| grown || node == 0);
        MemoryStore::open(disk).install(NodeId(node as u64 + 1), from).unwrap();
    }
}

/// A change that an operator or a probe asks for.
pub(crate) fn command(rng: &mut Rng, request: u64) -> Command {
    if rng.permille(300) {
        let fault = rng.permille(500).then(|| "connection refused".into());
        let real_server = SocketAddr::new(address(rng.index(NODES)), 80);
        return Command::Health(vec![HealthChange { pool: "web".to_owned(), real_server, fault }]);
    }
    if rng.permille(100) {
        let (pool, real_server) =
            ("web".to_owned(), SocketAddr::new(address(rng.index(NODES)), 80));
        let tenths = u8::try_from(rng.of(1..11)).unwrap();
        return Command::Shares(vec![SlowStartStep { pool, real_server, tenths }]);
    }
    Command::Apply(Apply {
        document: document(rng),
        expected_revision: None,
        author: "operator/sim".to_owned(),
        message: String::new(),
        unix_ms: request,
    })
}

/// A document that no other mark has.
pub(crate) fn marked(rng: &mut Rng, mark: u32) -> Document {
    let mut document = document(rng);
    let spare = RealServer::new([10, 0, 0, 99].into(), 80, 1 + mark);
    document.pools[1] = Pool::new("spare", vec![spare]);
    document
}

fn document(rng: &mut Rng) -> Document {
    let real_servers = (0..NODES)
        .filter(|_| rng.permille(700))
        .map(|node| RealServer::new(address(node), 80, 1))
        .collect();
    let preference =
        (0..NODES).filter(|_| rng.permille(200)).map(|node| format!("node-{}", node + 1)).collect();
    Document {
        fleet: Fleet { name: FLEET.to_owned(), ..Fleet::default() },
        vips: vec![Vip {
            prefixes: std::collections::BTreeMap::new(),
            unnumbered: false,
            probe: true,
            routes: Vec::new(),
            rules: Vec::new(),
            name: "main".to_owned(),
            addresses: vec![IpAddr::V4(Ipv4Addr::new(10, 0, 0, 100))],
            interface: "eth0".to_owned(),
            excluded: 0,
            attach: Attach::Address,
            garp: lvsmesh_core::model::Garp::default(),
            arbiters: Vec::new(),
            preference,
            vrrp: Vrrp {
                virtual_mac: false,
                vrid: 51,
                version: VrrpVersion::V2,
                advert_interval: Duration::from_secs(1),
                priority: 200,
                auth: None,
                checksum: Checksum::Pseudo,
                coexist: Coexist::Yield,
                peers: lvsmesh_core::model::Peers::Multicast,
            },
            routed: Default::default(),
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
            scheduler: if rng.permille(500) { Scheduler::Rr } else { Scheduler::Wlc },
            persistence: Persistence {
                timeout: Duration::from_secs(rng.of(0..60)),
                ..Persistence::default()
            },
            ..Service::new("web", "main", 80, "web")
        }],
    }
}
