//! Every pair of faults, in each shape of fleet, judged by what clients receive.
//!
//! - `vrrp-fallback` serves whenever a running director could serve all groups.
//! - `strict` does so if that director has a majority, and never has two holders.
//! - A node that `can-stop` approves, on any node, is stopped without an outage.

use lvsmesh_core::failover::{Handover, Hold, Loss, Route};
use lvsmesh_core::lease::Input;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;

use super::liveness::POLL;
use super::{Broken, MS, Plan, Time, Violation, World, index};
use crate::network::Plane;
use crate::rng::Rng;
use crate::site::{Accident, DiskFault, NETWORKS, Site};

/// A frozen disk is noticed 4 s after the next test write.
const DISK_DETECTION: Time = 9_500 * MS;
/// The service must be right and unchanged for this long, which exceeds every other detection time.
const QUIET: Time = 5_000 * MS;
const BOUND: Time = 20_000 * MS;
/// The longest gap of a clean stop: a successor that cannot be elected takes as long as VRRP.
const STOP_GAP: Time = 4_000 * MS;

#[derive(Clone, Debug)]
pub(crate) struct Case {
    site: Site,
    faults: [Accident; 2],
}

/// For each kind of fault, every place where it can occur.
fn kinds(Site { directors, voters, .. }: &Site) -> Vec<Vec<Accident>> {
    let of_voters: [fn(usize) -> Accident; 7] = [
        |node| Accident::Off { node },
        |node| Accident::Isolated { node },
        |node| Accident::TcpBlocked { node },
        |node| Accident::UdpBlocked { node },
        |node| Accident::Disk { node, fault: DiskFault::Full },
        |node| Accident::Disk { node, fault: DiskFault::Frozen },
        |node| Accident::Disk { node, fault: DiskFault::Slow(150 * MS) },
    ];
    let of_directors: [fn(usize) -> Accident; 6] = [
        |node| Accident::Program { node },
        |node| Accident::NoCarrier { node, network: 0 },
        |node| Accident::CutOff { node, network: 0 },
        |node| Accident::Deaf { node },
        |node| Accident::Mute { node },
        |node| Accident::AdvertsBlocked { node },
    ];
    let mut kinds = vec![vec![Accident::GatewayDown { network: 0 }]];
    kinds.extend(of_voters.map(|kind| (0..*voters).map(kind).collect()));
    kinds.extend(of_directors.map(|kind| (0..*directors).map(kind).collect()));
    kinds.push(
        (0..*voters)
            .flat_map(|node| (0..node).map(move |other| Accident::Apart { node, other }))
            .collect(),
    );
    kinds
}

/// Every pair of kinds under both policies: with `all_places` on every choice of nodes, otherwise on one.
pub(crate) fn cases(directors: usize, voters: usize, seed: u64, all_places: bool) -> Vec<Case> {
    let (mut cases, mut rng) = (Vec::new(), Rng::new(seed));
    for policy in [Policy::Vrrp, Policy::Strict] {
        let site = Site { directors, voters, policy, accidents: [].into() };
        let kinds = kinds(&site);
        for (first, second) in
            (0..kinds.len()).flat_map(|first| (0..=first).map(move |second| (first, second)))
        {
            let places = kinds[first]
                .iter()
                .flat_map(|one| kinds[second].iter().map(|other| [*one, *other]));
            let mut places: Vec<_> =
                places.filter(|[one, other]| first != second || one <= other).collect();
            if !all_places {
                places = vec![places[rng.index(places.len())]];
            }
            for mut faults in places {
                faults.rotate_left(rng.index(2));
                cases.push(Case { site: site.clone(), faults });
            }
        }
    }
    cases
}

/// Runs a case once for each node that may be stopped. Returns their number.
pub(crate) fn run(plan: Plan, case: &Case, broken: Option<Broken>) -> Result<usize, Violation> {
    for turn in 0.. {
        let mut world = World::new(plan);
        let approved = world.run_case(case, broken, turn).map_err(|Violation(what)| {
            Violation(format!(
                "{:?} {:?}, after {} ms: {what}: {:?}",
                case.site.policy,
                case.faults,
                world.now / MS,
                world.service()
            ))
        })?;
        if turn + 1 >= approved {
            return Ok(approved);
        }
    }
    unreachable!("the nodes are finite")
}

impl World {
    fn run_case(
        &mut self,
        case: &Case,
        broken: Option<Broken>,
        turn: usize,
    ) -> Result<usize, Violation> {
        self.set_up(case.site.clone(), broken)?;
        self.wait(2_000 * MS, |_| false)?;
        for fault in case.faults {
            self.add_fault(fault)?;
            self.settle(
                if matches!(
                    fault,
                    Accident::Disk { fault: DiskFault::Full | DiskFault::Frozen, .. }
                ) {
                    DISK_DETECTION
                } else {
                    0
                },
            )?;
        }
        let approved: Vec<usize> =
            self.running().filter(|node| self.is_served() && self.can_stop(*node)).collect();
        if let Some(&node) = approved.get(turn) {
            let gap = self.stop(node)? + self.wait(QUIET, |_| false)?;
            if gap > STOP_GAP || !self.is_served() {
                return Err(Violation(format!(
                    "can-stop approved node {node}, and clients failed for {} ms",
                    gap / MS
                )));
            }
        }
        Ok(approved.len())
    }

    fn add_fault(&mut self, fault: Accident) -> Result<(), Violation> {
        self.note(0, || format!("{fault:?}"));
        let mut site = self.duties().site.clone();
        site.accidents.insert(fault);
        // In half of the runs the log stays idle.
        self.duties_mut().real_server_down ^= self.calm > 1;
        self.suffer(site)
    }

    fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.duties().site.voters).filter(|node| self.machines[*node].agent.is_some())
    }

    fn is_served(&self) -> bool {
        let works = |nodes: &Vec<usize>| {
            nodes.len() == 1 && !self.duties().site.has(Accident::Program { node: nodes[0] })
        };
        self.service().answering.iter().all(works)
    }

    /// Uses none of the product's rules.
    fn is_owed(&self) -> bool {
        let site = &self.duties().site;
        let linked = |one: usize, other: usize| {
            [Plane::Raft, Plane::Lease]
                .into_iter()
                .all(|it| self.reaches(it, one, other) && self.reaches(it, other, one))
        };
        // Without a gateway, nothing tells a `strict` holder that it is the one that is cut off.
        let blind = site.has(Accident::GatewayDown { network: 0 })
            && self
                .running()
                .any(|node| site.has_carrier(node, 0) && !site.reaches_clients(node, 0));
        let electable = |node: usize| {
            site.writes(node) && site.is_majority(|it| site.writes(it) && linked(node, it))
        };
        self.running()
            .filter(|&node| {
                !site.has(Accident::Program { node })
                    && (0..NETWORKS).all(|it| site.reaches_clients(node, it))
            })
            .any(|node| site.policy == Policy::Vrrp || (electable(node) && !blind))
    }

    fn settle(&mut self, at_least: Time) -> Result<(), Violation> {
        let (began, owed) = (self.now, self.is_owed());
        let (mut answering, mut since) = (self.service().answering, self.now);
        while self.now < (since + QUIET).max(began + at_least) {
            let gap = self.wait(5 * POLL, |_| false)?;
            let now = self.service().answering;
            if now != answering || (owed && gap > 0) || now.iter().any(|nodes| nodes.len() > 1) {
                (answering, since) = (now, self.now);
            }
            if since > began + BOUND {
                return Err(Violation::new(if owed {
                    "the VIPs could be served"
                } else {
                    "the VIPs keep moving"
                }));
            }
        }
        Ok(())
    }

    /// Returns for how long clients failed meanwhile.
    fn wait(&mut self, limit: Time, done: impl Fn(&Self) -> bool) -> Result<Time, Violation> {
        let (end, mut gap) = (self.now + limit, 0);
        while self.now < end && !done(self) {
            (0..5).try_for_each(|_| self.advance())?;
            gap += if self.is_served() { 0 } else { 5 * POLL };
        }
        Ok(gap)
    }

    fn can_stop(&self, node: usize) -> bool {
        self.running().map(|asked| self.status_view(asked)).any(|view| {
            view.nodes.values().any(|it| it.hold != Hold::No)
                && view.outage(self.machines[node].id, Loss::Stop).is_none()
        })
    }

    /// A clean stop. Returns for how long clients failed meanwhile.
    fn stop(&mut self, node: usize) -> Result<Time, Violation> {
        self.note(node, || "stopping".to_owned());
        let (id, site, mut gap) = (self.machines[node].id, self.duties().site.clone(), 0);
        self.machines[node].agent.as_mut().expect("it runs").raft.stop_campaigning();
        self.tasks(node).failover.stopping = true;
        self.step_controller(node);
        if let Some(to) = self.status_view(node).best_other(id).filter(|_| self.raft(node).leading)
        {
            self.begin_handover(
                node,
                Handover::new(self.local(node), to, Route::Direct, site.voters).without_disk_test(),
            );
            gap += self.wait(4_000 * MS, |world| {
                if site.voters == 2 || site.policy != Policy::Strict {
                    world.claims(index(to), 0)
                } else {
                    !world.raft(node).leading
                }
            })?;
        }
        if site.voters == 2
            && site.policy == Policy::Strict
            && self.reaches(Plane::Raft, node, 1 - node)
        {
            self.duties_mut().away.stopping.insert(id);
            gap += self.wait(4_000 * MS, |world| world.raft(1 - node).voters.len() == 1)?;
        }
        self.lease_input(node, Input::Abdicate { successor: None });
        self.advance()?;
        for network in 0..NETWORKS {
            if self.claims(node, network) {
                self.advertise(node, network, 0);
            }
        }
        self.add_fault(Accident::Off { node })?;
        Ok(gap)
    }
}
