//! Twin runs: one seeded schedule of faults and requests runs with the shortcuts of ADR 0017, and without them. The
//! shortcuts must do no worse, apart from [`TOLERANCE`] and the trades that the ADR lists.
//!
//! [`pools`] compares with `suspect: false`, [`crate::world::twins`] without confirmations, and
//! [`second_path::twins`] with a single network.

mod pools;
mod schedulers;

use lvsmesh_core::model::Scheduler;

use crate::world::twins::{self, Fault, Trade};
use crate::world::{MS, RunConfig, Time, Violation, second_path};
use crate::{default_config, selected_seeds};

/// For how long clients may fare worse with the shortcuts: the time until a suspect is checked again.
pub(crate) const TOLERANCE: Time = 1_100 * MS;

/// Compares the downtime in each step of two runs. Every span of steps counts by itself, so that a gain during one
/// fault cannot hide a loss during another.
pub(crate) fn compare_downtime(with: &[Time], without: &[Time]) -> Result<(), Violation> {
    let (mut excess, mut worst) = (0, 0);
    for (with, without) in with.iter().zip(without) {
        excess = (*with + excess).saturating_sub(*without);
        worst = excess.max(worst);
    }
    match worst > TOLERANCE {
        true => Err(Violation::new(format!("clients fail for {} ms longer", worst / MS))),
        false => Ok(()),
    }
}

/// Runs the selected seeds, at most `limit`. `compare` returns the downtime that the shortcuts saved, and this function
/// its sum.
fn assert_no_worse(limit: usize, compare: impl Fn(RunConfig) -> Result<Time, Violation>) -> Time {
    let ((seeds, trace), mut saved, mut failures) = (selected_seeds(), 0, Vec::new());
    for seed in seeds.take(limit) {
        match compare(RunConfig { trace, ..default_config(seed) }) {
            Ok(time) => saved += time,
            Err(violation) => failures.push(format!("LVSMESH_SEED={seed}: {violation}")),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    saved
}

fn assert_suspects_do_no_worse(plan: pools::Plan) {
    let saved = assert_no_worse(1000, |config| {
        Scheduler::ALL.into_iter().map(|it| pools::compare(config.seed, plan, it)).sum()
    });
    assert!(saved > 0, "no suspect has ever helped");
}

#[test]
fn rolling_deployment_with_warm_up() {
    assert_suspects_do_no_worse(pools::Plan::RollingDeployment);
}

#[test]
fn restart_within_the_retries() {
    assert_suspects_do_no_worse(pools::Plan::Restart);
}

#[test]
fn overlapping_faults_of_real_servers() {
    assert_suspects_do_no_worse(pools::Plan::Overlapping);
}

#[test]
fn cut_that_is_shorter_than_the_promise() {
    assert_no_worse(500, |config| twins::compare(config, Fault::ShortCut));
}

#[test]
fn delay_that_is_shorter_than_the_promise() {
    assert_no_worse(500, |config| twins::compare(config, Fault::Delay));
}

#[test]
fn split_segment_with_clients_on_either_side() {
    assert_no_worse(500, |config| twins::compare(config, Fault::Split));
}

#[test]
fn split_that_leaves_the_standby_alone_with_the_clients() {
    assert_no_worse(100, |config| twins::compare(config, Fault::LoneStandby));
}

#[test]
fn lasting_fault_of_a_director() {
    let saved = assert_no_worse(500, |config| twins::compare(config, Fault::Lasting));
    assert!(saved > 0 || selected_seeds().1, "no confirmation has ever helped");
}

#[test]
fn faults_with_a_second_path_that_works_or_is_dead_slow_filtered_or_flapping() {
    let saved = assert_no_worse(500, second_path::twins::compare);
    assert!(saved > 0 || selected_seeds().1, "the second path has never helped");
}

#[test]
fn last_packet_of_a_dying_port_does_not_keep_the_vips() {
    assert_no_worse(20, second_path::bounds::dying_port);
}

#[test]
fn management_cut_that_the_profile_tolerates_moves_nothing() {
    assert_no_worse(20, second_path::bounds::tolerated_management_cut);
}

#[test]
fn failback_waits_while_its_target_is_reached_only_on_a_spare() {
    assert_no_worse(20, second_path::bounds::failback_to_an_isolated_director);
}

#[test]
fn holder_that_loses_its_registered_vip_network_is_replaced_within_two_seconds() {
    assert_no_worse(20, second_path::bounds::lost_vip_network);
}

#[test]
fn handover_avoids_a_blocked_spare() {
    assert_no_worse(20, second_path::bounds::blocked_spare_between_directors);
}

#[test]
fn overload_that_follows_the_vip_moves_nothing() {
    assert_no_worse(20, second_path::bounds::overload);
}

#[test]
fn busy_holder_that_cannot_send_hands_over() {
    assert_no_worse(20, second_path::bounds::busy_holder_that_cannot_send);
}

#[test]
fn manual_lists_every_trade() {
    let (_, list) = include_str!("../../docs/adr/0017-hints-and-confirmations.md")
        .split_once("## Trades")
        .unwrap();
    let of_second_path = second_path::twins::Trade::ALL.map(second_path::twins::Trade::situation);
    for situation in Trade::ALL.map(Trade::situation).into_iter().chain(of_second_path) {
        assert!(list.contains(&format!("| {situation}")), "{situation}");
    }
}
