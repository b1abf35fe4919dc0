//! Agent tasks other than the lease and Raft, in runs with lasting accidents: disk faults and health checks.

use std::collections::BTreeMap;

use lvsmesh_agent::raft::node::{NodeEffect, NodeInput};
use lvsmesh_core::command::{Command, HealthChange};
use lvsmesh_core::kernel_target;
use lvsmesh_core::membership::UnavailableMembers;
use lvsmesh_core::model::SetName;
use lvsmesh_core::state::{Journal, State};
use lvsmesh_proto::convert;

use super::controllers::FailoverState;
use super::evidence::{Conditions, Evidence};
use super::segments::Transition;
use super::sets::SetTasks;
use super::{Event, MS, Time, World};
use crate::fleet::CHECKED_REAL_SERVER;
use crate::site::{DiskFault, NETWORK_COUNT, Site};

/// The agent's own timings: controller step interval, wait for a Raft commit, and time until a write counts as hung.
const CONTROLLER_INTERVAL: Time = 250 * MS;
const COMMIT_TIMEOUT: Time = 500 * MS;
const HUNG_WRITE_TIMEOUT: Time = 4000 * MS;

/// Injected bug: an availability rule of ADR 0013 that the agents ignore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DisabledRule {
    /// Health check results take effect only after Raft commits them.
    Serving,
    /// A holder with a fault steps down even if no other director is better.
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

/// Additional state of a run with lasting accidents.
pub(super) struct LivenessState {
    pub(super) site: Site,
    pub(super) conditions: Conditions,
    pub(super) real_server_down: bool,
    /// Members that should not currently be voters.
    pub(super) away: UnavailableMembers,
    disabled_rule: Option<DisabledRule>,
    pub(super) agents: Vec<Option<AgentTasks>>,
    /// For each network, the director in the ARP cache of a client that only announcements update.
    pub(super) cached_holders: [Option<usize>; NETWORK_COUNT],
    /// Each claim and release in the default set so far, which would run a notify script, with its node.
    pub(super) transitions: Vec<(usize, Transition)>,
}

/// Controller state of one running agent.
pub(super) struct AgentTasks {
    pub(super) failover: FailoverState,
    pub(super) evidence: Evidence,
    pub(super) sets: BTreeMap<SetName, SetTasks>,
    pub(super) next_step_at: Time,
    journal: Journal,
    /// Time at which the uncommitted health result was proposed.
    proposed_at: Option<Time>,
    forwards_to_real_server: bool,
    /// Start time of the write that blocks the Raft thread, and the effects that wait for it.
    blocked_write: Option<(Time, Vec<NodeEffect>)>,
}

impl LivenessState {
    pub(super) fn new(site: Site, disabled_rule: Option<DisabledRule>) -> Self {
        let agents = std::iter::repeat_with(|| None).take(site.voters).collect();
        Self {
            site,
            conditions: Conditions::default(),
            real_server_down: false,
            away: UnavailableMembers::default(),
            disabled_rule,
            agents,
            cached_holders: Default::default(),
            transitions: Vec::new(),
        }
    }

    pub(super) fn forwards_to_real_server(&self, node: usize) -> bool {
        self.agents[node].as_ref().is_some_and(|tasks| tasks.forwards_to_real_server)
    }
}

impl World {
    pub(super) fn liveness_state(&self) -> &LivenessState {
        self.liveness_state.as_ref().expect("this run has lasting accidents")
    }

    pub(super) fn liveness_state_mut(&mut self) -> &mut LivenessState {
        self.liveness_state.as_mut().expect("this run has lasting accidents")
    }

    pub(super) fn tasks_mut(&mut self, node: usize) -> &mut AgentTasks {
        self.liveness_state_mut().agents[node].as_mut().expect("the agent runs")
    }

    pub(super) fn is_rule_disabled(&self, rule: DisabledRule) -> bool {
        self.liveness_state().disabled_rule == Some(rule)
    }

    pub(super) fn start_agent_tasks(&mut self, node: usize) {
        let Some(liveness_state) = &mut self.liveness_state else { return };
        liveness_state.agents[node] = Some(AgentTasks {
            failover: FailoverState::new(self.now),
            evidence: Evidence::default(),
            sets: BTreeMap::new(),
            next_step_at: self.now + self.rng.in_range(0..CONTROLLER_INTERVAL),
            journal: Journal::default(),
            proposed_at: None,
            forwards_to_real_server: true,
            blocked_write: None,
        });
    }

    pub(super) fn wake_failover_controller(&mut self, node: usize) {
        if self.liveness_state.is_some() {
            self.tasks_mut(node).next_step_at = 0;
        }
    }

    pub(super) fn has_lease(&self, node: usize) -> bool {
        self.machines[node].agent.is_some() && self.machines[node].may_emit(self.now)
    }

    pub(super) fn step_agent_tasks(&mut self) {
        for node in 0..self.liveness_state().site.voters {
            if self.machines[node].agent.is_none() || self.machines[node].paused {
                continue;
            }
            self.retry_write(node);
            self.receive_reports(node);
            self.step_handover(node);
            self.step_evidence(node);
            if self.now >= self.tasks_mut(node).next_step_at {
                self.tasks_mut(node).next_step_at = self.now + CONTROLLER_INTERVAL;
                self.check_health(node);
                self.step_failover_controller(node);
            }
        }
    }

    // ---- disks ----

    pub(super) fn disk_fault(&self, node: usize) -> Option<DiskFault> {
        self.liveness_state.as_ref()?.site.disk_fault(node)
    }

    /// Blocks the Raft thread on a write that does not complete.
    pub(super) fn block_raft_thread(&mut self, node: usize, effects: Vec<NodeEffect>) {
        let now = self.now;
        self.tasks_mut(node).blocked_write.get_or_insert((now, effects));
        self.machines[node].agent.as_mut().expect("it writes").busy_until = Time::MAX;
    }

    fn retry_write(&mut self, node: usize) {
        if self.liveness_state().site.can_write(node)
            && !self.is_rule_disabled(DisabledRule::Recovery)
            && let Some((_, effects)) = self.tasks_mut(node).blocked_write.take()
        {
            let machine = &mut self.machines[node];
            let (incarnation, agent) =
                (machine.incarnation, machine.agent.as_mut().expect("it runs"));
            (agent.busy_until, agent.raft_wakeup_scheduled) = (self.now, false);
            self.schedule(self.now, Event::RaftWriteCompleted { node, incarnation, effects });
            self.wake_raft_thread(node);
        }
    }

    /// Whether the agent has detected that it cannot write its log.
    pub(super) fn has_log_failed(&self, node: usize) -> bool {
        let blocked_write = self.liveness_state().agents[node]
            .as_ref()
            .and_then(|tasks| tasks.blocked_write.as_ref());
        blocked_write.is_some_and(|(since, _)| {
            self.disk_fault(node) == Some(DiskFault::Full) || self.now >= since + HUNG_WRITE_TIMEOUT
        })
    }

    // ---- health checks ----

    fn check_health(&mut self, node: usize) {
        let (now, down, id) =
            (self.now, self.liveness_state().real_server_down, self.machines[node].id);
        let holds = (0..NETWORK_COUNT).any(|network| self.claims_group(node, network));
        let applies_locally = holds && !self.is_rule_disabled(DisabledRule::Serving);
        let agent = self.machines[node].agent.as_ref().expect("it runs");
        let can_commit = agent.last_lease_inputs.has_committed
            && agent.raft.view().backed
            && !self.has_log_failed(node);
        let state = agent.state.clone();
        let is_down = |state: &State| state.health_fault("web", CHECKED_REAL_SERVER).is_some();
        let health_command = |down: bool| {
            let fault = down.then(|| "connection refused".into());
            Command::Health(vec![HealthChange {
                pool: "web".to_owned(),
                real_server: CHECKED_REAL_SERVER,
                fault,
            }])
        };

        let tasks = self.tasks_mut(node);
        if !holds && !can_commit {
            tasks.journal.forget_observations();
        }
        while let Some(first) =
            tasks.journal.first().filter(|it| it.command == health_command(is_down(&state)))
        {
            tasks.journal.committed(first.number);
        }
        let mut view = tasks.journal.view(&state);
        let overdue = tasks.proposed_at.is_some_and(|at| now >= at + COMMIT_TIMEOUT);
        let pending = tasks.journal.first().is_some();
        if is_down(&view) != down && applies_locally && (overdue || pending || !can_commit) {
            tasks.journal.push(&state, &mut view, 0, health_command(down));
        }
        let table = kernel_target::plan_node(&view, id, true).table;
        tasks.forwards_to_real_server =
            table.values().any(|service| service.destinations.contains_key(&CHECKED_REAL_SERVER));

        let first = tasks.journal.first().map(|first| first.command.clone());
        let Some(command) =
            first.or_else(|| (is_down(&view) != down).then(|| health_command(down)))
        else {
            tasks.proposed_at = None;
            return;
        };
        if can_commit && tasks.proposed_at.is_none_or(|at| now >= at + HUNG_WRITE_TIMEOUT) {
            tasks.proposed_at = Some(now);
            self.propose_untracked(node, &command);
        }
    }

    /// Proposes a command without recording it for the linearizability check.
    pub(super) fn propose_untracked(&mut self, node: usize, command: &Command) {
        self.last_request_id += 1;
        let data = convert::encode_entry(
            command,
            "",
            self.machines[node].incarnation,
            self.last_request_id,
        );
        self.queue_raft_input(node, NodeInput::Propose { request: self.last_request_id, data });
    }
}
