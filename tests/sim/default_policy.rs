//! The tests of [`adaptive`]. `LVSMESH_SEED` traces one seed.

use lvsmesh_core::model::Role;

use crate::world::{RunConfig, adaptive};
use crate::{default_config, selected_seeds};

#[test]
fn fleet_of_up_to_four_machines_survives_the_crash_of_any_one() {
    let (seeds, trace) = selected_seeds();
    let mut failures = Vec::new();
    for (machines, directors) in (1..=4).flat_map(|all| (1..=all).map(move |it| (all, it))) {
        let role = |node| if node < directors { Role::Director } else { Role::RealServer };
        let roles: Vec<Role> = (0..machines).map(role).collect();
        for seed in seeds.clone().take(3) {
            let result =
                adaptive::crash_each_machine(RunConfig { trace, ..default_config(seed) }, &roles);
            failures.extend(result.err().map(|it| format!("LVSMESH_SEED={seed}, {roles:?}: {it}")));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn two_directors_never_answer_once_strict_is_reported() {
    let (seeds, trace) = selected_seeds();
    let count = (seeds.clone().count() / 25).clamp(40, 1000);
    let (mut outcomes, mut failures) = (Vec::new(), Vec::new());
    for seed in seeds.take(count) {
        match adaptive::grow_under_faults(RunConfig { trace, ..default_config(seed) }) {
            Ok(outcome) => outcomes.push(outcome),
            Err(violation) => failures.push(format!("LVSMESH_SEED={seed}: {violation}")),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    if outcomes.len() >= 40 {
        assert!(outcomes.iter().any(|it| it.had_two_holders), "no fault split a fleet");
        assert!(outcomes.iter().any(|it| it.had_lagging_director), "no director missed `strict`");
    }
}

#[test]
fn swapped_vote_survives_another_crash_and_returns_after_the_other_director_has_died() {
    let (seeds, trace) = selected_seeds();
    for seed in seeds.take(20) {
        adaptive::repair_a_director(RunConfig { trace, ..default_config(seed) })
            .unwrap_or_else(|violation| panic!("LVSMESH_SEED={seed}: {violation}"));
    }
}
