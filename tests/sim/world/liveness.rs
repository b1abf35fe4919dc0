//! Runs with lasting accidents. After each step, the fleet must reach the best possible service within a time limit,
//! and then stop moving the VIPs.

use lvsmesh_core::lease::{Profile, Timing};

use super::agent_tasks::{DisabledRule, LivenessState};
use super::groups::vip_group;
use super::sets::GROUP_COUNT;
use super::{Event, MS, NODE_COUNT, RunConfig, Time, Violation, World};
use crate::faults::Fault;
use crate::fleet;
use crate::site::{Accident, NETWORK_COUNT, Service, Site};

/// Number of accident or repair steps in a run. Accidents that remain after the last step are never repaired.
const STEP_COUNT: usize = 3;

/// Maximum recovery time. A hung write is detected after 4 s, repeated moves are damped, and an election takes several
/// writes of up to 1.5 s each.
const RECOVERY_TIMEOUT: Time = 30_000 * MS;

/// Time for which the service must stay unchanged. Longer than detecting a hung write plus a move.
const STABLE_PERIOD: Time = 6_000 * MS;

/// Maximum number of lease acquisitions in one step: by the preferred director, by the best director, and again if the
/// best director's disk turns out to be frozen.
const MAX_CLAIMS_PER_STEP: u64 = 4;

pub(super) const POLL_INTERVAL: Time = 10 * MS;

/// Runs random lasting accidents for one seed. Returns the recovery time after each step.
pub(crate) fn run_liveness_simulation(config: RunConfig) -> Result<Vec<Time>, Violation> {
    let mut world = World::new(config);
    let result = world.run_random_accidents();
    result
        .map_err(|Violation(message)| Violation(format!("after {} ms: {message}", world.now / MS)))
}

/// Runs the given steps instead of random ones. Each step lists all accidents that are active during it.
pub(crate) fn run_steps(
    config: RunConfig,
    site: &Site,
    steps: &[&[Accident]],
    disabled_rule: Option<DisabledRule>,
) -> Result<(), Violation> {
    let mut world = World::new(config);
    world.set_up_site(site.clone(), disabled_rule)?;
    let (mut service, _) = world.wait_for_recovery(&Service::default(), STABLE_PERIOD / 6)?;
    for step in steps {
        world
            .apply_accidents(Site { accidents: step.iter().copied().collect(), ..site.clone() })?;
        (service, _) = world.wait_for_recovery(&service, STABLE_PERIOD)?;
    }
    Ok(())
}

impl World {
    pub(super) fn set_up_site(
        &mut self,
        site: Site,
        disabled_rule: Option<DisabledRule>,
    ) -> Result<(), Violation> {
        self.segments.vips = (0..self.group_count()).map(vip_group).collect();
        self.start_site(site, Profile::Default.timing(), disabled_rule)
    }

    pub(super) fn group_count(&self) -> usize {
        if self.named_sets.is_some() { GROUP_COUNT } else { NETWORK_COUNT }
    }

    /// Starts the agents of a site whose VIP groups exist.
    pub(super) fn start_site(
        &mut self,
        site: Site,
        timing: Timing,
        disabled_rule: Option<DisabledRule>,
    ) -> Result<(), Violation> {
        (self.segments.directors, self.segments.policy) = (site.directors, site.policy);
        let state = fleet::state_with_fixed_document(&mut self.rng, site.directors, site.voters);
        let disks: Vec<_> = self.machines[..site.voters].iter().map(|it| it.disk.clone()).collect();
        fleet::write_initial_logs(&disks, &state, true);
        let voters = site.voters;
        if let Some(sets) = &mut self.named_sets {
            sets.configure(state, site.directors, &mut self.segments.vips);
        }
        self.liveness_state = Some(LivenessState::new(site, disabled_rule));
        for node in 0..voters {
            self.machines[node].lease_timing = timing;
            self.start_agent(node)?;
        }
        self.schedule(100 * MS, Event::StepMembership);
        Ok(())
    }

    pub(super) fn advance_one_interval(&mut self) -> Result<(), Violation> {
        self.run_until(self.now + POLL_INTERVAL)?;
        self.step_agent_tasks();
        self.note_broken_segments();
        self.check_movable_sets()
    }

    fn run_random_accidents(&mut self) -> Result<Vec<Time>, Violation> {
        let site = Site::random(&mut self.rng);
        self.set_up_site(site, None)?;
        let (mut service, _) = self.wait_for_recovery(&Service::default(), STABLE_PERIOD / 6)?;
        let mut recovery_times = Vec::new();
        for _ in 0..STEP_COUNT {
            let next =
                self.liveness_state().site.clone().next_random_step(&mut self.rng, service.holder);
            self.trace_event(0, || format!("{next:?}"));
            self.apply_accidents(next)?;
            let (after, recovery_time) = self.wait_for_recovery(&service, STABLE_PERIOD)?;
            service = after;
            recovery_times.push(recovery_time);
        }
        Ok(recovery_times)
    }

    /// Starts and ends accidents to match `next`. Also toggles the health of the checked real server.
    pub(super) fn apply_accidents(&mut self, next: Site) -> Result<(), Violation> {
        let liveness_state = self.liveness_state_mut();
        liveness_state.real_server_down ^= true;
        let old = std::mem::replace(&mut liveness_state.site, next.clone());
        self.note_broken_segments();
        for accident in old.accidents.symmetric_difference(&next.accidents) {
            let begins = next.has_accident(*accident);
            if let Accident::Off { node } = *accident {
                let fault =
                    Fault::PowerCut { node, offset: self.rng.in_range(1_000 * MS..50_000 * MS) };
                if begins { self.begin_fault(fault)? } else { self.end_fault(fault)? }
            } else if let Accident::Isolated { node } = *accident {
                let (node_bit, all) = (1 << node, (1 << NODE_COUNT) - 1);
                for (from, to) in [(node_bit, all), (all, node_bit)] {
                    self.set_cut(Fault::Cut { from, to, lease: true, raft: true }, begins);
                }
            } else if let Accident::TcpBlocked { node } | Accident::UdpBlocked { node } = *accident
            {
                let raft = matches!(accident, Accident::TcpBlocked { .. });
                self.set_cut(
                    Fault::Cut { from: (1 << NODE_COUNT) - 1, to: 1 << node, lease: !raft, raft },
                    begins,
                );
            } else if let Accident::Apart { node, other } = *accident {
                let both = 1 << node | 1 << other;
                self.set_cut(Fault::Cut { from: both, to: both, lease: true, raft: true }, begins);
            }
        }
        Ok(())
    }

    /// Runs until the service has been adequate and unchanged for `stable_period`. Returns that service and the time
    /// until it was reached.
    fn wait_for_recovery(
        &mut self,
        before: &Service,
        stable_period: Time,
    ) -> Result<(Service, Time), Violation> {
        let (began_at, initial_claims) = (self.now, self.summary.claims);
        let (mut service, mut stable_since) = (before.clone(), self.now);
        while self.now < stable_since + stable_period {
            self.advance_one_interval()?;
            let current = self.observed_service();
            let shortfall = self
                .liveness_state()
                .site
                .find_availability_violation(before, &current)
                .or_else(|| self.find_stale_ipvs_table(&current));
            if current != service || shortfall.is_some() {
                (service, stable_since) = (current, self.now);
            }
            let is_flapping = self.summary.claims > initial_claims + MAX_CLAIMS_PER_STEP;
            if stable_since > began_at + RECOVERY_TIMEOUT || is_flapping {
                let reason = shortfall.filter(|_| !is_flapping);
                let reason = reason.unwrap_or_else(|| "the VIPs keep moving".to_owned());
                return Err(Violation(format!(
                    "{reason}: {service:?} under {:?}",
                    self.liveness_state().site
                )));
            }
        }
        Ok((service, stable_since - began_at))
    }

    pub(super) fn observed_service(&self) -> Service {
        let site = &self.liveness_state().site;
        let answering = |network| {
            let answers = |node: &usize| {
                self.claims_group(*node, network) && site.reaches_clients(*node, network)
            };
            (0..site.directors).filter(answers).collect()
        };
        Service {
            holder: (0..site.directors).find(|node| self.has_lease(*node)),
            answering: std::array::from_fn::<_, NETWORK_COUNT, _>(answering),
        }
    }

    fn find_stale_ipvs_table(&self, service: &Service) -> Option<String> {
        let liveness_state = self.liveness_state();
        let is_stale = |node: &&usize| {
            liveness_state.forwards_to_real_server(**node) == liveness_state.real_server_down
        };
        let node = service.answering.iter().flatten().find(is_stale)?;
        Some(format!("the table of node {node} ignores its health check"))
    }
}
