//! Whether memory and disk level off while real servers flap and the document changes.
//!
//! ```text
//! target/debug/soak --minutes 60      # as root
//! ```
//!
//! Ten real servers fail and recover in turn, ten changes a second, and a weight is changed every two seconds. The history of 200 revisions and 1,000
//! events is full after seven minutes, and the log is compacted every 10,000 entries. The figures are the largest of the three agents, in each interval.

#![expect(clippy::print_stdout, reason = "a benchmark reports")]

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::time::{Duration, Instant};

use clap::Parser;
use lvsmesh_tests::Fleet;
use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1};
use lvsmesh_tests::fleet::{Options, machines};
use lvsmesh_tests::process::memory_kib;

#[derive(Parser)]
#[command(about = "Memory and disk under continuous change")]
struct Arguments {
    /// How long it runs.
    #[arg(long, default_value = "60")]
    minutes: u32,
}

const ROWS: u32 = 12;
const STEP: Duration = Duration::from_millis(100);
const PORTS: Range<u16> = 8000..8010;

fn main() {
    let interval = Duration::from_secs(60) * Arguments::parse().minutes / ROWS;
    let fleet = Fleet::start_on(
        machines(),
        &Options { pure: true, profile: "wan".to_owned(), ..Options::default() },
    );
    let (began, mut listeners, mut step) = (Instant::now(), BTreeMap::new(), 0);
    println!(
        "| minutes | revisions | log entries | anonymous memory | data directory | file descriptors |\n|---|---|---|---|---|---|"
    );
    for row in 1..=ROWS {
        let mut most = [0; 3];
        while began.elapsed() < interval * row {
            step += 1;
            let listen =
                |port| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).expect("the port is free");
            let _outcome = fleet.ctl.apply(&document(step), &["--yes"]);
            for port in PORTS.chain(PORTS) {
                if listeners.remove(&port).is_none() {
                    listeners.insert(port, fleet.client().namespace.inside(|| listen(port)));
                }
                std::thread::sleep(STEP);
            }
            for name in fleet.names() {
                let (agent, pid) = (fleet.agent(&name), fleet.agent(&name).process().pid());
                let files = std::fs::read_dir(agent.data()).into_iter().flatten().flatten();
                let disk = files.filter_map(|file| Some(file.metadata().ok()?.blocks() / 2)).sum();
                let open = std::fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, Iterator::count);
                for (most, now) in
                    most.iter_mut().zip([memory_kib(pid, "RssAnon").into(), disk, open as u64])
                {
                    *most = now.max(*most);
                }
            }
        }
        let metrics = fleet.metrics(LVS_1.0);
        let last = metrics
            .lines()
            .find_map(|line| line.strip_prefix("lvsmesh_raft_commit ")?.split('.').next())
            .unwrap_or("0");
        let ([memory, disk, open], revision) =
            (most, fleet.ctl.status().unwrap_or_default().revision);
        println!(
            "| {} | {revision} | {last} | {memory} KiB | {disk} KiB | {open} |",
            began.elapsed().as_secs() / 60
        );
    }
}

/// The pool has no service, so that the fleet has a holder on a kernel without IPVS too.
fn document(step: u32) -> String {
    let servers: Vec<String> = PORTS
        .map(|port| {
            format!("{{ address: {}, port: {port}, weight: {} }}", CLIENT.1, 1 + step % 1000)
        })
        .collect();
    format!(
        "fleet: {{ name: {FLEET} }}\nvips: [{{ name: web, addresses: [192.168.3.100], interface: eth0, vrrp: {{ vrid: 51 }} }}]\n\
         pools: [{{ name: web, real_servers: [{}], check: {{ kind: tcp, interval: 100ms, retries: 0 }} }}]\n",
        servers.join(", ")
    )
}
