//! Measures a failover of three voters whose disks take long for each sync. Needs root and strace.
//!
//! ```text
//! target/debug/slow_syncs --delay-ms 400 --witness-delay-ms 1500 --rounds 10
//! ```
//!
//! The fleet has default timing and `no_quorum: strict`. The holder is cut off, and the time ends when its successor
//! answers a client. If `LVSMESH_BASELINE` names the directory of another `lvs-agent`, the two take turns.
//!
//! A voter's periodic test write adds a sync if it falls into the election, so the rounds are spread over its interval.
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Parser;

use lvsmesh_tests::disk::delay_syncs;
use lvsmesh_tests::document::{
    CLIENT, GROUP_NETWORK, LVS_1, LVS_2, RS_1, group_address, many_groups,
};
use lvsmesh_tests::fleet::{Fleet, Options as FleetOptions, reference_lab};
use lvsmesh_tests::probe::{Echo, Prober};
use lvsmesh_tests::process::compared_releases;
use lvsmesh_tests::{eventually, timing};

const TIMEOUT: Duration = Duration::from_secs(30);
/// Lets the writes end that follow the start of a fleet.
const SETTLING_TIME: Duration = Duration::from_secs(4);

#[derive(Parser)]
struct Options {
    #[arg(long, default_value_t = 400)]
    delay_ms: u64,
    /// The witness's delay, if it differs from the standby's.
    #[arg(long)]
    witness_delay_ms: Option<u64>,
    #[arg(long, default_value_t = 5)]
    rounds: u32,
}

fn measure(delays: [Duration; 2], phase: Duration, release_directory: Option<PathBuf>) -> Duration {
    let lab = reference_lab();
    lab.run_on(CLIENT.0, &format!("ip route add {GROUP_NETWORK} dev eth0"));
    let options = FleetOptions {
        timing_profile: "default".to_owned(),
        dedicated_directors: true,
        release_directory,
        ..FleetOptions::default()
    };
    let fleet = Fleet::start_on(lab, &options);
    let _echoes = [LVS_1.0, LVS_2.0].map(|name| Echo::start(fleet.lab.node(name)));
    let _applied = fleet.ctl.apply(&many_groups(1, &["responder"], "strict"), &[]).expect_success();
    let prober =
        Prober::start_with_interval(Duration::from_millis(5), fleet.client(), group_address(1));
    let responder = || prober.current_responder(Duration::from_millis(100));
    std::thread::sleep(SETTLING_TIME + phase);
    let holder = eventually("a director serves", TIMEOUT, responder);
    let standby = if holder == LVS_1.0 { LVS_2.0 } else { LVS_1.0 };
    let _delays = [(standby, delays[0]), (RS_1.0, delays[1])]
        .map(|(name, delay)| delay_syncs(fleet.agent(name), delay));
    let failed_at = Instant::now();
    fleet.lab.cut_off(&holder);
    let first_reply = eventually("the standby serves", TIMEOUT, || {
        prober.replies().into_iter().find(|reply| reply.by == standby && reply.at > failed_at)
    });
    first_reply.at - failed_at
}

fn main() {
    let options = Options::parse();
    timing::enable_realtime_probes();
    let releases = compared_releases();
    let delays = [options.delay_ms, options.witness_delay_ms.unwrap_or(options.delay_ms)]
        .map(Duration::from_millis);
    let mut times = vec![Vec::new(); releases.len()];
    for round in 0..options.rounds {
        // The rounds are spread over the interval of 0.10.0's disk test.
        let phase = Duration::from_secs(5) * round / options.rounds;
        for ((_, directory), times) in releases.iter().zip(&mut times) {
            times.push(measure(delays, phase, directory.clone()));
        }
    }
    println!("| release | median | all rounds |\n|---|---|---|");
    for ((label, _), times) in releases.iter().zip(&mut times) {
        times.sort_unstable();
        println!("| {label} | {:.2?} | {times:.2?} |", times[times.len() / 2]);
    }
}
