//! What is foretold is what happens: random pairs of documents on a small fleet with real kernels' rules.

use super::*;
use crate::change_preview::{Ahead, cut, foresee};
use crate::command::{Apply, Candidate, Command, Outcome, Readiness};
use crate::kernel_planner::place;
use crate::model::{
    Attach, Document, Fleet, Forwarding, NodeId, Pool, RealServer, Role, Scheduler, Service, Sorry,
    Vip,
};
use crate::state::State;

/// A director that holds; one that does not and is a real server too; a real server.
const NODES: [(NodeId, bool); 3] = [(NodeId(1), true), (NodeId(2), false), (NodeId(3), false)];

fn address(last: u8) -> IpAddr {
    IpAddr::from([192, 168, 3, last])
}

fn fleet() -> State {
    let candidate = |name: &str, last, roles: &[Role]| Candidate {
        name: name.into(),
        roles: roles.iter().copied().collect(),
        addresses: vec![address(last)],
        grpc: SocketAddr::new(address(last), 7400),
        lease: SocketAddr::new(address(last), 7401),
    };
    let mut state = State::init("blue", candidate("lvs-1", 101, &[Role::Director]));
    let others = [
        candidate("lvs-2", 102, &[Role::Director, Role::RealServer]),
        candidate("web-1", 3, &[Role::RealServer]),
    ];
    for candidate in others {
        state.apply(state.applied() + 1, Command::Admit(candidate));
    }
    state
}

/// Two VIPs, and pools of nodes and of machines without an agent, which may stand in for one another.
fn document() -> impl Strategy<Value = Document> {
    let servers = btree_map(proptest::sample::select(vec![3, 102, 7, 8]), 0..3u32, 0..4);
    let pool = (servers, any::<bool>(), 0..2u32);
    let method = proptest::sample::select(vec![Forwarding::Dr, Forwarding::Nat]);
    let scheduler = proptest::sample::select(vec![Scheduler::Wlc, Scheduler::Rr]);
    let service = (0..2usize, 0..2usize, method, scheduler, any::<bool>());
    let lists = (proptest::collection::vec(pool, 2), proptest::collection::vec(service, 3));
    lists.prop_map(|(pools, services)| {
        let names = ["a", "b"];
        let pools = pools.into_iter().zip(0..).map(|((servers, stands_in, min_healthy), at)| {
            let listed = servers
                .into_iter()
                .map(|(last, weight)| RealServer::new(address(last), 80, weight));
            let sorry = (stands_in && at == 0).then(|| Sorry::new("b"));
            Pool { sorry, min_healthy, ..Pool::new(names[at], listed.collect()) }
        });
        let services = services.into_iter().zip(0u8..);
        let services = services.filter(|((.., there), _)| *there).map(|(service, at)| {
            let (vip, pool, forwarding, scheduler, _) = service;
            let name = format!("s{at}");
            let listen = Service::new(&name, names[vip], 80, names[pool]);
            Service { forwarding, scheduler, ..listen }
        });
        // One address and port is one service.
        let mut seen = BTreeSet::new();
        let services = services.filter(|service| seen.insert(service.vip.clone())).collect();
        let vip = |(name, last): (&str, u8)| Vip {
            attach: Attach::Address,
            ..Vip::new(name, "eth0", last, vec![address(last)])
        };
        Document {
            fleet: Fleet { name: "blue".into(), ..Fleet::default() },
            vips: [("a", 100), ("b", 200)].map(vip).into(),
            pools: pools.collect(),
            services,
        }
    })
}

fn apply(document: &Document) -> Command {
    Command::Apply(Apply {
        document: document.clone(),
        expected_revision: None,
        author: String::new(),
        message: String::new(),
        unix_ms: 0,
    })
}

/// A machine, and what of its kernel is lvsmesh's.
#[derive(Clone)]
struct Machine {
    kernel: Observed,
    owned: Owned,
}

impl Machine {
    /// Everything that the plan names can be read.
    fn prepare(&mut self, plan: &NodePlan) {
        let named = plan.real_server.sysctls.keys().chain(plan.director.sysctls.keys());
        for name in named {
            self.kernel.sysctls.entry(name.clone()).or_insert(0);
        }
    }

    /// A round of the reconciler.
    fn round(&mut self, plan: &NodePlan) -> Vec<Action> {
        self.prepare(plan);
        let found = diff(&self.kernel, plan, &self.owned);
        for op in &found.ops {
            perform(&mut self.kernel, &op.action).unwrap_or_else(|e| panic!("{}: {e}", op.action));
        }
        self.owned = found.settled;
        found.ops.into_iter().map(|op| op.action).collect()
    }
}

/// Applies a document as a fleet does: each kernel follows, then each real server says that it is ready, then the kernels follow again.
fn live(state: &mut State, machines: &mut [Machine; 3], document: &Document) -> [Vec<Action>; 3] {
    let outcome = state.apply(state.applied() + 1, apply(document));
    assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
    let mut done: [Vec<Action>; 3] = Default::default();
    for turn in 0..2 {
        for ((node, holding), (machine, done)) in
            NODES.into_iter().zip(machines.iter_mut().zip(&mut done))
        {
            done.extend(machine.round(&place(state, node, holding)));
        }
        for (node, _) in NODES.into_iter().filter(|(node, _)| turn == 0 && node.0 > 1) {
            let digest = place(state, node, false).real_server.digest();
            let ready = Command::Ready(Readiness { node, digest, fault: None, items: None });
            state.apply(state.applied() + 1, ready);
        }
    }
    done
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn what_is_foretold_is_what_happens(before in document(), after in document()) {
        let mut state = fleet();
        let kernel = Observed { table: Some(Table::new()), ..Observed::default() };
        let machine = Machine { kernel, owned: Owned::default() };
        let mut machines = [machine.clone(), machine.clone(), machine];
        live(&mut state, &mut machines, &before);

        let ahead = Ahead::of(&state, Some(apply(&after))).unwrap();
        let mut foretold: [Vec<Action>; 3] = Default::default();
        for ((node, holding), (machine, told)) in
            NODES.into_iter().zip(machines.iter_mut().zip(&mut foretold))
        {
            let plans = ahead.plans(node, holding);
            machine.prepare(&plans[0]);
            let seen = foresee(&machine.kernel, &machine.owned, &plans);
            told.extend(seen.first.ops.into_iter().chain(seen.then).map(|op| op.action));
        }
        let done = live(&mut state, &mut machines, &after);
        prop_assert_eq!(foretold, done);

        // Nothing is left to do, and nothing is foretold where nothing changes.
        let now = Ahead::of(&state, None).unwrap();
        for ((node, holding), machine) in NODES.into_iter().zip(&machines) {
            let seen = foresee(&machine.kernel, &machine.owned, &now.plans(node, holding));
            prop_assert_eq!((seen.first.ops, seen.then), (vec![], vec![]));
        }
    }
}

#[test]
fn connections_are_cut_where_their_real_server_or_service_goes() {
    let udp = ServiceKey::Address { protocol: Protocol::Udp, address: ip(1), port: 53 };
    let counters = |active, inactive| Counters { active, inactive, ..Counters::default() };
    let counted = BTreeMap::from([
        ((key(1), at(3)), counters(5, 100)),
        ((key(1), at(4)), counters(2, 0)),
        ((udp, at(3)), counters(0, 9)),
    ]);
    let cut = |action: TableAction| cut(&action.into(), &counted);
    assert_eq!(cut(TableAction::RemoveDestination(key(1), at(3))), 5);
    assert_eq!(cut(TableAction::RemoveDestination(udp, at(3))), 9);
    assert_eq!(cut(TableAction::RemoveService(key(1))), 7);
    assert_eq!(cut(TableAction::SetDestination(key(1), at(3), dest(0))), 0, "they go on");
}
