//! Measures the CPU time and the wake-ups of an idle holder and standby with one VIP, for each thread. Needs root and
//! keepalived.
//!
//! ```text
//! target/debug/idle                      # three voters and a pair, for a minute each
//! target/debug/idle --seconds 20 pair    # only the pair
//! ```
//!
//! The fleet has default timing. keepalived runs at the same time, with an advert interval that gives about the same
//! failover time. So does a second fleet, if `LVSMESH_BASELINE` names the directory of another `lvs-agent`.
#![expect(clippy::print_stdout, reason = "a benchmark reports")]

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use lvsmesh_tests::cpu_usage::{CpuMeter, Usage};
use lvsmesh_tests::document::{Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options as FleetOptions, reference_lab};
use lvsmesh_tests::peers::{Instance, Keepalived};
use lvsmesh_tests::process::compared_releases;
use lvsmesh_tests::{Lab, eventually};

const DIRECTORS: [&str; 2] = [LVS_1.0, LVS_2.0];
const TIMEOUT: Duration = Duration::from_secs(40);
/// Longer than the announcements after a claim.
const SETTLING_TIME: Duration = Duration::from_secs(10);

#[derive(Parser)]
struct Options {
    /// How long to measure each fleet.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Measure only this kind of fleet.
    only: Option<Voters>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Voters {
    /// Two directors and a witness, with `no_quorum: strict` and `attach: responder`.
    Three,
    /// Two directors, with `no_quorum: auto` and `attach: address`.
    Pair,
}

/// Starts a fleet whose directors have a default gateway, and waits until the first director holds the VIP.
fn start_fleet(voters: Voters, release_directory: Option<PathBuf>) -> Fleet {
    let lab = reference_lab();
    for name in DIRECTORS {
        lab.run_on(name, &format!("ip route add default via {}", RS_1.1));
    }
    let options = FleetOptions {
        timing_profile: "default".to_owned(),
        dedicated_directors: true,
        without_witness: voters == Voters::Pair,
        release_directory,
        ..FleetOptions::default()
    };
    let fleet = Fleet::start_on(lab, &options);
    let (policy, attach) = match voters {
        Voters::Three => ("strict", "responder"),
        Voters::Pair => ("auto", "address"),
    };
    let extra_fleet_keys = format!(", no_quorum: {policy}");
    fleet.apply(&Document { attach, extra_fleet_keys, ..Document::vip_only() });
    fleet.wait_until_converged();
    eventually("the first director holds", TIMEOUT, || {
        (fleet.ctl.run(&["failover", "--to", LVS_1.0]).code == 0).then_some(())
    });
    fleet
}

/// Returns the holder and its epoch.
fn tenure(fleet: &Fleet) -> Option<(String, u64)> {
    fleet.ctl.status()?.vips.pop().map(|vip| (vip.holder, vip.epoch))
}

fn print_row(label: &str, thread: &str, usage: Usage) {
    let Usage { percent_of_a_core, wake_ups_per_second } = usage;
    println!("| {label} | {thread} | {percent_of_a_core:.3} % | {wake_ups_per_second:.0} |");
}

fn measure(voters: Voters, period: Duration) {
    // A backup takes over after 3.1 advert intervals on average. The fleets need about 200 ms and 350 ms.
    let interval = if voters == Voters::Three { "0.06" } else { "0.11" };
    let keepalived_lab = Lab::new(&[LVS_1, LVS_2]);
    let keepalived = [(LVS_1.0, 150), (LVS_2.0, 100)].map(|(name, priority)| {
        let instance = Instance { priority, ..Instance::backup(3, interval, &[VIP.into()]) };
        Keepalived::start(&keepalived_lab, keepalived_lab.node(name), &[instance])
    });
    keepalived[0].wait_for_state("MASTER", TIMEOUT);
    let fleets: Vec<(&str, Fleet)> = compared_releases()
        .into_iter()
        .map(|(label, directory)| (label, start_fleet(voters, directory)))
        .collect();
    let tenures = || fleets.iter().map(|(_, fleet)| tenure(fleet)).collect::<Vec<_>>();
    let tenures_before = tenures();
    std::thread::sleep(SETTLING_TIME);

    let start_meters = |lab: &Lab| DIRECTORS.map(|name| CpuMeter::start(&lab.node(name).namespace));
    let labs = fleets.iter().map(|(_, fleet)| &fleet.lab).chain([&keepalived_lab]);
    let meters: Vec<[CpuMeter; 2]> = labs.map(start_meters).collect();
    std::thread::sleep(period);
    let readings: Vec<_> = meters.iter().map(|pair| pair.each_ref().map(CpuMeter::read)).collect();

    let keepalived_label = format!("keepalived with adverts of {interval} s");
    let labels: Vec<&str> =
        fleets.iter().map(|(label, _)| *label).chain([keepalived_label.as_str()]).collect();
    println!("\n{voters:?}\n\n| machine | thread | CPU | wake-ups/s |\n|---|---|---|---|");
    for (label, directors) in labels.iter().zip(&readings) {
        for (role, (total, threads)) in ["holder", "standby"].iter().zip(directors) {
            print_row(&format!("{label}, {role}"), "all", *total);
            for (name, usage) in threads.iter().filter(|(_, it)| it.wake_ups_per_second >= 0.5) {
                print_row("", name, *usage);
            }
        }
    }
    println!();
    for (label, other) in labels.iter().zip(&readings).skip(1) {
        let [holder, standby] = [0_usize, 1].map(|director| {
            readings[0][director].0.percent_of_a_core / other[director].0.percent_of_a_core
        });
        println!("CPU time of lvsmesh / {label}: holder {holder:.2}, standby {standby:.2}");
    }
    if tenures() != tenures_before {
        println!("A fleet had an election meanwhile, so its holder and standby may have swapped.");
    }
}

fn main() {
    let options = Options::parse();
    for voters in [Voters::Three, Voters::Pair] {
        if options.only.is_none_or(|only| only == voters) {
            measure(voters, Duration::from_secs(options.seconds));
        }
    }
}
