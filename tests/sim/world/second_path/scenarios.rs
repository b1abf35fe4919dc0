//! Runs with two networks: random faults of both, and clones.

use super::SecondPath;
use crate::faults::{Fault, random_fault};
use crate::fleet;
use crate::site::NETWORK_COUNT;
use crate::world::{Event, MS, RunConfig, Time, Violation, World};

const SECOND: Time = 1_000 * MS;
const VOTERS: usize = 3;
/// The machine that runs a copy of a voter's disk.
const CLONE: usize = 4;

const fn cut(from: u8, to: u8) -> Fault {
    Fault::Cut { from, to, lease: true, raft: true }
}

pub(super) const WHOLE_NETWORK: Fault = cut(u8::MAX, u8::MAX);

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
