//! What agents do beside the lease and Raft, in runs with lasting accidents. The decisions are the core's: the ranking and its damping, the journal,
//! the placement and the machine for `no_quorum`.

use std::time::Duration;

use lvsmesh_agent::raft::node::{NodeEffect, NodeInput};
use lvsmesh_core::command::{Command, HealthChange};
use lvsmesh_core::director_ranking::{self, Damping, Fitness, Programs};
use lvsmesh_core::kernel_planner;
use lvsmesh_core::lease::Input;
use lvsmesh_core::state::{Journal, State};
use lvsmesh_core::vrrp::no_quorum_fallback::{self, Effect, Fallback, Terms};
use lvsmesh_proto::convert;
use raft::Storage as _;

use super::{Event, MS, Time, World};
use crate::fleet::{self, CHECKED};
use crate::site::{Accident, DiskFault, NETWORKS, Site};

const ADVERT_INTERVAL: Time = 1000 * MS;
const PRIORITY: u8 = 200;

/// As in the agent: between two looks at the ranking; the wait for a commit; after which a write hangs; the wait for a successor's log.
const LOOK: Time = 250 * MS;
const PATIENCE: Time = 500 * MS;
const HANGS: Time = 4000 * MS;
const CATCH_UP: Time = 6000 * MS;

/// A rule of ADR 0013 that agents ignore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Broken {
    /// Health checks wait for the log.
    Serving,
    /// A holder with a fault steps down, whatever the others have.
    Comparison,
    /// One VIP group without a carrier makes a director ineligible.
    Containment,
    /// A failed write is not retried.
    Recovery,
    /// A holder hands over without testing the voters' disks.
    Electability,
}

pub(super) struct Duties {
    pub(super) site: Site,
    pub(super) real_server_down: bool,
    broken: Option<Broken>,
    agents: Vec<Option<Tasks>>,
}

/// Of one running agent.
struct Tasks {
    groups: [Fallback; NETWORKS],
    advert_at: [Time; NETWORKS],
    damping: Damping,
    look_at: Time,
    /// The successor whose log is waited for, the entry that it needs, and until when.
    moving: Option<(usize, u64, Time)>,
    journal: Journal,
    /// When a result was proposed that is not committed yet.
    proposed: Option<Time>,
    forwards: bool,
    /// Since when the raft thread waits for its disk, and what it does afterwards.
    stuck: Option<(Time, Vec<NodeEffect>)>,
}

impl Duties {
    pub(super) fn new(site: Site, broken: Option<Broken>) -> Self {
        let agents = std::iter::repeat_with(|| None).take(site.voters).collect();
        Self { site, real_server_down: false, broken, agents }
    }

    pub(super) fn forwards_to_real_server(&self, node: usize) -> bool {
        self.agents[node].as_ref().is_some_and(|tasks| tasks.forwards)
    }
}

impl World {
    pub(super) fn duties(&self) -> &Duties {
        self.duties.as_ref().expect("this run has lasting accidents")
    }

    pub(super) fn duties_mut(&mut self) -> &mut Duties {
        self.duties.as_mut().expect("this run has lasting accidents")
    }

    fn tasks(&mut self, node: usize) -> &mut Tasks {
        self.duties_mut().agents[node].as_mut().expect("the agent runs")
    }

    fn ignores(&self, rule: Broken) -> bool {
        self.duties().broken == Some(rule)
    }

    pub(super) fn start_duties(&mut self, node: usize) {
        let (Some(duties), machine) = (&mut self.duties, &self.machines[node]) else { return };
        let rank = u8::try_from(node).unwrap();
        let terms = Terms {
            policy: duties.site.policy,
            patience: no_quorum_fallback::patience(
                duties.site.voters,
                machine.timing.longest().promise,
            ),
            priority: no_quorum_fallback::priority(PRIORITY, rank),
            rank,
            interval: Duration::from_nanos(ADVERT_INTERVAL),
            source: fleet::address(node),
            arbiters: true,
        };
        duties.agents[node] = Some(Tasks {
            groups: std::array::from_fn(|_| Fallback::new(terms, machine.clock.local(self.now))),
            advert_at: [0; NETWORKS],
            damping: Damping::new(Duration::from_secs(1)),
            look_at: 0,
            moving: None,
            journal: Journal::default(),
            proposed: None,
            forwards: true,
            stuck: None,
        });
    }

    pub(super) fn has_lease(&self, node: usize) -> bool {
        self.machines[node].agent.is_some() && self.machines[node].emits(self.now)
    }

    /// With or without a lease.
    pub(super) fn claims(&self, node: usize, network: usize) -> bool {
        let tasks =
            self.duties().agents[node].as_ref().filter(|_| self.machines[node].agent.is_some());
        self.has_lease(node) || tasks.is_some_and(|tasks| tasks.groups[network].is_master())
    }

    pub(super) fn do_duties(&mut self) {
        for node in 0..self.duties().site.voters {
            if self.machines[node].agent.is_none() {
                continue;
            }
            self.retry_write(node);
            self.advertise(node);
            self.hand_over(node);
            if self.now >= self.tasks(node).look_at {
                self.tasks(node).look_at = self.now + LOOK;
                self.check_health(node);
                self.rank(node);
            }
        }
    }

    // ---- disks ----

    pub(super) fn disk_fault(&self, node: usize) -> Option<DiskFault> {
        self.duties.as_ref()?.site.disk(node)
    }

    /// The raft thread has begun a write that does not end.
    pub(super) fn stick(&mut self, node: usize, effects: Vec<NodeEffect>) {
        let now = self.now;
        self.tasks(node).stuck.get_or_insert((now, effects));
        self.machines[node].agent.as_mut().expect("it writes").busy_until = Time::MAX;
    }

    fn retry_write(&mut self, node: usize) {
        if self.duties().site.writes(node)
            && !self.ignores(Broken::Recovery)
            && let Some((_, effects)) = self.tasks(node).stuck.take()
        {
            let machine = &mut self.machines[node];
            let (run, agent) = (machine.run, machine.agent.as_mut().expect("it runs"));
            (agent.busy_until, agent.raft_awake) = (self.now, false);
            self.schedule(self.now, Event::Written { node, run, effects });
            self.wake_raft(node);
        }
    }

    /// Whether the agent knows that it cannot write.
    fn log_fails(&self, node: usize) -> bool {
        let stuck = self.duties().agents[node].as_ref().and_then(|tasks| tasks.stuck.as_ref());
        stuck.is_some_and(|(since, _)| {
            self.disk_fault(node) == Some(DiskFault::Full) || self.now >= since + HANGS
        })
    }

    // ---- without a quorum ----

    /// Feeds the machines of all groups.
    pub(super) fn tell_groups(&mut self, node: usize, input: no_quorum_fallback::Input) {
        if self.duties.is_some() {
            (0..NETWORKS).for_each(|network| self.tell_group(node, network, input));
        }
    }

    fn tell_group(&mut self, node: usize, network: usize, input: no_quorum_fallback::Input) {
        let local = self.machines[node].clock.local(self.now);
        match self.tasks(node).groups[network].step(local, input) {
            None | Some(Effect::Silence) => {}
            Some(Effect::Claim | Effect::Reassert) => self.tasks(node).advert_at[network] = 0,
            Some(Effect::Ask { addresses }) => {
                if self.duties().site.reaches_gateway(node, network) {
                    self.tell_group(node, network, no_quorum_fallback::Input::Arbiter);
                }
                self.tell_group(node, network, no_quorum_fallback::Input::Ready);
                if addresses
                    && self.neighbours(node, network).iter().any(|it| self.claims(*it, network))
                {
                    self.tell_group(node, network, no_quorum_fallback::Input::Sighted);
                }
            }
        }
    }

    fn neighbours(&self, node: usize, network: usize) -> Vec<usize> {
        let site = &self.duties().site;
        let both =
            |other: &usize| [node, *other].iter().all(|it| site.reaches_clients(*it, network));
        (0..site.directors).filter(|other| *other != node).filter(both).collect()
    }

    fn advertise(&mut self, node: usize) {
        let eligible = self.is_eligible(node);
        if self.machines[node].carrier != eligible {
            self.carrier(node, eligible);
        }
        let leased = self.has_lease(node);
        for network in 0..NETWORKS {
            let fit = eligible && self.duties().site.has_carrier(node, network);
            self.tell_group(node, network, no_quorum_fallback::Input::Fit(fit));
            self.tell_group(
                node,
                network,
                if leased {
                    no_quorum_fallback::Input::Lease
                } else {
                    no_quorum_fallback::Input::Timer
                },
            );
            if self.claims(node, network) && self.now >= self.tasks(node).advert_at[network] {
                self.tasks(node).advert_at[network] = self.now + ADVERT_INTERVAL;
                let Terms { priority, source, .. } = *self.tasks(node).groups[network].terms();
                let priority = if leased { PRIORITY } else { priority };
                for other in self.neighbours(node, network) {
                    self.tell_group(
                        other,
                        network,
                        no_quorum_fallback::Input::Heard { priority, source },
                    );
                }
            }
        }
    }

    // ---- the ranking ----

    fn is_eligible(&self, node: usize) -> bool {
        let carriers = (0..NETWORKS).filter(|it| self.duties().site.has_carrier(node, *it)).count();
        let needed = if self.ignores(Broken::Containment) { NETWORKS } else { 1 };
        carriers >= needed
            && (!self.ignores(Broken::Comparison) || self.fitness(node).is_flawless())
    }

    fn fitness(&self, node: usize) -> Fitness {
        let site = &self.duties().site;
        let down = (0..NETWORKS).filter(|network| !site.has_carrier(node, *network));
        let fails = site.has(Accident::Program { node });
        Fitness {
            unclaimable: down.map(|network| (network.to_string(), String::new())).collect(),
            connected: (0..NETWORKS)
                .map(|it| (it.to_string(), site.reaches_gateway(node, it)))
                .collect(),
            programs: if fails { Programs::Fail(String::new()) } else { Programs::Pass },
            log: self.log_fails(node).then(String::new),
            ..Fitness::default()
        }
    }

    fn rank(&mut self, node: usize) {
        if !self.has_lease(node) || self.tasks(node).moving.is_some() {
            return self.tasks(node).damping.released();
        }
        let site = self.duties().site.clone();
        let answering: Vec<usize> = (0..site.voters).filter(|it| site.is_managed(*it)).collect();
        let others = answering.iter().filter(|it| **it != node && self.is_eligible(**it));
        let others = others.map(|other| (*other, self.fitness(*other))).collect();
        let majority = |count: usize| count > site.voters / 2;
        let electable = majority(answering.iter().filter(|it| !self.log_fails(**it)).count());
        let better = director_ranking::successor(
            &self.fitness(node),
            others,
            NETWORKS,
            electable,
            site.policy,
        );
        let choice =
            better.as_ref().map(|(to, deficit)| (self.machines[*to].id, deficit.criterion));
        let local = self.machines[node].clock.local(self.now);
        let due = self.tasks(node).damping.look(local, choice);
        let Some((to, deficit)) = better.filter(|_| due) else { return };

        // Each voter is asked to write.
        let (able, unable): (Vec<usize>, Vec<usize>) =
            answering.iter().partition(|it| site.writes(**it));
        unable.into_iter().for_each(|voter| self.stick(voter, Vec::new()));
        if (able.contains(&to) && majority(able.len())) || self.ignores(Broken::Electability) {
            // The entry that says why.
            self.submit(node, &Command::Health(Vec::new()));
            let store = self.machines[node].agent.as_ref().expect("it runs").raft.store();
            let entry = store.last_index().unwrap() + 1;
            self.tasks(node).moving = Some((to, entry, self.now + CATCH_UP));
        } else if deficit.outweighs_lease(site.policy) {
            self.abdicate(node, to);
        }
    }

    fn hand_over(&mut self, node: usize) {
        let Some((to, entry, until)) = self.tasks(node).moving.take() else { return };
        let view = self.machines[node].agent.as_ref().expect("it runs").raft.view();
        let caught_up = view.matched.get(&self.machines[to].id).is_some_and(|at| *at >= entry);
        if caught_up || !self.duties().site.writes(node) {
            self.abdicate(node, to);
        } else if self.now < until {
            self.tasks(node).moving = Some((to, entry, until));
        }
    }

    fn abdicate(&mut self, node: usize, to: usize) {
        self.note(node, || format!("hands over to node {}", to + 1));
        self.lease_input(node, Input::Abdicate { successor: Some(self.machines[to].id) });
    }

    // ---- health checks ----

    fn check_health(&mut self, node: usize) {
        let (now, down, id) = (self.now, self.duties().real_server_down, self.machines[node].id);
        let holds = (0..NETWORKS).any(|network| self.claims(node, network));
        let local = holds && !self.ignores(Broken::Serving);
        let agent = self.machines[node].agent.as_ref().expect("it runs");
        let commits = agent.told.view.settled && agent.raft.view().backed && !self.log_fails(node);
        let state = agent.state.clone();
        let is_down = |state: &State| state.health_fault("web", CHECKED).is_some();
        let result = |down: bool| {
            let fault = down.then(|| "connection refused".into());
            Command::Health(vec![HealthChange {
                pool: "web".to_owned(),
                real_server: CHECKED,
                fault,
            }])
        };

        let tasks = self.tasks(node);
        if !holds && !commits {
            tasks.journal.forget_observations();
        }
        while let Some(first) =
            tasks.journal.first().filter(|it| it.command == result(is_down(&state)))
        {
            tasks.journal.committed(first.number);
        }
        let mut view = tasks.journal.view(&state);
        let overdue = tasks.proposed.is_some_and(|at| now >= at + PATIENCE);
        let pending = tasks.journal.first().is_some();
        if is_down(&view) != down && local && (overdue || pending || !commits) {
            tasks.journal.push(&state, &mut view, 0, result(down));
        }
        let table = kernel_planner::place(&view, id, true).table;
        tasks.forwards = table.values().any(|service| service.destinations.contains_key(&CHECKED));

        let first = tasks.journal.first().map(|first| first.command.clone());
        let Some(command) = first.or_else(|| (is_down(&view) != down).then(|| result(down))) else {
            tasks.proposed = None;
            return;
        };
        if commits && tasks.proposed.is_none_or(|at| now >= at + HANGS) {
            tasks.proposed = Some(now);
            self.submit(node, &command);
        }
    }

    fn submit(&mut self, node: usize, command: &Command) {
        self.requests += 1;
        let data = convert::encode_entry(command, "", self.machines[node].run, self.requests);
        self.raft_input(node, NodeInput::Propose { request: self.requests, data });
    }
}
