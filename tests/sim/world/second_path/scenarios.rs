//! Runs with two networks: random faults of both with a clone, and twin runs that compare two paths with one.

use lvsmesh_core::lease::{Profile, Timing};
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;

use super::SecondPath;
use crate::faults::{Fault, random_fault};
use crate::fleet;
use crate::rng::Rng;
use crate::site::{Accident, NETWORK_COUNT, Site};
use crate::twins::compare_downtime;
use crate::world::evidence::Conditions;
use crate::world::groups::vip_group;
use crate::world::segments::Transition;
use crate::world::{Event, MS, RunConfig, Time, Violation, World};

const SECOND: Time = 1_000 * MS;
const VOTERS: usize = 3;
/// The machine that runs a copy of a voter's disk.
const CLONE: usize = 4;

const fn cut(from: u8, to: u8) -> Fault {
    Fault::Cut { from, to, lease: true, raft: true }
}

const WHOLE_NETWORK: Fault = cut(u8::MAX, u8::MAX);

impl World {
    /// Starts three voters under `strict`, and waits until they have their spares.
    fn start_two_networks(config: RunConfig) -> Result<Self, Violation> {
        let mut world = Self::new(config);
        world.second_path = Some(SecondPath::new());
        world.segments.directors = 2 + world.rng.index(2);
        let state =
            fleet::state_with_fixed_document(&mut world.rng, world.segments.directors, VOTERS);
        let disks: Vec<_> = world.machines[..VOTERS].iter().map(|it| it.disk.clone()).collect();
        fleet::write_initial_logs(&disks, &state, true);
        world.create_random_groups(NETWORK_COUNT);
        (0..VOTERS).try_for_each(|node| world.start_agent(node))?;
        world.schedule(50 * MS, Event::ProposeChange);
        world.schedule(60 * MS, Event::Read);
        world.run_until(3 * SECOND)?;
        Ok(world)
    }

    /// Starts a machine with a copy of the disk of `original`, and gives it the spare address.
    fn start_clone(&mut self, original: usize, has_had_address: bool) -> Result<(), Violation> {
        self.trace_event(original, || "is cloned".to_owned());
        self.machines[CLONE].id = self.machines[original].id;
        self.machines[CLONE].disk = self.machines[original].disk.image();
        self.machines[CLONE].lose_run_directory();
        let second = self.second_path_mut();
        second.machines[CLONE].cache = second.machines[original].cache.clone();
        second.machines[CLONE].lacks_registered_address = !has_had_address;
        second.spare_owners[original] = CLONE;
        self.start_agent(CLONE)
    }

    fn lease_holder(&self) -> Result<usize, Violation> {
        (0..VOTERS).find(|node| self.has_lease(*node)).ok_or(Violation::new("nobody holds"))
    }

    fn schedule_random_faults(&mut self, until: Time) {
        for _ in 0..self.rng.in_range(8..30) {
            let (fault, max_duration_ms) = match self.rng.index(6) {
                0 => (WHOLE_NETWORK, 1500),
                1 => (Fault::Delay { delay: self.rng.in_range(MS..1500 * MS) }, 1500),
                _ => random_fault(&mut self.rng),
            };
            let at = self.rng.in_range(self.now..until);
            let ends_at = until.min(at + self.rng.in_range(10 * MS..4 * max_duration_ms * MS));
            if fault.is_of_network() && self.rng.chance_permille(500) {
                self.schedule(at, Event::SpareFault { fault, is_active: true });
                self.schedule(ends_at, Event::SpareFault { fault, is_active: false });
            } else if fault.node() < VOTERS && !matches!(fault, Fault::Disk { .. }) {
                self.schedule(at, Event::FaultBegins(fault));
                self.schedule(ends_at, Event::FaultEnds(fault));
            }
        }
    }
}

/// Faults of both networks, restarts, and a clone whose original loses and regains its spare address. Afterwards the
/// fleet must have converged, and use its registered paths again.
pub(crate) fn random_faults(config: RunConfig) -> Result<(), Violation> {
    let mut world = World::start_two_networks(config)?;
    world.schedule_random_faults(15 * SECOND);
    let (cloned_at, original) =
        (world.rng.in_range(3 * SECOND..12 * SECOND), world.rng.index(VOTERS));
    world.run_until(cloned_at)?;
    if world.rng.chance_permille(500) {
        world.start_clone(original, false)?;
        while world.now < 15 * SECOND {
            let (duration, owner) = (world.rng.in_range(0..2 * SECOND), world.rng.index(2));
            world.run_until(world.now + duration)?;
            world.second_path_mut().spare_owners[original] = [original, CLONE][owner];
        }
        world.kill_agent(CLONE);
        world.second_path_mut().spare_owners[original] = original;
    }
    world.run_until(32 * SECOND)?;
    world.checker.check_final_state(&world.machines[..VOTERS], world.now)?;
    for node in 0..VOTERS {
        let paths = world.peer_paths(node).expect("it runs");
        if paths.verified_spares().len() != VOTERS - 1
            || !paths.chosen_spares().is_empty()
            || !paths.faults(world.local_time(node)).is_empty()
        {
            return Err(Violation(format!("node {} has not recovered: {paths:#?}", node + 1)));
        }
    }
    Ok(())
}

/// The holder reaches only a clone of one voter, while the original can elect the third.
pub(crate) fn holder_reaches_only_a_clone(
    config: RunConfig,
    has_had_address: bool,
) -> Result<(), Violation> {
    let mut world = World::start_two_networks(config)?;
    let holder = world.lease_holder()?;
    let third = usize::from(holder == 0);
    let original = VOTERS - holder - third;
    let isolate = |others: u8| [cut(1 << holder, others), cut(others, 1 << holder)];
    isolate(1 << original).into_iter().try_for_each(|it| world.begin_fault(it))?;
    world.start_clone(original, has_had_address)?;
    world.run_until(world.now + 12 * SECOND)?;
    for fault in isolate(1 << third) {
        world.begin_fault(fault)?;
        world.set_spare_fault(fault, true)?;
    }
    world.run_until(world.now + 5 * SECOND)?;
    match world.lease_holder()? == holder {
        true => Err(Violation::new("the clone renews the lease")),
        false => Ok(()),
    }
}

/// The management network fails for good, and each voter then loses power in turn.
pub(crate) fn restarts_during_an_outage(config: RunConfig) -> Result<(), Violation> {
    let mut world = World::start_two_networks(config)?;
    let (holder, claims) = (world.lease_holder()?, world.summary.claims);
    world.begin_fault(WHOLE_NETWORK)?;
    world.run_until(world.now + 4 * SECOND)?;
    if (world.lease_holder()?, world.summary.claims) != (holder, claims) {
        return Err(Violation::new("the outage has cost the lease"));
    }
    for node in (holder..).take(VOTERS).map(|it| it % VOTERS) {
        let fault = Fault::PowerCut { node, offset: world.rng.in_range(SECOND..50 * SECOND) };
        world.begin_fault(fault)?;
        world.run_until(world.now + SECOND)?;
        world.lease_holder()?;
        world.end_fault(fault)?;
        world.run_until(world.now + 4 * SECOND)?;
    }
    world.checker.check_final_state(&world.machines[..VOTERS], world.now)
}

/// The faults of a twin run, which last for `duration`.
#[derive(Debug)]
struct Schedule {
    site: Site,
    timing: Timing,
    variant: usize,
    spare_fault: Option<Fault>,
    is_spare_flapping: bool,
    duration: Time,
}

impl Schedule {
    fn random(seed: u64) -> Self {
        let rng = &mut Rng::new(seed);
        let sites = [
            (2, 3, Policy::Strict),
            (3, 3, Policy::Strict),
            (2, 2, Policy::Vrrp),
            (2, 3, Policy::Vrrp),
        ];
        let (directors, voters, policy) = sites[rng.index(sites.len())];
        let partial_cut = |lease, raft| Fault::Cut { from: u8::MAX, to: u8::MAX, lease, raft };
        let spare_faults = [
            WHOLE_NETWORK,
            partial_cut(true, false),
            partial_cut(false, true),
            Fault::Delay { delay: rng.in_range(50 * MS..900 * MS) },
            Fault::Loss { permille: 300 },
        ];
        Self {
            site: Site { directors, voters, policy, accidents: [].into() },
            timing: Timing { grows_under_load: true, ..Profile::Default.timing() },
            variant: usize::try_from(seed % 10).unwrap(),
            spare_fault: spare_faults.get(rng.index(2 * spare_faults.len())).copied(),
            is_spare_flapping: rng.chance_permille(300),
            duration: rng.in_range(SECOND..10 * SECOND),
        }
    }

    fn accidents(&self, holder: usize) -> Vec<Accident> {
        let standby = usize::from(holder == 0);
        let isolated = |node| Accident::Isolated { node };
        match self.variant {
            0 => vec![],
            1 => (0..self.site.voters).map(isolated).collect(),
            2 => vec![isolated(holder)],
            3 => vec![isolated(standby)],
            4 => vec![Accident::Off { node: holder }],
            5 => vec![Accident::CutOff { node: holder, network: 0 }],
            6 => vec![Accident::Program { node: holder }],
            7 => vec![Accident::UdpBlocked { node: holder }],
            8 => vec![Accident::TcpBlocked { node: holder }],
            _ => {
                let third = (0..self.site.voters).filter(|it| ![holder, standby].contains(it));
                third
                    .map(isolated)
                    .chain([Accident::Apart { node: holder, other: standby }])
                    .collect()
            }
        }
    }

    /// Returns the downtime in each step, and the number of claims.
    fn run(
        &self,
        config: RunConfig,
        has_second_path: bool,
    ) -> Result<(Vec<Time>, usize), Violation> {
        let mut world = World::new(config);
        world.second_path = has_second_path.then(SecondPath::new);
        world.segments.vips = (0..NETWORK_COUNT).map(vip_group).collect();
        world.start_site(self.site.clone(), self.timing, None)?;
        world.liveness_state_mut().conditions = Conditions {
            has_witness: self.site.voters > 2,
            request_interval: Some(50 * MS),
            ..Conditions::default()
        };
        world.measure_downtime(12 * SECOND)?;
        let holder = world.sole_holder(0).ok_or(Violation::new("nobody holds at the start"))?;
        world.liveness_state_mut().transitions.clear();
        if let Some(fault) = self.spare_fault.filter(|_| has_second_path) {
            let period = if self.is_spare_flapping { 700 * MS } else { 60 * SECOND };
            for step in 0..40 {
                let event = Event::SpareFault { fault, is_active: step % 2 == 0 };
                world.schedule(world.now + step * period, event);
            }
        }
        let mut downtime = world.measure_downtime(SECOND)?;
        let accidents = self.accidents(holder).into_iter().collect();
        world.trace_event(holder, || format!("two paths: {has_second_path}: {accidents:?}"));
        world.apply_accidents(Site { accidents, ..self.site.clone() })?;
        downtime.extend(world.measure_downtime(self.duration)?);
        world.apply_accidents(self.site.clone())?;
        downtime.extend(world.measure_downtime(8 * SECOND)?);
        let transitions = world.liveness_state().transitions.iter();
        Ok((downtime, transitions.filter(|(_, it)| *it == Transition::Claimed).count()))
    }

    fn compare(&self, config: RunConfig) -> Result<Time, Violation> {
        let ((with, claims), (without, claims_without)) =
            (self.run(config, true)?, self.run(config, false)?);
        let is_outage_on_slow_spare =
            matches!((self.variant, self.spare_fault), (1 | 9, Some(Fault::Delay { .. })));
        let comparison = compare_downtime(&with, &without);
        let [with, without] = [with, without].map(|it| it.iter().sum::<Time>());
        // The three exceptions are listed trades. gRPC stays on a slow spare for 3 s after the repair.
        if !is_outage_on_slow_spare || with > without + 3 * SECOND {
            comparison?;
        }
        // A spare that works only at times turns one long outage into several short ones.
        let is_interrupted_outage = self.spare_fault.is_some() && with < without;
        // A holder with a blocked port hands over once.
        let excused_claims = if matches!(self.variant, 7 | 8) { NETWORK_COUNT } else { 0 };
        if claims > claims_without + excused_claims && !is_interrupted_outage {
            return Err(Violation(format!(
                "{claims} groups are claimed instead of {claims_without}"
            )));
        }
        if self.variant == 1 && self.spare_fault.is_none() && (with, claims) != (0, 0) {
            return Err(Violation(format!(
                "the outage costs {} ms and {claims} claims",
                with / MS
            )));
        }
        Ok(without.saturating_sub(with))
    }
}

/// Runs the twins with two paths and with one, and returns the downtime that the second path saved.
pub(crate) fn compare(config: RunConfig) -> Result<Time, Violation> {
    let schedule = Schedule::random(config.seed);
    schedule.compare(config).map_err(|violation| Violation(format!("{violation}: {schedule:?}")))
}
