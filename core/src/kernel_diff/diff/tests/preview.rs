//! Tests that previews match the executed operations, for random pairs of documents on a small fleet with a kernel
//! model.

use super::*;
use crate::change::preview::{ProjectedState, dropped_connections, preview_ops};
use crate::command::{Apply, Candidate, Command, Outcome, Readiness};
use crate::kernel_target::plan_node;
use crate::model::{
    Attach, Document, Fleet, Forwarding, NodeId, Pool, RealServer, Role, Scheduler, Service, Sorry,
    Vip,
};
use crate::state::State;

/// Node IDs and whether each is the holder: the holder, a standby that is also a real server, and a real server.
const NODES: [(NodeId, bool); 3] = [(NodeId(1), true), (NodeId(2), false), (NodeId(3), false)];

fn address(last: u8) -> IpAddr {
    IpAddr::from([192, 168, 3, last])
}

fn three_node_state() -> State {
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

/// Generates a document with two VIP groups and two pools of managed and unmanaged real servers. The second pool may be
/// the first's sorry pool.
fn arb_document() -> impl Strategy<Value = Document> {
    let servers = btree_map(proptest::sample::select(vec![3, 102, 7, 8]), 0..3u32, 0..4);
    let pool = (servers, any::<bool>(), 0..2u32);
    let method = proptest::sample::select(vec![Forwarding::Dr, Forwarding::Nat]);
    let scheduler = proptest::sample::select(vec![Scheduler::Wlc, Scheduler::Rr]);
    let service = (0..2usize, 0..2usize, method, scheduler, any::<bool>());
    let lists = (proptest::collection::vec(pool, 2), proptest::collection::vec(service, 3));
    lists.prop_map(|(pools, services)| {
        let names = ["a", "b"];
        let pools = pools.into_iter().zip(0..).map(|((servers, has_sorry, min_healthy), index)| {
            let listed = servers
                .into_iter()
                .map(|(last, weight)| RealServer::new(address(last), 80, weight));
            let sorry = (has_sorry && index == 0).then(|| Sorry::new("b"));
            Pool { sorry, min_healthy, ..Pool::new(names[index], listed.collect()) }
        });
        let services = services.into_iter().zip(0u8..);
        let services =
            services.filter(|((.., is_present), _)| *is_present).map(|(service, index)| {
                let (vip, pool, forwarding, scheduler, _) = service;
                let name = format!("s{index}");
                let listen = Service::new(&name, names[vip], 80, names[pool]);
                Service { forwarding, scheduler, ..listen }
            });
        // Services must have distinct addresses, because they all use the same port.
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

fn apply_command(document: &Document) -> Command {
    Command::Apply(Apply {
        document: document.clone(),
        expected_revision: None,
        author: String::new(),
        message: String::new(),
        unix_ms: 0,
    })
}

/// A machine's kernel state and ownership record.
#[derive(Clone)]
struct Machine {
    kernel: Observed,
    owned: Owned,
}

impl Machine {
    /// Creates every sysctl that the plan names, so that all are readable.
    fn create_sysctls(&mut self, plan: &NodePlan) {
        let names = plan.real_server.sysctls.keys().chain(plan.director.sysctls.keys());
        for name in names {
            self.kernel.sysctls.entry(name.clone()).or_insert(0);
        }
    }

    /// Runs one reconcile round and returns the executed actions.
    fn reconcile(&mut self, plan: &NodePlan) -> Vec<Action> {
        self.create_sysctls(plan);
        let result = diff(&self.kernel, plan, &self.owned);
        for op in &result.ops {
            apply_action(&mut self.kernel, &op.action)
                .unwrap_or_else(|e| panic!("{}: {e}", op.action));
        }
        self.owned = result.settled;
        result.ops.into_iter().map(|op| op.action).collect()
    }
}

/// Applies a document as a fleet does: every node reconciles, the real servers report readiness, and every node
/// reconciles again. Returns each node's actions.
fn roll_out(
    state: &mut State,
    machines: &mut [Machine; 3],
    document: &Document,
) -> [Vec<Action>; 3] {
    let outcome = state.apply(state.applied() + 1, apply_command(document));
    assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
    let mut executed: [Vec<Action>; 3] = Default::default();
    for pass in 0..2 {
        for ((node, is_holder), (machine, executed)) in
            NODES.into_iter().zip(machines.iter_mut().zip(&mut executed))
        {
            executed.extend(machine.reconcile(&plan_node(state, node, is_holder)));
        }
        for (node, _) in NODES.into_iter().filter(|(node, _)| pass == 0 && node.0 > 1) {
            let digest = plan_node(state, node, false).real_server.digest();
            let ready = Command::Ready(Readiness { node, digest, fault: None, items: None });
            state.apply(state.applied() + 1, ready);
        }
    }
    executed
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn preview_matches_executed_ops(before in arb_document(), after in arb_document()) {
        let mut state = three_node_state();
        let kernel = Observed { table: Some(Table::new()), ..Observed::default() };
        let machine = Machine { kernel, owned: Owned::default() };
        let mut machines = [machine.clone(), machine.clone(), machine];
        roll_out(&mut state, &mut machines, &before);

        let projection = ProjectedState::new(&state, Some(apply_command(&after))).unwrap();
        let mut previewed: [Vec<Action>; 3] = Default::default();
        for ((node, is_holder), (machine, node_actions)) in
            NODES.into_iter().zip(machines.iter_mut().zip(&mut previewed))
        {
            let plans = projection.plans(node, is_holder);
            machine.create_sysctls(&plans[0]);
            let preview = preview_ops(&machine.kernel, &machine.owned, &plans);
            node_actions.extend(preview.first.ops.into_iter().chain(preview.then).map(|op| op.action));
        }
        let executed = roll_out(&mut state, &mut machines, &after);
        prop_assert_eq!(previewed, executed);

        // After convergence, a preview without a change is empty.
        let current = ProjectedState::new(&state, None).unwrap();
        for ((node, is_holder), machine) in NODES.into_iter().zip(&machines) {
            let preview = preview_ops(&machine.kernel, &machine.owned, &current.plans(node, is_holder));
            prop_assert_eq!((preview.first.ops, preview.then), (vec![], vec![]));
        }
    }
}

#[test]
fn removing_real_server_or_service_counts_dropped_connections() {
    let udp = ServiceKey::Address { protocol: Protocol::Udp, address: ip(1), port: 53 };
    let counters = |active, inactive| Counters { active, inactive, ..Counters::default() };
    let counted = BTreeMap::from([
        ((service_key(1), real_server_addr(3)), counters(5, 100)),
        ((service_key(1), real_server_addr(4)), counters(2, 0)),
        ((udp, real_server_addr(3)), counters(0, 9)),
    ]);
    let dropped_by = |action: TableAction| dropped_connections(&action.into(), &counted);
    assert_eq!(dropped_by(TableAction::RemoveDestination(service_key(1), real_server_addr(3))), 5);
    assert_eq!(dropped_by(TableAction::RemoveDestination(udp, real_server_addr(3))), 9);
    assert_eq!(dropped_by(TableAction::RemoveService(service_key(1))), 7);
    assert_eq!(
        dropped_by(TableAction::SetDestination(service_key(1), real_server_addr(3), dest(0))),
        0,
        "they go on"
    );
}
