//! The tests of [`holders`]. `LVSMESH_SEED` traces one seed.

use crate::world::RunConfig;
use crate::world::holders::{self, Script, scenarios};
use crate::{default_config, selected_seeds};

/// Runs `script` with a fifth of the selected seeds, but at least five and at most `limit`.
fn assert_passes(script: Script, limit: usize) {
    let (seeds, trace) = selected_seeds();
    let count = (seeds.clone().count() / 5).clamp(5, limit);
    let failures: Vec<String> = seeds
        .take(count)
        .filter_map(|seed| {
            let violation =
                holders::run(RunConfig { trace, ..default_config(seed) }, script).err()?;
            Some(format!("LVSMESH_SEED={seed}: {violation}"))
        })
        .collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn random_faults_leave_one_holder_for_every_kind_of_vip() {
    assert_passes(holders::random_faults, 1000);
}

/// In these seeds, a pair's holder gets its first lease while it reports the stranger.
#[test]
fn warning_about_a_stranger_survives_a_renewed_claim() {
    let script = scenarios::stranger_causes_a_warning_and_blocks_no_takeover;
    for seed in [13, 18] {
        holders::run(default_config(seed), script)
            .unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    }
}

macro_rules! scenario_tests {
    ($($name:ident,)*) => {$(
        #[test]
        fn $name() {
            assert_passes(scenarios::$name, 100);
        }
    )*};
}

scenario_tests! {
    cold_start_elects_a_leader_within_a_failover,
    killed_container_leaves_no_second_answer,
    survivor_keeps_its_address_despite_a_stranger,
    host_that_only_sends_blocks_no_first_claim,
    stranger_causes_a_warning_and_blocks_no_takeover,
    rolling_restart_beside_a_stranger_ends_with_a_holder,
    first_claim_yields_to_any_host_that_answers,
    wrong_password_without_the_address_moves_nothing,
    wrong_password_with_the_address_takes_it,
    hung_holder_is_no_stranger,
    removed_holder_is_no_stranger,
    virtual_mac_is_no_stranger,
    arp_proxy_is_no_stranger,
    holder_with_a_changed_mac_is_no_stranger,
    frozen_keepalived_is_no_stranger,
    address_on_the_standby_costs_only_that_address,
    abandoned_contest_is_retried,
    named_set_starts_on_its_preferred_director,
    named_set_leaves_a_holder_with_a_stale_log,
    named_set_survives_a_dead_arbiter_while_a_majority_reports,
    failback_waits_until_the_target_reaches_the_network,
    healed_split_ends_without_adverts,
    named_set_with_priority_two_stays,
    large_claim_or_release_that_is_cut_short_leaves_one_holder,
}
