use super::*;
use crate::command::Command;
use crate::fleet::test_fleet::{TestFleet, candidate, document, ids};
use crate::state::Parts;

/// Commits the leader's steps. Each director has applied what it has stored.
fn settle(fleet: &mut TestFleet) {
    while let Some(step) = next_step(&fleet.state, fleet.config(), &fleet.matched) {
        fleet.commit(Command::Adapt(step));
    }
}

fn settled(roles: &str, policy: NoQuorum) -> TestFleet {
    let mut fleet = TestFleet::new(roles, policy);
    settle(&mut fleet);
    fleet
}

/// Returns the policy in force and the reported one.
fn policies(fleet: &TestFleet) -> (Policy, Policy) {
    (policy(&fleet.state, &fleet.voters), fleet.state.reported_adaptive_policy().unwrap())
}

const FALLBACK: (Policy, Policy) = (Policy::Vrrp, Policy::Vrrp);
const UNCONFIRMED: (Policy, Policy) = (Policy::Strict, Policy::Vrrp);
const STRICT: (Policy, Policy) = (Policy::Strict, Policy::Strict);

#[test]
fn strict_needs_three_voters_of_which_two_are_directors() {
    for roles in ["d", "dr", "drr", "drrr", "dd"] {
        assert_eq!(policies(&settled(roles, NoQuorum::Adaptive)), FALLBACK, "{roles}");
    }
    for roles in ["ddr", "ddd", "ddrr", "dddd"] {
        assert_eq!(policies(&settled(roles, NoQuorum::Adaptive)), STRICT, "{roles}");
    }
    let mut fleet = TestFleet::new("ddr", NoQuorum::Adaptive);
    fleet.voters = ids(&[1, 2]);
    settle(&mut fleet);
    assert_eq!(policies(&fleet), FALLBACK, "a member that does not vote yet");
}

#[test]
fn strict_is_reported_once_every_director_has_applied_it_and_stored_the_barrier() {
    let mut fleet = TestFleet::new("ddr", NoQuorum::Adaptive);
    let since = fleet.state.applied() + 1;
    fleet.matched.extend([(NodeId(2), since), (NodeId(3), 0)]);
    settle(&mut fleet);
    assert_eq!(policies(&fleet), UNCONFIRMED);
    let lagging = fleet.matched.keys().map(|id| (*id, since - 1)).collect();
    fleet.matched.insert(NodeId(2), since + 1);
    assert_eq!(next_step(&fleet.state, fleet.config(), &lagging), None);
    settle(&mut fleet);
    assert_eq!(policies(&fleet), STRICT);
}

#[test]
fn only_a_removal_that_leaves_too_few_members_returns_to_the_fallback() {
    let mut fleet = settled("ddrr", NoQuorum::Adaptive);
    fleet.commit(Command::Admit(candidate(2, 'd')));
    fleet.voters = ids(&[1, 3]);
    settle(&mut fleet);
    fleet.remove("n4");
    assert_eq!(policies(&fleet), STRICT);
    fleet.remove("n3");
    assert_eq!(policies(&fleet), FALLBACK);
    fleet.commit(Command::Adapt(AdaptiveStep::Commit));
    assert_eq!(policies(&fleet), FALLBACK, "a step that was proposed before the removal");
}

#[test]
fn sole_director_returns_to_the_fallback_when_the_other_rejoins_as_a_real_server() {
    let mut fleet = settled("ddr", NoQuorum::Adaptive);
    fleet.commit(Command::Admit(candidate(2, 'r')));
    assert_eq!(policies(&fleet), FALLBACK);
}

#[test]
fn sole_director_that_was_left_under_strict_returns_to_the_fallback_at_cluster_version_12() {
    let mut fleet = settled("ddr", NoQuorum::Adaptive);
    fleet.state = State::from_parts(Parts { version: 11, ..fleet.state.parts() }).unwrap();
    fleet.commit(Command::Admit(candidate(2, 'r')));
    assert_eq!(policies(&fleet), STRICT);
    fleet.commit(Command::Finalize { level: 12 });
    assert_eq!(policies(&fleet), FALLBACK);
}

#[test]
fn confirmation_does_not_outlast_another_policy() {
    let mut fleet = settled("ddr", NoQuorum::Adaptive);
    let since = fleet.state.adaptive_policy().rollout.unwrap().since;
    fleet.apply(document(NoQuorum::VrrpFallback));
    assert_eq!(fleet.state.reported_adaptive_policy(), None);
    fleet.apply(document(NoQuorum::Adaptive));
    fleet.commit(Command::Adapt(AdaptiveStep::Confirm { since }));
    assert_eq!(policies(&fleet), UNCONFIRMED);
}

#[test]
fn unprobed_group_ends_the_fallback_when_a_second_director_joins() {
    let mut fleet = TestFleet::new("d", NoQuorum::Adaptive);
    let mut unprobed = document(NoQuorum::Adaptive);
    unprobed.vips[0].probe = false;
    fleet.apply(unprobed);
    assert_eq!(policies(&fleet), FALLBACK);
    fleet.commit(Command::Admit(candidate(2, 'd')));
    assert_eq!(policies(&fleet), UNCONFIRMED);
    let probed = document(NoQuorum::Adaptive);
    assert_eq!(weakened_policy(&fleet.state, &fleet.voters, &probed), Some(Policy::Strict));
}

#[test]
fn change_to_adaptive_names_the_policy_that_it_weakens() {
    for (roles, current, weakened) in [
        ("dd", NoQuorum::Strict, Some(Policy::Strict)),
        ("drr", NoQuorum::Sticky, Some(Policy::Sticky)),
        ("dd", NoQuorum::Auto, None),
        ("dd", NoQuorum::Adaptive, None),
        ("ddr", NoQuorum::Strict, None),
        ("ddd", NoQuorum::Auto, None),
    ] {
        let TestFleet { state, voters, .. } = settled(roles, current);
        let found = weakened_policy(&state, &voters, &document(NoQuorum::Adaptive));
        assert_eq!(found, weakened, "{roles}, {current:?}");
        assert_eq!(weakened_policy(&state, &voters, &document(NoQuorum::Auto)), None);
    }
}
