//! [Twin runs](crate::twins) that compare two paths with one.

use lvsmesh_core::time::nanos;

use super::schedule::{Layout, Record, SECOND, Schedule, Trouble};
use crate::faults::Fault;
use crate::site::NETWORK_COUNT;
use crate::twins::compare_downtime;
use crate::world::{MS, RunConfig, Time, Violation};

/// A way in which the second path may do worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trade {
    LostVipNetwork,
    IntermittentSpare,
    SlowSpare,
    FilteredSpare,
    BlockedPort,
}

impl Trade {
    pub(crate) const ALL: [Self; 5] = [
        Self::LostVipNetwork,
        Self::IntermittentSpare,
        Self::SlowSpare,
        Self::FilteredSpare,
        Self::BlockedPort,
    ];

    /// Returns the start of the trade's row in the manual.
    pub(crate) const fn situation(self) -> &'static str {
        match self {
            Self::LostVipNetwork => "Only the holder loses the network that it joined on",
            Self::IntermittentSpare => "The management network is down, and the second path works",
            Self::SlowSpare => "The management network is down, and the second path is too slow",
            Self::FilteredSpare => "The management network is down, and the second path blocks",
            Self::BlockedPort => "A firewall blocks TCP 7400 or UDP 7401",
        }
    }

    /// Returns what the trade excuses in one phase, from the schedule alone.
    fn excuse(self, schedule: &Schedule, phase: usize) -> Excuse {
        let (trouble, duration) = schedule.phases[phase];
        let promise = nanos(schedule.timing.span.promise);
        // After the first phase, the standby may hold, and another voter may still be starting.
        let isolates_successor = phase > 0 && trouble == Trouble::StandbyIsolated;
        let loses_witness = trouble == Trouble::HolderIsolatedAndWitnessOff;
        let isolates_holder =
            trouble == Trouble::HolderIsolated || loses_witness || isolates_successor;
        let is_outage = matches!(trouble, Trouble::Outage | Trouble::VotersApart)
            || loses_witness
            || (isolates_successor && schedule.phases[0].0 == Trouble::HolderOff);
        let is_slow = matches!(schedule.spare_fault, Some(Fault::Delay { .. }));
        let is_filtered = matches!(schedule.spare_fault, Some(Fault::Cut { raft: false, .. }));
        let is_intermittent = schedule.spare_fault.is_some_and(|it| {
            schedule.is_spare_flapping || is_slow || matches!(it, Fault::Loss { .. })
        });
        let failback = usize::from(schedule.fails_back);
        let (applies, downtime, moves) = match self {
            Self::LostVipNetwork => {
                let has_no_reference = schedule.site.voters == 2 && !schedule.has_gateway;
                let delay = if has_no_reference { 4 * SECOND } else { 2 * SECOND + promise / 2 };
                let applies = isolates_holder && schedule.layout == Layout::TwoVipNetworks;
                // Without the witness, a single path has no quorum for that move.
                (applies, delay, if loses_witness { failback } else { 0 })
            }
            Self::IntermittentSpare => {
                let returns = usize::try_from(duration.div_ceil(500 * MS)).unwrap();
                (is_outage && is_intermittent, 0, returns)
            }
            Self::SlowSpare => (is_outage && is_slow, 3 * SECOND, 0),
            Self::FilteredSpare => (is_outage && is_filtered, 0, failback),
            Self::BlockedPort => {
                let next = schedule.phases.get(phase + 1).map(|(it, _)| *it);
                let returns = schedule.fails_back || next == Some(Trouble::StandbyIsolated);
                let applies = matches!(trouble, Trouble::UdpBlocked | Trouble::TcpBlocked);
                (applies, 0, 1 + usize::from(returns))
            }
        };
        match applies && duration > promise / 2 {
            true => Excuse { downtime, moves },
            false => Excuse::default(),
        }
    }
}

#[derive(Default)]
struct Excuse {
    downtime: Time,
    moves: usize,
}

fn judge(schedule: &Schedule, with: &Record, without: &Record) -> Result<(), Violation> {
    let excuses: Vec<Excuse> = (0..schedule.phases.len())
        .flat_map(|phase| Trade::ALL.map(|trade| trade.excuse(schedule, phase)))
        .collect();
    let excused: Time = excuses.iter().map(|it| it.downtime).sum();
    if excused == 0 || with.total_downtime() > without.total_downtime() + excused {
        compare_downtime(&with.downtime, &without.downtime)?;
    }
    let moves: usize = excuses.iter().map(|it| it.moves).sum();
    if with.claims > without.claims + moves * NETWORK_COUNT {
        return Err(Violation(format!("{} claims instead of {}", with.claims, without.claims)));
    }
    let is_free = matches!(schedule.phases[..], [(Trouble::Outage, _)])
        && schedule.layout == Layout::Management
        && schedule.spare_fault.is_none();
    if is_free && (with.total_downtime(), with.claims) != (0, 0) {
        return Err(Violation::new("the management outage costs downtime or a move"));
    }
    Ok(())
}

/// Runs the twins with two paths and with one, and returns the downtime that the second path saved.
pub(crate) fn compare(config: RunConfig) -> Result<Time, Violation> {
    let schedule = Schedule::random(config.seed);
    let run_both = || {
        let with = schedule.run(config, true)?;
        let without = schedule.run(config, false)?;
        judge(&schedule, &with, &without)?;
        Ok(without.total_downtime().saturating_sub(with.total_downtime()))
    };
    run_both().map_err(|violation: Violation| Violation(format!("{violation}: {schedule:?}")))
}
