//! Counts the connections that a site's year breaks. Needs root and IPVS.
//!
//! ```text
//! LVSMESH_SLOW=1 tests/vm/boot --virtual-time --limit 5400 target/debug/year lvsmesh keepalived nat
//! ```
//!
//! Before each operation, a client opens 200 connections: downloads and uploads of 5 KiB/s, and idle ones. It also opens
//! a short connection every 50 ms. A long connection is broken unless its real server answers a last question within
//! 30 s. Those to a machine that goes down are not counted. The real servers have the weights 2 (`lvs-2`, which is
//! also a director), 3 and 1, and the last one is the one that is removed, is drained, fails or gets weight 2.

use clap::{Parser, ValueEnum};
use lvsmesh_tests::cluster::DIRECTORS;
use lvsmesh_tests::year::{FleetSite, KeepalivedSite, Losses, Operation, Site};

#[derive(Parser)]
struct Options {
    #[arg(long, default_value_t = 200)]
    connections: usize,
    /// Runs only the operations whose name contains this text.
    #[arg(long, default_value = "")]
    only: String,
    #[arg(required = true)]
    sites: Vec<Software>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Software {
    /// Direct routing, with default settings.
    Lvsmesh,
    /// Direct routing, with default settings and `wlc`.
    Keepalived,
    /// lvsmesh with NAT and `sync`.
    Nat,
}

fn operations() -> impl Iterator<Item = Operation> {
    let on_directors = [
        Operation::Move,
        Operation::RollingReinstall,
        Operation::Reboot,
        Operation::DaemonCrash,
        Operation::HostCrash,
    ];
    let on_pool = [
        Operation::AddServer,
        Operation::RemoveServer,
        Operation::MoveAfterDrain,
        Operation::MoveAfterFailure,
        Operation::MoveAfterNewWeight,
    ];
    on_directors.into_iter().flat_map(|operation| DIRECTORS.map(operation)).chain(on_pool)
}

fn main() {
    let options = Options::parse();
    println!("| site | operation | long | broken, busy | broken, idle | short | failed |");
    println!("|---|---|---|---|---|---|---|");
    for software in options.sites {
        let run_year = |site: &mut dyn Site| {
            for operation in operations().filter(|it| format!("{it:?}").contains(&options.only)) {
                let Losses { long, broken_busy, broken_idle, short, failed_short } =
                    operation.measure(site, options.connections);
                println!(
                    "| {software:?} | {operation:?} | {long} | {broken_busy} | {broken_idle} | {short} | {failed_short} |"
                );
            }
        };
        match software {
            Software::Keepalived => run_year(&mut KeepalivedSite::start()),
            Software::Nat => run_year(&mut FleetSite::start(true)),
            Software::Lvsmesh => {
                let mut site = FleetSite::start(false);
                run_year(&mut site);
                site.wait_until_ready();
                println!(
                    "\nShares of 10,000 connections, in per cent of the weights: {:?}\n",
                    site.shares(10_000)
                );
            }
        }
    }
}
