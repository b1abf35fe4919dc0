//! Measures the CPU time of an agent's start while its log grows to the length at which it is compacted.
//!
//! ```text
//! LVSMESH_PROGRAMS=$PWD/target/release target/debug/restart     # as root
//! ```
//!
//! The fleet has 100 pools of 100 real servers, of which one in each pool is down. The log is filled by 100 small pools
//! whose source keeps replacing one of their servers. All pools have `new_servers: down`.

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::{Fleet, Lab, eventually};

/// Log lengths at which the agent is restarted. It takes a snapshot after 10,000 entries at the latest.
const LOG_LENGTHS: [u64; 5] = [0, 2500, 5000, 7500, 9600];
const CHECKS: &str = "new_servers: down, check: { kind: tcp, interval: 30s, retries: 0 }";

fn main() {
    let lab = Lab::new(&[LVS_1, CLIENT]);
    lab.run_on(LVS_1.0, "ip route add local 10.0.0.0/8 dev lo");
    let listener = lab.node(LVS_1.0).namespace.run_inside(|| TcpListener::bind("0.0.0.0:80"));
    let listener = listener.expect("port 80 is free");
    std::thread::spawn(move || listener.incoming().for_each(drop));
    let file = lab.directory("discovery").join("servers.json");
    let mut fleet = Fleet::start_on(
        lab,
        &Options { voters: &[(LVS_1.0, &["director"])], ..Options::default() },
    );
    let mut round = 0;
    publish(&file, round);
    let _applied = fleet.ctl.apply(&document(&file), &["--timeout", "120s"]).expect_success();

    println!("| log entries | CPU time until the agent is ready |\n|---|---|");
    for length in LOG_LENGTHS {
        let entries = eventually("the log grows", Duration::from_secs(600), || {
            round += 1;
            publish(&file, round);
            std::thread::sleep(Duration::from_secs(1));
            applied_index(&fleet).filter(|index| *index >= length)
        });
        fleet.kill(LVS_1.0);
        fleet.agent_mut(LVS_1.0).start();
        println!(
            "| {entries} | {:.2} s |",
            fleet.agent(LVS_1.0).process().cpu_time().as_secs_f64()
        );
    }
}

fn document(file: &Path) -> String {
    let mut text = format!("fleet: {{ name: {FLEET} }}\npools:\n");
    for pool in 0..100 {
        let server = |host: u8| {
            format!("{{ address: 10.0.{pool}.{host}, port: {} }}", if host == 1 { 81 } else { 80 })
        };
        let servers = (1..=100).map(server).collect::<Vec<_>>().join(", ");
        text += &format!("- {{ name: large-{pool}, {CHECKS}, real_servers: [{servers}] }}\n");
        let source = format!("{{ drain: 0s, file: {{ path: {file:?}, interval: 500ms }} }}");
        text += &format!("- {{ name: small-{pool}, {CHECKS}, discovery: {source} }}\n");
    }
    text
}

fn publish(file: &Path, round: u32) {
    let changing = Ipv4Addr::from_bits(Ipv4Addr::new(10, 2, 0, 1).to_bits() + round);
    let staged = file.with_extension("new");
    std::fs::write(&staged, format!(r#"[{{"targets": ["10.1.0.1:80", "{changing}:80"]}}]"#))
        .and_then(|()| std::fs::rename(&staged, file))
        .expect("the lab's directory is writable");
}

fn applied_index(fleet: &Fleet) -> Option<u64> {
    fleet.metrics(LVS_1.0).lines().find_map(|line| {
        line.strip_prefix("lvsmesh_raft_applied ")?.trim_end_matches(".0").parse().ok()
    })
}
