//! Runs in which accidents stay. After each, the fleet must serve as well as it can within a bound, and then leave the VIPs where they are.

use lvsmesh_core::lease::Profile;

use super::duties::{Broken, Duties};
use super::{Event, MS, NODES, Plan, Time, Violation, World};
use crate::faults::Fault;
use crate::fleet;
use crate::site::{Accident, NETWORKS, Service, Site};

/// Accidents and repairs of one run. What is broken after the last stays so.
const STEPS: usize = 3;

/// A hanging write is noticed after 4 s, repeated moves are damped, and an election takes several writes of up to 1.5 s each.
const BOUND: Time = 30_000 * MS;

/// Longer than a hanging write and a move take together.
const QUIET: Time = 6_000 * MS;

/// The lease may be won so often in one step: by the preferred director, by the best, and again if that one's disk turns out to be frozen.
const MOST_CLAIMS: u64 = 4;

pub(super) const POLL: Time = 10 * MS;

/// Runs a seed. Returns how long each step took until the fleet served as it should.
pub(crate) fn run(plan: Plan) -> Result<Vec<Time>, Violation> {
    let mut world = World::new(plan);
    let result = world.endure();
    result.map_err(|Violation(what)| Violation(format!("after {} ms: {what}", world.now / MS)))
}

/// Runs given steps instead of random ones. Each step lists all accidents that last during it.
pub(crate) fn run_steps(
    plan: Plan,
    site: &Site,
    steps: &[&[Accident]],
    broken: Option<Broken>,
) -> Result<(), Violation> {
    let mut world = World::new(plan);
    world.set_up(site.clone(), broken)?;
    let (mut service, _) = world.recover(&Service::default(), QUIET / 6)?;
    for step in steps {
        world.suffer(Site { accidents: step.iter().copied().collect(), ..site.clone() })?;
        (service, _) = world.recover(&service, QUIET)?;
    }
    Ok(())
}

impl World {
    pub(super) fn set_up(&mut self, site: Site, broken: Option<Broken>) -> Result<(), Violation> {
        let state = fleet::steady(&mut self.rng, site.directors, site.voters);
        let disks: Vec<_> = self.machines[..site.voters].iter().map(|it| it.disk.clone()).collect();
        fleet::found(&disks, &state, true);
        let voters = site.voters;
        self.duties = Some(Duties::new(site, broken));
        for node in 0..voters {
            self.machines[node].timing = Profile::Default.timing();
            self.start(node)?;
        }
        self.schedule(100 * MS, Event::Membership);
        Ok(())
    }

    pub(super) fn advance(&mut self) -> Result<(), Violation> {
        self.run_until(self.now + POLL)?;
        self.do_duties();
        Ok(())
    }

    fn endure(&mut self) -> Result<Vec<Time>, Violation> {
        let site = Site::draw(&mut self.rng);
        self.set_up(site, None)?;
        let (mut service, _) = self.recover(&Service::default(), QUIET / 6)?;
        let mut times = Vec::new();
        for _ in 0..STEPS {
            let next = self.duties().site.clone().next(&mut self.rng, service.holder);
            self.note(0, || format!("{next:?}"));
            self.suffer(next)?;
            let (after, took) = self.recover(&service, QUIET)?;
            service = after;
            times.push(took);
        }
        Ok(times)
    }

    /// Begins and ends accidents. A real server fails or recovers at the same time.
    pub(super) fn suffer(&mut self, next: Site) -> Result<(), Violation> {
        let duties = self.duties_mut();
        duties.real_server_down ^= true;
        let old = std::mem::replace(&mut duties.site, next.clone());
        for accident in old.accidents.symmetric_difference(&next.accidents) {
            let begins = next.has(*accident);
            if let Accident::Off { node } = *accident {
                let fault = Fault::PowerCut { node, offset: self.rng.of(1_000 * MS..50_000 * MS) };
                if begins { self.fault(fault)? } else { self.fault_ends(fault)? }
            } else if let Accident::Isolated { node } = *accident {
                let (one, all) = (1 << node, (1 << NODES) - 1);
                for (from, to) in [(one, all), (all, one)] {
                    self.cut(Fault::Cut { from, to, lease: true, raft: true }, begins);
                }
            } else if let Accident::TcpBlocked { node } | Accident::UdpBlocked { node } = *accident
            {
                let raft = matches!(accident, Accident::TcpBlocked { .. });
                self.cut(
                    Fault::Cut { from: (1 << NODES) - 1, to: 1 << node, lease: !raft, raft },
                    begins,
                );
            } else if let Accident::Apart { node, other } = *accident {
                let both = 1 << node | 1 << other;
                self.cut(Fault::Cut { from: both, to: both, lease: true, raft: true }, begins);
            }
        }
        Ok(())
    }

    /// Goes on until the service has been right and unchanged for `quiet`. Returns it, and how long it took to begin.
    fn recover(&mut self, before: &Service, quiet: Time) -> Result<(Service, Time), Violation> {
        let (began, claims) = (self.now, self.summary.claims);
        let (mut service, mut since) = (before.clone(), self.now);
        while self.now < since + quiet {
            self.advance()?;
            let now = self.service();
            let shortfall =
                self.duties().site.shortfall(before, &now).or_else(|| self.stale_table(&now));
            if now != service || shortfall.is_some() {
                (service, since) = (now, self.now);
            }
            let restless = self.summary.claims > claims + MOST_CLAIMS;
            if since > began + BOUND || restless {
                let what = shortfall.filter(|_| !restless);
                let what = what.unwrap_or_else(|| "the VIPs keep moving".to_owned());
                return Err(Violation(format!(
                    "{what}: {service:?} under {:?}",
                    self.duties().site
                )));
            }
        }
        Ok((service, since - began))
    }

    pub(super) fn service(&self) -> Service {
        let site = &self.duties().site;
        let answering = |network| {
            let answers =
                |node: &usize| self.claims(*node, network) && site.reaches_clients(*node, network);
            (0..site.directors).filter(answers).collect()
        };
        Service {
            holder: (0..site.directors).find(|node| self.has_lease(*node)),
            answering: std::array::from_fn::<_, NETWORKS, _>(answering),
        }
    }

    fn stale_table(&self, service: &Service) -> Option<String> {
        let duties = self.duties();
        let stale =
            |node: &&usize| duties.forwards_to_real_server(**node) == duties.real_server_down;
        let node = service.answering.iter().flatten().find(stale)?;
        Some(format!("the table of node {node} ignores its health check"))
    }
}
