//! How long a large table takes to be programmed, and one weight of it to be changed: keepalived's checker process, `ipvsadm -R`, and lvsmesh's
//! reconcile loop fed by an applied state, one after another in every round, each in a network namespace of its own.
//!
//! ```text
//! cargo build --release -p lvsmesh-tests --bin table --features bench
//! tests/vm/boot --limit 1500 target/release/table            # a kernel with IPVS, root, and Debian's keepalived and ipvsadm
//! ```
//!
//! *First*: from the start of the program (for lvsmesh, of the loop) until the kernel has every service and real server. *One weight*: for
//! keepalived from SIGHUP, its file changed before that, until the kernel shows the weight; for lvsmesh from the applied state with the
//! weight in it; five times in a round. `ipvsadm` has no reload. Ends with 1 if a ratio is missed: first programming in at most half of keepalived's time, one weight
//! in at most a hundredth of keepalived's reload and with one operation.
#![expect(clippy::print_stdout, reason = "a benchmark reports")]
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot go on ends")]

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::process::{Child, Command as Program, Stdio};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use clap::Parser;
use lvsmesh_agent::lease::{LeaseHandle, LeaseStatus, RealTimeHandle, Tenure, queue};
use lvsmesh_agent::node::owned_kernel_objects::OwnerRecord;
use lvsmesh_agent::raft::Applied;
use lvsmesh_agent::reconcile::{self, KERNEL_EVENT_CAPACITY, NodeReport, Reconciler};
use lvsmesh_core::command::{Apply, Candidate, Command};
use lvsmesh_core::kernel_planner::plan_node;
use lvsmesh_core::model::{
    Attach, Checksum, Coexist, Document, Fleet, NodeId, Pool, RealServer, Role, Service, Vip, Vrrp,
    VrrpVersion,
};
use lvsmesh_core::plan::{ServiceKey, Table};
use lvsmesh_core::state::State;
use lvsmesh_kernel::Linux;
use lvsmesh_tests::link;
use lvsmesh_tests::netns::Namespace;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::runtime::Builder;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

/// Between two looks at the kernel.
const POLL: Duration = Duration::from_millis(2);

/// What the one weight becomes, one after another.
const WEIGHTS: RangeInclusive<u32> = 2..=6;

/// Between two changes, and this much longer each time: the agent looks at the table by a clock of its own, with which changes must not walk in
/// step.
const SETTLE: Duration = Duration::from_secs(2);
const DRIFT: Duration = Duration::from_millis(230);

/// Whoever takes longer has failed.
const LIMIT: Duration = Duration::from_secs(300);

#[derive(Parser)]
struct Options {
    #[arg(long, default_value_t = 1000)]
    services: u16,
    /// Of each service.
    #[arg(long, default_value_t = 10)]
    real_servers: u16,
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Report only.
    #[arg(long)]
    no_gate: bool,
}

/// What was measured of one program.
#[derive(Default)]
struct Times {
    first: Vec<Duration>,
    weight: Vec<Duration>,
}

fn main() -> std::process::ExitCode {
    let options = Options::parse();
    let (mut keepalived, mut ipvsadm, mut lvsmesh) =
        (Times::default(), Times::default(), Times::default());
    let mut operations = BTreeSet::new();
    for round in 1..=options.rounds {
        run_keepalived(&options, &mut keepalived);
        run_ipvsadm(&options, &mut ipvsadm);
        operations.extend(run_lvsmesh(&options, &mut lvsmesh));
        println!(
            "round {round}: keepalived {:?} {:?}, ipvsadm -R {:?}, lvsmesh {:?} {:?}",
            last(&keepalived.first),
            of_round(&keepalived.weight),
            last(&ipvsadm.first),
            last(&lvsmesh.first),
            of_round(&lvsmesh.weight)
        );
    }
    let first = median(&mut lvsmesh.first) / median(&mut keepalived.first);
    let weight = median(&mut lvsmesh.weight) / median(&mut keepalived.weight);
    println!(
        "medians in s, {} services with {} real servers each",
        options.services, options.real_servers
    );
    println!(
        "  first programming  keepalived {:.3}  ipvsadm -R {:.3}  lvsmesh {:.3}",
        median(&mut keepalived.first),
        median(&mut ipvsadm.first),
        median(&mut lvsmesh.first)
    );
    println!(
        "  one weight         keepalived {:.4}  lvsmesh {:.4}",
        median(&mut keepalived.weight),
        median(&mut lvsmesh.weight)
    );
    println!(
        "  lvsmesh / keepalived: first {first:.3} (at most 0.5), one weight {weight:.4} (at most 0.01), operations {operations:?} (1)"
    );
    let met = first <= 0.5 && weight <= 0.01 && operations == BTreeSet::from([1]);
    match met || options.no_gate {
        true => std::process::ExitCode::SUCCESS,
        false => std::process::ExitCode::FAILURE,
    }
}

fn last(times: &[Duration]) -> Duration {
    times.last().copied().unwrap_or_default()
}

fn of_round(times: &[Duration]) -> &[Duration] {
    &times[times.len() - WEIGHTS.count()..]
}

fn median(times: &mut [Duration]) -> f64 {
    times.sort_unstable();
    times[times.len() / 2].as_secs_f64()
}

fn real_servers(options: &Options, service: u16) -> impl Iterator<Item = IpAddr> {
    let base =
        Ipv4Addr::new(10, 0, 0, 1).to_bits() + u32::from(service) * u32::from(options.real_servers);
    (0..u32::from(options.real_servers)).map(move |at| Ipv4Addr::from_bits(base + at).into())
}

const VIP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 100);

/// The service of which a weight is changed: in the middle, so that neither end of a table is favoured.
fn changed(options: &Options) -> u16 {
    options.services / 2
}

fn document(options: &Options, weight: u32) -> Document {
    let vip = Vip {
        prefixes: std::collections::BTreeMap::new(),
        unnumbered: false,
        probe: true,
        routes: Vec::new(),
        rules: Vec::new(),
        name: "web".into(),
        addresses: vec![VIP.into()],
        interface: "lo".into(),
        excluded: 0,
        attach: Attach::Address,
        garp: lvsmesh_core::model::Garp::default(),
        arbiters: Vec::new(),
        preference: vec![],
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
    };
    let mut document = Document {
        fleet: Fleet { name: "bench".into(), ..Fleet::default() },
        vips: vec![vip],
        ..Document::default()
    };
    for at in 0..options.services {
        let name = format!("s{at}");
        let port = 1000 + at;
        let mut listed: Vec<_> =
            real_servers(options, at).map(|real| RealServer::new(real, port, 1)).collect();
        if at == changed(options) {
            listed[0].weight = weight;
        }
        document.pools.push(Pool::new(&name, listed));
        document.services.push(Service::new(&name, "web", port, &name));
    }
    document
}

fn applied(state: &mut State, document: Document) -> Applied {
    let apply = Apply {
        document,
        expected_revision: None,
        author: "bench".into(),
        message: String::new(),
        unix_ms: 0,
    };
    state.apply(state.applied() + 1, Command::Apply(apply));
    Applied { state: Arc::new(state.clone()), ..Applied::default() }
}

fn fleet() -> State {
    let at = |port| SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port);
    State::init(
        "bench",
        Candidate {
            name: "lvs-1".into(),
            roles: [Role::Director].into(),
            addresses: vec![at(0).ip()],
            grpc: at(7400),
            lease: at(7401),
        },
    )
}

fn wanted(options: &Options, weight: u32) -> Table {
    let mut state = fleet();
    applied(&mut state, document(options, weight));
    plan_node(&state, NodeId(1), false).table
}

/// Looks at the kernel until it has the table, cheaply: the last service first, then the number of services, then everything once. Returns the
/// moment before the look that found it.
fn until_programmed(namespace: &Namespace, wanted: &Table) -> Instant {
    let wanted = wanted.clone();
    namespace.inside(move || {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let mut linux = Linux::open().unwrap();
            let ipvs = linux.ipvs().await.unwrap();
            let last: BTreeSet<ServiceKey> =
                wanted.keys().next_back().copied().into_iter().collect();
            let began = Instant::now();
            loop {
                let now = Instant::now();
                let found = ipvs.read(&last).await.unwrap();
                let complete = found.iter().all(|(key, service)| wanted.get(key) == Some(service))
                    && !found.is_empty();
                if complete
                    && ipvs.services().await.unwrap().len() == wanted.len()
                    && ipvs.list().await.unwrap().table == wanted
                {
                    return now;
                }
                assert!(began.elapsed() < LIMIT, "the table is not there after {LIMIT:?}");
                tokio::time::sleep(POLL).await;
            }
        })
    })
}

/// Someone who looks at the kernel all along, so that the look which finds the weight is no later than the pause between two.
struct Watcher(JoinHandle<Instant>);

impl Watcher {
    /// Returns when the first look is done.
    fn start(namespace: &Namespace, options: &Options, weight: u32) -> Self {
        let key = *wanted(options, 1).keys().nth(changed(options).into()).unwrap();
        let real = real_servers(options, changed(options)).next().unwrap();
        let (ready_to, ready) = std::sync::mpsc::channel();
        let watcher = namespace.thread(move || {
            let runtime = Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let mut linux = Linux::open().unwrap();
                let ipvs = linux.ipvs().await.unwrap();
                let began = Instant::now();
                loop {
                    let now = Instant::now();
                    let found = ipvs.read(&[key].into()).await.unwrap();
                    let shown = found.get(&key).and_then(|service| {
                        service.destinations.iter().find(|(at, _)| at.ip() == real)
                    });
                    if shown.is_some_and(|(_, destination)| destination.weight == weight) {
                        return now;
                    }
                    // Nobody waits for the second one.
                    let _ = ready_to.send(());
                    assert!(began.elapsed() < LIMIT, "the weight is not there after {LIMIT:?}");
                    tokio::time::sleep(POLL).await;
                }
            })
        });
        ready.recv().unwrap();
        Self(watcher)
    }

    /// The moment before the look that found it.
    fn seen(self) -> Instant {
        self.0.join().unwrap()
    }
}

/// A namespace whose `lo` is up: without a local table every address counts as a broadcast, and IPVS takes no real server (`inet_addr_type`,
/// `ip_vs_new_dest`).
fn namespace() -> Namespace {
    const LOOPBACK: u32 = 1;

    let namespace = Namespace::new().unwrap();
    link::set_up(&namespace, LOOPBACK, true);
    namespace
}

fn run_keepalived(options: &Options, times: &mut Times) {
    let namespace = namespace();
    let directory = tempfile::tempdir().unwrap();
    let config = directory.path().join("keepalived.conf");
    let write = |weight| {
        let mut text = String::from("global_defs {\n}\n");
        for at in 0..options.services {
            let port = 1000 + at;
            writeln!(
                text,
                "virtual_server {VIP} {port} {{\n lb_algo wlc\n lb_kind DR\n protocol TCP"
            )
            .unwrap();
            for (index, real) in real_servers(options, at).enumerate() {
                let weight = if at == changed(options) && index == 0 { weight } else { 1 };
                writeln!(text, " real_server {real} {port} {{\n  weight {weight}\n }}").unwrap();
            }
            text.push_str("}\n");
        }
        std::fs::write(&config, text).unwrap();
    };
    write(1);
    let log = File::create(directory.path().join("log")).unwrap();
    let mut command = Program::new("keepalived");
    command.args(["-C", "-n", "-f"]).arg(&config);
    command
        .arg("-p")
        .arg(directory.path().join("pid"))
        .arg("-c")
        .arg(directory.path().join("checkers"));
    command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
    let wanted = wanted(options, 1);
    let started = Instant::now();
    let mut child = namespace.start(&mut command).unwrap();
    times.first.push(until_programmed(&namespace, &wanted) - started);
    for weight in WEIGHTS {
        write(weight);
        let watcher = Watcher::start(&namespace, options, weight);
        let started = Instant::now();
        signal(&child, Signal::SIGHUP);
        times.weight.push(watcher.seen() - started);
        // The reload goes on after that.
        std::thread::sleep(SETTLE + DRIFT * weight);
    }
    signal(&child, Signal::SIGTERM);
    child.wait().unwrap();
}

fn signal(child: &Child, signal: Signal) {
    kill(Pid::from_raw(i32::try_from(child.id()).unwrap()), signal).unwrap();
}

fn run_ipvsadm(options: &Options, times: &mut Times) {
    let namespace = namespace();
    let directory = tempfile::tempdir().unwrap();
    let rules = directory.path().join("rules");
    let mut text = String::new();
    for at in 0..options.services {
        let port = 1000 + at;
        writeln!(text, "-A -t {VIP}:{port} -s wlc").unwrap();
        for real in real_servers(options, at) {
            writeln!(text, "-a -t {VIP}:{port} -r {real}:{port} -g -w 1").unwrap();
        }
    }
    std::fs::write(&rules, text).unwrap();
    let mut command = Program::new("ipvsadm");
    command.arg("-R").stdin(File::open(&rules).unwrap());
    let wanted = wanted(options, 1);
    let started = Instant::now();
    let mut child = namespace.start(&mut command).unwrap();
    assert!(child.wait().unwrap().success(), "ipvsadm -R");
    let ended = Instant::now();
    until_programmed(&namespace, &wanted);
    times.first.push(ended - started);
}

/// Returns how many operations each change of the weight took.
fn run_lvsmesh(options: &Options, times: &mut Times) -> BTreeSet<u64> {
    let namespace = namespace();
    let directory = tempfile::tempdir().unwrap();
    let mut state = fleet();
    let first = applied(&mut state, document(options, 1));
    let changes: Vec<_> =
        WEIGHTS.map(|weight| (weight, applied(&mut state, document(options, weight)))).collect();
    let (applied_to, applied_seen) = watch::channel(first);
    let (report_to, report) = watch::channel(NodeReport::default());
    let shutdown = CancellationToken::new();
    let shutdown_seen = shutdown.clone();
    let record = OwnerRecord::in_data_dir(directory.path());
    let wanted = wanted(options, 1);
    let started = Instant::now();
    let agent = namespace.thread(move || {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let (inputs, _receiver) = queue().unwrap();
            let (_tenure_to, tenure) = watch::channel(Tenure::None);
            let (_outlook_to, outlook) = watch::channel(LeaseStatus::default());
            let (_links_to, links) = watch::channel(reconcile::Links::default());
            let (_news_to, news) = mpsc::channel(KERNEL_EVENT_CAPACITY);
            let reconciler = Reconciler {
                routing: watch::channel(reconcile::routing::Faults::default()).1,
                interfaces: lvsmesh_core::kernel_planner::Interfaces::default(),
                own: NodeId(1),
                kernel: Linux::open().unwrap(),
                record,
                applied: applied_seen,
                links,
                news,
                lease: LeaseHandle {
                    takeover: watch::channel(None).1,
                    inputs,
                    tenure,
                    outlook,
                    counters: Arc::default(),
                    favoured: RealTimeHandle::default(),
                },
                out_of_order: mpsc::channel(1).1,
                guard: None,
                report: report_to,
                routed: Default::default(),
            };
            reconcile::run(reconciler, shutdown_seen).await.unwrap();
        });
    });
    times.first.push(until_programmed(&namespace, &wanted) - started);
    let converged = |revision| {
        let began = Instant::now();
        while !(report.borrow().converged && report.borrow().revision == revision) {
            assert!(began.elapsed() < LIMIT, "{:?}", *report.borrow());
            std::thread::sleep(POLL);
        }
        report.borrow().operations
    };
    let mut before = converged(1);
    let mut operations = BTreeSet::new();
    for (revision, (weight, change)) in (2..).zip(changes) {
        let watcher = Watcher::start(&namespace, options, weight);
        let started = Instant::now();
        applied_to.send_replace(change);
        times.weight.push(watcher.seen() - started);
        let after = converged(revision);
        operations.insert(after - before);
        before = after;
        std::thread::sleep(SETTLE + DRIFT * weight);
    }
    shutdown.cancel();
    agent.join().unwrap();
    operations
}
