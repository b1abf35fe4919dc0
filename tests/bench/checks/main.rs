//! Compares the CPU time of one health check of each kind in lvsmesh and keepalived.
//!
//! ```text
//! target/debug/checks                                 # every kind, in about three minutes; needs root, but no IPVS
//! target/debug/checks http dns
//! target/debug/checks --real-servers 1250 --interval 100 tcp
//! ```
//!
//! The programs run at the same time, each on its own machine, and check the same real servers. The CPU time is that of
//! all processes on the machine and of their children, less what the program uses without checks. Exits with 1 if a
//! kind costs more in lvsmesh than in keepalived.
mod director;
mod kind;
mod servers;

use std::net::Ipv4Addr;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, ValueEnum as _};
use lvsmesh_tests::process::compared_releases;
use lvsmesh_tests::{Lab, eventually};

use director::{Director, Pool};
use kind::Kind;
use servers::Servers;

/// The machines of keepalived, this build and the baseline.
const DIRECTORS: [(&str, Ipv4Addr); 3] = [
    ("keepalived", Ipv4Addr::new(192, 168, 3, 11)),
    ("lvsmesh", Ipv4Addr::new(192, 168, 3, 12)),
    ("baseline", Ipv4Addr::new(192, 168, 3, 13)),
];

#[derive(Parser)]
#[command(about = "What a health check costs, beside keepalived")]
struct Options {
    /// The kinds to measure. The default is all.
    kinds: Vec<Kind>,
    /// `body` and `https` check a fifth of them, and `command` and `script` a twentieth.
    #[arg(long, default_value_t = 1000)]
    real_servers: u16,
    /// Milliseconds between two checks of one real server.
    #[arg(long, default_value_t = 1000)]
    interval: u64,
    /// Duration of each round, in seconds.
    #[arg(long, default_value_t = 4)]
    seconds: u64,
    /// The table has the median of the rounds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
}

/// What one director did in a round.
#[derive(Clone, Copy)]
struct Round {
    cpu_time: Duration,
    checks: u64,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let kinds = if options.kinds.is_empty() { Kind::value_variants() } else { &options.kinds[..] };
    let lab = Lab::new(&[&DIRECTORS[..], &[servers::HOST]].concat());
    let _servers = Servers::start(&lab, options.real_servers);
    let mut directors = vec![Director::keepalived(&lab, DIRECTORS[0].0)];
    for (name, release) in compared_releases() {
        directors.push(Director::lvsmesh(&lab, name, release.as_deref()));
    }

    let headings = directors.iter().map(|it| format!("{:>15}", format!("{}, us", it.name())));
    println!("kind     checks/s{}  ratio", headings.collect::<Vec<_>>().concat());
    let (mut is_cheaper, mut idle) = (true, (0, Vec::new()));
    let interval = Duration::from_millis(options.interval);
    for &kind in kinds {
        let size = (options.real_servers / kind.pool_divisor()).max(1);
        if idle.0 != size {
            let unchecked = Pool { size, interval, kind: None };
            idle = (size, measure(&mut directors, unchecked, &options));
        }
        let busy = measure(&mut directors, Pool { size, interval, kind: Some(kind) }, &options);
        let costs: Vec<f64> =
            busy.iter().zip(&idle.1).map(|(busy, idle)| microseconds_a_check(busy, idle)).collect();
        let rate = busy[1][0].checks / options.seconds;
        let columns: Vec<String> = costs.iter().map(|cost| format!("{cost:>15.1}")).collect();
        let name = format!("{kind:?}").to_lowercase();
        println!("{name:<8} {rate:>8}{}  {:>5.2}", columns.concat(), costs[1] / costs[0]);
        is_cheaper &= costs[1] <= costs[0];
    }
    if is_cheaper { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Gives all directors this pool, and returns the rounds of each. A pool without checks gets one round.
fn measure(directors: &mut [Director<'_>], pool: Pool, options: &Options) -> Vec<Vec<Round>> {
    for director in &mut *directors {
        director.configure(pool);
    }
    // The first results are logged and replicated, which is no cost of a check.
    if let Some(kind) = pool.kind {
        let counts = || directors.iter().map(|it| it.check_count(kind));
        let goals: Vec<u64> = counts().map(|count| count + 2 * u64::from(pool.size)).collect();
        eventually("two rounds of checks", pool.interval * 3 + Duration::from_secs(30), || {
            counts().zip(&goals).all(|(count, goal)| count >= *goal).then_some(())
        });
    } else {
        std::thread::sleep(Duration::from_secs(3));
    }
    let read = |director: &Director<'_>| Round {
        cpu_time: director.cpu_time(),
        checks: pool.kind.map_or(0, |kind| director.check_count(kind)),
    };
    let mut rounds = vec![Vec::new(); directors.len()];
    for _ in 0..pool.kind.map_or(1, |_| options.rounds) {
        let before: Vec<Round> = directors.iter().map(read).collect();
        std::thread::sleep(Duration::from_secs(options.seconds));
        for ((rounds, after), before) in
            rounds.iter_mut().zip(directors.iter().map(read)).zip(before)
        {
            let cpu_time = after.cpu_time.saturating_sub(before.cpu_time);
            rounds.push(Round { cpu_time, checks: after.checks - before.checks });
        }
    }
    for director in &*directors {
        director.assert_checks_pass();
    }
    rounds
}

/// Returns the median of the `busy` rounds.
fn microseconds_a_check(busy: &[Round], idle: &[Round]) -> f64 {
    let cost = |round: &Round| {
        assert!(round.checks > 0, "real servers are checked");
        round.cpu_time.saturating_sub(idle[0].cpu_time).as_secs_f64() * 1e6 / round.checks as f64
    };
    let mut costs: Vec<f64> = busy.iter().map(cost).collect();
    costs.sort_by(f64::total_cmp);
    costs[costs.len() / 2]
}
