//! [Twin runs](crate::twins) of the directors: one fault on the first client network, at the current cluster version
//! and at the last one without confirmations.

use lvsmesh_core::lease::Timing;
use lvsmesh_core::time::nanos;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;

use super::evidence::{Conditions, WITNESS};
use super::groups::vip_group;
use super::holders::profile_for_seed;
use super::liveness::POLL_INTERVAL;
use super::segments::Transition;
use super::{MS, RunConfig, Time, Violation, World};
use crate::rng::Rng;
use crate::site::{Accident, NETWORK_COUNT, Site};
use crate::twins::compare_downtime;

const SECOND: Time = 1_000 * MS;
/// Time for which a run goes on after the repair.
const AFTERMATH: Time = 6 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The holder's port drops everything for less than a promise.
    ShortCut,
    /// The holder's probes and their replies are late by less than a promise.
    Delay,
    /// Some members are separated from the clients, and still reach each other.
    Split,
    /// The split in which those are the holder and the witness.
    LoneStandby,
    /// A director is cut off, in one direction or both, or its tracked item fails.
    Lasting,
}

/// A way in which the shortcuts may do worse, because the fleet cannot tell two situations apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trade {
    /// These two excuse one move.
    CutOutlastsPromise,
    RestartOutlastsFall,
    /// Excuses one move, and the downtime until the repair.
    IdleHolderInSplit,
}

impl Trade {
    pub(crate) const ALL: [Self; 3] =
        [Self::CutOutlastsPromise, Self::RestartOutlastsFall, Self::IdleHolderInSplit];

    /// Returns the start of the trade's row in the manual.
    pub(crate) const fn situation(self) -> &'static str {
        match self {
            Self::CutOutlastsPromise => "The holder is cut off for longer than the promise",
            Self::RestartOutlastsFall => "A tracked item's restart outlasts its `fall`",
            Self::IdleHolderInSplit => "A segment without a gateway splits",
        }
    }
}

#[derive(Debug)]
struct Schedule {
    fault: Fault,
    site: Site,
    timing: Timing,
    has_gateway: bool,
    /// Time between two packets of the clients. `None` if they are idle during the fault.
    request_interval: Option<Time>,
    begins_at: Time,
    duration: Time,
    /// Selects the variant of the fault.
    variant: usize,
}

struct Record {
    /// For each step: whether a new client or one with an ARP cache would fail.
    downtime: Vec<Time>,
    /// The claims and releases, each of which runs a script.
    transitions: Vec<Transition>,
}

impl Schedule {
    /// Ten consecutive seeds cover all profiles, with and without a gateway.
    fn random(seed: u64, fault: Fault) -> Self {
        let rng = &mut Rng::new(seed);
        let sites = [
            (2, 3, Policy::Strict),
            (2, 3, Policy::Vrrp),
            (2, 2, Policy::Vrrp),
            (3, 3, Policy::Strict),
        ];
        let (directors, voters, policy) = sites[rng.index(sites.len())];
        let timing = profile_for_seed(seed);
        let promise = nanos(timing.span.promise);
        let duration = match fault {
            Fault::ShortCut | Fault::Delay => rng.in_range(promise / 2..promise * 9 / 10),
            Fault::Split | Fault::LoneStandby => rng.in_range(5 * SECOND..15 * SECOND),
            Fault::Lasting => rng.in_range(promise..8 * SECOND),
        };
        Self {
            fault,
            site: Site { directors, voters, policy, accidents: [].into() },
            timing,
            has_gateway: seed % 10 >= 5,
            request_interval: [Some(MS), Some(50 * MS), Some(SECOND), None][rng.index(4)],
            begins_at: rng.in_range(0..SECOND),
            duration,
            variant: rng.index(6),
        }
    }

    fn accidents(&self, holder: usize) -> Vec<Accident> {
        let standbys = (0..self.site.directors).filter(|node| *node != holder);
        let (cut, beyond) =
            (|node| Accident::CutOff { node, network: 0 }, |node| Accident::BeyondSplit { node });
        match (self.fault, self.variant) {
            (Fault::Delay, _) => vec![],
            (Fault::Split, 0..=2) => standbys.chain([WITNESS]).map(beyond).collect(),
            (Fault::Split, 3) => standbys.map(beyond).collect(),
            (Fault::Split, 4) | (Fault::LoneStandby, _) => vec![beyond(holder), beyond(WITNESS)],
            (Fault::Split, _) => vec![beyond(holder)],
            (Fault::ShortCut, _) | (Fault::Lasting, 0) => vec![cut(holder)],
            (Fault::Lasting, 1) => vec![Accident::Mute { node: holder }],
            (Fault::Lasting, 2) => vec![Accident::Deaf { node: holder }],
            (Fault::Lasting, 3) => vec![Accident::Program { node: holder }],
            (Fault::Lasting, 4) => standbys.map(cut).collect(),
            (Fault::Lasting, _) => (0..self.site.directors).map(cut).collect(),
        }
    }

    /// Returns the trade that applies, from the schedule alone.
    fn trade(&self) -> Option<Trade> {
        let site = Site { accidents: self.accidents(0).into_iter().collect(), ..self.site.clone() };
        let is_alone = (1..site.directors).chain([WITNESS]).all(|it| !site.is_same_side(0, it, 0));
        if self.duration < nanos(self.timing.span.promise) {
            None
        } else if site.has_accident(Accident::Program { node: 0 }) {
            Some(Trade::RestartOutlastsFall)
        } else if !site.reaches_clients(0, 0) {
            site.reaches_clients(1, 0).then_some(Trade::CutOutlastsPromise)
        } else {
            (is_alone && !self.has_gateway && self.request_interval.is_none())
                .then_some(Trade::IdleHolderInSplit)
        }
    }

    fn run(&self, config: RunConfig, has_confirmations: bool) -> Result<Record, Violation> {
        let mut world = World::new(config);
        (world.has_confirmations, world.segments.has_gateway) =
            (has_confirmations, self.has_gateway);
        world.segments.vips = (0..NETWORK_COUNT).map(vip_group).collect();
        world.start_site(self.site.clone(), self.timing, None)?;
        let conditions = Conditions {
            has_witness: self.site.voters > 2,
            request_interval: self.request_interval,
            ..Conditions::default()
        };
        world.liveness_state_mut().conditions = conditions;
        while world.observed_service().holder.is_none() && world.now < 60 * SECOND {
            world.advance_one_interval()?;
        }
        world.measure_downtime(7 * SECOND + self.begins_at)?;
        let holder = world.sole_holder(0).ok_or(Violation::new("nobody holds at the start"))?;
        world.liveness_state_mut().transitions.clear();

        let accidents = self.accidents(holder).into_iter().collect();
        world.trace_event(holder, || format!("confirmations {has_confirmations}: {accidents:?}"));
        world.apply_accidents(Site { accidents, ..self.site.clone() })?;
        let mut duration = self.duration;
        if self.fault == Fault::Delay {
            world.liveness_state_mut().conditions.link_delays[holder] = duration;
            duration = 4 * SECOND;
        }
        let mut downtime = world.measure_downtime(duration)?;
        world.liveness_state_mut().conditions = conditions;
        world.apply_accidents(self.site.clone())?;
        downtime.extend(world.measure_downtime(AFTERMATH)?);
        let transitions = world.liveness_state().transitions.iter().map(|(_, it)| *it).collect();
        Ok(Record { downtime, transitions })
    }

    fn compare(&self, config: RunConfig) -> Result<Time, Violation> {
        let (with, trade) = (self.run(config, true)?, self.trade());
        let without = self.run(config, false)?;
        let excused = if trade == Some(Trade::IdleHolderInSplit) { self.duration } else { 0 };
        let from = usize::try_from(excused / POLL_INTERVAL).unwrap();
        compare_downtime(&with.downtime[from..], &without.downtime[from..])?;
        for kind in [Transition::Claimed, Transition::Released] {
            let [with, without] = [&with, &without]
                .map(|run| run.transitions.iter().filter(|it| **it == kind).count());
            if with > without + NETWORK_COUNT * usize::from(trade.is_some()) {
                return Err(Violation(format!("{with} groups are {kind:?} instead of {without}")));
            }
        }
        Ok(without.downtime.iter().sum::<Time>().saturating_sub(with.downtime.iter().sum()))
    }
}

impl World {
    pub(super) fn measure_downtime(&mut self, duration: Time) -> Result<Vec<Time>, Violation> {
        let step = |_| {
            self.advance_one_interval()?;
            let works = |node: &usize| {
                !self.liveness_state().site.has_accident(Accident::Program { node: *node })
            };
            let is_served = self.are_cached_clients_served()
                && self.observed_service().answering.iter().all(|nodes| nodes.iter().any(works));
            Ok(POLL_INTERVAL * u64::from(!is_served))
        };
        (0..duration / POLL_INTERVAL).map(step).collect()
    }
}

/// Runs both twins, and returns the downtime that the shortcuts saved.
pub(crate) fn compare(config: RunConfig, fault: Fault) -> Result<Time, Violation> {
    let schedule = Schedule::random(config.seed, fault);
    schedule.compare(config).map_err(|violation| Violation(format!("{violation}: {schedule:?}")))
}
