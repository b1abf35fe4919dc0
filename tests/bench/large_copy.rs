//! Measures the first copy of a large connection table, and a takeover with it. Needs root and IPVS.
//!
//! ```text
//! LVSMESH_SLOW=1 tests/vm/boot --virtual-time --limit 5400 target/debug/large_copy 0 25000 100000
//! ```
//!
//! Each argument is a number of idle connections, besides which 1,000 others expire each second. The standby is also a
//! real server. Afterwards the holder's agent is killed, and the takeover lasts until the standby's `backup_only` is 0.

use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::Parser;
use lvsmesh_tests::copy_site::{A, B, Shape, Site, TIMEOUT};

const POLL_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Parser)]
struct Options {
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    #[arg(required = true)]
    sizes: Vec<u32>,
}

/// Kills the holder's agent, and returns the time until the standby forwards.
fn measure_takeover(site: &mut Site) -> Duration {
    let standby = site.fleet.lab.node(B).namespace.clone();
    let forwarding = standby.spawn_thread(|| {
        let started_at = Instant::now();
        let is_idle =
            || std::fs::read("/proc/sys/net/ipv4/vs/backup_only").is_ok_and(|it| it == b"1\n");
        assert!(is_idle(), "the standby forwards already");
        while is_idle() && started_at.elapsed() < TIMEOUT {
            sleep(POLL_INTERVAL);
        }
        Instant::now()
    });
    sleep(POLL_INTERVAL * 50);
    let killed_at = site.fleet.kill(A);
    forwarding.join().expect("the sysctl can be read") - killed_at
}

fn main() {
    let Options { rounds, sizes } = Options::parse();
    println!("| idle connections | first copy | takeovers |\n|---|---|---|");
    for size in sizes {
        let mut site = Site::start(Shape::default());
        let first_copy = site.measure_first_copy(size);
        let mut takeovers = vec![measure_takeover(&mut site)];
        for _ in 1..rounds {
            site.fleet.agent_mut(A).start();
            site.move_to(A);
            // A former holder still forwards for a moment.
            sleep(Duration::from_secs(5));
            takeovers.push(measure_takeover(&mut site));
        }
        println!("| {size} | {first_copy:.1?} | {takeovers:.0?} |");
    }
}
