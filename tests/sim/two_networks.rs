//! The tests of [`scenarios`], apart from the twin runs. `LVSMESH_SEED` traces one seed.

use lvsmesh_tests::split_brain::MARKER;

use crate::world::second_path::scenarios;
use crate::world::{RunConfig, Violation, restores};
use crate::{default_config, selected_seeds};

fn assert_passes(limit: usize, run: impl Fn(RunConfig) -> Result<(), Violation>) {
    let (seeds, trace) = selected_seeds();
    let failure = |seed| {
        let violation = run(RunConfig { trace, ..default_config(seed) }).err()?;
        Some(format!("LVSMESH_SEED={seed}: {violation}"))
    };
    let failures: Vec<String> = seeds.take(limit).filter_map(failure).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn faults_of_both_networks_and_a_clone_leave_one_holder_and_heal() {
    assert_passes(1000, scenarios::random_faults);
}

#[test]
fn fleet_survives_a_management_outage_and_a_restart_of_each_voter_during_it() {
    assert_passes(200, scenarios::restarts_during_an_outage);
}

#[test]
fn pair_with_a_restored_disk_has_one_holder_and_one_history() {
    assert_passes(1000, |config| restores::run_with_two_networks(config).map(drop));
}

#[test]
fn clone_at_a_spare_address_renews_no_lease() {
    assert_passes(100, |config| scenarios::holder_reaches_only_a_clone(config, false));
}

/// This is the clone that ADR 0018 names as undetected.
#[test]
fn clone_that_has_had_the_registered_address_causes_a_split_brain() {
    let run = |seed| scenarios::holder_reaches_only_a_clone(default_config(seed), true).err();
    assert!((0..10).filter_map(run).any(|violation| violation.to_string().contains(MARKER)));
}
