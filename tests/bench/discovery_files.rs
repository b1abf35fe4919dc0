//! Compares the idle CPU time of a leader whose real servers come from one discovery file, and from many. Needs root.
//!
//! ```text
//! target/debug/discovery_files                            # 1,000 real servers in one file, and in 200
//! target/debug/discovery_files --files 50 --seconds 10
//! ```
//!
//! Each file has its own pool, without a health check. All fleets run at the same time, also those of the release in
//! `LVSMESH_BASELINE`. Exits with 1 if the many files cost this build more than twice what one does.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use lvsmesh_tests::cpu_usage::CpuMeter;
use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1};
use lvsmesh_tests::fleet::Options as FleetOptions;
use lvsmesh_tests::process::compared_releases;
use lvsmesh_tests::{Fleet, Lab};

const SERVERS_PER_FILE: u32 = 5;
const SETTLING_TIME: Duration = Duration::from_secs(5);

#[derive(Parser)]
struct Options {
    /// The number of files, each with five real servers.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..))]
    files: u32,
    /// How long to measure.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
}

fn start_fleet(files: u32, servers: u32, release_directory: Option<PathBuf>) -> Fleet {
    let lab = Lab::new(&[LVS_1, CLIENT]);
    let directory = lab.directory("discovery");
    let mut document = format!("fleet: {{ name: {FLEET} }}\npools:\n");
    for index in 0..files {
        let hosts = (index..servers).step_by(files as usize);
        let targets = hosts.map(|host| format!("{}:80", Ipv4Addr::from_bits(0x0a01_0001 + host)));
        let contents = serde_json::json!([{ "targets": Vec::from_iter(targets) }]);
        let file = directory.join(format!("{index}.json"));
        std::fs::write(&file, contents.to_string()).expect("the lab's directory is writable");
        document +=
            &format!("- {{ name: p{index}, discovery: {{ file: {{ path: {file:?} }} }} }}\n");
    }
    let options = FleetOptions {
        voters: &[(LVS_1.0, &["director"])],
        release_directory,
        ..FleetOptions::default()
    };
    let fleet = Fleet::start_on(lab, &options);
    let _applied = fleet.ctl.apply(&document, &["--timeout=60s"]).expect_success();
    fleet
}

fn main() -> ExitCode {
    let options = Options::parse();
    let servers = options.files * SERVERS_PER_FILE;
    let fleets = Vec::from_iter(compared_releases().into_iter().map(|(label, directory)| {
        (label, [1, options.files].map(|files| start_fleet(files, servers, directory.clone())))
    }));
    std::thread::sleep(SETTLING_TIME);
    let start_meter = |fleet: &Fleet| CpuMeter::start(&fleet.lab.node(LVS_1.0).namespace);
    let meters = Vec::from_iter(fleets.iter().map(|(_, both)| both.each_ref().map(start_meter)));
    std::thread::sleep(Duration::from_secs(options.seconds));

    println!("| release | one file | {} files | ratio |\n|---|---|---|---|", options.files);
    let mut exit_code = ExitCode::SUCCESS;
    for ((label, _), both) in fleets.iter().zip(meters) {
        let [one, many] = both.map(|meter| meter.read().0.percent_of_a_core);
        println!("| {label} | {one:.2} % | {many:.2} % | {:.1} |", many / one);
        if *label != "baseline" && many > 2.0 * one {
            exit_code = ExitCode::FAILURE;
        }
    }
    exit_code
}
