//! Counts the clients that a site's year separates from their real servers. Needs root and IPVS.
//!
//! ```text
//! LVSMESH_SLOW=1 tests/vm/boot --virtual-time --limit 5400 target/debug/year --layout nat lvsmesh keepalived
//! ```
//!
//! The clients stay from one operation to the next, and only lost ones are replaced. There are downloads and uploads of
//! 5 KiB/s, idle connections, UDP flows and persistent clients. During each operation, a new connection is also opened
//! every 100 ms. A client is lost unless its real server answers a question after the operation, within 20 s. Those of
//! a machine that goes down are not counted.
//!
//! The real servers have the weights 9, 3 and, with direct routing, 6 for `lvs-2`, which is also a director. The one
//! with weight 3 is drained, fails or is removed.

use std::time::Duration;

use clap::{Parser, ValueEnum};
use lvsmesh_tests::process::compared_releases;
use lvsmesh_tests::year::{
    FleetSite, KeepalivedSite, Layout, Losses, Operation, Setup, Site, Year,
};

/// Each director is the holder once in a move and in a host's crash.
const OPERATIONS: [Operation; 13] = [
    Operation::Move,
    Operation::Move,
    Operation::RollingReinstall,
    Operation::MoveAfterDrain,
    Operation::MoveAfterFailure,
    Operation::RollingReboot,
    Operation::MoveAfterDeployment,
    Operation::MoveAfterScaleOut,
    Operation::MoveAfterCanary,
    Operation::DaemonCrash,
    Operation::HostCrash,
    Operation::HostCrash,
    Operation::RemoveServer,
];

#[derive(Parser)]
struct Options {
    /// The number of long connections. There are a third as many UDP flows, and as many persistent clients.
    #[arg(long, default_value_t = 60)]
    connections: usize,
    #[arg(long, default_value = "direct")]
    layout: Layout,
    /// The delay on the way to the client.
    #[arg(long, default_value_t = 0)]
    delay_ms: u64,
    /// Runs these operations instead, in this order.
    #[arg(long, value_delimiter = ',')]
    operations: Vec<Operation>,
    #[arg(required = true)]
    sites: Vec<Software>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Software {
    /// With default settings.
    Lvsmesh,
    /// The same with the programs in `LVSMESH_BASELINE`.
    Baseline,
    /// With default settings and `wlc`.
    Keepalived,
    /// The same with `lvs_sync_daemon`.
    KeepalivedSync,
}

fn run_year<S: Site>(site: S, software: Software, options: &Options) {
    let mut year = Year::start(site, options.connections);
    year.set_delay(Duration::from_millis(options.delay_ms));
    let operations =
        if options.operations.is_empty() { &OPERATIONS[..] } else { &options.operations };
    for &operation in operations {
        let Losses { busy, idle, new, young, unanswered, flows, persistent } =
            year.measure(operation);
        println!(
            "| {software:?} | {operation:?} | {busy} | {idle} | {new} | {young} | {unanswered} | {flows} | \
             {persistent} |"
        );
    }
}

fn main() {
    let options = Options::parse();
    println!(
        "| site | operation | busy | idle | new | young | unanswered | UDP flows | persistent |"
    );
    println!("{}|", "|---".repeat(9));
    let setup = Setup::new(options.layout);
    for &software in &options.sites {
        match software {
            Software::Lvsmesh => run_year(FleetSite::start(setup, None), software, &options),
            Software::Baseline => {
                let baseline = compared_releases().into_iter().find_map(|(_, directory)| directory);
                let directory = baseline.expect("LVSMESH_BASELINE names a directory");
                run_year(FleetSite::start(setup, Some(directory)), software, &options);
            }
            Software::Keepalived => run_year(KeepalivedSite::start(setup), software, &options),
            Software::KeepalivedSync => {
                run_year(
                    KeepalivedSite::start(Setup { has_sync: true, ..setup }),
                    software,
                    &options,
                );
            }
        }
    }
}
