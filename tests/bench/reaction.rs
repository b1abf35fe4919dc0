//! Measures for how long clients fail after a crashed application, a cut network and a dead real server, beside
//! keepalived. Needs root.
//!
//! ```sh
//! cargo build --workspace --bins --features bench && target/debug/reaction [--rounds N]
//! LVSMESH_SLOW=1 tests/vm/boot --virtual-time --limit 1800 target/debug/reaction --real-servers     # without IPVS
//! ```
//!
//! Prints a Markdown table with the median and the range. All columns of a round run at the same time, with default
//! timing. In an emulated machine the lease has the `wan` profile, which these faults do not depend on.

use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use clap::Parser;
use lvsmesh_tests::cluster::{Cluster, DIRECTORS, NewClients, RS_2, Software, Topology};
use lvsmesh_tests::document::{CLIENT, LVS_1, VIP};

const KEEPALIVED: (Software, Topology) = (Software::Keepalived, Topology::Pair);
const THREE_VOTERS: (Software, Topology) = (Software::Lvsmesh("strict"), Topology::WithWitness);
const PAIR: (Software, Topology) = (Software::Lvsmesh("auto"), Topology::Pair);
/// The defaults of a health check.
const CHECK_TIMING: [u32; 4] = [6, 3, 3, 3];
/// Longer than any detection time.
const MAX_DOWNTIME: Duration = Duration::from_secs(40);

#[derive(Parser)]
struct Options {
    #[arg(long, default_value_t = 5)]
    rounds: u32,
    /// Measure the faults of real servers, which need IPVS, instead of those of the holder.
    #[arg(long)]
    real_servers: bool,
}

struct Fault {
    name: &'static str,
    prepare: fn(&mut Cluster),
    inject: fn(&mut Cluster),
}

const HOLDER_FAULTS: [Fault; 3] = [
    Fault {
        name: "The tracked process crashes",
        prepare: Cluster::track_process,
        inject: |it| it.crash_application(LVS_1.0),
    },
    Fault {
        name: "The holder's service network is cut",
        prepare: |_| {},
        inject: |it| it.lab.cut_off(LVS_1.0),
    },
    Fault {
        name: "The same without a gateway",
        prepare: |it| DIRECTORS.iter().for_each(|name| it.lab.run_on(name, "ip route del default")),
        inject: |it| it.lab.cut_off(LVS_1.0),
    },
];

const REAL_SERVER_FAULTS: [Fault; 2] = [
    Fault {
        name: "A real server's application crashes",
        prepare: Cluster::enable_load_balancing,
        inject: |it| it.crash_application(RS_2.0),
    },
    Fault {
        name: "A real server's machine dies",
        prepare: Cluster::enable_load_balancing,
        inject: |it| it.power_off(RS_2.0),
    },
];

/// `phase`, from 0 to 1, moves the fault through the interval of the probes.
fn measure(fault: &Fault, (software, topology): (Software, Topology), phase: f64) -> Duration {
    let mut cluster = Cluster::allowing_double_answers(
        software,
        if std::env::var_os("LVSMESH_IN_VM").is_some() { "wan" } else { "default" },
    );
    cluster.check_timing = CHECK_TIMING;
    (fault.prepare)(&mut cluster);
    cluster.boot(topology);
    if cluster.is_load_balancing() {
        cluster.join(RS_2.0);
        cluster.converge_on_first_director();
    }
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    clients.wait_until_served_by(if cluster.is_load_balancing() { RS_2.0 } else { LVS_1.0 });
    let interval =
        Duration::from_secs(if cluster.is_load_balancing() { CHECK_TIMING[0].into() } else { 1 });
    sleep(Duration::from_secs(4) + interval.mul_f64(phase));
    let injected_at = Instant::now();
    (fault.inject)(&mut cluster);
    sleep(Duration::from_secs(4));
    while !clients.recent_clients_served() && injected_at.elapsed() < MAX_DOWNTIME {
        sleep(Duration::from_millis(100));
    }
    clients.downtime(injected_at)
}

fn summarize(mut rounds: Vec<Duration>) -> String {
    rounds.sort();
    let [least, median, most] =
        [0, rounds.len() / 2, rounds.len() - 1].map(|index| rounds[index].as_secs_f64());
    format!("{median:.2} s ({least:.2} to {most:.2})")
}

fn main() {
    let Options { rounds, real_servers } = Options::parse();
    let (faults, columns): (&[Fault], &[_]) = match real_servers {
        true => (&REAL_SERVER_FAULTS, &[KEEPALIVED, THREE_VOTERS]),
        false => (&HOLDER_FAULTS, &[KEEPALIVED, THREE_VOTERS, PAIR]),
    };
    let titles = &["keepalived", "three voters", "a pair"][..columns.len()];
    println!("| fault | {} |\n|---{}|", titles.join(" | "), "|---".repeat(titles.len()));
    for fault in faults {
        let cells: Vec<String> = scope(|scope| {
            let phases = move || (0..rounds).map(move |round| f64::from(round) / f64::from(rounds));
            let run = |column: &'static (Software, Topology)| {
                scope.spawn(move || {
                    summarize(phases().map(|phase| measure(fault, *column, phase)).collect())
                })
            };
            let threads: Vec<_> = columns.iter().map(run).collect();
            threads.into_iter().map(|thread| thread.join().expect("the lab works")).collect()
        });
        println!("| {} | {} |", fault.name, cells.join(" | "));
    }
}
