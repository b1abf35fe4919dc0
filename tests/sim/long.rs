//! Cumulative long runs. Each run continues with the seed after the last one in the ledger.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;

use crate::run_seeds_in_parallel;
use crate::world::END_AT;

/// First seed of long runs, far above the seeds of a normal test run.
const FIRST_SEED: u64 = 1_000_000;
/// Number of seeds for each ledger line.
const BATCH_SIZE: u64 = 500;
const HOUR: u64 = 3600 * 1_000_000_000;

/// Returns the path of the ledger, which has a line `FROM..TO [COMMIT]` for each batch that passed.
fn ledger_path() -> PathBuf {
    let configured = std::env::var_os("LVSMESH_LEDGER").map(PathBuf::from);
    configured.unwrap_or_else(|| PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("sim.ledger"))
}

/// Returns the next seed and the number of seeds already run.
fn parse_ledger(text: &str) -> (u64, u64) {
    text.lines().fold((FIRST_SEED, 0), |(next, count), line| {
        let (seeds, _commit) = line.split_once(' ').unwrap_or((line, ""));
        let (from, to) = seeds.split_once("..").expect("a line of the ledger is FROM..TO COMMIT");
        let (from, to): (u64, u64) = (from.parse().unwrap(), to.parse().unwrap());
        (next.max(to), count + (to - from))
    })
}

fn simulated_hours(seeds: u64) -> f64 {
    seeds as f64 * END_AT as f64 / HOUR as f64
}

#[test]
fn parse_ledger_returns_next_seed_and_number_of_seeds_run() {
    assert_eq!(parse_ledger(""), (FIRST_SEED, 0));
    assert_eq!(parse_ledger("1000000..1000500\n1000500..1001000 0123abc\n"), (1_001_000, 1000));
}

/// Returns the number of simulated hours to add, if a long run was requested.
pub(crate) fn requested_hours() -> Option<f64> {
    let text = std::env::var("LVSMESH_FLEET_HOURS").ok()?;
    Some(text.parse().expect("LVSMESH_FLEET_HOURS is a number"))
}

/// Returns the short hash of the checked-out commit. Uncommitted edits are not reflected.
fn current_commit() -> String {
    let output = Command::new("git").args(["rev-parse", "--short", "HEAD"]).output();
    let successful = output.ok().filter(|output| output.status.success());
    successful.map_or("unknown".to_owned(), |successful| {
        String::from_utf8_lossy(&successful.stdout).trim().to_owned()
    })
}

/// Runs batches of seeds until `target_hours` of simulated time have been added.
pub(crate) fn run_seed_batches(target_hours: f64) {
    let path = ledger_path();
    let mut file = OpenOptions::new().create(true).append(true).open(&path).unwrap();
    // Concurrent runs would use the same seeds and count them twice.
    file.try_lock().unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let commit = current_commit();
    let (mut next_seed, earlier_seeds) = parse_ledger(&std::fs::read_to_string(&path).unwrap());
    let mut seeds_run = 0;
    while simulated_hours(seeds_run) < target_hours {
        let batch = next_seed..next_seed + BATCH_SIZE;
        if let Err((seed, violation)) = run_seeds_in_parallel(&batch, false) {
            panic!(
                "seed {seed}: {violation}\nto see it again: LVSMESH_SEED={seed} cargo test -p lvsmesh-tests --test sim a_fleet -- --nocapture"
            );
        }
        next_seed = batch.end;
        seeds_run += BATCH_SIZE;
        writeln!(file, "{}..{} {commit}", batch.start, batch.end).unwrap();
        println!(
            "{:.2} fleet-hours in this run, {:.2} in all ({})",
            simulated_hours(seeds_run),
            simulated_hours(earlier_seeds + seeds_run),
            path.display()
        );
    }
}
