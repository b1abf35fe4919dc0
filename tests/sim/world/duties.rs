//! What agents do beside the lease and Raft, in runs with lasting accidents: their disks and health checks.

use lvsmesh_agent::raft::node::{NodeEffect, NodeInput};
use lvsmesh_core::command::{Command, HealthChange};
use lvsmesh_core::kernel_planner;
use lvsmesh_core::membership::UnavailableMembers;
use lvsmesh_core::state::{Journal, State};
use lvsmesh_proto::convert;

use super::controllers::Failover;
use super::segments::Group;
use super::{Event, MS, Time, World};
use crate::fleet::CHECKED;
use crate::site::{DiskFault, NETWORKS, Site};

/// As in the agent: between two steps of the controllers; the wait for a commit; after which a write hangs.
const LOOK: Time = 250 * MS;
const PATIENCE: Time = 500 * MS;
const HANGS: Time = 4000 * MS;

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
    /// Directors do not act on their adverts' priorities.
    Preemption,
}

pub(super) struct Duties {
    pub(super) site: Site,
    pub(super) real_server_down: bool,
    pub(super) away: UnavailableMembers,
    broken: Option<Broken>,
    pub(super) agents: Vec<Option<Tasks>>,
}

/// Of one running agent.
pub(super) struct Tasks {
    pub(super) groups: [Group; NETWORKS],
    pub(super) failover: Failover,
    pub(super) look_at: Time,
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
        Self { site, real_server_down: false, away: UnavailableMembers::default(), broken, agents }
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

    pub(super) fn tasks(&mut self, node: usize) -> &mut Tasks {
        self.duties_mut().agents[node].as_mut().expect("the agent runs")
    }

    pub(super) fn ignores(&self, rule: Broken) -> bool {
        self.duties().broken == Some(rule)
    }

    pub(super) fn start_duties(&mut self, node: usize) {
        let (Some(duties), machine) = (&mut self.duties, &self.machines[node]) else { return };
        let local = machine.clock.local(self.now);
        duties.agents[node] = Some(Tasks {
            groups: std::array::from_fn(|_| {
                Group::new(&duties.site, node, machine.timing.longest().promise, local)
            }),
            failover: Failover::new(machine.id, local, self.now),
            look_at: self.now + self.rng.of(0..LOOK),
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
        tasks.is_some_and(|tasks| tasks.groups[network].claims(self.has_lease(node)))
    }

    pub(super) fn do_duties(&mut self) {
        for node in 0..self.duties().site.voters {
            if self.machines[node].agent.is_none() {
                continue;
            }
            self.retry_write(node);
            self.wake_groups(node);
            self.hand_over(node);
            if self.now >= self.tasks(node).look_at {
                self.tasks(node).look_at = self.now + LOOK;
                self.check_health(node);
                self.step_controller(node);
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
    pub(super) fn log_fails(&self, node: usize) -> bool {
        let stuck = self.duties().agents[node].as_ref().and_then(|tasks| tasks.stuck.as_ref());
        stuck.is_some_and(|(since, _)| {
            self.disk_fault(node) == Some(DiskFault::Full) || self.now >= since + HANGS
        })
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
        let table = kernel_planner::plan_node(&view, id, true).table;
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

    pub(super) fn submit(&mut self, node: usize, command: &Command) {
        self.requests += 1;
        let data = convert::encode_entry(command, "", self.machines[node].run, self.requests);
        self.raft_input(node, NodeInput::Propose { request: self.requests, data });
    }
}
