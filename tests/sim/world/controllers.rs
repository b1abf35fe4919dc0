//! Drives the production [`Controllers`] and [`Handover`]. Only each node's observations and their delays are modelled.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lvsmesh_agent::controllers::election_priority::{priority, unleased_holder_priority};
use lvsmesh_agent::raft::RaftStatus;
use lvsmesh_agent::raft::node::NodeInput;
use lvsmesh_core::command::Command;
use lvsmesh_core::failover::GroupView;
use lvsmesh_core::failover::director_ranking::Fitness;
use lvsmesh_core::failover::failback::{self, Observation, Verdict};
use lvsmesh_core::failover::{Controllers, PeerSenders, SenderId};
use lvsmesh_core::failover::{
    DISK_TEST_INTERVAL, Decision, FleetView, Handover, Hold, Local, NodeView, Posture, Progress,
    Reports, Route, Step,
};
use lvsmesh_core::fleet::peer_paths::PeerPaths;
use lvsmesh_core::lease::MAX_FIRST_COMMIT_WAIT;
use lvsmesh_core::lease::{Input, Standing};
use lvsmesh_core::model::{Failback, NodeId, SetName};
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::time::nanos;
use lvsmesh_core::vip_engine::{Group, GroupId, GroupState, Input as EngineInput};
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use raft::Storage as _;

use super::evidence::TRACK_INTERVAL;
use super::sets::{MoveCause, NamedSets, network_of};
use super::{DisabledRule, MS, NODE_COUNT, Time, World, node_index};
use crate::fleet;
use crate::network::Plane;
use crate::node::Machine;
use crate::site::{DiskFault, NETWORK_COUNT};

/// Times for an agent to detect an interface that receives nothing, and a blocked port.
const NO_RECEPTION_DETECTION_TIME: Time = 3000 * MS;
const BLOCKED_PORT_DETECTION_TIME: Time = 4000 * MS;

/// A fitness report: the node that it describes, its sequence number and its content.
type Report = (NodeId, u64, NodeView);

pub(super) struct FailoverState {
    pub(super) controllers: Controllers,
    reports: Reports<Report>,
    /// The reports on their way to this node, each with its time of arrival and whether another node has passed it on.
    delayed_reports: Vec<(Time, bool, Report)>,
    /// The views of the latest step.
    pub(super) views: BTreeMap<SetName, FleetView>,
    /// The failover controllers' latest directives for the lease thread.
    postures: BTreeMap<SetName, Posture>,
    peer_senders: PeerSenders,
    /// The node's response to a status request.
    status: NodeView,
    handover: Option<PendingHandover>,
    failback: failback::Machine,
    last_received_at: [Time; NETWORK_COUNT],
    peer_reached_at: [Time; NODE_COUNT],
    disk_tested_at: Time,
    commit_pending_since: Option<Time>,
    pub(super) stopping: bool,
}

struct PendingHandover {
    machine: Handover,
    /// Index of the log entry that records the reason for the handover.
    reason_index: u64,
    /// The voters that the request for a test write has not reached yet.
    uncalled: BTreeSet<NodeId>,
    /// Completion time of each voter's test write.
    test_write_ends_at: BTreeMap<NodeId, Time>,
}

impl FailoverState {
    pub(super) fn new(now: Time) -> Self {
        Self {
            controllers: Controllers::default(),
            reports: Reports::default(),
            delayed_reports: Vec::new(),
            views: BTreeMap::new(),
            postures: BTreeMap::new(),
            peer_senders: PeerSenders::new(),
            status: NodeView::default(),
            handover: None,
            failback: failback::Machine::default(),
            last_received_at: [now; NETWORK_COUNT],
            peer_reached_at: [now; NODE_COUNT],
            disk_tested_at: now,
            commit_pending_since: None,
            stopping: false,
        }
    }
}

impl World {
    pub(super) fn raft_status(&self, node: usize) -> &RaftStatus {
        self.machines[node].agent.as_ref().expect("it runs").raft.view()
    }

    pub(super) fn can_reach(&self, plane: Plane, from: usize, to: usize) -> bool {
        self.machines[to].agent.is_some() && (from == to || self.is_connected(plane, from, to))
    }

    fn fleet_view(&self, node: usize, nodes: BTreeMap<NodeId, NodeView>) -> FleetView {
        let applied = &self.machines[node].agent.as_ref().expect("it runs").state;
        let state = self.named_sets.as_ref().map_or(applied, NamedSets::state);
        let view = FleetView::new(state, &self.raft_status(node).voters, nodes);
        FleetView {
            groups: (0..NETWORK_COUNT).map(|network| network.to_string()).collect(),
            // Under this policy, a controller neither lowers its priority nor preempts.
            policy: if self.is_rule_disabled(DisabledRule::Preemption) {
                Policy::Sticky
            } else if self.segments.follows_state {
                view.policy
            } else {
                self.liveness_state().site.policy
            },
            ..view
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
        let view = |it: &Group| GroupView { is_learning: it.is_learning(), ..GroupView::default() };
        let groups = engine.groups().map(|it| (&it.vip().name, view(it))).collect();
        let reaches_voters = self.peer_paths(node).and_then(|it| it.reaches_voters(local));
        let spares = self.peer_paths(node).map_or_default(PeerPaths::chosen_spares);
        let mut fitness = Fitness { log: log_error, reaches_voters, ..Fitness::default() };
        let Machine { agent, kernel, .. } = &self.machines[node];
        for (group, (_, link)) in
            agent.iter().flat_map(|it| it.installed_groups.range(..NETWORK_COUNT))
        {
            if link.is_none() || engine.group(GroupId(*group)).is_some_and(Group::is_vetoed_locally)
            {
                fitness.groups[group.to_string()].unclaimable = Some(NodeFault::default());
            }
        }
        let senders =
            [SenderId::of_mac(kernel.mac), SenderId::of_source(fleet::node_address(node))];
        let failover = &mut self.tasks_mut(node).failover;
        for (network, last_received_at) in failover.last_received_at.iter_mut().enumerate() {
            if site.can_receive(node, network) {
                *last_received_at = now;
            }
            if !site.has_carrier(node, network) {
                fitness.groups[network.to_string()].unclaimable = Some(NodeFault::default());
            }
        }
        reachable.into_iter().for_each(|other| failover.peer_reached_at[other] = now);
        failover.reports.expire(local);
        let own_view = NodeView {
            ineligible: (fitness.unclaimable().count() == NETWORK_COUNT).then(NodeFault::default),
            hold: if has_lease { Hold::Leased } else { unleased },
            yielding,
            groups,
            unreachable: voters
                .iter()
                .copied()
                .filter(|id| {
                    now >= failover.peer_reached_at[node_index(*id)] + BLOCKED_PORT_DETECTION_TIME
                })
                .collect(),
            silent_voters: failover.reports.silent_voters(id, &voters),
            on_spares: spares.into_keys().collect(),
            fitness,
            commit,
            senders: Some(senders.into()),
            ..NodeView::default()
        };
        let promise = self.engine(node).lease().span().promise;
        (own_view, Local { leader, rival, deaf: false, promise })
    }

    /// Lets a leader wait for its first commit while its own write is done, and a majority is reachable.
    fn report_pending_commit(&mut self, node: usize) {
        let (now, status) = (self.now, self.raft_status(node).clone());
        let since = &mut self.tasks_mut(node).failover.commit_pending_since;
        *since = (status.leading && !status.is_up_to_date).then(|| since.unwrap_or(now));
        let is_recent = since.is_some_and(|since| now < since + nanos(MAX_FIRST_COMMIT_WAIT));
        let reached = status
            .voters
            .iter()
            .map(|id| node_index(*id))
            .filter(|other| *other == node || self.can_reach(Plane::Raft, node, *other));
        let has_majority = reached.count() > status.voters.len() / 2;
        if is_recent
            && has_majority
            && self.machines[node].agent.as_ref().is_some_and(|it| it.busy_until <= now)
        {
            self.queue_lease_input(node, Input::CommitPending);
        }
    }

    pub(super) fn step_failover_controller(&mut self, node: usize) {
        self.report_pending_commit(node);
        if self.now >= self.tasks_mut(node).failover.disk_tested_at + nanos(DISK_TEST_INTERVAL)
            && !self.is_rule_disabled(DisabledRule::Electability)
        {
            self.tasks_mut(node).failover.disk_tested_at = self.now;
            self.start_test_write(node);
        }
        let (now, id, (mut own_view, local)) =
            (self.local_time(node), self.machines[node].id, self.observe_node(node));
        let others = self
            .tasks_mut(node)
            .failover
            .reports
            .iter()
            .map(|(id, report)| (id, report.2.inquiry.clone()))
            .collect();
        let inquiry = self.inquire(node, &mut own_view.fitness, others);
        if (self.is_rule_disabled(DisabledRule::Containment)
            && !own_view.fitness.can_claim_all_groups())
            || (self.is_rule_disabled(DisabledRule::Comparison) && !own_view.fitness.is_flawless())
        {
            own_view.ineligible = Some(NodeFault::default());
        }
        let eligible = own_view.ineligible.is_none();
        if self.tasks_mut(node).failover.stopping {
            own_view.ineligible = Some(NodeFault::default());
        }
        self.observe_named_sets(node, &mut own_view);
        own_view.set_inquiry(inquiry);
        self.tasks_mut(node).failover.controllers.update_report(&mut own_view);
        let others =
            self.tasks_mut(node).failover.reports.iter().map(|(id, report)| (id, report.2.clone()));
        let nodes = others.chain([(id, own_view.clone())]).collect();
        let views =
            self.named_set_views(node, &nodes).into_iter().chain([self.fleet_view(node, nodes)]);
        let views: BTreeMap<SetName, FleetView> =
            views.map(|view| (view.set.clone(), view)).collect();
        self.step_controllers(node, &views, local);
        let senders = views[&SetName::DEFAULT].peer_senders(id);
        if std::mem::replace(&mut self.tasks_mut(node).failover.peer_senders, senders.clone())
            != senders
        {
            self.queue_engine_input(node, EngineInput::PeerSenders(senders));
        }
        self.report_networks_to_engine(node, &own_view);
        self.set_carrier(node, eligible);
        // Holding without a lease raises Raft's priority.
        let standing =
            self.machines[node].agent.as_ref().expect("it runs").last_lease_inputs.standing;
        let base_priority = priority(Standing { eligible, ..standing });
        let unleased = self.engine(node).default_groups().filter(|it| it.is_held_without_lease());
        let advert_priority = unleased.map(|group| group.advert().priority).max();
        let raft_priority = advert_priority.map_or(base_priority, unleased_holder_priority);
        self.queue_raft_input(node, NodeInput::SetPriority(raft_priority));
        let controllers = &self.tasks_mut(node).failover.controllers;
        controllers.update_report(&mut own_view);
        own_view.obstacle = controllers.is_lagging().then(NodeFault::default);
        self.send_reports(node, &(id, now.0, own_view.clone()), &views[&SetName::DEFAULT]);
        self.tasks_mut(node).failover.status = own_view;
        views
            .values()
            .filter(|view| !view.set.is_default())
            .for_each(|view| self.step_failback(node, view));
        self.step_default_failback(node, &views[&SetName::DEFAULT]);
        self.tasks_mut(node).failover.views = views;
    }

    fn step_default_failback(&mut self, node: usize, view: &FleetView) {
        let preferred = self.liveness_state().conditions.preferred;
        let Some(preferred) = preferred.filter(|it| *it != node && self.has_lease(node)) else {
            return self.tasks_mut(node).failover.failback.released();
        };
        let now = self.local_time(node);
        let own_id = self.machines[node].id;
        let target = self.machines[preferred].id;
        let observation = Observation {
            node: target,
            run: self.machines[preferred].incarnation,
            fit: self.status_view(node).check_failback_target(own_id, target),
        };
        let RaftStatus { term, commit, matched, .. } = self.raft_status(node).clone();
        let is_ready = matched.get(&target) >= Some(&commit)
            && view.handover_obstacle(own_id, target).is_none();
        let failover = &mut self.tasks_mut(node).failover;
        let verdict =
            failover.failback.decide(now, Failback::Immediate, term, &[observation], false);
        if matches!(verdict, Verdict::Move(_)) && is_ready && failover.handover.is_none() {
            self.begin_handover(node, Handover::new(now, target, Route::Direct, view.voters.len()));
        }
    }

    fn step_controllers(
        &mut self,
        node: usize,
        views: &BTreeMap<SetName, FleetView>,
        local: Local,
    ) {
        let (true_time, now, id, groups) =
            (self.now, self.local_time(node), self.machines[node].id, self.groups());
        let failover = &mut self.tasks_mut(node).failover;
        let is_deaf = |group: &usize| {
            true_time >= failover.last_received_at[network_of(*group)] + NO_RECEPTION_DETECTION_TIME
        };
        let deaf_groups: BTreeSet<String> =
            groups.filter(is_deaf).map(|group| group.to_string()).collect();
        let decisions =
            failover.controllers.step((now, id, TRACK_INTERVAL), views, local, &deaf_groups);
        let decisions: Vec<_> =
            decisions.map(|(set, decision)| (set.clone(), decision.clone())).collect();
        for (set, Decision { posture, start, .. }) in decisions {
            let previous =
                self.tasks_mut(node).failover.postures.insert(set.clone(), posture.clone());
            if previous.as_ref() != Some(&posture) {
                self.trace_event(node, || format!("{set}: {posture:?}"));
                self.queue_engine_input(node, EngineInput::Posture(set.clone(), posture));
            }
            let Some(planned) = start else { continue };
            self.trace_event(node, || format!("{set}: {planned:?}"));
            if !set.is_default() {
                self.begin_set_move(node, &set, planned.to, MoveCause::Controller);
                continue;
            }
            let machine = Handover::new(now, planned.to, planned.route, views[&set].voters.len());
            let skips_disk_test = self.is_rule_disabled(DisabledRule::Electability);
            self.begin_handover(
                node,
                if skips_disk_test { machine.without_disk_test() } else { machine },
            );
        }
    }

    fn report_networks_to_engine(&mut self, node: usize, own_view: &NodeView) {
        let down_groups = |fitness: &Fitness| -> BTreeSet<String> {
            fitness.unclaimable().map(|(name, _)| name.clone()).collect()
        };
        let current = down_groups(&own_view.fitness);
        if current != down_groups(&self.tasks_mut(node).failover.status.fitness) {
            self.queue_engine_input(node, EngineInput::DownGroups(current));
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
        let is_urgent = own_report.2.is_urgent_after(&self.tasks_mut(node).failover.status);
        let loss = self.liveness_state().conditions.lost_reports_permille;
        for &to in view.voters.iter().filter(|id| **id != own_report.0) {
            if !self.can_reach(Plane::Lease, node, node_index(to))
                || (loss > 0 && self.rng.chance_permille(loss))
            {
                continue;
            }
            if is_urgent {
                self.wake_failover_controller(node_index(to));
            }
            let reports: Vec<Report> = self
                .tasks_mut(node)
                .failover
                .reports
                .missed_by(to, view)
                .chain([own_report])
                .cloned()
                .collect();
            let arrives_at = match self.liveness_state().conditions.max_report_delay {
                0 => self.now,
                delay => self.now + self.rng.in_range(0..delay),
            };
            let delayed = reports.into_iter().map(|it| (arrives_at, it.0 != own_report.0, it));
            self.tasks_mut(node_index(to)).failover.delayed_reports.extend(delayed);
            self.receive_reports(node_index(to));
        }
    }

    pub(super) fn receive_reports(&mut self, node: usize) {
        let true_time = self.now;
        let now = self.local_time(node);
        let FailoverState { reports, delayed_reports, .. } = &mut self.tasks_mut(node).failover;
        for (_, is_relayed, report) in delayed_reports.extract_if(.., |it| it.0 <= true_time) {
            reports.insert(now, report.0, report.1, is_relayed, report);
        }
    }

    /// Starts a test write. Returns its completion time, or `None` if it never completes.
    /// Lets the voters test their disks, as `can-stop` does. Returns whether a write does not end.
    pub(super) fn request_disk_tests(&mut self) -> bool {
        let voters = self.liveness_state().site.voters;
        let mut testing: Vec<usize> = self.running_nodes().filter(|node| *node < voters).collect();
        testing.retain(|_| !self.is_rule_disabled(DisabledRule::Electability));
        testing.retain(|node| self.start_test_write(*node).is_none());
        !testing.is_empty()
    }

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
        self.tasks_mut(node).failover.handover = Some(PendingHandover {
            machine,
            reason_index,
            uncalled: BTreeSet::new(),
            test_write_ends_at: BTreeMap::new(),
        });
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
            unreachable: BTreeSet::new(),
            commit,
            matched,
            log_failed: self.has_log_failed(node),
        };
        match handover.machine.step(self.local_time(node), &progress) {
            Step::Wait(_) => {}
            Step::SyncLogs => handover.uncalled = voters,
            end @ (Step::Abdicate(_) | Step::Refuse(_)) => {
                self.trace_event(node, || format!("{end:?}"));
                if let Step::Abdicate(next) = end {
                    self.queue_lease_input(node, Input::Abdicate { successor: Some(next) });
                }
                return self.tasks_mut(node).failover.controllers.move_ended(&SetName::DEFAULT);
            }
        }
        let is_reached = |id: &NodeId| self.can_reach(Plane::Raft, node, node_index(*id));
        let reached: Vec<NodeId> = handover.uncalled.extract_if(.., is_reached).collect();
        for id in reached {
            let ends_at = self.start_test_write(node_index(id));
            handover.test_write_ends_at.extend(ends_at.map(|end| (id, end)));
        }
        self.tasks_mut(node).failover.handover = Some(handover);
    }
}
