//! Deterministic simulation of a five-node fleet, without threads, sockets or real clocks. It runs the production VIP
//! engine, Raft node (on an in-memory log), replicated state, kernel planner and membership logic from one seed.
//!
//! The network loses, delays, duplicates and reorders messages, and cuts links in one or both directions, on one or
//! both planes. Agents are killed and paused, machines lose power, disks fail, interfaces lose carrier, clocks drift by
//! 2 %, and threads wake up late.
//!
//! Agents die with or without their guard and run directory, while their kernels keep addresses and filters. VIP groups
//! have either kind of `attach` and addresses of both families, and change while they are held.
//!
//! After every event, at most one node may emit, at most one would answer for each address, each term has one leader,
//! and all nodes agree on the log and on the state after each entry. After the faults heal, planned moves of the VIPs
//! must complete quickly. At the end, every node has the newest revision and one director serves.
//!
//! [`liveness`] checks lasting faults of machines, disks and two client networks under each `no_quorum` policy.
//! [`restores`] covers pairs with clean stops and restored disks, and [`pairs`] covers every pair of faults, also with
//! named failover sets.
//! [`world::node_down`] covers pairs in which one or both directors declare the other down.
//! [`world::adaptive`] covers fleets that grow under `no_quorum: adaptive`.
//! [`false_alarms`] covers pauses and short link failures, as a client with an ARP cache sees them.
//! [`world::holders`] covers all timing profiles, and other hosts on the segment.
//! [`confirmations`] covers the faults that the successor confirms, and those that it must not.
//! [`twins`] compares suspects and confirmations with waiting, and two paths between the voters with one.
//! [`two_networks`] covers faults of both paths, and clones.
//! [`operator`] compares "ready", "healthy" and "moved" with what clients receive, and [`plans`] does so for a plan.
//!
//! ```text
//! LVSMESH_SEED=7 cargo test -p lvsmesh-tests --test sim -- --nocapture     one seed, with a trace
//! LVSMESH_SEEDS=5000..9000 cargo test -p lvsmesh-tests --test sim          other seeds; prints progress
//! LVSMESH_FLEET_HOURS=10 cargo test -p lvsmesh-tests --test sim a_fleet -- --nocapture
//!                                                                          ten more simulated hours for the ledger
//! ```
#![allow(
    clippy::unwrap_used,
    clippy::unwrap_in_result,
    clippy::print_stdout,
    reason = "all of it is a test, and says what it came to"
)]

mod check;
mod clients;
mod default_policy;
mod faults;
mod fleet;
mod kernel;
mod long;
mod network;
mod node;
mod one_holder;
mod operator;
mod plans;
mod probes;
mod rng;
mod rollback_checker;
mod site;
mod twins;
mod two_networks;
mod world;

use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use lvsmesh_core::lease::Faults;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use lvsmesh_tests::split_brain::MARKER;
use node::DiskBug;
use site::{Accident, DiskFault, Site};
use world::restores::Scenario;
use world::{
    DisabledRule, MS, RunConfig, Summary, Violation, confirmations, false_alarms, liveness, pairs,
    restores, run_simulation,
};

const DEFAULT_SEEDS: Range<u64> = 0..5000;

fn default_config(seed: u64) -> RunConfig {
    RunConfig {
        seed,
        faults: Faults::default(),
        disk_bug: DiskBug::None,
        reads_without_lease: false,
        rekeys_retries: false,
        trace: false,
    }
}

/// Returns the seeds to run, and whether `LVSMESH_SEED` selected a single seed.
fn selected_seeds() -> (Range<u64>, bool) {
    let parse_seed = |text: &str| text.trim().parse::<u64>().expect("a seed is a number");
    if let Ok(seed) = std::env::var("LVSMESH_SEED") {
        let seed = parse_seed(&seed);
        return (seed..seed + 1, true);
    }
    match std::env::var("LVSMESH_SEEDS") {
        Ok(range) => {
            let (from, to) = range.split_once("..").expect("LVSMESH_SEEDS=FROM..TO");
            (parse_seed(from)..parse_seed(to), false)
        }
        Err(_) => (DEFAULT_SEEDS, false),
    }
}

/// Returns the seeds to search for an injected bug, starting with a seed that is known to expose it.
fn seeds_starting_at(likely_seed: u64) -> impl Iterator<Item = u64> {
    (likely_seed..1000).chain(0..likely_seed)
}

#[derive(Default)]
struct Results {
    passed: Vec<Summary>,
    first_failure: Option<(u64, Violation)>,
}

/// Runs seeds in order on one thread per core, until a seed fails.
fn run_seeds_in_parallel(
    seeds: &Range<u64>,
    trace: bool,
) -> Result<Vec<Summary>, (u64, Violation)> {
    let next = AtomicU64::new(seeds.start);
    let results: Mutex<Results> = Mutex::default();
    let worker = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return;
            }
            let result = run_simulation(RunConfig { trace, ..default_config(seed) });
            let mut results = results.lock().unwrap();
            match result {
                Ok(summary) => results.passed.push(summary),
                Err(violation) => {
                    results.first_failure.get_or_insert((seed, violation));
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
            scope.spawn(worker);
        }
    });
    let Results { passed, first_failure } = results.into_inner().unwrap();
    first_failure.map_or(Ok(passed), Err)
}

#[test]
fn service_keeps_a_destination_and_directors_converge_under_random_health_faults() {
    let (seeds, _) = selected_seeds();
    seeds.for_each(probes::run_health_simulation);
}

#[test]
fn leader_that_crashes_between_its_send_and_its_write_loses_no_acknowledged_change() {
    let (seeds, trace) = selected_seeds();
    let mut crashes = 0;
    for seed in seeds.clone().take(500) {
        let summary = world::run_with_failing_leaders(RunConfig { trace, ..default_config(seed) })
            .unwrap_or_else(|violation| panic!("LVSMESH_SEED={seed}: {violation}"));
        crashes += summary.crashes_between_send_and_write;
    }
    let run_count = (seeds.end - seeds.start).min(500);
    assert!(trace || crashes >= run_count, "only {crashes} such crashes in {run_count} runs");
}

#[test]
fn a_fleet_under_every_fault_keeps_one_holder_and_one_log_and_recovers() {
    if let Some(hours) = long::requested_hours() {
        return long::run_seed_batches(hours);
    }
    let (seeds, single_seed) = selected_seeds();
    let summaries = run_seeds_in_parallel(&seeds, single_seed).unwrap_or_else(|(seed, violation)| {
        panic!(
            "seed {seed}: {violation}\nto see it again: LVSMESH_SEED={seed} cargo test -p lvsmesh-tests --test sim a_fleet -- --nocapture"
        )
    });
    let sum = |field: fn(&Summary) -> u64| summaries.iter().map(field).sum::<u64>();
    let (claims, terms, entries) =
        (sum(|run| run.claims), sum(|run| run.terms), sum(|run| run.entries));
    let slowest = summaries.iter().map(|run| run.recovery_time).max().unwrap_or(0);
    println!(
        "{} seeds: {} events, {} crashes, {terms} terms, {claims} claims, {entries} entries, {} reads; at most {} ms from mended to held",
        summaries.len(),
        sum(|run| run.events),
        sum(|run| run.crashes),
        sum(|run| run.answered_reads),
        slowest / MS
    );
    let (moves, slowest) =
        (sum(|run| run.moves), summaries.iter().map(|run| run.slowest_move).max().unwrap_or(0));
    let diverted = sum(|run| run.diverted_moves);
    println!(
        "{moves} planned moves, {diverted} of them diverted; the slowest took {} ms",
        slowest / MS
    );
    let (longer, shorter) = (sum(|run| run.promise_increases), sum(|run| run.promise_decreases));
    println!("promises became longer {longer} times and shorter {shorter} times");
    // An idle simulation would satisfy every invariant trivially.
    let seeds = summaries.len() as u64;
    assert!(claims > seeds && terms > seeds && entries > 20 * seeds, "too little happens");
    assert!(sum(|run| run.answered_reads) > 20 * seeds, "too little is read");
    let (retries, confirmed, rolled_back) =
        (sum(|run| run.retries), sum(|run| run.confirmed), sum(|run| run.rolled_back));
    println!(
        "{retries} changes asked for again; {confirmed} on trial stayed, {rolled_back} were taken back"
    );
    let enough_client_activity = retries > seeds && confirmed > seeds && rolled_back * 8 > seeds;
    assert!(
        single_seed || enough_client_activity,
        "clients hardly ever lose an answer, or nothing is on trial"
    );
    assert!(moves > 10 * seeds, "the VIPs are hardly ever moved: {moves} times in {seeds} runs");
    // Only every third fleet has adaptive timing.
    assert!(
        single_seed || (longer > seeds / 3 && shorter > seeds / 3),
        "promises hardly ever change"
    );
    // If the successor's disk is slow to persist its candidacy, another director can win.
    assert!(diverted * 100 < moves, "{diverted} of {moves} moves ended elsewhere");
}

#[test]
fn under_lasting_accidents_the_best_director_serves_and_vips_stop_moving() {
    /// A seed in which the best director has a slow disk, and loses every election to a faulty one.
    const SLOW_SUCCESSOR_SEED: u64 = 982;

    let (seeds, trace) = selected_seeds();
    // These runs are three times as long.
    let mut recovery_times: Vec<_> = seeds
        .take(1000)
        .chain((!trace).then_some(SLOW_SUCCESSOR_SEED))
        .flat_map(|seed| {
            liveness::run_liveness_simulation(RunConfig { trace, ..default_config(seed) }).unwrap_or_else(|violation| {
                panic!("seed {seed}: {violation}\nto see it again: LVSMESH_SEED={seed} cargo test -p lvsmesh-tests --test sim lasting -- --nocapture")
            })
        })
        .collect();
    recovery_times.sort_unstable();
    let (median, slowest) = (
        recovery_times[recovery_times.len() / 2] / MS,
        recovery_times[recovery_times.len() - 1] / MS,
    );
    println!(
        "{} accidents and repairs; served after {median} ms in the median, {slowest} ms at most",
        recovery_times.len()
    );
}

#[test]
fn disabling_any_availability_rule_is_detected() {
    let (suboptimal_holder, unserved) = ("would serve better", "could be served");
    let failing_program = |node: usize| Accident::Program { node };
    let unplugged = |node: usize| Accident::NoCarrier { node, network: 1 };
    let [full, frozen] =
        [DiskFault::Full, DiskFault::Frozen].map(|fault| Accident::Disk { node: 1, fault });
    let rules: [(DisabledRule, &str, &[&[Accident]]); 5] = [
        (DisabledRule::Serving, "ignores its health check", &[&[frozen]]),
        (DisabledRule::Comparison, suboptimal_holder, &[&[failing_program(0), failing_program(1)]]),
        (DisabledRule::Containment, suboptimal_holder, &[&[unplugged(0), unplugged(1)]]),
        (DisabledRule::Recovery, suboptimal_holder, &[&[full], &[failing_program(0)]]),
        (DisabledRule::Electability, unserved, &[&[frozen, unplugged(0)]]),
    ];
    let pair = Site { directors: 2, voters: 2, policy: Policy::Strict, accidents: [].into() };
    for (rule, symptom, steps) in rules {
        let run = |seed: u64, disabled_rule: Option<DisabledRule>| {
            liveness::run_steps(default_config(seed), &pair, steps, disabled_rule)
        };
        let shows_symptom =
            |seed: &u64| run(*seed, Some(rule)).is_err_and(|it| it.to_string().contains(symptom));
        // The seed decides which director holds first.
        let seed =
            (0..20).find(shows_symptom).unwrap_or_else(|| panic!("{rule:?}: no seed noticed"));
        assert_eq!(run(seed, None), Ok(()), "{rule:?}: seed {seed} fails with all rules too");
    }
}

#[test]
fn same_seed_gives_identical_run() {
    for seed in [1, 2, 3] {
        assert_eq!(
            run_simulation(default_config(seed)),
            run_simulation(default_config(seed)),
            "seed {seed}"
        );
    }
}

/// Runs seeds with an injected bug until one fails or panics with the `expected` text. Suits bugs that a few hundred
/// seeds expose. Bugs that need a rarer interleaving are injected in `lease_exhaustive`, which searches all states.
#[track_caller]
fn assert_detected(name: &str, buggy_config: RunConfig, expected: &str) {
    let mut violations = seeds_starting_at(buggy_config.seed).filter_map(|seed| {
        let config = RunConfig { seed, ..buggy_config };
        match std::panic::catch_unwind(|| run_simulation(config)) {
            Ok(Ok(_)) => None,
            Ok(Err(violation)) => Some((seed, violation.to_string())),
            Err(payload) => {
                let payload = payload.downcast_ref::<String>().map_or("", String::as_str);
                Some((seed, format!("a node panicked: {payload}")))
            }
        }
    });
    // One bug can break several invariants, and the seed decides which breaks first.
    let found = violations.find(|(_, violation)| violation.contains(expected));
    let (seed, violation) = found.unwrap_or_else(|| panic!("{name}: no seed noticed"));
    println!("{name}: seed {seed}: {violation}");
}

#[track_caller]
fn assert_causes_split_brain(name: &str, faults: Faults) {
    assert_detected(name, RunConfig { faults, ..default_config(0) }, MARKER);
}

#[test]
fn split_brain_is_detected_when_nodes_answer_without_checking_the_lease() {
    let faults = Faults { emission_unchecked: true, ..Faults::default() };
    assert_causes_split_brain("emission unchecked", faults);
}

#[test]
fn split_brain_is_detected_when_the_vote_gate_is_disabled() {
    assert_causes_split_brain("gate open", Faults { gate_open: true, ..Faults::default() });
}

#[test]
fn split_brain_is_detected_when_a_lease_outlives_its_promise() {
    let faults = Faults { lease_outlives_promise: true, ..Faults::default() };
    assert_causes_split_brain("lease outlives promise", faults);
}

/// Asserts that a node detects the loss of an entry that it had acknowledged to the leader.
#[track_caller]
fn assert_lost_entries_detected(name: &str, disk_bug: DiskBug) {
    assert_detected(name, RunConfig { disk_bug, ..default_config(0) }, "has lost entries");
}

#[test]
fn disk_that_loses_acknowledged_writes_is_detected() {
    assert_lost_entries_detected("writes forgotten", DiskBug::LosesWrites);
}

#[test]
fn opening_a_log_that_lost_its_last_entry_is_detected() {
    assert_lost_entries_detected("last entry forgotten", DiskBug::LosesLastEntry);
}

#[test]
fn read_served_without_a_lease_is_detected() {
    let config = RunConfig { reads_without_lease: true, ..default_config(166) };
    assert_detected("read unvouched", config, "answered a read");
}

#[test]
fn change_applied_twice_after_a_lost_response_is_detected() {
    assert_detected("renamed", RunConfig { rekeys_retries: true, ..default_config(0) }, "change-");
}

/// Seeds for the scripted scenarios, in which a clean stop may still be interrupted.
const SCRIPTED_RESTORE_SEEDS: Range<u64> = 0..10;

#[test]
fn a_pair_with_a_restored_disk_has_one_holder_and_one_history() {
    let ((seeds, trace), mut reported) = (selected_seeds(), 0);
    let scripted =
        [Scenario::TwoSoleVoters, Scenario::ImageAheadOfPeer].into_iter().flat_map(|scenario| {
            SCRIPTED_RESTORE_SEEDS
                .filter(|seed| !trace || seeds.contains(seed))
                .map(move |seed| (seed, scenario))
        });
    for (seed, scenario) in seeds.clone().map(|seed| (seed, Scenario::Random)).chain(scripted) {
        let ending = restores::run(RunConfig { trace, ..default_config(seed) }, scenario);
        let ending = ending
            .unwrap_or_else(|violation| panic!("LVSMESH_SEED={seed}, {scenario:?}: {violation}"));
        reported += usize::from(ending == restores::RunOutcome::RestoreReported);
    }
    println!("seeds {seeds:?}: {reported} ended with a reported fault, the others serving");
}

#[test]
fn node_down_loses_no_change_unless_both_ran_it_and_then_the_fork_is_reported() {
    let (seeds, trace) = selected_seeds();
    let (mut runs, mut commands, mut forks) = (0, 0, 0);
    for seed in seeds.take(1000) {
        let is_careful = seed % 2 == 0;
        let outcome =
            world::node_down::run(RunConfig { trace, ..default_config(seed) }, is_careful)
                .unwrap_or_else(|violation| panic!("LVSMESH_SEED={seed}: {violation}"));
        runs += 1;
        commands += outcome.accepted_commands;
        forks += u64::from(outcome.is_forked);
    }
    println!("{runs} runs: {commands} commands accepted, {forks} forks reported");
    assert!(trace || (commands > runs && forks > runs / 10), "too little happens");
}

#[test]
fn sole_voter_campaigning_without_consent_causes_split_brain() {
    let violation = |seed: u64| {
        restores::run_without_peer_consent(default_config(seed))
            .err()
            .map_or_default(|it| it.to_string())
    };
    let found = SCRIPTED_RESTORE_SEEDS.into_iter().find(|seed| violation(*seed).contains(MARKER));
    println!("seed {} has two holders", found.expect("no seed shows two holders"));
}

fn assert_survives_every_pair_of_faults(directors: usize, voters: usize) {
    assert_survives(|seed, all_placements| pairs::cases(directors, voters, seed, all_placements));
}

/// Runs every pair of fault kinds, on all placements if there are at least 100 seeds. `LVSMESH_CASE` traces one case.
fn assert_survives(cases: impl Fn(u64, bool) -> Vec<pairs::Case>) {
    let ((seeds, _), traced_case) = (selected_seeds(), std::env::var("LVSMESH_CASE").ok());
    let cases = cases(seeds.start, seeds.end - seeds.start >= 100);
    let (mut stops, mut failures) = (0, Vec::new());
    for (seed, case) in (seeds.start..)
        .zip(&cases)
        .filter(|(seed, _)| traced_case.iter().all(|it| *it == seed.to_string()))
    {
        match pairs::run(
            RunConfig { trace: traced_case.is_some(), ..default_config(seed) },
            case,
            None,
        ) {
            Ok(approved) => stops += approved,
            Err(violation) => failures.push(format!("LVSMESH_CASE={seed}: {violation}")),
        }
    }
    println!("{} cases, {stops} approved stops", cases.len());
    assert!(failures.is_empty(), "LVSMESH_SEEDS={seeds:?}\n{}", failures.join("\n"));
    assert!(traced_case.is_some() || stops * 4 > cases.len(), "can-stop hardly ever approves");
}

#[test]
fn two_directors_survive_every_pair_of_faults() {
    assert_survives_every_pair_of_faults(2, 2);
}

#[test]
fn two_directors_and_a_witness_survive_every_pair_of_faults() {
    assert_survives_every_pair_of_faults(2, 3);
}

#[test]
fn three_directors_survive_every_pair_of_faults() {
    assert_survives_every_pair_of_faults(3, 3);
}

#[test]
fn three_sets_on_two_directors_survive_every_pair_of_faults() {
    assert_survives(|seed, all_placements| pairs::cases_with_named_sets(2, seed, all_placements));
}

#[test]
fn three_sets_on_three_directors_survive_every_pair_of_faults() {
    assert_survives(|seed, all_placements| pairs::cases_with_named_sets(3, seed, all_placements));
}

#[test]
fn disabling_preemption_in_a_pair_is_detected() {
    let fails = |case: &pairs::Case| {
        pairs::run(default_config(0), case, Some(DisabledRule::Preemption)).is_err()
    };
    let all_placements = true;
    assert!(pairs::cases(2, 2, 0, all_placements).iter().any(fails));
}

/// Runs every false alarm once for each 30 seeds, and at most five times. `LVSMESH_CASE` traces one case.
fn assert_false_alarms_end_where_they_began(directors: usize, voters: usize, policy: Policy) {
    let ((seeds, _), traced_case) = (selected_seeds(), std::env::var("LVSMESH_CASE").ok());
    let cases = false_alarms::cases(directors, voters, policy);
    let rounds = (seeds.clone().count() / 30).clamp(1, 5);
    let failures: Vec<String> = (seeds.start..)
        .zip(cases.iter().cycle().take(rounds * cases.len()))
        .filter(|(seed, _)| traced_case.iter().all(|it| *it == seed.to_string()))
        .filter_map(|(seed, case)| {
            let config = RunConfig { trace: traced_case.is_some(), ..default_config(seed) };
            false_alarms::run(config, case)
                .err()
                .map(|violation| format!("LVSMESH_CASE={seed}: {violation}"))
        })
        .collect();
    assert!(failures.is_empty(), "LVSMESH_SEEDS={seeds:?}\n{}", failures.join("\n"));
}

#[test]
fn false_alarms_in_a_pair_end_where_they_began() {
    assert_false_alarms_end_where_they_began(2, 2, Policy::Vrrp);
}

#[test]
fn false_alarms_with_a_witness_end_where_they_began() {
    assert_false_alarms_end_where_they_began(2, 3, Policy::Strict);
}

#[test]
fn false_alarms_with_three_directors_end_where_they_began() {
    assert_false_alarms_end_where_they_began(3, 3, Policy::Vrrp);
}

/// Runs every fault on each site once for each 10 seeds, at most ten times. Every second round loses fitness reports.
#[test]
fn confirmed_faults_move_the_vips_at_once_and_shared_ones_do_not() {
    let ((seeds, _), traced_case) = (selected_seeds(), std::env::var("LVSMESH_CASE").ok());
    let sites = [(2, 2, Policy::Vrrp), (2, 3, Policy::Strict), (3, 3, Policy::Strict)].map(
        |(directors, voters, policy)| Site { directors, voters, policy, accidents: [].into() },
    );
    let rounds = 0..(seeds.clone().count() / 10).clamp(2, 10);
    let cases = rounds.flat_map(|round| {
        sites
            .iter()
            .flat_map(move |site| confirmations::FAULTS.map(|fault| (site, fault, round % 2 == 1)))
    });
    let failures: Vec<String> = (seeds.start..)
        .zip(cases)
        .filter(|(seed, _)| traced_case.iter().all(|it| *it == seed.to_string()))
        .filter_map(|(seed, case @ (site, fault, loses_reports))| {
            let config = RunConfig { trace: traced_case.is_some(), ..default_config(seed) };
            let violation = confirmations::run(config, site, fault, loses_reports).err()?;
            Some(format!("LVSMESH_CASE={seed}: {case:?}: {violation}"))
        })
        .collect();
    assert!(failures.is_empty(), "LVSMESH_SEEDS={seeds:?}\n{}", failures.join("\n"));
}
