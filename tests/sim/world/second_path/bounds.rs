//! Schedules with fixed bounds, for faults that a twin would share or that few seeds draw.

use lvsmesh_core::lease::Profile;

use super::schedule::{Layout, SECOND, Schedule, Trouble};
use crate::faults::Fault;
use crate::site::NETWORK_COUNT;
use crate::world::{MS, RunConfig, Time, Violation};

/// Returns the downtime.
fn expect(
    config: RunConfig,
    schedule: &Schedule,
    moves: usize,
    max_downtime: Time,
) -> Result<Time, Violation> {
    let record = schedule.run(config, true)?;
    let downtime = record.total_downtime();
    if record.claims != moves * NETWORK_COUNT || downtime > max_downtime {
        return Err(Violation(format!("{} claims, down for {} ms", record.claims, downtime / MS)));
    }
    Ok(downtime)
}

pub(crate) fn dying_port(config: RunConfig) -> Result<Time, Violation> {
    let phases = [(Trouble::HolderMute, 500 * MS), (Trouble::HolderCutOff, 12 * SECOND)];
    let schedule = Schedule { has_gateway: false, ..Schedule::plain(config.seed, &phases) };
    expect(config, &schedule, 1, 5500 * MS)
}

pub(crate) fn tolerated_management_cut(config: RunConfig) -> Result<Time, Violation> {
    let plain = Schedule::plain(config.seed, &[(Trouble::HolderIsolated, 1450 * MS)]);
    expect(config, &Schedule { timing: Profile::Wan.timing(), ..plain }, 0, 0)
}

/// The VIPs leave once, and return after the repair.
pub(crate) fn failback_to_an_isolated_director(config: RunConfig) -> Result<Time, Violation> {
    let phases = [
        (Trouble::HolderIsolated, 5 * SECOND),
        (Trouble::HolderIsolatedAndWitnessOff, 5 * SECOND),
        (Trouble::HolderIsolated, 15 * SECOND),
    ];
    let schedule = Schedule { fails_back: true, ..Schedule::plain(config.seed, &phases) };
    expect(config, &schedule, 2, SECOND)
}

pub(crate) fn lost_vip_network(config: RunConfig) -> Result<Time, Violation> {
    let plain = Schedule::plain(config.seed, &[(Trouble::HolderIsolated, 6 * SECOND)]);
    let has_gateway = config.seed.is_multiple_of(2);
    let schedule = Schedule { layout: Layout::TwoVipNetworks, has_gateway, ..plain };
    expect(config, &schedule, 1, 2 * SECOND)
}

pub(crate) fn blocked_spare_between_directors(config: RunConfig) -> Result<Time, Violation> {
    let schedule = Schedule {
        layout: Layout::TwoVipNetworks,
        spare_fault: Some(Fault::Cut { from: 0b11, to: 0b11, lease: true, raft: true }),
        ..Schedule::plain(config.seed, &[(Trouble::HolderIsolated, 10 * SECOND)])
    };
    expect(config, &schedule, 1, 4 * SECOND)
}

pub(crate) fn overload(config: RunConfig) -> Result<Time, Violation> {
    let plain = Schedule::plain(config.seed, &[(Trouble::Overload, 60 * SECOND)]);
    expect(config, &Schedule { request_interval: MS / 2, ..plain }, 0, 0)
}

pub(crate) fn busy_holder_that_cannot_send(config: RunConfig) -> Result<Time, Violation> {
    let plain = Schedule::plain(config.seed, &[(Trouble::HolderMute, 10 * SECOND)]);
    expect(config, &Schedule { request_interval: MS / 2, ..plain }, 1, 4500 * MS)
}
