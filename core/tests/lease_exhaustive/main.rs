//! Model-checks the production lease state machine: explores every state that three voters can reach in a small scope.
//!
//! The scope has two directors and a witness, durations of a few ticks, at most three messages in flight, and terms up
//! to two. Messages may be lost, delayed and reordered without limit, and timers may fire arbitrarily late. Any node
//! may campaign, give up or, in some scopes, crash and restart at any time. The Raft model allows more than real Raft:
//! it campaigns at will and without pre-votes, its logs never differ, and a late vote still elects a leader that has
//! stepped down.
//!
//! The invariant is that two nodes never have a lease at once. A crashed node's lease counts until it expires. Mutation
//! tests validate the search: with any one rule disabled, it must find two leases.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails, in its helpers too")]
#![expect(clippy::disallowed_types, reason = "nothing walks through these maps")]
#![expect(clippy::disallowed_methods, reason = "a search says how long it took")]
#![expect(clippy::print_stdout, reason = "and what it came to")]

mod model;
mod search;

use lvsmesh_core::lease::Faults;
use model::Scope;
use search::{SearchResult, search};

/// P = L = 2 ticks, three messages in flight, no crashes. Larger scopes allow only two messages, so that they finish in
/// a test run. `LVSMESH_LEASE_MESSAGES=3` gives them three, which takes 4 GB and half an hour.
const BASE_SCOPE: Scope = Scope {
    promise_ticks: 2,
    lease_ticks: 2,
    alternate_duration_ticks: None,
    max_messages_in_flight: 3,
    max_term: 2,
    max_crashes: 0,
    has_guard: false,
    agent_survives_guard: false,
    leader_claims_vips: false,
    raft_views_may_lag: false,
    duplicates_datagrams: false,
    transfers_bypass_the_gate: false,
    faults: NO_FAULTS,
};

const NO_FAULTS: Faults = Faults {
    lease_outlives_promise: false,
    lease_from_arrival: false,
    silence_ignored: false,
    campaign_under_promise: false,
    kept_after_relinquishing: false,
    relinquish_unfenced: false,
    term_reused: false,
    gate_open: false,
    emission_unchecked: false,
    worth_of_present_span: false,
    shorter_uncapped: false,
    outvoted_unnoticed: false,
};

/// Leaders switch freely between promises of two ticks and one tick.
const ADAPTIVE_SCOPE: Scope =
    Scope { alternate_duration_ticks: Some(1), max_messages_in_flight: 2, ..BASE_SCOPE };

/// Holders retry an expired lease without a time limit, and election results arrive arbitrarily late.
const LAPSING_SCOPE: Scope = Scope {
    leader_claims_vips: true,
    raft_views_may_lag: true,
    max_messages_in_flight: 2,
    ..BASE_SCOPE
};

/// Returns the number of messages in flight for the larger scopes.
fn max_messages_from_env() -> usize {
    std::env::var("LVSMESH_LEASE_MESSAGES").map_or(2, |count| count.parse().expect("a number"))
}

#[track_caller]
fn assert_no_double_lease(name: &str, scope: Scope) -> SearchResult {
    let result = search(scope);
    println!("{name}: {}", result.summary());
    if let Some(trace) = &result.counterexample_trace {
        // `tests/support/split_brain.rs` uses the same marker.
        panic!("SPLIT-BRAIN: two leases at once:\n  {}", trace.join("\n  "));
    }
    // Guard against a vacuous search: leases are won, and two leaders do coexist, so leadership alone is not enough.
    assert!(result.states_with_one_holder > result.state_count / 100, "leases are hardly ever won");
    assert_eq!(result.max_concurrent_leaders, 2, "two leaders at once must occur");
    assert!(result.tenure_count > 1, "some node holds twice");
    result
}

#[track_caller]
fn assert_finds_double_lease(name: &str, scope: Scope) {
    let result = search(scope);
    println!("{name}: {}", result.summary());
    assert!(result.counterexample_trace.is_some(), "{name}: the search did not notice");
}

#[test]
fn two_nodes_never_have_a_lease_at_once() {
    assert_no_double_lease("P=2 L=2", BASE_SCOPE);
}

#[test]
fn leases_never_overlap_when_datagrams_arrive_more_than_once() {
    assert_no_double_lease(
        "P=2 L=2, duplicates",
        Scope { duplicates_datagrams: true, ..BASE_SCOPE },
    );
}

#[test]
fn leases_never_overlap_when_copies_arrive_after_a_restart() {
    let scope = Scope {
        duplicates_datagrams: true,
        max_crashes: 1,
        has_guard: true,
        max_messages_in_flight: max_messages_from_env(),
        ..BASE_SCOPE
    };
    assert_no_double_lease("P=2 L=2, duplicates, one death with a guard", scope);
}

#[test]
fn leases_never_overlap_with_a_crash_and_restart() {
    assert_no_double_lease(
        "P=2 L=2, one crash",
        Scope { max_crashes: 1, max_messages_in_flight: max_messages_from_env(), ..BASE_SCOPE },
    );
}

#[test]
fn leases_never_overlap_when_a_guard_relinquishes_for_a_dead_agent() {
    let scope = Scope {
        max_crashes: 1,
        has_guard: true,
        max_messages_in_flight: max_messages_from_env(),
        ..BASE_SCOPE
    };
    assert_no_double_lease("P=2 L=2, one death with a guard", scope);
}

#[test]
fn search_catches_a_guard_that_relinquishes_for_a_live_agent() {
    let agent_survives_guard = true;
    let scope = Scope {
        max_crashes: 1,
        has_guard: true,
        max_messages_in_flight: max_messages_from_env(),
        agent_survives_guard,
        ..BASE_SCOPE
    };
    assert_finds_double_lease("relinquished for the living", scope);
}

#[test]
fn leases_never_overlap_with_renewal_after_expiry_and_stale_raft_views() {
    let result = assert_no_double_lease("P=2 L=2, lapses and lagging views", LAPSING_SCOPE);
    assert!(
        result.states_with_lapsed_holder > result.state_count / 100,
        "leases hardly ever lapse"
    );
}

#[test]
fn search_catches_a_leader_that_renews_after_voting_for_another_node() {
    let faults = Faults { outvoted_unnoticed: true, ..NO_FAULTS };
    assert_finds_double_lease("outvoted by itself", Scope { faults, ..LAPSING_SCOPE });
}

#[test]
fn search_catches_a_lease_longer_than_the_promise() {
    let faults = Faults { lease_outlives_promise: true, ..NO_FAULTS };
    assert_finds_double_lease("lease longer than the promise", Scope { faults, ..BASE_SCOPE });
}

#[test]
fn search_catches_a_lease_counted_from_ack_arrival() {
    let faults = Faults { lease_from_arrival: true, ..NO_FAULTS };
    assert_finds_double_lease("lease counted from arrival", Scope { faults, ..BASE_SCOPE });
}

#[test]
fn search_catches_a_vote_immediately_after_restart() {
    let faults = Faults { silence_ignored: true, ..NO_FAULTS };
    assert_finds_double_lease(
        "no silence after a restart",
        Scope {
            faults,
            max_crashes: 1,
            max_messages_in_flight: max_messages_from_env(),
            ..BASE_SCOPE
        },
    );
}

#[test]
fn search_catches_a_leadership_transfer_that_bypasses_the_vote_gate() {
    let scope = Scope { transfers_bypass_the_gate: true, ..BASE_SCOPE };
    assert_finds_double_lease("forced transfer bypasses the gate", scope);
}

#[test]
fn search_catches_a_holder_that_relinquishes_but_keeps_holding() {
    let faults = Faults { kept_after_relinquishing: true, ..NO_FAULTS };
    assert_finds_double_lease("relinquished and kept", Scope { faults, ..BASE_SCOPE });
}

#[test]
fn search_catches_a_voter_that_campaigns_before_its_promise_expires() {
    let faults = Faults { campaign_under_promise: true, ..NO_FAULTS };
    assert_finds_double_lease("campaign under a promise", Scope { faults, ..BASE_SCOPE });
}

#[test]
fn search_catches_a_relinquish_that_cancels_a_later_promise_of_its_term() {
    let faults = Faults { relinquish_unfenced: true, term_reused: true, ..NO_FAULTS };
    assert_finds_double_lease(
        "relinquishment without a fence, term reused",
        Scope { faults, ..BASE_SCOPE },
    );
}

#[test]
fn search_catches_a_disabled_vote_gate() {
    let faults = Faults { gate_open: true, ..NO_FAULTS };
    assert_finds_double_lease("open gate", Scope { faults, ..BASE_SCOPE });
}

#[test]
fn leases_never_overlap_when_the_promise_duration_changes() {
    assert_no_double_lease("P=L=2 or 1", ADAPTIVE_SCOPE);
}

#[test]
fn search_catches_an_old_ack_counted_with_the_new_lease_duration() {
    let faults = Faults { worth_of_present_span: true, ..NO_FAULTS };
    // Three messages, so that an ACK can be in flight together with the next two HOLDs.
    let scope = Scope {
        promise_ticks: 1,
        lease_ticks: 1,
        alternate_duration_ticks: Some(2),
        max_messages_in_flight: 3,
        ..ADAPTIVE_SCOPE
    };
    assert_finds_double_lease("worth of the present span", Scope { faults, ..scope });
}

#[test]
fn search_catches_uncapped_old_promises_after_a_shorter_request() {
    let faults = Faults { shorter_uncapped: true, ..NO_FAULTS };
    assert_finds_double_lease(
        "shorter, uncapped",
        Scope { faults, promise_ticks: 3, lease_ticks: 3, ..ADAPTIVE_SCOPE },
    );
}
