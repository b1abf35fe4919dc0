//! Shows whether memory and disk use level off while real servers flap, and the document and a discovered pool change.
//!
//! ```text
//! target/debug/soak --minutes 60      # as root
//! ```
//!
//! Ten real servers fail and recover in rotation, at 25 changes per second. Every two seconds, a weight changes in the
//! document, and all weights in a discovery file. The history of 200 revisions and 1,000 events is full after seven
//! minutes. *Compactions* is the lowest count of the three agents. The later columns are their maximum in an interval.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use clap::Parser;
use lvsmesh_tests::Fleet;
use lvsmesh_tests::agent::Agent;
use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::process::memory_kib;

#[derive(Parser)]
#[command(about = "Memory and disk under continuous change")]
struct Arguments {
    /// How long it runs.
    #[arg(long, default_value = "60")]
    minutes: u32,
    /// Real servers in the discovery file.
    #[arg(long, default_value = "50")]
    discovered: u32,
}

const REPORT_ROW_COUNT: u32 = 12;
const FLAP_INTERVAL: Duration = Duration::from_millis(40);
const FLAPS_PER_STEP: usize = 50;
const PORTS: Range<u16> = 8000..8010;

/// The most that any agent has used.
#[derive(Default)]
struct Peak {
    anonymous_kib: u32,
    disk_kib: u64,
    open_fds: usize,
}

impl Peak {
    fn sample(&mut self, agent: &Agent) {
        let pid = agent.process().pid();
        let files = std::fs::read_dir(agent.data_directory()).into_iter().flatten().flatten();
        let disk_kib = files.filter_map(|file| Some(file.metadata().ok()?.blocks() / 2)).sum();
        let open_fds = std::fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, Iterator::count);
        self.anonymous_kib = self.anonymous_kib.max(memory_kib(pid, "RssAnon"));
        self.disk_kib = self.disk_kib.max(disk_kib);
        self.open_fds = self.open_fds.max(open_fds);
    }
}

fn main() {
    let arguments = Arguments::parse();
    let interval = Duration::from_secs(60) * arguments.minutes / REPORT_ROW_COUNT;
    let fleet = start_fleet();
    let names = fleet.node_names();
    let targets = fleet.ctl.directory.join("targets.json");
    let started_at = Instant::now();
    let mut listeners = BTreeMap::new();
    let mut step = 0;
    println!(
        "| minutes | revisions | log entries | compactions | anonymous memory | data directory | file descriptors |"
    );
    println!("|---|---|---|---|---|---|---|");
    for row in 1..=REPORT_ROW_COUNT {
        let mut peak = Peak::default();
        while started_at.elapsed() < interval * row {
            step += 1;
            let weight = 1 + step % 1000;
            let listen =
                |port| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).expect("the port is free");
            write_targets(&targets, arguments.discovered, weight);
            let _outcome = fleet.ctl.apply(&document(&targets, weight), &[]);
            for port in PORTS.cycle().take(FLAPS_PER_STEP) {
                if listeners.remove(&port).is_none() {
                    listeners.insert(port, fleet.client().namespace.run_inside(|| listen(port)));
                }
                std::thread::sleep(FLAP_INTERVAL);
            }
            names.iter().for_each(|name| peak.sample(fleet.agent(name)));
        }
        let metrics = fleet.metrics(LVS_1.0);
        let commit_index = metrics
            .lines()
            .find_map(|line| line.strip_prefix("lvsmesh_raft_commit ")?.split('.').next())
            .unwrap_or("0");
        let revision = fleet.ctl.status().unwrap_or_default().revision;
        let count = |name: &String| fleet.agent(name).read_log().matches("snapshot stored").count();
        let compactions = names.iter().map(count).min().unwrap_or(0);
        let minutes = started_at.elapsed().as_secs() / 60;
        let usage =
            format!("{} KiB | {} KiB | {}", peak.anonymous_kib, peak.disk_kib, peak.open_fds);
        println!("| {minutes} | {revision} | {commit_index} | {compactions} | {usage} |");
    }
}

/// Starts three voters that log their compactions.
fn start_fleet() -> Fleet {
    let options = Options {
        dedicated_directors: true,
        timing_profile: "wan".to_owned(),
        ..Options::default()
    };
    let mut fleet = Fleet::start_on(reference_lab(), &options);
    for name in fleet.node_names() {
        let agent = fleet.agent_mut(&name);
        let config = std::fs::read_to_string(agent.config_path()).expect("the agent has one");
        let config = config.replace("log = \"", "log = \"lvsmesh_agent::raft::driver=debug,");
        std::fs::write(agent.config_path(), config).expect("the lab's directory is writable");
        agent.restart();
    }
    fleet
}

/// Replaces the discovery file atomically.
fn write_targets(file: &Path, count: u32, weight: u32) {
    let target = |number| format!("{}:80", Ipv4Addr::from_bits((10 << 24) + number));
    let targets: Vec<String> = (1..=count).map(target).collect();
    let groups = serde_json::json!([{ "targets": targets, "weight": weight }]);
    let draft = file.with_extension("new");
    std::fs::write(&draft, groups.to_string()).expect("the lab's directory is writable");
    std::fs::rename(draft, file).expect("it was just written");
}

/// Returns a document without a service, so that there is a holder even without IPVS.
fn document(targets: &Path, weight: u32) -> String {
    let server = |port| format!("{{ address: {}, port: {port}, weight: {weight} }}", CLIENT.1);
    let servers = PORTS.map(server).collect::<Vec<_>>().join(", ");
    format!(
        "fleet: {{ name: {FLEET} }}
vips: [{{ name: web, addresses: [192.168.3.100], interface: eth0, attach: responder, vrrp: {{ vrid: 51 }} }}]
pools:
  - {{ name: web, real_servers: [{servers}], check: {{ kind: tcp, interval: 100ms, retries: 0 }} }}
  - {{ name: found, discovery: {{ file: {{ path: {targets:?} }} }} }}
"
    )
}
