//! Compares what the operator is told with what clients receive.

use lvsmesh_core::vrrp::no_quorum_fallback::Policy;

use crate::site::Site;
use crate::world::operator_reports::{self, Claim};
use crate::{default_config, selected_seeds};

/// Returns a pair for an even seed, and otherwise three directors.
pub(crate) fn site_for(seed: u64) -> Site {
    let (directors, policy) =
        if seed.is_multiple_of(2) { (2, Policy::Vrrp) } else { (3, Policy::Strict) };
    Site { directors, voters: directors, policy, accidents: [].into() }
}

/// Asserts that `claim` holds for every seed, and that the decision without its rule fails with `symptom`.
fn assert_holds_because_of_its_rule(claim: Claim, symptom: &str) {
    let run = |seed: u64, is_naive: bool| {
        operator_reports::run(default_config(seed), &site_for(seed), claim, is_naive)
    };
    for seed in selected_seeds().0.take(200) {
        run(seed, false).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    }
    let violation =
        (0..50).find_map(|seed| run(seed, true).err()).expect("a seed fails without the rule");
    assert!(violation.to_string().starts_with(symptom), "{violation}");
}

#[test]
fn ready_has_a_claim_behind_it() {
    assert_holds_because_of_its_rule(Claim::Ready, "ready, but nobody");
}

#[test]
fn healthy_ends_within_a_bound() {
    assert_holds_because_of_its_rule(Claim::Healthy, "healthy ");
}

#[test]
fn confirmed_move_stays() {
    assert_holds_because_of_its_rule(Claim::Moved, "moved, but then");
}
