//! Measures the time to program a large IPVS table and to change one weight in it. Each round runs keepalived's checker
//! process, `ipvsadm -R` and lvsmesh's reconcile loop (fed with an applied state), each in its own network namespace.
//!
//! ```text
//! cargo build --release -p lvsmesh-tests --bin table --features bench
//! tests/vm/boot --limit 1500 target/release/table    # needs IPVS, root, and Debian's keepalived and ipvsadm
//! ```
//!
//! *First* is the time from the start of the program (for lvsmesh, of the loop) until the kernel has every service and
//! real server. *One weight* is the time until the kernel has the new weight, measured five times per round: from
//! SIGHUP for keepalived (its file is rewritten beforehand), and from the new applied state for lvsmesh. `ipvsadm` has
//! no reload. Exits with 1 unless lvsmesh programs the table in at most half of keepalived's time, and changes a weight
//! with one operation in at most 1 % of keepalived's reload time.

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
use lvsmesh_core::kernel_diff::{ServiceKey, Table};
use lvsmesh_core::kernel_target::plan_node;
use lvsmesh_core::model::{Attach, Document, Fleet, NodeId, Pool, RealServer, Role, Service, Vip};
use lvsmesh_core::state::State;
use lvsmesh_kernel::Linux;
use lvsmesh_tests::link;
use lvsmesh_tests::netns::Namespace;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::runtime::Builder;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The weights that one real server is given in turn, one for each measured change.
const WEIGHTS: RangeInclusive<u32> = 2..=6;

/// Pause between two changes. It grows by `PAUSE_INCREMENT` each time, so that changes do not synchronize with the
/// agent's periodic table scan.
const CHANGE_PAUSE: Duration = Duration::from_secs(2);
const PAUSE_INCREMENT: Duration = Duration::from_millis(230);

const WAIT_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Parser)]
struct Options {
    #[arg(long, default_value_t = 1000)]
    services: u16,
    /// Real servers per service.
    #[arg(long, default_value_t = 10)]
    real_servers: u16,
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Report only.
    #[arg(long)]
    no_gate: bool,
}

/// Measurements for one program.
#[derive(Default)]
struct Times {
    initial_load: Vec<Duration>,
    weight_change: Vec<Duration>,
}

fn main() -> std::process::ExitCode {
    let options = Options::parse();
    let (mut keepalived, mut ipvsadm, mut lvsmesh) =
        (Times::default(), Times::default(), Times::default());
    let mut operations = BTreeSet::new();
    for round in 1..=options.rounds {
        benchmark_keepalived(&options, &mut keepalived);
        benchmark_ipvsadm(&options, &mut ipvsadm);
        operations.extend(benchmark_lvsmesh(&options, &mut lvsmesh));
        println!(
            "round {round}: keepalived {:?} {:?}, ipvsadm -R {:?}, lvsmesh {:?} {:?}",
            last_duration(&keepalived.initial_load),
            last_round_durations(&keepalived.weight_change),
            last_duration(&ipvsadm.initial_load),
            last_duration(&lvsmesh.initial_load),
            last_round_durations(&lvsmesh.weight_change)
        );
    }
    let initial_load_ratio =
        median_seconds(&mut lvsmesh.initial_load) / median_seconds(&mut keepalived.initial_load);
    let weight_change_ratio =
        median_seconds(&mut lvsmesh.weight_change) / median_seconds(&mut keepalived.weight_change);
    println!(
        "medians in s, {} services with {} real servers each",
        options.services, options.real_servers
    );
    println!(
        "  first programming  keepalived {:.3}  ipvsadm -R {:.3}  lvsmesh {:.3}",
        median_seconds(&mut keepalived.initial_load),
        median_seconds(&mut ipvsadm.initial_load),
        median_seconds(&mut lvsmesh.initial_load)
    );
    println!(
        "  one weight         keepalived {:.4}  lvsmesh {:.4}",
        median_seconds(&mut keepalived.weight_change),
        median_seconds(&mut lvsmesh.weight_change)
    );
    println!(
        "  lvsmesh / keepalived: first {initial_load_ratio:.3} (at most 0.5), one weight {weight_change_ratio:.4} (at most 0.01), operations {operations:?} (1)"
    );
    let passed = initial_load_ratio <= 0.5
        && weight_change_ratio <= 0.01
        && operations == BTreeSet::from([1]);
    match passed || options.no_gate {
        true => std::process::ExitCode::SUCCESS,
        false => std::process::ExitCode::FAILURE,
    }
}

fn last_duration(times: &[Duration]) -> Duration {
    times.last().copied().unwrap_or_default()
}

fn last_round_durations(times: &[Duration]) -> &[Duration] {
    &times[times.len() - WEIGHTS.count()..]
}

fn median_seconds(times: &mut [Duration]) -> f64 {
    times.sort_unstable();
    times[times.len() / 2].as_secs_f64()
}

fn real_server_addresses(options: &Options, service: u16) -> impl Iterator<Item = IpAddr> {
    let base =
        Ipv4Addr::new(10, 0, 0, 1).to_bits() + u32::from(service) * u32::from(options.real_servers);
    (0..u32::from(options.real_servers))
        .map(move |offset| Ipv4Addr::from_bits(base + offset).into())
}

const VIP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 100);

/// Index of the service whose weight changes. It is in the middle, so that neither end of the table is favoured.
fn changed_service_index(options: &Options) -> u16 {
    options.services / 2
}

fn document_with_weight(options: &Options, weight: u32) -> Document {
    let vip = Vip { attach: Attach::Address, ..Vip::new("web", "lo", 51, vec![VIP.into()]) };
    let mut document = Document {
        fleet: Fleet { name: "bench".into(), ..Fleet::default() },
        vips: vec![vip],
        ..Document::default()
    };
    for service_index in 0..options.services {
        let name = format!("s{service_index}");
        let port = 1000 + service_index;
        let mut servers: Vec<_> = real_server_addresses(options, service_index)
            .map(|real| RealServer::new(real, port, 1))
            .collect();
        if service_index == changed_service_index(options) {
            servers[0].weight = weight;
        }
        document.pools.push(Pool::new(&name, servers));
        document.services.push(Service::new(&name, "web", port, &name));
    }
    document
}

fn apply_document(state: &mut State, document: Document) -> Applied {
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

fn single_director_state() -> State {
    let localhost = |port| SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port);
    State::init(
        "bench",
        Candidate {
            name: "lvs-1".into(),
            roles: [Role::Director].into(),
            addresses: vec![localhost(0).ip()],
            grpc: localhost(7400),
            lease: localhost(7401),
        },
    )
}

fn desired_table(options: &Options, weight: u32) -> Table {
    let mut state = single_director_state();
    apply_document(&mut state, document_with_weight(options, weight));
    plan_node(&state, NodeId(1), false).table
}

/// Polls until the kernel has the desired table, and returns the time just before the successful poll. To keep polling
/// cheap, it checks the last service first, then the number of services, and only then the whole table.
fn wait_until_programmed(namespace: &Namespace, desired: &Table) -> Instant {
    let desired = desired.clone();
    namespace.run_inside(move || {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let mut linux = Linux::open().unwrap();
            let ipvs = linux.ipvs().await.unwrap();
            let last: BTreeSet<ServiceKey> =
                desired.keys().next_back().copied().into_iter().collect();
            let started_at = Instant::now();
            loop {
                let now = Instant::now();
                let found = ipvs.read(&last).await.unwrap();
                let complete = found.iter().all(|(key, service)| desired.get(key) == Some(service))
                    && !found.is_empty();
                if complete
                    && ipvs.services().await.unwrap().len() == desired.len()
                    && ipvs.list().await.unwrap().table == desired
                {
                    return now;
                }
                assert!(
                    started_at.elapsed() < WAIT_TIMEOUT,
                    "the table is not there after {WAIT_TIMEOUT:?}"
                );
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        })
    })
}

/// Thread that polls the kernel continuously, so that it detects a new weight within one poll interval.
struct WeightWatcher(JoinHandle<Instant>);

impl WeightWatcher {
    /// Starts the thread and waits for its first poll.
    fn start(namespace: &Namespace, options: &Options, weight: u32) -> Self {
        let key =
            *desired_table(options, 1).keys().nth(changed_service_index(options).into()).unwrap();
        let real = real_server_addresses(options, changed_service_index(options)).next().unwrap();
        let (ready_tx, ready_rx) = std::sync::mpsc::channel();
        let watcher = namespace.spawn_thread(move || {
            let runtime = Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let mut linux = Linux::open().unwrap();
                let ipvs = linux.ipvs().await.unwrap();
                let started_at = Instant::now();
                loop {
                    let now = Instant::now();
                    let found = ipvs.read(&[key].into()).await.unwrap();
                    let observed = found.get(&key).and_then(|service| {
                        service.destinations.iter().find(|(address, _)| address.ip() == real)
                    });
                    if observed.is_some_and(|(_, destination)| destination.weight == weight) {
                        return now;
                    }
                    // Only the first message is received.
                    let _ = ready_tx.send(());
                    assert!(
                        started_at.elapsed() < WAIT_TIMEOUT,
                        "the weight is not there after {WAIT_TIMEOUT:?}"
                    );
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            })
        });
        ready_rx.recv().unwrap();
        Self(watcher)
    }

    /// Waits for the new weight, and returns the time just before the poll that found it.
    fn wait_for_weight(self) -> Instant {
        self.0.join().unwrap()
    }
}

/// Creates a namespace with `lo` up. Without a local routing table every address counts as broadcast, and IPVS rejects
/// all real servers (`inet_addr_type`, `ip_vs_new_dest`).
fn namespace_with_loopback() -> Namespace {
    const LOOPBACK_INDEX: u32 = 1;

    let namespace = Namespace::new().unwrap();
    link::set_link_up(&namespace, LOOPBACK_INDEX, true);
    namespace
}

fn benchmark_keepalived(options: &Options, times: &mut Times) {
    let namespace = namespace_with_loopback();
    let directory = tempfile::tempdir().unwrap();
    let config = directory.path().join("keepalived.conf");
    let write_config = |weight| {
        let mut text = String::from("global_defs {\n}\n");
        for service_index in 0..options.services {
            let port = 1000 + service_index;
            writeln!(
                text,
                "virtual_server {VIP} {port} {{\n lb_algo wlc\n lb_kind DR\n protocol TCP"
            )
            .unwrap();
            for (index, real) in real_server_addresses(options, service_index).enumerate() {
                let weight = if service_index == changed_service_index(options) && index == 0 {
                    weight
                } else {
                    1
                };
                writeln!(text, " real_server {real} {port} {{\n  weight {weight}\n }}").unwrap();
            }
            text.push_str("}\n");
        }
        std::fs::write(&config, text).unwrap();
    };
    write_config(1);
    let log = File::create(directory.path().join("log")).unwrap();
    let mut command = Program::new("keepalived");
    command.args(["-C", "-n", "-f"]).arg(&config);
    command
        .arg("-p")
        .arg(directory.path().join("pid"))
        .arg("-c")
        .arg(directory.path().join("checkers"));
    command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
    let desired = desired_table(options, 1);
    let started = Instant::now();
    let mut child = namespace.spawn_process(&mut command).unwrap();
    times.initial_load.push(wait_until_programmed(&namespace, &desired) - started);
    for weight in WEIGHTS {
        write_config(weight);
        let watcher = WeightWatcher::start(&namespace, options, weight);
        let started = Instant::now();
        signal(&child, Signal::SIGHUP);
        times.weight_change.push(watcher.wait_for_weight() - started);
        // keepalived is still reloading at this point.
        std::thread::sleep(CHANGE_PAUSE + PAUSE_INCREMENT * weight);
    }
    signal(&child, Signal::SIGTERM);
    child.wait().unwrap();
}

fn signal(child: &Child, signal: Signal) {
    kill(Pid::from_raw(i32::try_from(child.id()).unwrap()), signal).unwrap();
}

fn benchmark_ipvsadm(options: &Options, times: &mut Times) {
    let namespace = namespace_with_loopback();
    let directory = tempfile::tempdir().unwrap();
    let rules = directory.path().join("rules");
    let mut text = String::new();
    for service_index in 0..options.services {
        let port = 1000 + service_index;
        writeln!(text, "-A -t {VIP}:{port} -s wlc").unwrap();
        for real in real_server_addresses(options, service_index) {
            writeln!(text, "-a -t {VIP}:{port} -r {real}:{port} -g -w 1").unwrap();
        }
    }
    std::fs::write(&rules, text).unwrap();
    let mut command = Program::new("ipvsadm");
    command.arg("-R").stdin(File::open(&rules).unwrap());
    let desired = desired_table(options, 1);
    let started = Instant::now();
    let mut child = namespace.spawn_process(&mut command).unwrap();
    assert!(child.wait().unwrap().success(), "ipvsadm -R");
    let ended = Instant::now();
    wait_until_programmed(&namespace, &desired);
    times.initial_load.push(ended - started);
}

/// Times the initial load and the weight changes. Returns the distinct numbers of operations that a change took.
fn benchmark_lvsmesh(options: &Options, times: &mut Times) -> BTreeSet<u64> {
    let namespace = namespace_with_loopback();
    let directory = tempfile::tempdir().unwrap();
    let mut state = single_director_state();
    let first = apply_document(&mut state, document_with_weight(options, 1));
    let changes: Vec<_> = WEIGHTS
        .map(|weight| (weight, apply_document(&mut state, document_with_weight(options, weight))))
        .collect();
    let (applied_tx, applied_rx) = watch::channel(first);
    let (report_tx, report) = watch::channel(NodeReport::default());
    let shutdown = CancellationToken::new();
    let agent_shutdown = shutdown.clone();
    let record = OwnerRecord::in_data_dir(directory.path());
    let desired = desired_table(options, 1);
    let started = Instant::now();
    let agent = namespace.spawn_thread(move || {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let (inputs, _receiver) = queue().unwrap();
            let (_tenure_tx, tenure) = watch::channel(Tenure::None);
            let (_lease_status_tx, lease_status) = watch::channel(LeaseStatus::default());
            let (_links_tx, links) = watch::channel(reconcile::Links::default());
            let (_events_tx, events) = mpsc::channel(KERNEL_EVENT_CAPACITY);
            let reconciler = Reconciler {
                routing: watch::channel(reconcile::routing::Faults::default()).1,
                interfaces: lvsmesh_core::kernel_target::Interfaces::default(),
                own: NodeId(1),
                kernel: Linux::open().unwrap(),
                record,
                applied: applied_rx,
                links,
                news: events,
                lease: LeaseHandle {
                    takeover: watch::channel(None).1,
                    inputs,
                    tenure,
                    set_tenures: watch::channel(Default::default()).1,
                    status: lease_status,
                    counters: Arc::default(),
                    favoured: RealTimeHandle::default(),
                },
                out_of_order: mpsc::channel(1).1,
                guard: None,
                report: report_tx,
                routed: Default::default(),
                connections: Default::default(),
            };
            reconcile::run(reconciler, agent_shutdown).await.unwrap();
        });
    });
    times.initial_load.push(wait_until_programmed(&namespace, &desired) - started);
    let wait_for_revision = |revision| {
        let waiting_since = Instant::now();
        while !(report.borrow().converged && report.borrow().revision == revision) {
            assert!(waiting_since.elapsed() < WAIT_TIMEOUT, "{:?}", *report.borrow());
            std::thread::sleep(POLL_INTERVAL);
        }
        report.borrow().operations
    };
    let mut before = wait_for_revision(1);
    let mut operations = BTreeSet::new();
    for (revision, (weight, change)) in (2..).zip(changes) {
        let watcher = WeightWatcher::start(&namespace, options, weight);
        let started = Instant::now();
        applied_tx.send_replace(change);
        times.weight_change.push(watcher.wait_for_weight() - started);
        let after = wait_for_revision(revision);
        operations.insert(after - before);
        before = after;
        std::thread::sleep(CHANGE_PAUSE + PAUSE_INCREMENT * weight);
    }
    shutdown.cancel();
    agent.join().unwrap();
    operations
}
