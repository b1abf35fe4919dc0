//! Measures the CPU time and the wake-ups of an idle holder and standby with one VIP, for each thread. Needs root and
//! keepalived.
//!
//! ```text
//! target/debug/idle                      # three voters, a pair and failover sets, for a minute each
//! target/debug/idle --seconds 20 pair    # only the pair
//! target/debug/idle sets                 # only the cost of a named failover set, in pairs with two VIPs
//! ```
//!
//! The fleet has default timing. keepalived runs at the same time, with an advert interval that gives about the same
//! failover time. So does a second fleet, if `LVSMESH_BASELINE` names the directory of another `lvs-agent`.
#![expect(clippy::print_stdout, reason = "a benchmark reports")]

use std::net::Ipv4Addr;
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
const SECOND_VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 110);
const TIMEOUT: Duration = Duration::from_secs(40);
/// Longer than the announcements after a claim.
const SETTLING_TIME: Duration = Duration::from_secs(10);

#[derive(Parser)]
struct Options {
    /// How long to measure each fleet.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Measure only this kind of fleet.
    only: Option<Setup>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Setup {
    /// Two directors and a witness, with `no_quorum: strict` and `attach: responder`.
    Three,
    /// Two directors, with `no_quorum: auto` and `attach: address`.
    Pair,
    /// A pair whose second director holds a second VIP in a named set, beside a pair with both in the default set.
    Sets,
}

/// Starts a fleet whose directors have a default gateway, and waits until the first director holds the default set.
fn start_fleet(
    setup: Setup,
    release_directory: Option<PathBuf>,
    extra_vip_groups: String,
) -> Fleet {
    let lab = reference_lab();
    for name in DIRECTORS {
        lab.run_on(name, &format!("ip route add default via {}", RS_1.1));
    }
    let options = FleetOptions {
        timing_profile: "default".to_owned(),
        dedicated_directors: true,
        without_witness: setup != Setup::Three,
        release_directory,
        ..FleetOptions::default()
    };
    let fleet = Fleet::start_on(lab, &options);
    let (policy, attach) = match setup {
        Setup::Three => ("strict", "responder"),
        Setup::Pair | Setup::Sets => ("auto", "address"),
    };
    let extra_fleet_keys = format!(", no_quorum: {policy}");
    fleet.apply(&Document { attach, extra_fleet_keys, extra_vip_groups, ..Document::vip_only() });
    fleet.wait_until_converged();
    eventually("the first director holds", TIMEOUT, || {
        (fleet.ctl.run(&["failover", "--to", LVS_1.0]).code == 0).then_some(())
    });
    fleet
}

/// Starts the fleets to compare, and returns them with their labels.
fn start_fleets(setup: Setup) -> Vec<(&'static str, Fleet)> {
    if setup != Setup::Sets {
        let start = |(label, directory)| (label, start_fleet(setup, directory, String::new()));
        return compared_releases().into_iter().map(start).collect();
    }
    let [named, default] = ["db", "default"].map(|set| {
        let keys =
            format!("interface: eth0, attach: address, vrrp: {{ vrid: 52 }}, failover_set: {set}");
        start_fleet(setup, None, format!("  - {{ name: db, addresses: [{SECOND_VIP}], {keys} }}\n"))
    });
    eventually("the second director holds the named set", TIMEOUT, || {
        (named.ctl.run(&["failover", "--vip", "db", "--to", LVS_2.0]).code == 0).then_some(())
    });
    vec![("lvsmesh with a named set", named), ("lvsmesh with one set", default)]
}

/// Returns the holder and the epoch of each VIP group.
fn tenure(fleet: &Fleet) -> Option<Vec<(String, u64)>> {
    Some(fleet.ctl.status()?.vips.into_iter().map(|vip| (vip.holder, vip.epoch)).collect())
}

fn print_row(label: &str, thread: &str, usage: Usage) {
    let Usage { percent_of_a_core, wake_ups_per_second } = usage;
    println!("| {label} | {thread} | {percent_of_a_core:.3} % | {wake_ups_per_second:.0} |");
}

fn measure(setup: Setup, period: Duration) {
    // A backup takes over after 3.1 advert intervals on average. The fleets need about 200 ms and 350 ms.
    let interval = if setup == Setup::Three { "0.06" } else { "0.11" };
    let keepalived_lab = Lab::new(&[LVS_1, LVS_2]);
    let keepalived = [(LVS_1.0, 150), (LVS_2.0, 100)].map(|(name, priority)| {
        let backup = |vip: Ipv4Addr| Instance::backup(3, interval, &[vip.into()]);
        let mut instances = vec![Instance { priority, ..backup(VIP) }];
        if setup == Setup::Sets {
            instances.push(Instance {
                name: "db",
                vrid: 52,
                priority: 250 - priority,
                ..backup(SECOND_VIP)
            });
        }
        Keepalived::start(&keepalived_lab, keepalived_lab.node(name), &instances)
    });
    keepalived[0].wait_for_state("MASTER", TIMEOUT);
    let fleets = start_fleets(setup);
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
    let roles = if setup == Setup::Sets { DIRECTORS } else { ["holder", "standby"] };
    println!("\n{setup:?}\n\n| machine | thread | CPU | wake-ups/s |\n|---|---|---|---|");
    for (label, directors) in labels.iter().zip(&readings) {
        for (role, (total, threads)) in roles.iter().zip(directors) {
            print_row(&format!("{label}, {role}"), "all", *total);
            for (name, usage) in threads.iter().filter(|(_, it)| it.wake_ups_per_second >= 0.5) {
                print_row("", name, *usage);
            }
        }
    }
    println!();
    for (label, other) in labels.iter().zip(&readings).skip(1) {
        let ratios = [0_usize, 1].map(|director| {
            let ratio =
                readings[0][director].0.percent_of_a_core / other[director].0.percent_of_a_core;
            format!("{} {ratio:.2}", roles[director])
        });
        println!("CPU time of {} / {label}: {}", labels[0], ratios.join(", "));
    }
    if tenures() != tenures_before {
        println!("A fleet had an election meanwhile, so its holder and standby may have swapped.");
    }
}

fn main() {
    let options = Options::parse();
    for setup in [Setup::Three, Setup::Pair, Setup::Sets] {
        if options.only.is_none_or(|only| only == setup) {
            measure(setup, Duration::from_secs(options.seconds));
        }
    }
}
