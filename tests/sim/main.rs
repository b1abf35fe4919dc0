//! Five nodes' worth of the fleet, without threads, sockets or clocks: the lease machine, the Raft node over a log in memory, the replicated
//! state, the placement and the membership, under one seed.
//!
//! The network loses, delays, repeats and reorders, and cuts links both ways or one way, for both planes or one. Agents are killed and stopped,
//! machines lose power, disks fail, carriers vanish, clocks run two per cent apart, threads wake up late. After every event: at most one node may
//! emit; one leader per term; one log; one state after each entry. Once all is mended, the VIPs go where an operator moves them, soon; and at the
//! end everybody has the newest revision and one director holds.
//!
//! Other runs check liveness: accidents to machines, disks and two client networks stay, under each `no_quorum` policy. See [`liveness`].
//! Pairs with clean stops and restored disks are in [`restores`], and every pair of faults is in [`pairs`].
//!
//! ```text
//! LVSMESH_SEED=7 cargo test -p lvsmesh-tests --test sim -- --nocapture     one seed, with what happens in it
//! LVSMESH_SEEDS=5000..9000 cargo test -p lvsmesh-tests --test sim          other seeds; prints how far it is
//! LVSMESH_FLEET_HOURS=10 cargo test -p lvsmesh-tests --test sim a_fleet -- --nocapture
//!                                                                         ten more simulated hours, after those that the ledger has
//! ```
#![allow(
    clippy::unwrap_used,
    clippy::unwrap_in_result,
    clippy::print_stdout,
    reason = "all of it is a test, and says what it came to"
)]

mod check;
mod clients;
mod faults;
mod fleet;
mod long;
mod network;
mod node;
mod probes;
mod rng;
mod site;
mod trials;
mod world;

use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use lvsmesh_core::lease::Faults;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use lvsmesh_tests::split_brain::MARKER;
use node::Forgets;
use site::{Accident, DiskFault, Site};
use world::{Broken, MS, Plan, Summary, Violation, liveness, pairs, restores, run};

/// What a test run goes through.
const SEEDS: Range<u64> = 0..5000;

fn plan(seed: u64) -> Plan {
    Plan {
        seed,
        faults: Faults::default(),
        forgets: Forgets::Nothing,
        unvouched: false,
        renames: false,
        trace: false,
    }
}

/// The seeds to run, and whether one of them was asked for by name.
fn seeds() -> (Range<u64>, bool) {
    let number = |text: &str| text.trim().parse::<u64>().expect("a seed is a number");
    if let Ok(seed) = std::env::var("LVSMESH_SEED") {
        let seed = number(&seed);
        return (seed..seed + 1, true);
    }
    match std::env::var("LVSMESH_SEEDS") {
        Ok(range) => {
            let (from, to) = range.split_once("..").expect("LVSMESH_SEEDS=FROM..TO");
            (number(from)..number(to), false)
        }
        Err(_) => (SEEDS, false),
    }
}

/// The seeds in which to look for an injected fault, starting with the one that is known to show it.
fn search_from(likely_seed: u64) -> impl Iterator<Item = u64> {
    (likely_seed..1000).chain(0..likely_seed)
}

/// What seeds came to.
#[derive(Default)]
struct Results {
    passed: Vec<Summary>,
    /// The first that failed.
    failed: Option<(u64, Violation)>,
}

/// Runs seeds on as many threads as there are cores, in order, until one fails.
fn run_all(seeds: &Range<u64>, trace: bool) -> Result<Vec<Summary>, (u64, Violation)> {
    let next = AtomicU64::new(seeds.start);
    let results: Mutex<Results> = Mutex::default();
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return;
            }
            let result = run(Plan { trace, ..plan(seed) });
            let mut results = results.lock().unwrap();
            match result {
                Ok(summary) => results.passed.push(summary),
                Err(violation) => {
                    results.failed.get_or_insert((seed, violation));
                    next.store(seeds.end, Ordering::Relaxed);
                }
            }
            if results.passed.len().is_multiple_of(1000) {
                println!("{} seeds of {seeds:?} done", results.passed.len());
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(work);
        }
    });
    let Results { passed, failed } = results.into_inner().unwrap();
    failed.map_or(Ok(passed), Err)
}

#[test]
fn whatever_checks_find_somebody_gets_new_connections_and_in_the_end_all_directors_agree() {
    let (seeds, _) = seeds();
    seeds.for_each(probes::run);
}

#[test]
fn a_fleet_under_every_fault_has_one_holder_one_log_and_comes_back() {
    if let Some(hours) = long::wanted() {
        return long::run(hours);
    }
    let (seeds, named) = seeds();
    let summaries = run_all(&seeds, named).unwrap_or_else(|(seed, violation)| {
        panic!(
            "seed {seed}: {violation}\nto see it again: LVSMESH_SEED={seed} cargo test -p lvsmesh-tests --test sim a_fleet -- --nocapture"
        )
    });
    let sum = |field: fn(&Summary) -> u64| summaries.iter().map(field).sum::<u64>();
    let (claims, terms, entries) =
        (sum(|run| run.claims), sum(|run| run.terms), sum(|run| run.entries));
    let slowest = summaries.iter().map(|run| run.recovery).max().unwrap_or(0);
    println!(
        "{} seeds: {} events, {} crashes, {terms} terms, {claims} claims, {entries} entries, {} reads; at most {} ms from mended to held",
        summaries.len(),
        sum(|run| run.events),
        sum(|run| run.crashes),
        sum(|run| run.reads),
        slowest / MS
    );
    let (moves, slowest) =
        (sum(|run| run.moves), summaries.iter().map(|run| run.slowest_move).max().unwrap_or(0));
    let diverted = sum(|run| run.diverted);
    println!(
        "{moves} planned moves, {diverted} of them diverted; the slowest took {} ms",
        slowest / MS
    );
    let (longer, shorter) = (sum(|run| run.longer), sum(|run| run.shorter));
    println!("promises became longer {longer} times and shorter {shorter} times");
    // A world in which nothing happens would satisfy every claim.
    let seeds = summaries.len() as u64;
    assert!(claims > seeds && terms > seeds && entries > 20 * seeds, "too little happens");
    assert!(sum(|run| run.reads) > 20 * seeds, "too little is read");
    let (repeated, confirmed, taken_back) =
        (sum(|run| run.repeated), sum(|run| run.confirmed), sum(|run| run.taken_back));
    println!(
        "{repeated} changes asked for again; {confirmed} on trial stayed, {taken_back} were taken back"
    );
    let some = repeated > seeds && confirmed > seeds && taken_back * 8 > seeds;
    assert!(named || some, "clients hardly ever lose an answer, or nothing is on trial");
    assert!(moves > 10 * seeds, "the VIPs are hardly ever moved: {moves} times in {seeds} runs");
    // In every third fleet.
    assert!(named || (longer > seeds / 3 && shorter > seeds / 3), "promises hardly ever change");
    // A disk that takes too long over the candidacy lets another director go first.
    assert!(diverted * 100 < moves, "{diverted} of {moves} moves ended elsewhere");
}

#[test]
fn under_lasting_accidents_the_best_director_serves_and_the_vips_come_to_rest() {
    /// A seed in which the best director has a slow disk, and loses every election to a faulty one.
    const SLOW_SUCCESSOR: u64 = 982;

    let (seeds, trace) = seeds();
    // These runs are three times as long.
    let mut times: Vec<_> = seeds
        .take(1000)
        .chain((!trace).then_some(SLOW_SUCCESSOR))
        .flat_map(|seed| {
            liveness::run(Plan { trace, ..plan(seed) }).unwrap_or_else(|violation| {
                panic!("seed {seed}: {violation}\nto see it again: LVSMESH_SEED={seed} cargo test -p lvsmesh-tests --test sim lasting -- --nocapture")
            })
        })
        .collect();
    times.sort_unstable();
    let (median, slowest) = (times[times.len() / 2] / MS, times[times.len() - 1] / MS);
    println!(
        "{} accidents and repairs; served after {median} ms in the median, {slowest} ms at most",
        times.len()
    );
}

#[test]
fn each_rule_of_availability_is_missed_when_it_is_broken() {
    let (served, dark) = ("would serve better", "could be served");
    let fails = |node: usize| Accident::Program { node };
    let unplugged = |node: usize| Accident::NoCarrier { node, network: 1 };
    let [full, frozen] =
        [DiskFault::Full, DiskFault::Frozen].map(|fault| Accident::Disk { node: 1, fault });
    let rules: [(Broken, &str, &[&[Accident]]); 5] = [
        (Broken::Serving, "ignores its health check", &[&[frozen]]),
        (Broken::Comparison, served, &[&[fails(0), fails(1)]]),
        (Broken::Containment, served, &[&[unplugged(0), unplugged(1)]]),
        (Broken::Recovery, served, &[&[full], &[fails(0)]]),
        (Broken::Electability, dark, &[&[frozen, unplugged(0)]]),
    ];
    let pair = Site { directors: 2, voters: 2, policy: Policy::Strict, accidents: [].into() };
    for (rule, symptom, steps) in rules {
        let run = |seed: u64, broken: Option<Broken>| {
            liveness::run_steps(plan(seed), &pair, steps, broken)
        };
        let shows =
            |seed: &u64| run(*seed, Some(rule)).is_err_and(|it| it.to_string().contains(symptom));
        // The seed decides which director holds first.
        let seed = (0..20).find(shows).unwrap_or_else(|| panic!("{rule:?}: no seed noticed"));
        assert_eq!(run(seed, None), Ok(()), "{rule:?}: seed {seed} fails with all rules too");
    }
}

#[test]
fn a_seed_is_one_history() {
    for seed in [1, 2, 3] {
        assert_eq!(run(plan(seed)), run(plan(seed)), "seed {seed}");
    }
}

/// Runs seeds with a rule left out until one fails. A node that panics has noticed too. These are the rules whose absence a few hundred seeds
/// notice; what takes a rarer coincidence is left out in `lease_exhaustive`, which looks at every one.
#[track_caller]
fn caught(name: &str, left_out: Plan) -> String {
    let found = search_from(left_out.seed).find_map(|seed| {
        let plan = Plan { seed, ..left_out };
        match std::panic::catch_unwind(|| run(plan)) {
            Ok(Ok(_)) => None,
            Ok(Err(violation)) => Some((seed, violation.to_string())),
            Err(said) => {
                let said = said.downcast_ref::<String>().map_or("", String::as_str);
                Some((seed, format!("a node panicked: {said}")))
            }
        }
    });
    let (seed, violation) = found.unwrap_or_else(|| panic!("{name}: no seed noticed"));
    println!("{name}: seed {seed}: {violation}");
    violation
}

#[track_caller]
fn lets_two_hold(name: &str, faults: Faults) {
    let violation = caught(name, Plan { faults, ..plan(0) });
    assert!(violation.contains(MARKER), "{name}: {violation}");
}

#[test]
fn a_holder_that_does_not_look_at_its_lease_is_caught() {
    let faults = Faults { emission_unchecked: true, ..Faults::default() };
    lets_two_hold("emission unchecked", faults);
}

#[test]
fn a_gate_that_passes_everything_is_caught() {
    lets_two_hold("gate open", Faults { gate_open: true, ..Faults::default() });
}

#[test]
fn a_lease_that_outlives_its_promise_is_caught() {
    let faults = Faults { lease_outlives_promise: true, ..Faults::default() };
    lets_two_hold("lease outlives promise", faults);
}

/// A leader counts on an entry that the node had acknowledged: the node finds that it is not there.
#[track_caller]
fn misses_entries(name: &str, forgets: Forgets) {
    let violation = caught(name, Plan { forgets, ..plan(0) });
    assert!(violation.contains("has lost entries"), "{name}: {violation}");
}

#[test]
fn a_disk_that_lies_about_its_writes_is_caught() {
    misses_entries("writes forgotten", Forgets::Writes);
}

#[test]
fn a_damaged_log_that_is_opened_all_the_same_is_caught() {
    misses_entries("last entry forgotten", Forgets::LastEntry);
}

#[test]
fn a_leader_that_answers_reads_without_a_lease_is_caught() {
    let violation = caught("read unvouched", Plan { unvouched: true, ..plan(134) });
    assert!(violation.contains("answered a read"), "{violation}");
}

#[test]
fn a_change_that_is_made_twice_because_its_answer_was_lost_is_caught() {
    let violation = caught("renamed", Plan { renames: true, ..plan(0) });
    assert!(violation.contains("change-"), "{violation}");
}

/// A seed in which a restored sole voter would hold beside the other director.
const RESTORE_SPLITS: u64 = 215;
/// A seed in which the restored image has committed entries that the other node lacks.
const RESTORE_KEEPS_MORE: u64 = 444;

#[test]
fn a_pair_with_a_restored_disk_has_one_holder_and_one_history() {
    let ((seeds, trace), mut reported) = (seeds(), 0);
    for seed in
        seeds.clone().chain([RESTORE_SPLITS, RESTORE_KEEPS_MORE].into_iter().filter(|_| !trace))
    {
        let ending = restores::run(Plan { trace, ..plan(seed) }, false);
        let ending = ending.unwrap_or_else(|violation| panic!("LVSMESH_SEED={seed}: {violation}"));
        reported += usize::from(ending == restores::Ending::Reported);
    }
    println!("seeds {seeds:?}: {reported} ended with a reported fault, the others serving");
}

#[test]
fn a_sole_voter_that_trusts_its_disk_is_found() {
    let violation = |seed: u64| {
        restores::run(plan(seed), true).err().map(|it| it.to_string()).unwrap_or_default()
    };
    let found = search_from(RESTORE_SPLITS).find(|seed| violation(*seed).contains(MARKER));
    println!("seed {} has two holders", found.expect("no seed shows two holders"));
}

/// With fewer than 100 seeds, each pair of kinds is placed on one choice of nodes. `LVSMESH_CASE` traces one case.
fn survives_every_pair_of_faults(directors: usize, voters: usize) {
    let ((seeds, _), traced) = (seeds(), std::env::var("LVSMESH_CASE").ok());
    let cases = pairs::cases(directors, voters, seeds.start, seeds.end - seeds.start >= 100);
    let (mut stops, mut failures) = (0, Vec::new());
    for (seed, case) in (seeds.start..)
        .zip(&cases)
        .filter(|(seed, _)| traced.iter().all(|it| *it == seed.to_string()))
    {
        match pairs::run(Plan { trace: traced.is_some(), ..plan(seed) }, case, None) {
            Ok(approved) => stops += approved,
            Err(violation) => failures.push(format!("LVSMESH_CASE={seed}: {violation}")),
        }
    }
    println!("{} cases, {stops} approved stops", cases.len());
    assert!(failures.is_empty(), "LVSMESH_SEEDS={seeds:?}\n{}", failures.join("\n"));
    assert!(traced.is_some() || stops * 4 > cases.len(), "can-stop hardly ever approves");
}

#[test]
fn every_pair_of_faults_in_a_pair() {
    survives_every_pair_of_faults(2, 2);
}

#[test]
fn every_pair_of_faults_with_a_witness() {
    survives_every_pair_of_faults(2, 3);
}

#[test]
fn every_pair_of_faults_with_three_directors() {
    survives_every_pair_of_faults(3, 3);
}

#[test]
fn a_pair_without_preemption_is_found() {
    let fails = |case: &pairs::Case| pairs::run(plan(0), case, Some(Broken::Preemption)).is_err();
    assert!(pairs::cases(2, 2, 0, true).iter().any(fails));
}
