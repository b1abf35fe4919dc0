//! Measures a fleet's idle cost and rollout time by number of nodes. All nodes run in network namespaces on this host.
//!
//! ```text
//! cargo build --release --bin lvs-agent --bin lvsctl
//! TMPDIR=/dev/shm LVSMESH_PROGRAMS=$PWD/target/release target/debug/size 30 100 250      # as root
//! ```
//!
//! Two nodes are directors and one is a witness. Changes are timed from `lvsctl apply` until every real server is
//! ready; the VIP change is the median of three. Idle figures are measured over 20 s.
//!
//! `size --lose-half 103` instead cuts off half of the nodes without a vote at once, with the `relaxed` profile and a
//! checked pool, and counts the elections.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};

use clap::Parser;
use lvsmesh_tests::agent::{Agent, Settings};
use lvsmesh_tests::ctl::{Lvsctl, Status};
use lvsmesh_tests::lab::Node;
use lvsmesh_tests::pages::WebServer;
use lvsmesh_tests::pki::CertificateAuthority;
use lvsmesh_tests::process::cpu_time;
use lvsmesh_tests::{Lab, eventually};

/// Time after a change by which agents have closed the connections that they opened for it.
const SETTLE_TIME: Duration = Duration::from_secs(35);
const IDLE_MEASUREMENT_TIME: Duration = Duration::from_secs(20);
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);
const FLEET: &str = "size";

#[derive(Parser)]
#[command(about = "What a fleet costs by its number of machines")]
struct Arguments {
    /// Numbers of machines, at least 4.
    #[arg(required = true, value_parser = clap::value_parser!(u8).range(4..=250))]
    machines: Vec<u8>,
    /// Count the elections after half of the nodes without a vote are cut off.
    #[arg(long)]
    lose_half: bool,
}

/// Snapshot of the fleet's resource usage.
#[derive(Clone, Copy, Default)]
struct ResourceUsage {
    cpu_time: Duration,
    packets: u64,
    /// CPU time of the real servers that do not vote.
    real_server_cpu_time: Duration,
    /// Highest number of open file descriptors in any agent.
    max_open_fds: usize,
}

struct Fleet {
    agents: Vec<Agent>,
    ctl: Lvsctl,
    lab: Lab,
}

fn main() {
    let arguments = Arguments::parse();
    if arguments.lose_half {
        return arguments.machines.into_iter().for_each(lose_half);
    }
    println!(
        "| nodes | first document | VIP change | log entries | elections: first document, later | idle CPU: all | per real server | its RSS | packets/s | leader's descriptors |"
    );
    println!("|---|---|---|---|---|---|---|---|---|---|");
    for machines in arguments.machines {
        let fleet = Fleet::start(machines, "wan");
        fleet.add_empty_service();
        let initial_term = fleet.metric("lvsmesh_raft_term");
        let (first_rollout, _) = fleet.measure_rollout(machines, 1);
        std::thread::sleep(SETTLE_TIME);
        let term = fleet.metric("lvsmesh_raft_term");
        let (before, started_at) = (fleet.resource_usage(), Instant::now());
        std::thread::sleep(IDLE_MEASUREMENT_TIME);
        let (after, seconds) = (fleet.resource_usage(), started_at.elapsed().as_secs_f64());
        let percent = |time: Duration| time.as_secs_f64() / seconds * 100.0;
        let mut changes = [2, 3, 4].map(|vips| fleet.measure_rollout(machines, vips));
        changes.sort();
        let (rollout_time, entries) = changes[1];
        let real_server_rss_kib =
            fleet.agents.last().map_or(0, |agent| agent.process().resident_kib());
        println!(
            "| {machines} | {:.2} s | {:.2} s | {entries} | {}, {} | {:.1} % | {:.2} % | {} MiB | {:.0} | {} |",
            first_rollout.as_secs_f64(),
            rollout_time.as_secs_f64(),
            term - initial_term,
            fleet.metric("lvsmesh_raft_term") - term,
            percent(after.cpu_time.saturating_sub(before.cpu_time)),
            percent(after.real_server_cpu_time.saturating_sub(before.real_server_cpu_time))
                / f64::from(machines - 3),
            real_server_rss_kib / 1024,
            (after.packets - before.packets) as f64 / seconds,
            after.max_open_fds,
        );
    }
}

fn lose_half(machines: u8) {
    let fleet = Fleet::start(machines, "relaxed");
    let _servers: Vec<_> =
        (3..=machines).map(|it| WebServer::start(fleet.lab.node(&node_name(it)), 80)).collect();
    // Without the service, the directors hold a lease also on a kernel without IPVS.
    let document = document_with_vips(machines, 1);
    let pool = document.split("services:").next().unwrap_or_default();
    let checked = pool.replace("check: none", "check: { kind: tcp }");
    let _applied = fleet.ctl.apply(&checked, &[]).expect_success();
    std::thread::sleep(IDLE_MEASUREMENT_TIME);
    let (term, lost) = (fleet.metric("lvsmesh_raft_term"), (machines - 3) / 2);
    let ports =
        (machines - lost + 1..=machines).map(|it| format!("link set port{} nomaster\n", it - 1));
    fleet.lab.run_on_switch(&format!("echo '{}' | ip -batch -", ports.collect::<String>()));
    std::thread::sleep(SETTLE_TIME);
    let events = fleet.ctl.run(&["events", "--limit", "1000"]).expect_success();
    let [suspect, down] = ["is suspect", "is down"].map(|text| events.matches(text).count());
    let elections = fleet.metric("lvsmesh_raft_term") - term;
    println!(
        "{lost} of {machines} nodes lost: {suspect} became suspect, {down} down; {elections} elections"
    );
}

fn node_address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(192, 168, 3, number)
}

/// Returns the name of node `number`. Nodes 1 and 2 are directors.
fn node_name(number: u8) -> String {
    format!("m-{number}")
}

impl Fleet {
    fn start(machines: u8, profile: &str) -> Self {
        let names: Vec<(String, Ipv4Addr)> =
            (1..=machines).map(|number| (node_name(number), node_address(number))).collect();
        let lab_machines: Vec<(&str, Ipv4Addr)> =
            names.iter().map(|(name, address)| (name.as_str(), *address)).collect();
        let lab = Lab::new(&lab_machines);
        let authority = CertificateAuthority::new(FLEET);
        let first = lab.node(&node_name(1));
        let directory = lab.directory("operator");
        let ctl = Lvsctl {
            namespace: first.namespace.clone(),
            endpoints: vec![format!("{}:7400", first.address)],
            identity: Some(authority.issue_operator(&directory, "ops")),
            directory,
            otlp_endpoint: None,
            release_directory: None,
        };
        let mut agents = Vec::new();
        for (number, (name, _)) in names.iter().enumerate() {
            let settings = Settings {
                roles: vec![if number < 2 { "director" } else { "realserver" }],
                tls: Some(authority.issue_node(&lab.directory(name), name)),
                timing_profile: profile.to_owned(),
                realtime: false,
                egress_filter: false,
                otlp_endpoint: None,
            };
            let mut agent = Agent::new(&lab, lab.node(name), &settings);
            if number == 0 {
                agent.init(FLEET);
            } else {
                agent.join(&format!("{}:7400", node_address(1)));
            }
            agent.start();
            agents.push(agent);
        }
        let fleet = Self { agents, ctl, lab };
        fleet.wait_for_status(|status| {
            status.nodes.iter().filter(|node| node.reachable).count() == names.len()
        });
        fleet
    }

    fn wait_for_status(&self, predicate: impl Fn(&Status) -> bool) {
        eventually("the fleet gets there", WAIT_TIMEOUT, || {
            self.ctl.status().filter(&predicate).map(drop)
        });
    }

    fn resource_usage(&self) -> ResourceUsage {
        let mut usage = ResourceUsage::default();
        for (index, agent) in self.agents.iter().enumerate() {
            let process = format!("/proc/{}", agent.process().pid());
            let time = cpu_time(agent.process().pid());
            usage.cpu_time += time;
            usage.real_server_cpu_time += if index < 3 { Duration::ZERO } else { time };
            let open_fds = std::fs::read_dir(format!("{process}/fd")).map_or(0, Iterator::count);
            usage.max_open_fds = usage.max_open_fds.max(open_fds);
            usage.packets += packets_sent(self.lab.node(&agent.name));
        }
        usage
    }

    /// Adds a service without real servers before the measurements. On a kernel without IPVS, the first service makes
    /// the directors ineligible and causes an election, which must not be measured. With an empty pool, no real server
    /// has anything to configure yet.
    fn add_empty_service(&self) {
        let _applied = self.ctl.apply(&document_with_vips(0, 1), &[]).expect_success();
        std::thread::sleep(SETTLE_TIME);
        self.wait_for_status(|status| {
            status.quorum && status.nodes.iter().all(|node| node.revision == 1)
        });
    }

    /// Applies a document with `vips` VIPs. Returns the rollout's duration and its number of log entries.
    fn measure_rollout(&self, machines: u8, vips: u8) -> (Duration, u64) {
        let before = self.metric("lvsmesh_raft_commit");
        let started_at = Instant::now();
        let _applied = self.ctl.apply(&document_with_vips(machines, vips), &[]).expect_success();
        self.wait_for_status(|status| {
            all_real_servers_ready(status, machines)
                && status.nodes.iter().all(|node| node.revision == u64::from(vips) + 1)
        });
        (started_at.elapsed(), self.metric("lvsmesh_raft_commit") - before)
    }

    /// Reads a metric from the first node.
    fn metric(&self, name: &str) -> u64 {
        let read = || -> std::io::Result<String> {
            let mut response = String::new();
            let mut stream = TcpStream::connect("127.0.0.1:7402")?;
            stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
            stream.read_to_string(&mut response)?;
            Ok(response)
        };
        let response = self.ctl.namespace.run_inside(read).unwrap_or_default();
        let value = response.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        // Values have a fraction, as in `17.0`.
        value.and_then(|value| value.split('.').next()?.parse().ok()).unwrap_or_default()
    }
}

/// Whether the fleet reports all real servers as ready. The kernel does not have to be able to forward.
fn all_real_servers_ready(status: &Status, machines: u8) -> bool {
    status.nodes.len() == usize::from(machines)
        && status.services.iter().all(|service| service.ready == u32::from(machines) - 2)
        && !status.services.is_empty()
}

fn packets_sent(node: &Node) -> u64 {
    let read = || std::fs::read_to_string("/proc/thread-self/net/dev");
    let devices = node.namespace.run_inside(read).unwrap_or_default();
    let line = devices.lines().find_map(|line| line.trim_start().strip_prefix("eth0:"));
    line.and_then(|counts| counts.split_whitespace().nth(9)?.parse().ok()).unwrap_or(0)
}

/// Builds a document with a group of `addresses` VIPs and one service that uses all real servers.
fn document_with_vips(machines: u8, addresses: u8) -> String {
    let vips: Vec<String> =
        (0..addresses).map(|number| Ipv4Addr::new(192, 168, 3, 254 - number).to_string()).collect();
    let real_servers: String = (3..=machines)
        .map(|number| format!("{{ address: {}, port: 80 }}, ", node_address(number)))
        .collect();
    format!(
        "fleet: {{ name: {FLEET} }}
vips:
  - {{ name: web, addresses: [{}], interface: eth0, attach: address, vrrp: {{ vrid: 51 }} }}
pools:
  - name: web
    real_servers: [{real_servers}]
    check: none
services:
  - {{ name: web, vip: web, port: 80, protocol: tcp, scheduler: wlc, forwarding: dr, pool: web }}
",
        vips.join(", ")
    )
}
