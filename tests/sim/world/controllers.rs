//! Drives the production [`Controller`] and [`Handover`]. Only each node's observations and their delays are modelled.

use std::collections::BTreeMap;
use std::time::Duration;

use lvsmesh_agent::controllers::election_priority::priority;
use lvsmesh_agent::raft::RaftStatus;
use lvsmesh_agent::raft::node::NodeInput;
use lvsmesh_core::command::Command;
use lvsmesh_core::director_ranking::{Fitness, Programs};
use lvsmesh_core::failover::{
    Controller, DISK_TEST_INTERVAL, FleetView, Handover, Hold, Local, NodeView, Posture, Progress,
    Reports, Step,
};
use lvsmesh_core::lease::{Input, Standing};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::time::{Mono, nanos};
use lvsmesh_core::vip_engine::internal::{Group, GroupState, Input as EngineInput};
use raft::Storage as _;

use super::sets::{NamedSets, network_of};
use super::{DisabledRule, MS, NODE_COUNT, Time, World, node_index};
use crate::network::Plane;
use crate::site::{Accident, DiskFault, NETWORK_COUNT};

/// Times for an agent to detect an unresponsive gateway, an interface that receives nothing, and a blocked port.
const GATEWAY_DETECTION_TIME: Time = 1400 * MS;
const NO_RECEPTION_DETECTION_TIME: Time = 3000 * MS;
const BLOCKED_PORT_DETECTION_TIME: Time = 4000 * MS;

/// A fitness report: the node that it describes, its sequence number and its content.
type Report = (NodeId, u64, NodeView);

pub(super) struct FailoverState {
    controller: Controller,
    reports: Reports<Report>,
    /// The failover controller's latest directives for the lease thread.
    posture: Posture,
    /// The node's response to a status request.
    status: NodeView,
    handover: Option<PendingHandover>,
    gateway_answered_at: [Time; NETWORK_COUNT],
    last_received_at: [Time; NETWORK_COUNT],
    peer_reached_at: [Time; NODE_COUNT],
    disk_tested_at: Time,
    pub(super) stopping: bool,
}

struct PendingHandover {
    machine: Handover,
    /// Index of the log entry that records the reason for the handover.
    reason_index: u64,
    /// Completion time of each voter's test write.
    test_write_ends_at: BTreeMap<NodeId, Time>,
}

impl FailoverState {
    pub(super) fn new(id: NodeId, local: Mono, now: Time) -> Self {
        Self {
            controller: Controller::new(id, Duration::from_secs(1), local),
            reports: Reports::default(),
            posture: Posture::default(),
            status: NodeView::default(),
            handover: None,
            gateway_answered_at: [now; NETWORK_COUNT],
            last_received_at: [now; NETWORK_COUNT],
            peer_reached_at: [now; NODE_COUNT],
            disk_tested_at: now,
            stopping: false,
        }
    }
}

impl World {
    pub(super) fn raft_status(&self, node: usize) -> &RaftStatus {
        self.machines[node].agent.as_ref().expect("it runs").raft.view()
    }

    pub(super) fn can_reach(&self, plane: Plane, from: usize, to: usize) -> bool {
        self.machines[to].agent.is_some()
            && (from == to || self.network.is_link_up(plane, from, to))
    }

    fn fleet_view(&self, node: usize, nodes: BTreeMap<NodeId, NodeView>) -> FleetView {
        let applied = &self.machines[node].agent.as_ref().expect("it runs").state;
        let state = self.named_sets.as_ref().map_or(applied, NamedSets::state);
        FleetView {
            groups: (0..NETWORK_COUNT).map(|network| network.to_string()).collect(),
            policy: self.liveness_state().site.policy,
            preemptive: !self.is_rule_disabled(DisabledRule::Preemption),
            ..FleetView::new(state, &self.raft_status(node).voters, nodes)
        }
    }

    /// Returns the fleet as `lvsctl status` would show it on `node`.
    pub(super) fn status_view(&self, node: usize) -> FleetView {
        self.fleet_view(node, self.status_responses(node))
    }

    /// Returns the responses to a status request from `node`.
    pub(super) fn status_responses(&self, node: usize) -> BTreeMap<NodeId, NodeView> {
        let answering = (0..self.liveness_state().site.voters)
            .filter(|other| self.can_reach(Plane::Raft, node, *other));
        let status = |other: usize| {
            let status = self.liveness_state().agents[other]
                .as_ref()
                .expect("it runs")
                .failover
                .status
                .clone();
            (self.machines[other].id, status)
        };
        answering.map(status).collect()
    }

    fn observe_node(&mut self, node: usize) -> (NodeView, Local) {
        let (now, local, id, site) = (
            self.now,
            self.local_time(node),
            self.machines[node].id,
            self.liveness_state().site.clone(),
        );
        let RaftStatus { voters, commit, leader, .. } = self.raft_status(node).clone();
        let reachable: Vec<usize> =
            (0..site.voters).filter(|other| self.can_reach(Plane::Raft, node, *other)).collect();
        let (has_lease, log_error) =
            (self.has_lease(node), self.has_log_failed(node).then(String::new));
        let engine = self.engine(node);
        let unleased = if engine.default_groups().any(Group::is_held_without_lease) {
            Hold::Unleased
        } else {
            Hold::No
        };
        let yielding = engine.default_groups().any(|group| group.state() == GroupState::Yielding);
        let rival = engine.default_groups().filter_map(|group| group.rival(local)).max();
        let failover = &mut self.tasks_mut(node).failover;
        let mut fitness = Fitness { log: log_error, ..Fitness::default() };
        for network in 0..NETWORK_COUNT {
            if site.reaches_gateway(node, network) {
                failover.gateway_answered_at[network] = now;
            }
            if site.can_receive(node, network) {
                failover.last_received_at[network] = now;
            }
            fitness.connected.insert(
                network.to_string(),
                now < failover.gateway_answered_at[network] + GATEWAY_DETECTION_TIME,
            );
            fitness.unclaimable.extend(
                (!site.has_carrier(node, network)).then(|| (network.to_string(), String::new())),
            );
        }
        if site.has_accident(Accident::Program { node }) {
            fitness.programs = Programs::Fail(String::new());
        }
        reachable.into_iter().for_each(|other| failover.peer_reached_at[other] = now);
        failover.reports.expire(local);
        let own_view = NodeView {
            ineligible: (fitness.unclaimable.len() == NETWORK_COUNT).then(String::new),
            hold: if has_lease { Hold::Leased } else { unleased },
            yielding,
            unreachable: voters
                .iter()
                .copied()
                .filter(|id| {
                    now >= failover.peer_reached_at[node_index(*id)] + BLOCKED_PORT_DETECTION_TIME
                })
                .collect(),
            unheard: failover.reports.unheard(id, &voters),
            fitness,
            commit,
            ..NodeView::default()
        };
        let deaf =
            failover.last_received_at.iter().any(|at| now >= at + NO_RECEPTION_DETECTION_TIME);
        (own_view, Local { leader, deaf, rival })
    }

    pub(super) fn step_failover_controller(&mut self, node: usize) {
        if self.now >= self.tasks_mut(node).failover.disk_tested_at + nanos(DISK_TEST_INTERVAL)
            && !self.is_rule_disabled(DisabledRule::Electability)
        {
            self.tasks_mut(node).failover.disk_tested_at = self.now;
            self.start_test_write(node);
        }
        let (now, id, (mut own_view, local)) =
            (self.local_time(node), self.machines[node].id, self.observe_node(node));
        if (self.is_rule_disabled(DisabledRule::Containment)
            && !own_view.fitness.unclaimable.is_empty())
            || (self.is_rule_disabled(DisabledRule::Comparison) && !own_view.fitness.is_flawless())
        {
            own_view.ineligible = Some(String::new());
        }
        let eligible = own_view.ineligible.is_none();
        if self.tasks_mut(node).failover.stopping {
            own_view.ineligible = Some(String::new());
        }
        self.observe_named_sets(node, &mut own_view);
        let others =
            self.tasks_mut(node).failover.reports.iter().map(|(id, report)| (id, report.2.clone()));
        let nodes = others.chain([(id, own_view.clone())]).collect();
        self.step_set_controllers(node, &nodes, local.deaf);
        let view = self.fleet_view(node, nodes);
        let decision = self.tasks_mut(node).failover.controller.step(now, &view, local);
        let posture = decision.posture;
        if posture != self.tasks_mut(node).failover.posture {
            self.trace_event(node, || format!("{posture:?}"));
            self.queue_engine_input(node, EngineInput::Posture(posture.clone()));
        }
        self.report_networks_to_engine(node, &own_view);
        self.set_carrier(node, eligible);
        // Holding without a lease raises Raft's priority.
        let standing =
            self.machines[node].agent.as_ref().expect("it runs").last_lease_inputs.standing;
        let base_priority = priority(Standing { eligible, ..standing });
        self.queue_raft_input(
            node,
            NodeInput::SetPriority(if own_view.hold == Hold::Unleased {
                1000
            } else {
                base_priority
            }),
        );
        if let Some(planned) = decision.start {
            self.trace_event(node, || format!("{planned:?}"));
            let machine = Handover::new(now, planned.to, planned.route, view.voters.len());
            self.begin_handover(
                node,
                if self.is_rule_disabled(DisabledRule::Electability) {
                    machine.without_disk_test()
                } else {
                    machine
                },
            );
        }
        (own_view.lowered, own_view.obstacle) =
            (posture.is_lowered(), decision.lagging.then(String::new));
        self.send_reports(node, &(id, now.0, own_view.clone()), &view);
        let failover = &mut self.tasks_mut(node).failover;
        (failover.posture, failover.status) = (posture, own_view);
    }

    fn report_networks_to_engine(&mut self, node: usize, own_view: &NodeView) {
        let down_groups = &own_view.fitness.unclaimable;
        if *down_groups != self.tasks_mut(node).failover.status.fitness.unclaimable {
            self.queue_engine_input(
                node,
                EngineInput::DownGroups(down_groups.keys().cloned().collect()),
            );
        }
        // Clients keep sending.
        let receiving = self
            .groups()
            .filter(|group| self.liveness_state().site.can_receive(node, network_of(*group)));
        let receiving = receiving.map(|group| group.to_string()).collect();
        let since = self.local_time(node).before(Duration::from_millis(400));
        self.queue_engine_input(node, EngineInput::FramesReceived(receiving, since));
    }

    fn send_reports(&mut self, node: usize, own_report: &Report, view: &FleetView) {
        for &to in view.voters.iter().filter(|id| **id != own_report.0) {
            if !self.can_reach(Plane::Lease, node, node_index(to)) {
                continue;
            }
            let now = self.local_time(node_index(to));
            let reports: Vec<Report> = self
                .tasks_mut(node)
                .failover
                .reports
                .missed_by(to, view)
                .chain([own_report])
                .cloned()
                .collect();
            for report in reports {
                self.tasks_mut(node_index(to)).failover.reports.insert(
                    now,
                    report.0,
                    report.1,
                    report.0 != own_report.0,
                    report,
                );
            }
        }
    }

    /// Starts a test write. Returns its completion time, or `None` if it never completes.
    fn start_test_write(&mut self, node: usize) -> Option<Time> {
        match self.disk_fault(node) {
            None => Some(self.now),
            Some(DiskFault::Slow(delay)) => Some(self.now + delay),
            Some(DiskFault::Full | DiskFault::Frozen) => {
                self.block_raft_thread(node, Vec::new());
                None
            }
        }
    }

    pub(super) fn begin_handover(&mut self, node: usize, machine: Handover) {
        self.propose_untracked(node, &Command::Health(Vec::new()));
        let reason_index =
            self.machines[node].agent.as_ref().expect("it runs").raft.store().last_index().unwrap()
                + 1;
        self.tasks_mut(node).failover.handover =
            Some(PendingHandover { machine, reason_index, test_write_ends_at: BTreeMap::new() });
    }

    pub(super) fn step_handover(&mut self, node: usize) {
        let Some(mut handover) = self.tasks_mut(node).failover.handover.take() else { return };
        let RaftStatus { commit, matched, voters, .. } = self.raft_status(node).clone();
        let synced = handover
            .test_write_ends_at
            .iter()
            .filter(|(_, end)| **end <= self.now)
            .map(|(id, _)| (*id, true))
            .collect();
        let progress = Progress {
            explained: commit >= handover.reason_index,
            synced,
            commit,
            matched,
            log_failed: self.has_log_failed(node),
        };
        match handover.machine.step(self.local_time(node), &progress) {
            Step::Wait(_) => {}
            Step::SyncLogs => {
                for id in voters {
                    if self.can_reach(Plane::Raft, node, node_index(id)) {
                        handover
                            .test_write_ends_at
                            .extend(self.start_test_write(node_index(id)).map(|end| (id, end)));
                    }
                }
            }
            end @ (Step::Abdicate(_) | Step::Refuse(_)) => {
                self.trace_event(node, || format!("{end:?}"));
                if let Step::Abdicate(next) = end {
                    self.queue_lease_input(node, Input::Abdicate { successor: Some(next) });
                }
                return self.tasks_mut(node).failover.controller.move_ended();
            }
        }
        self.tasks_mut(node).failover.handover = Some(handover);
    }
}
