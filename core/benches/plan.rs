//! Benchmarks the planner on a large table: `cargo bench -p lvsmesh-core`. Prints timings and enforces no threshold.
//!
//! Uses 2,277 services with 37,205 real servers, first unmanaged and then on 100 nodes that have reported readiness.
//! Each result is the median of five runs.
#![expect(clippy::print_stdout, reason = "a benchmark reports")]

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use lvsmesh_core::command::{Apply, Candidate, Command, Outcome, Readiness};
use lvsmesh_core::document::changes;
use lvsmesh_core::kernel_diff::{Extent, Observed, Owned, diff, diff_within};
use lvsmesh_core::kernel_target::Holdings;
use lvsmesh_core::kernel_target::{IncrementalPlanner, explain, plan_node};
use lvsmesh_core::model::{
    Attach, Document, Fleet, NodeId, Pool, PoolSource, RealServer, Role, Service, Vip,
};
use lvsmesh_core::state::State;

const SERVICES: u16 = 2277;
const REAL_SERVERS: u32 = 37_205;
const NODES: u32 = 100;
const RUNS: usize = 5;

fn main() {
    for managed in [false, true] {
        let kind = if managed { "a hundred nodes" } else { "unmanaged" };
        println!("{SERVICES} services, {REAL_SERVERS} real servers, {kind}");
        bench_planner(managed);
    }
}

fn bench_planner(has_agents: bool) {
    let document = large_document(has_agents);
    let changed = with_one_weight_changed(&document);
    let mut state = initial_state(has_agents);
    apply_document(&mut state, document.clone());
    if has_agents {
        for node in 2..=u64::from(NODES) + 1 {
            let node = NodeId(node);
            let digest = plan_node(&state, node, false).real_server.digest();
            let index = state.applied() + 1;
            state
                .apply(index, Command::Ready(Readiness { node, digest, fault: None, items: None }));
        }
    }
    let director = NodeId(1);
    let plan = plan_node(&state, director, false);
    let real_servers: usize = plan.table.values().map(|service| service.destinations.len()).sum();
    assert_eq!((plan.table.len(), real_servers), (SERVICES.into(), REAL_SERVERS as usize));

    let empty = Observed { table: Some([].into()), ..Observed::default() };
    let full = Observed { table: Some(plan.table.clone()), ..Observed::default() };
    let owned = Owned { services: plan.table.keys().copied().collect(), ..Owned::default() };
    report_median_time("place the table", || plan_node(&state, director, false));
    report_median_time("compare with an empty kernel", || {
        diff(&empty, &plan, &Owned::default()).ops.len()
    });
    report_median_time("compare with a kernel that has it", || {
        diff(&full, &plan, &owned).ops.len()
    });
    report_median_time("place and compare", || {
        diff(&empty, &plan_node(&state, director, false), &owned).ops.len()
    });
    report_median_time("what differs, in words", || changes(&document, &changed));
    report_median_time("apply a document with one weight changed", || {
        let mut state = state.clone();
        apply_document(&mut state, changed.clone());
        state
    });
    report_median_time("explain for the status", || explain(&state).len());
    let before = Arc::new(state.clone());
    apply_document(&mut state, changed);
    let after = Arc::new(state);
    let mut placer = IncrementalPlanner::new(director);
    placer.update_holding(&before, &Holdings::default());
    // Each run applies two changes: the weight change and its reversal.
    let mut extent = Extent::NONE;
    report_median_time("place two changes of one weight, one by one", || {
        extent = placer.update_holding(&after, &Holdings::default()).services;
        placer.update_holding(&before, &Holdings::default())
    });
    placer.update_holding(&after, &Holdings::default());
    let plan = placer.plan();
    report_median_time("compare what one weight touches", || {
        diff_within(&extent, &full, &plan, &owned).ops.len()
    });
    assert_eq!(diff(&full, &plan, &owned).ops.len(), 1, "one weight is one operation");
    assert_eq!(diff_within(&extent, &full, &plan, &owned).ops.len(), 1);
}

#[expect(clippy::disallowed_methods, reason = "a benchmark is there to look at the clock")]
fn report_median_time<T>(label: &str, mut work: impl FnMut() -> T) {
    let mut durations: Vec<Duration> = (0..RUNS)
        .map(|_| {
            let started = Instant::now();
            drop(std::hint::black_box(work()));
            started.elapsed()
        })
        .collect();
    durations.sort_unstable();
    println!("  {label:<44} {:>8.2} ms", durations[RUNS / 2].as_secs_f64() * 1000.0);
}

fn initial_state(has_agents: bool) -> State {
    let candidate = |name: String, address: IpAddr, role| Candidate {
        name,
        roles: BTreeSet::from([role]),
        addresses: vec![address],
        grpc: SocketAddr::new(address, 7400),
        lease: SocketAddr::new(address, 7401),
    };
    let director = candidate("lvs-1".into(), Ipv4Addr::new(192, 0, 2, 1).into(), Role::Director);
    let mut state = State::init("bench", director);
    for node in 0..if has_agents { NODES } else { 0 } {
        let candidate =
            candidate(format!("web-{node}"), real_server_address(node), Role::RealServer);
        let index = state.applied() + 1;
        state.apply(index, Command::Admit(candidate));
    }
    state
}

fn apply_document(state: &mut State, document: Document) {
    let apply = Apply {
        document,
        expected_revision: None,
        author: "bench".into(),
        message: String::new(),
        unix_ms: 0,
    };
    let index = state.applied() + 1;
    let outcome = state.apply(index, Command::Apply(apply));
    assert!(matches!(outcome, Outcome::Applied { .. }), "{outcome:?}");
}

fn real_server_address(index: u32) -> IpAddr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 0, 1).to_bits() + index).into()
}

/// Builds a document in which each service has its own pool of 16 or 17 real servers.
fn large_document(has_agents: bool) -> Document {
    let addresses = vec![Ipv4Addr::new(192, 0, 2, 100).into()];
    let vip = Vip { attach: Attach::Address, ..Vip::new("web", "eth0", 51, addresses) };
    let mut pools = vec![];
    let mut services = vec![];
    let mut assigned = 0;
    for index in 0..SERVICES {
        let upto = REAL_SERVERS * (u32::from(index) + 1) / u32::from(SERVICES);
        let name = format!("s{index}");
        let port = 1000 + index;
        let listed = (assigned..upto).map(|index| {
            RealServer::new(
                real_server_address(if has_agents { index % NODES } else { index }),
                port,
                1,
            )
        });
        pools.push(Pool::new(&name, listed.collect()));
        services.push(Service::new(&name, "web", port, &name));
        assigned = upto;
    }
    let fleet = Fleet { name: "bench".into(), ..Fleet::default() };
    Document { fleet, vips: vec![vip], pools, services }
}

fn with_one_weight_changed(document: &Document) -> Document {
    let mut changed = document.clone();
    if let PoolSource::Listed(listed) = &mut changed.pools[1000].source {
        listed[3].weight = 7;
    }
    changed
}
