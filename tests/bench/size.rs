//! What a fleet costs at rest and how fast a change reaches it, by its number of machines: all of them in network namespaces of this one.
//!
//! ```text
//! cargo build --release --bin lvs-agent --bin lvsctl
//! TMPDIR=/dev/shm LVSMESH_PROGRAMS=$PWD/target/release target/debug/size 30 100 250      # as root
//! ```
//!
//! Two nodes are directors and one is a witness. Changes are timed from `lvsctl apply` until every real server is ready; the VIP change is the median of
//! three. Idle figures are measured over 20 s.

#![expect(clippy::print_stdout, reason = "a benchmark reports")]

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};

use clap::Parser;
use lvsmesh_tests::agent::{Agent, Settings};
use lvsmesh_tests::ctl::{Lvsctl, Status};
use lvsmesh_tests::lab::Node;
use lvsmesh_tests::pki::Authority;
use lvsmesh_tests::process::cpu_time;
use lvsmesh_tests::{Lab, eventually};

/// After this time, agents have closed the connections that only the change needed.
const SETTLE: Duration = Duration::from_secs(35);
/// How long the idle fleet is measured.
const REST: Duration = Duration::from_secs(20);
/// Whatever takes longer has failed.
const LIMIT: Duration = Duration::from_secs(600);
const FLEET: &str = "size";

#[derive(Parser)]
#[command(about = "What a fleet costs by its number of machines")]
struct Arguments {
    /// Numbers of machines, at least 4.
    #[arg(required = true, value_parser = clap::value_parser!(u8).range(4..=250))]
    machines: Vec<u8>,
}

/// What is counted over a time.
#[derive(Clone, Copy, Default)]
struct Used {
    processor: Duration,
    packets: u64,
    /// CPU time of the real servers that do not vote.
    real_servers: Duration,
    /// Of the agent that has most.
    descriptors: usize,
}

struct Fleet {
    agents: Vec<Agent>,
    ctl: Lvsctl,
    lab: Lab,
}

fn main() {
    println!(
        "| nodes | first document | VIP change | log entries | elections: first document, later | idle CPU: all | per real server | its RSS | packets/s | leader's descriptors |"
    );
    println!("|---|---|---|---|---|---|---|---|---|---|");
    for machines in Arguments::parse().machines {
        let fleet = Fleet::start(machines);
        fleet.add_empty_service();
        let founded = fleet.metric("lvsmesh_raft_term");
        let (first, _) = fleet.change(machines, 1);
        std::thread::sleep(SETTLE);
        let term = fleet.metric("lvsmesh_raft_term");
        let (before, began) = (fleet.used(), Instant::now());
        std::thread::sleep(REST);
        let (after, seconds) = (fleet.used(), began.elapsed().as_secs_f64());
        let percent = |time: Duration| time.as_secs_f64() / seconds * 100.0;
        let mut changes = [2, 3, 4].map(|vips| fleet.change(machines, vips));
        changes.sort();
        let (took, entries) = changes[1];
        let last = fleet.agents.last().map_or(0, |agent| agent.process().resident_kib());
        println!(
            "| {machines} | {:.2} s | {:.2} s | {entries} | {}, {} | {:.1} % | {:.2} % | {} MiB | {:.0} | {} |",
            first.as_secs_f64(),
            took.as_secs_f64(),
            term - founded,
            fleet.metric("lvsmesh_raft_term") - term,
            percent(after.processor.saturating_sub(before.processor)),
            percent(after.real_servers.saturating_sub(before.real_servers))
                / f64::from(machines - 3),
            last / 1024,
            (after.packets - before.packets) as f64 / seconds,
            after.descriptors,
        );
    }
}

fn address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(192, 168, 3, number)
}

/// The first two are directors. The last address before 255 is the VIPs'.
fn name(number: u8) -> String {
    format!("m-{number}")
}

impl Fleet {
    fn start(machines: u8) -> Self {
        let names: Vec<(String, Ipv4Addr)> =
            (1..=machines).map(|number| (name(number), address(number))).collect();
        let named: Vec<(&str, Ipv4Addr)> =
            names.iter().map(|(name, address)| (name.as_str(), *address)).collect();
        let lab = Lab::new(&named);
        let authority = Authority::new(FLEET);
        let first = lab.node(&name(1));
        let directory = lab.directory("operator");
        let ctl = Lvsctl {
            namespace: first.namespace.clone(),
            endpoints: vec![format!("{}:7400", first.address)],
            identity: Some(authority.operator(&directory, "ops")),
            directory,
            otlp: None,
            release: None,
        };
        let mut agents = Vec::new();
        for (number, (name, _)) in names.iter().enumerate() {
            let settings = Settings {
                roles: vec![if number < 2 { "director" } else { "realserver" }],
                tls: Some(authority.node(&lab.directory(name), name)),
                profile: "wan".to_owned(),
                realtime: false,
                gate: false,
                otlp: None,
            };
            let mut agent = Agent::new(&lab, lab.node(name), &settings);
            if number == 0 {
                agent.init(FLEET);
            } else {
                agent.join(&format!("{}:7400", address(1)));
            }
            agent.start();
            agents.push(agent);
        }
        let fleet = Self { agents, ctl, lab };
        fleet.until(|status| {
            status.nodes.iter().filter(|node| node.reachable).count() == names.len()
        });
        fleet
    }

    fn until(&self, holds: impl Fn(&Status) -> bool) {
        eventually("the fleet gets there", LIMIT, || self.ctl.status().filter(&holds).map(drop));
    }

    fn used(&self) -> Used {
        let mut used = Used::default();
        for (index, agent) in self.agents.iter().enumerate() {
            let process = format!("/proc/{}", agent.process().pid());
            let time = cpu_time(agent.process().pid());
            used.processor += time;
            used.real_servers += if index < 3 { Duration::ZERO } else { time };
            let open = std::fs::read_dir(format!("{process}/fd")).map_or(0, Iterator::count);
            used.descriptors = used.descriptors.max(open);
            used.packets += packets(self.lab.node(&agent.name));
        }
        used
    }

    /// On a kernel without IPVS, the first service makes the directors ineligible, which causes an election. This keeps that fault out of the
    /// measurements. The service has no real servers, so none of them has anything to configure yet.
    fn add_empty_service(&self) {
        let _applied = self.ctl.apply(&document(0, 1), &["--yes"]).succeeded();
        std::thread::sleep(SETTLE);
        self.until(|status| status.quorum && status.nodes.iter().all(|node| node.revision == 1));
    }

    /// Applies a document with that many VIPs. Returns how long the rollout took, and in how many log entries.
    fn change(&self, machines: u8, vips: u8) -> (Duration, u64) {
        let before = self.metric("lvsmesh_raft_commit");
        let began = Instant::now();
        let _applied = self.ctl.apply(&document(machines, vips), &["--yes"]).succeeded();
        self.until(|status| {
            ready(status, machines)
                && status.nodes.iter().all(|node| node.revision == u64::from(vips) + 1)
        });
        (began.elapsed(), self.metric("lvsmesh_raft_commit") - before)
    }

    /// A metric of the first node.
    fn metric(&self, name: &str) -> u64 {
        let read = || -> std::io::Result<String> {
            let mut page = String::new();
            let mut stream = TcpStream::connect("127.0.0.1:7402")?;
            stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
            stream.read_to_string(&mut page)?;
            Ok(page)
        };
        let page = self.ctl.namespace.inside(read).unwrap_or_default();
        let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        // `17.0`.
        value.and_then(|value| value.split('.').next()?.parse().ok()).unwrap_or_default()
    }
}

/// Every real server gets traffic, as far as the fleet is concerned: whether the kernel can forward does not matter here.
fn ready(status: &Status, machines: u8) -> bool {
    status.nodes.len() == usize::from(machines)
        && status.services.iter().all(|service| service.ready == u32::from(machines) - 2)
        && !status.services.is_empty()
}

/// Packets that went out of a machine.
fn packets(node: &Node) -> u64 {
    let read = || std::fs::read_to_string("/proc/thread-self/net/dev");
    let devices = node.namespace.inside(read).unwrap_or_default();
    let line = devices.lines().find_map(|line| line.trim_start().strip_prefix("eth0:"));
    line.and_then(|counts| counts.split_whitespace().nth(9)?.parse().ok()).unwrap_or(0)
}

/// A VIP group with so many addresses, and a service with every real server.
fn document(machines: u8, addresses: u8) -> String {
    let vips: Vec<String> =
        (0..addresses).map(|number| Ipv4Addr::new(192, 168, 3, 254 - number).to_string()).collect();
    let real_servers: String = (3..=machines)
        .map(|number| format!("{{ address: {}, port: 80 }}, ", address(number)))
        .collect();
    format!(
        "fleet: {{ name: {FLEET} }}
vips:
  - {{ name: web, addresses: [{}], interface: eth0, attach: address, vrrp: {{ vrid: 51 }} }}
pools:
  - name: web
    real_servers: [{real_servers}]
services:
  - {{ name: web, vip: web, port: 80, protocol: tcp, forwarding: dr, pool: web }}
",
        vips.join(", ")
    )
}
