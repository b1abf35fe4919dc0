//! Writers and readers use a fleet while its agents are killed, paused and partitioned, and their disks fail. What they
//! are told must agree with the fleet's history: see [`lvsmesh_tests::history`].
//!
//! `LVSMESH_SEED` selects another schedule of faults.

mod aimed_faults;
mod clients;
mod random_faults;
mod scene;

use lvsmesh_tests::concurrency::Limit;
use lvsmesh_tests::document::{LVS_1, LVS_2, LVS_3, RS_1};
use lvsmesh_tests::random::Random;

use self::scene::{Scene, Voters};

const DIRECTOR: &[&str] = &["director"];
const THREE_DIRECTORS: Voters = &[(LVS_1.0, DIRECTOR), (LVS_2.0, DIRECTOR), (LVS_3.0, DIRECTOR)];

/// The clients of one run keep a CPU busy.
static RUNS: Limit = Limit::new(1);

/// Runs each aimed fault once, and `random_rounds` random faults between them.
fn check_history(voters: Voters, seed: u64, random_rounds: u64) {
    let _permit = RUNS.acquire();
    let mut random = Random::new(seed);
    let aims = aimed_faults::for_voters(voters.len());
    let schedule = Vec::from_iter(aims.iter().map(|aim| (random.below(random_rounds), aim)));
    let inject_faults = |scene: &mut Scene| {
        for round in 0..random_rounds {
            for (_, aim) in schedule.iter().filter(|(aimed_round, _)| *aimed_round == round) {
                aim.repeat_until_hit(scene);
            }
            random_faults::inject(scene, &mut random);
        }
    };
    Scene::run(voters, inject_faults, |history| {
        let violations = history.violations();
        let first = &violations[..violations.len().min(10)];
        assert!(violations.is_empty(), "{} violations, starting with {first:#?}", violations.len());
    });
}

#[test]
fn answers_agree_with_the_history_under_faults() {
    check_history(THREE_DIRECTORS, 1, 8);
}

mod long {
    use super::*;

    const ROUNDS: u64 = 60;

    #[test]
    fn answers_of_three_directors_agree_with_the_history() {
        check_history(THREE_DIRECTORS, 2, ROUNDS);
    }

    #[test]
    fn answers_of_a_pair_agree_with_the_history() {
        check_history(&THREE_DIRECTORS[..2], 3, ROUNDS);
    }

    #[test]
    fn answers_of_a_pair_with_a_witness_agree_with_the_history() {
        const VOTERS: Voters =
            &[(LVS_1.0, DIRECTOR), (LVS_2.0, DIRECTOR), (RS_1.0, &["realserver"])];
        check_history(VOTERS, 4, ROUNDS);
    }
}
