//! Measures what `--track-process` costs an idle holder on a machine with many processes. Needs root.
//!
//! ```text
//! target/debug/tracking
//! ```
//!
//! Three pairs run at once among 5,000 processes. They track one process, 500 workers, and a missing program. The first
//! never scans `/proc`, so it costs what it would on an empty machine.

use std::io;
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::cpu_usage::CpuMeter;
use lvsmesh_tests::document::Document;
use lvsmesh_tests::fleet::{Fleet, Options, reference_lab};
use lvsmesh_tests::process::Process;

const CASES: [(&str, usize); 3] =
    [("bench-single", 1), ("bench-worker", 500), ("bench-missing", 0)];

fn start_pair(process: &str) -> Fleet {
    let options = Options {
        timing_profile: "default".to_owned(),
        dedicated_directors: true,
        without_witness: true,
        extra_config: format!("[track.process.app]\nprocess = '{process}'\ninterval = '100ms'\n"),
        ..Options::default()
    };
    let fleet = Fleet::start_on(reference_lab(), &options);
    let extra_fleet_keys = ", no_quorum: auto".to_owned();
    fleet.apply(&Document { extra_fleet_keys, ..Document::vip_only() });
    fleet
}

fn main() -> io::Result<()> {
    let lab = reference_lab();
    let mut processes = Vec::new();
    for (name, count) in CASES.into_iter().chain([("bench-other", 4499)]) {
        let program = lab.root_directory().join(name);
        std::os::unix::fs::symlink("/bin/sleep", &program)?;
        for _ in 0..count {
            let log = program.with_extension("log");
            processes.push(Process::start(
                &lab.nodes()[0].namespace,
                name,
                Command::new(&program).arg("600"),
                &log,
            )?);
        }
    }
    let fleets = CASES.map(|(name, _)| start_pair(name));
    std::thread::sleep(Duration::from_secs(10));
    let meters =
        fleets.each_ref().map(|it| CpuMeter::start(&it.lab.node(&it.wait_for_holder()).namespace));
    std::thread::sleep(Duration::from_secs(30));
    let shares = meters.map(|meter| meter.read().0.percent_of_a_core);
    println!("| tracked processes | CPU | ratio |\n|---|---|---|");
    for ((_, count), share) in CASES.into_iter().zip(shares) {
        println!("| {count} | {share:.2} % | {:.2} |", share / shares[0]);
    }
    Ok(())
}
