//! Runs with every kind of VIP group and timing profile, with kernels that outlive their agents, and with other hosts on
//! the segment. One kind of run is random; the [`scenarios`] are scripted.

pub(crate) mod scenarios;

use lvsmesh_core::lease::{Adaptive, Profile, Timing};
use lvsmesh_core::model::Vip;
use lvsmesh_core::time::nanos;

use super::hosts::Host;
use super::sets::network_of;
use super::{MS, RunConfig, Time, Violation, World};
use crate::faults::{Fault, random_kill};
use crate::site::{Accident, Site};

const SECOND: Time = 1_000 * MS;
const RANDOM_STEP_COUNT: usize = 8;

pub(crate) type Script = fn(&mut World) -> Result<(), Violation>;

/// Five consecutive seeds cover all timing profiles.
pub(super) fn profile_for_seed(seed: u64) -> Timing {
    let adaptive = Timing { adaptive: Some(Adaptive::WIDEST), ..Profile::Default.timing() };
    Profile::ALL.get(usize::try_from(seed % 5).unwrap()).map_or(adaptive, |it| it.timing())
}

pub(crate) fn run(config: RunConfig, script: Script) -> Result<(), Violation> {
    let mut world = World::new(config);
    world.machines[0].lease_timing = profile_for_seed(config.seed);
    script(&mut world)
        .map_err(|Violation(message)| Violation(format!("after {} ms: {message}", world.now / MS)))
}

/// Overlapping random faults, group changes and hosts. Afterwards, one director must serve each address.
pub(crate) fn random_faults(world: &mut World) -> Result<(), Violation> {
    let site = Site::random(&mut world.rng);
    world.start_and_settle(&site, |_| {})?;
    let mut faults: Vec<Fault> = Vec::new();
    for _ in 0..RANDOM_STEP_COUNT {
        let holder = world.sole_holder(0).filter(|_| world.rng.chance_permille(600));
        let node = holder.unwrap_or_else(|| world.rng.index(site.voters));
        let priority = if world.rng.chance_permille(500) { 100 } else { 250 };
        let hosts =
            [Host::Sends, Host::Answers, Host::Announces, Host::Master { priority, obeys: true }];
        let fault = match world.rng.index(8) {
            0..=2 => random_kill(node, &mut world.rng),
            3 => Fault::Pause { node },
            4 => Fault::Cut { from: 1 << node, to: u8::MAX, lease: true, raft: true },
            5 | 6 => Fault::GroupChange,
            _ => {
                let host = hosts.get(world.rng.index(hosts.len() + 1)).copied();
                world.set_host(host);
                continue;
            }
        };
        world.begin_fault(fault)?;
        faults.push(fault);
        while !faults.is_empty() {
            let pause = world.rng.in_range(0..SECOND + 2 * world.promise());
            world.pass(pause)?;
            if world.rng.chance_permille(300) {
                break;
            }
            world.end_fault(faults.remove(0))?;
        }
    }
    faults.into_iter().try_for_each(|fault| world.end_fault(fault))?;
    world.set_host(None);
    // The addresses of a killed agent may have to expire first.
    world.pass(13 * SECOND)?;
    world.wait_until_all_served()
}

impl World {
    /// Returns the longest promise of the run's timing profile.
    fn promise(&self) -> Time {
        nanos(self.machines[0].lease_timing.longest().promise)
    }

    /// Returns the time that any failover may take.
    fn failover_timeout(&self) -> Time {
        5 * SECOND + 3 * self.promise()
    }

    /// Starts the site with random groups, each changed by `edit`.
    fn start(&mut self, site: &Site, edit: fn(&mut Vip)) -> Result<(), Violation> {
        self.create_random_groups(self.group_count());
        self.segments.vips.iter_mut().for_each(edit);
        self.start_site(site.clone(), self.machines[0].lease_timing, None)
    }

    /// Like [`Self::start`], and waits until the first announcements are over. Returns the default set's holder.
    fn start_and_settle(&mut self, site: &Site, edit: fn(&mut Vip)) -> Result<usize, Violation> {
        self.start(site, edit)?;
        self.wait_until_all_served()?;
        self.pass(6 * SECOND)?;
        self.sole_holder(0).ok_or(Violation::new("the first holder has released"))
    }

    /// Returns the director that alone answers clients for all addresses of the group.
    pub(super) fn sole_holder(&self, group: usize) -> Option<usize> {
        let mut holders = self.segments.vips[group]
            .addresses
            .iter()
            .map(|it| self.answering_directors(group, *it));
        let first = holders.next().filter(|nodes| nodes.len() == 1)?;
        holders.all(|nodes| nodes == first).then(|| first[0])
    }

    fn answering_directors(&self, group: usize, address: std::net::IpAddr) -> Vec<usize> {
        let is_connected = |node: usize| {
            self.liveness_state
                .as_ref()
                .is_none_or(|it| it.site.reaches_clients(node, network_of(group)))
        };
        (0..self.segments.directors)
            .filter(|node| self.answers_for(*node, group, address) && is_connected(*node))
            .collect()
    }

    /// Makes these the only accidents.
    fn set_accidents(&mut self, accidents: &[Accident]) -> Result<(), Violation> {
        self.trace_event(0, || format!("{accidents:?}"));
        self.apply_accidents(Site {
            accidents: accidents.iter().copied().collect(),
            ..self.liveness_state().site.clone()
        })
    }

    fn pass(&mut self, duration: Time) -> Result<(), Violation> {
        self.expect_for(duration, "", |_| true)
    }

    fn expect_for(
        &mut self,
        duration: Time,
        what: &str,
        holds: impl Fn(&Self) -> bool,
    ) -> Result<(), Violation> {
        let end = self.now + duration;
        while self.now < end {
            self.advance_one_interval()?;
            if !holds(self) {
                return Err(Violation(format!("no longer true: {what}")));
            }
        }
        Ok(())
    }

    fn expect_within(
        &mut self,
        timeout: Time,
        what: &str,
        holds: impl Fn(&Self) -> bool,
    ) -> Result<(), Violation> {
        let deadline = self.now + timeout;
        while !holds(self) {
            if self.now >= deadline {
                return Err(Violation(format!("not true within {} ms: {what}", timeout / MS)));
            }
            self.advance_one_interval()?;
        }
        Ok(())
    }

    fn wait_until_all_served(&mut self) -> Result<(), Violation> {
        let are_served =
            |world: &Self| world.groups().all(|group| world.sole_holder(group).is_some());
        self.expect_within(self.failover_timeout(), "every group is served", are_served)
    }
}
