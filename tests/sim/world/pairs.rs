//! Runs every pair of faults in each fleet topology, and checks the service that clients receive.
//!
//! - `vrrp-fallback` serves whenever a running director could serve all groups.
//! - `strict` does so if that director has a majority, and never has two holders.
//! - A node can be stopped without an outage if `can-stop`, run on any node, approves it.
//! - [Named failover sets](super::sets) are served under both policies, and return to their preferred directors.

use lvsmesh_core::failover::{Handover, Hold, Loss, Route};
use lvsmesh_core::model::NoQuorum;
use lvsmesh_core::vip_engine::Input;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;

use super::liveness::POLL_INTERVAL;
use super::sets::NamedSets;
use super::{DisabledRule, MS, RunConfig, Time, Violation, World, node_index};
use crate::network::Plane;
use crate::rng::Rng;
use crate::site::{Accident, DiskFault, NETWORK_COUNT, Site};

/// A frozen disk is noticed 4 s after the next write, if there is one.
const DISK_FAULT_DETECTION_TIME: Time = 9_500 * MS;
/// Time for which the service must be adequate and unchanged. Exceeds every other detection time.
const STABLE_PERIOD: Time = 5_000 * MS;
const RECOVERY_TIMEOUT: Time = 20_000 * MS;
/// Leaves time for the backoff after two failed failbacks.
const FAILBACK_TIMEOUT: Time = 45_000 * MS;
/// Maximum downtime of a clean stop. A successor that cannot be elected takes over as slowly as with VRRP.
const MAX_STOP_DOWNTIME: Time = 4_000 * MS;

#[derive(Clone, Debug)]
pub(crate) struct Case {
    site: Site,
    faults: [Accident; 2],
    has_named_sets: bool,
}

/// Returns one list per kind of fault, with that fault on each node or network where it can occur.
fn placements_by_kind(Site { directors, voters, .. }: &Site) -> Vec<Vec<Accident>> {
    let voter_faults: [fn(usize) -> Accident; 7] = [
        |node| Accident::Off { node },
        |node| Accident::Isolated { node },
        |node| Accident::TcpBlocked { node },
        |node| Accident::UdpBlocked { node },
        |node| Accident::Disk { node, fault: DiskFault::Full },
        |node| Accident::Disk { node, fault: DiskFault::Frozen },
        |node| Accident::Disk { node, fault: DiskFault::Slow(150 * MS) },
    ];
    let director_faults: [fn(usize) -> Accident; 6] = [
        |node| Accident::Program { node },
        |node| Accident::NoCarrier { node, network: 0 },
        |node| Accident::CutOff { node, network: 0 },
        |node| Accident::Deaf { node },
        |node| Accident::Mute { node },
        |node| Accident::AdvertsBlocked { node },
    ];
    let mut kinds = vec![vec![Accident::GatewayDown { network: 0 }]];
    kinds.extend(voter_faults.map(|kind| (0..*voters).map(kind).collect()));
    kinds.extend(director_faults.map(|kind| (0..*directors).map(kind).collect()));
    kinds.push(
        (0..*voters)
            .flat_map(|node| (0..node).map(move |other| Accident::Apart { node, other }))
            .collect(),
    );
    kinds
}

/// Returns a case for every pair of fault kinds under both `no_quorum` policies. With `all_placements` the faults hit
/// every combination of nodes, otherwise one random combination.
pub(crate) fn cases(directors: usize, voters: usize, seed: u64, all_placements: bool) -> Vec<Case> {
    let sites = [Policy::Vrrp, Policy::Strict].map(|policy| Site {
        directors,
        voters,
        policy,
        accidents: [].into(),
    });
    cases_at(&sites, false, seed, all_placements)
}

/// Like [`cases`], with two named failover sets beside the default set, under `no_quorum: auto`.
pub(crate) fn cases_with_named_sets(
    directors: usize,
    seed: u64,
    all_placements: bool,
) -> Vec<Case> {
    let policy = Policy::resolve(NoQuorum::Auto, directors);
    cases_at(
        &[Site { directors, voters: directors, policy, accidents: [].into() }],
        true,
        seed,
        all_placements,
    )
}

fn cases_at(sites: &[Site], has_named_sets: bool, seed: u64, all_placements: bool) -> Vec<Case> {
    let (mut cases, mut rng) = (Vec::new(), Rng::new(seed));
    for site in sites {
        let mut kinds = placements_by_kind(site);
        if has_named_sets {
            kinds.push((0..site.directors).map(|node| Accident::SetProgram { node }).collect());
        }
        for (first, second) in
            (0..kinds.len()).flat_map(|first| (0..=first).map(move |second| (first, second)))
        {
            let placements = kinds[first]
                .iter()
                .flat_map(|one| kinds[second].iter().map(|other| [*one, *other]));
            let mut placements: Vec<_> =
                placements.filter(|[one, other]| first != second || one <= other).collect();
            if !all_placements {
                placements = vec![placements[rng.index(placements.len())]];
            }
            for mut faults in placements {
                faults.rotate_left(rng.index(2));
                cases.push(Case { site: site.clone(), faults, has_named_sets });
            }
        }
    }
    cases
}

/// Runs a case once for each node that `can-stop` approves. Returns the number of approved nodes.
pub(crate) fn run(
    config: RunConfig,
    case: &Case,
    disabled_rule: Option<DisabledRule>,
) -> Result<usize, Violation> {
    for stop_index in 0.. {
        let mut world = World::new(config);
        let approved =
            world.run_case(case, disabled_rule, stop_index).map_err(|Violation(message)| {
                Violation(format!(
                    "{:?} {:?}, after {} ms: {message}: {:?}, named sets {:?}",
                    case.site.policy,
                    case.faults,
                    world.now / MS,
                    world.observed_service(),
                    world.observed_named_service()
                ))
            })?;
        if stop_index + 1 >= approved {
            return Ok(approved);
        }
    }
    unreachable!("the nodes are finite")
}

/// How long `can-stop` waits for a test write.
const DISK_TEST_TIMEOUT: Time = 4300 * MS;

impl World {
    fn run_case(
        &mut self,
        case: &Case,
        disabled_rule: Option<DisabledRule>,
        stop_index: usize,
    ) -> Result<usize, Violation> {
        self.named_sets = case.has_named_sets.then(NamedSets::default);
        self.set_up_site(case.site.clone(), disabled_rule)?;
        self.run_and_measure_downtime(
            if case.has_named_sets { 4_000 * MS } else { 2_000 * MS },
            |_| false,
        )?;
        if !self.are_named_sets_on_preferred_directors() {
            return Err(Violation::new("a new set is not on its preferred director"));
        }
        for fault in case.faults {
            self.watch_unaffected_sets(fault);
            self.add_fault(fault)?;
            self.wait_until_stable(
                if matches!(
                    fault,
                    Accident::Disk { fault: DiskFault::Full | DiskFault::Frozen, .. }
                ) {
                    DISK_FAULT_DETECTION_TIME
                } else {
                    0
                },
            )?;
            self.check_unaffected_sets()?;
        }
        if self.request_disk_tests() {
            self.run_and_measure_downtime(DISK_TEST_TIMEOUT, |_| false)?;
        }
        let approved: Vec<usize> = self
            .running_nodes()
            .filter(|node| self.are_all_vips_served() && self.can_stop(*node))
            .collect();
        if let Some(&node) = approved.get(stop_index) {
            let downtime = self.stop_and_measure_downtime(node)?
                + self.run_and_measure_downtime(STABLE_PERIOD, |_| false)?;
            if downtime > MAX_STOP_DOWNTIME || !self.are_all_vips_served() {
                return Err(Violation(format!(
                    "can-stop approved node {node}, and clients failed for {} ms",
                    downtime / MS
                )));
            }
        }
        if case.has_named_sets && stop_index == 0 {
            self.apply_accidents(case.site.clone())?;
            self.run_and_measure_downtime(
                FAILBACK_TIMEOUT,
                Self::are_named_sets_on_preferred_directors,
            )?;
            if !self.are_named_sets_on_preferred_directors() {
                return Err(Violation::new("a set has not failed back after the repair"));
            }
        }
        Ok(approved.len())
    }

    fn add_fault(&mut self, fault: Accident) -> Result<(), Violation> {
        self.trace_event(0, || format!("{fault:?}"));
        let mut site = self.liveness_state().site.clone();
        site.accidents.insert(fault);
        // In half of the runs the log stays idle.
        self.liveness_state_mut().real_server_down ^= self.change_interval_factor > 1;
        self.apply_accidents(site)
    }

    pub(super) fn running_nodes(&self) -> impl Iterator<Item = usize> {
        (0..self.liveness_state().site.voters).filter(|node| self.machines[*node].agent.is_some())
    }

    fn are_all_vips_served(&self) -> bool {
        self.is_default_set_served() && self.are_named_sets_served()
    }

    fn is_default_set_served(&self) -> bool {
        let has_one_healthy_holder = |nodes: &Vec<usize>| {
            nodes.len() == 1
                && !self.liveness_state().site.has_accident(Accident::Program { node: nodes[0] })
        };
        self.observed_service().answering.iter().all(has_one_healthy_holder)
    }

    /// Whether the fleet must serve under the current accidents. Independent of the product's own logic.
    fn is_service_required(&self) -> bool {
        let site = &self.liveness_state().site;
        let are_connected = |one: usize, other: usize| {
            [Plane::Raft, Plane::Lease]
                .into_iter()
                .all(|it| self.can_reach(it, one, other) && self.can_reach(it, other, one))
        };
        // Without a gateway, a `strict` holder cannot detect that it is the node that is cut off.
        let cut_is_undetectable = site.has_accident(Accident::GatewayDown { network: 0 })
            && self
                .running_nodes()
                .any(|node| site.has_carrier(node, 0) && !site.reaches_clients(node, 0));
        let electable = |node: usize| {
            site.can_write(node)
                && site.is_majority(|it| site.can_write(it) && are_connected(node, it))
        };
        self.running_nodes()
            .filter(|&node| {
                !site.has_accident(Accident::Program { node })
                    && (0..NETWORK_COUNT).all(|it| site.reaches_clients(node, it))
            })
            .any(|node| site.policy == Policy::Vrrp || (electable(node) && !cut_is_undetectable))
    }

    fn wait_until_stable(&mut self, min_wait: Time) -> Result<(), Violation> {
        let (began_at, is_required) = (self.now, self.is_service_required());
        let observe = |world: &Self| {
            [world.observed_service().answering.to_vec(), world.observed_named_service()].concat()
        };
        let (mut answering, mut stable_since) = (observe(self), self.now);
        while self.now < (stable_since + STABLE_PERIOD).max(began_at + min_wait) {
            self.run_and_measure_downtime(5 * POLL_INTERVAL, |_| false)?;
            let current = observe(self);
            let is_lacking = (is_required && !self.is_default_set_served())
                || self.could_serve_named_sets_better();
            if current != answering || is_lacking || current.iter().any(|nodes| nodes.len() > 1) {
                (answering, stable_since) = (current, self.now);
            }
            if stable_since > began_at + RECOVERY_TIMEOUT {
                return Err(Violation::new(if is_lacking {
                    "the VIPs could be served"
                } else {
                    "the VIPs keep moving"
                }));
            }
        }
        Ok(())
    }

    /// Runs until `done` returns true or `timeout` passes. Returns the downtime for clients during that period.
    fn run_and_measure_downtime(
        &mut self,
        timeout: Time,
        done: impl Fn(&Self) -> bool,
    ) -> Result<Time, Violation> {
        let (deadline, mut downtime) = (self.now + timeout, 0);
        while self.now < deadline && !done(self) {
            (0..5).try_for_each(|_| self.advance_one_interval())?;
            downtime += if self.are_all_vips_served() { 0 } else { 5 * POLL_INTERVAL };
        }
        Ok(downtime)
    }

    fn can_stop(&self, node: usize) -> bool {
        self.running_nodes().any(|queried_node| {
            let named = self.named_set_views(queried_node, &self.status_responses(queried_node));
            named.into_iter().chain([self.status_view(queried_node)]).all(|view| {
                view.nodes.values().any(|it| it.hold != Hold::No)
                    && view.outage(self.machines[node].id, Loss::Stop).is_none()
            })
        })
    }

    /// Stops a node cleanly. Returns the downtime for clients during the stop.
    fn stop_and_measure_downtime(&mut self, node: usize) -> Result<Time, Violation> {
        self.trace_event(node, || "stopping".to_owned());
        let (id, site, mut downtime) =
            (self.machines[node].id, self.liveness_state().site.clone(), 0);
        self.machines[node].agent.as_mut().expect("it runs").raft.stop_campaigning();
        self.tasks_mut(node).failover.stopping = true;
        self.step_failover_controller(node);
        self.hand_over_named_sets(node);
        if let Some(to) =
            self.status_view(node).best_other(id).filter(|_| self.raft_status(node).leading)
        {
            self.begin_handover(
                node,
                Handover::new(self.local_time(node), to, Route::Direct, site.voters)
                    .without_disk_test(),
            );
            downtime += self.run_and_measure_downtime(4_000 * MS, |world| {
                if site.voters == 2 || site.policy != Policy::Strict {
                    world.claims_group(node_index(to), 0)
                } else {
                    !world.raft_status(node).leading
                }
            })?;
        }
        if site.voters == 2
            && site.policy == Policy::Strict
            && self.can_reach(Plane::Raft, node, 1 - node)
        {
            self.liveness_state_mut().away.stopping.insert(id);
            downtime += self.run_and_measure_downtime(4_000 * MS, |world| {
                world.raft_status(1 - node).voters.len() == 1
            })?;
        }
        downtime +=
            self.run_and_measure_downtime(4_000 * MS, |world| !world.is_moving_named_set(node))?;
        self.queue_engine_input(node, Input::Stop);
        self.advance_one_interval()?;
        self.add_fault(Accident::Off { node })?;
        Ok(downtime)
    }
}
