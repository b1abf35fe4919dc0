//! Shows whether memory and disk use level off while real servers flap and the document changes.
//!
//! ```text
//! target/debug/soak --minutes 60      # as root
//! ```
//!
//! Ten real servers fail and recover in rotation, at ten changes per second, and a weight changes every two seconds.
//! The history of 200 revisions and 1,000 events is full after seven minutes, and the log is compacted every 10,000
//! entries. Each figure is the maximum of the three agents in that interval.

#![expect(clippy::print_stdout, reason = "a benchmark reports")]

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::time::{Duration, Instant};

use clap::Parser;
use lvsmesh_tests::Fleet;
use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::process::memory_kib;

#[derive(Parser)]
#[command(about = "Memory and disk under continuous change")]
struct Arguments {
    /// How long it runs.
    #[arg(long, default_value = "60")]
    minutes: u32,
}

const REPORT_ROW_COUNT: u32 = 12;
const FLAP_INTERVAL: Duration = Duration::from_millis(100);
const PORTS: Range<u16> = 8000..8010;

fn main() {
    let interval = Duration::from_secs(60) * Arguments::parse().minutes / REPORT_ROW_COUNT;
    let fleet = Fleet::start_on(
        reference_lab(),
        &Options {
            dedicated_directors: true,
            timing_profile: "wan".to_owned(),
            ..Options::default()
        },
    );
    let (started_at, mut listeners, mut step) = (Instant::now(), BTreeMap::new(), 0);
    println!(
        "| minutes | revisions | log entries | anonymous memory | data directory | file descriptors |\n|---|---|---|---|---|---|"
    );
    for row in 1..=REPORT_ROW_COUNT {
        let mut peak = [0; 3];
        while started_at.elapsed() < interval * row {
            step += 1;
            let listen =
                |port| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).expect("the port is free");
            let _outcome = fleet.ctl.apply(&document_for_step(step), &["--yes"]);
            for port in PORTS.chain(PORTS) {
                if listeners.remove(&port).is_none() {
                    listeners.insert(port, fleet.client().namespace.run_inside(|| listen(port)));
                }
                std::thread::sleep(FLAP_INTERVAL);
            }
            for name in fleet.node_names() {
                let (agent, pid) = (fleet.agent(&name), fleet.agent(&name).process().pid());
                let files =
                    std::fs::read_dir(agent.data_directory()).into_iter().flatten().flatten();
                let disk = files.filter_map(|file| Some(file.metadata().ok()?.blocks() / 2)).sum();
                let open_fds =
                    std::fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, Iterator::count);
                for (peak, current) in
                    peak.iter_mut().zip([memory_kib(pid, "RssAnon").into(), disk, open_fds as u64])
                {
                    *peak = current.max(*peak);
                }
            }
        }
        let metrics = fleet.metrics(LVS_1.0);
        let commit_index = metrics
            .lines()
            .find_map(|line| line.strip_prefix("lvsmesh_raft_commit ")?.split('.').next())
            .unwrap_or("0");
        let ([memory, disk, open_fds], revision) =
            (peak, fleet.ctl.status().unwrap_or_default().revision);
        println!(
            "| {} | {revision} | {commit_index} | {memory} KiB | {disk} KiB | {open_fds} |",
            started_at.elapsed().as_secs() / 60
        );
    }
}

/// Returns a document whose weights depend on `step`. It has no service, so that there is a holder even without IPVS.
fn document_for_step(step: u32) -> String {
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
