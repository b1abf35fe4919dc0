//! Measures what clients lose when systemd-networkd or NetworkManager is restarted or reconfigures an interface.
//!
//! ```text
//! tests/install machines dhcp managers_12 managers_13
//! target/debug/managers                                           # as root: two directors on Debian 12
//! target/debug/managers --debian 13 --static
//! tests/vm/boot --virtual-time --limit 3600 target/debug/managers --real-server
//! ```
//!
//! It installs the newest package in `target/debian`. A client sends 50 requests a second to each VIP, and to the
//! machine's own address. Gaps of less than 0.1 s are not counted.
use clap::Parser;
use lvsmesh_tests::document::{LVS_1, LVS_2};
use lvsmesh_tests::managers::{
    Addressing, Downtime, ManagedDirectors, ManagedRealServer, Manager, Operation, Setup,
};

#[derive(Parser)]
struct Options {
    /// The Debian release of the machines.
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(u8).range(12..=13))]
    debian: u8,
    /// Measure a real server instead of the directors. Needs IPVS.
    #[arg(long)]
    real_server: bool,
    /// Use static addresses instead of DHCP.
    #[arg(long = "static")]
    is_static: bool,
}

fn print_row(manager: Manager, operation: Operation, machines: &str, downtime: Downtime) {
    let (of_link, after_link) = (downtime.of_link.as_secs_f64(), downtime.after_link.as_secs_f64());
    println!("| {manager:?} | {operation:?} | {machines} | {of_link:.2} s | {after_link:.2} s |");
}

fn main() {
    let options = Options::parse();
    let addressing = if options.is_static { Addressing::Static } else { Addressing::Dhcp };
    println!(
        "| manager | operation | on | link down | VIPs down after that |\n|---|---|---|---|---|"
    );
    for manager in Manager::ALL {
        let setup = Setup { manager, addressing, release: options.debian };
        if options.real_server {
            let fleet = ManagedRealServer::start(setup);
            for operation in manager.operations(addressing) {
                print_row(manager, operation, "real server", fleet.measure(operation));
            }
            continue;
        }
        let fleet = ManagedDirectors::start(setup);
        for operation in manager.operations(addressing) {
            let (holder, _) = fleet.holder_and_standby();
            print_row(manager, operation, "holder", fleet.measure(&[holder], operation));
            let (_, standby) = fleet.holder_and_standby();
            print_row(manager, operation, "standby", fleet.measure(&[standby], operation));
            print_row(manager, operation, "both", fleet.measure(&[LVS_1.0, LVS_2.0], operation));
        }
    }
}
