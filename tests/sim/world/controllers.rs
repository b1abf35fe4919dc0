//! Drives the production [`Controller`] and [`Handover`]. Only what a node observes, and how late, is modelled here.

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
use raft::Storage as _;

use super::segments::Group;
use super::{Broken, MS, NODES, Time, World, index};
use crate::network::Plane;
use crate::site::{Accident, DiskFault, NETWORKS};

/// How long an agent takes to notice a silent gateway, an interface that receives nothing, and a closed port.
const GATEWAY_TEST: Time = 1400 * MS;
const RECEPTION_TEST: Time = 3000 * MS;
const LINK_TEST: Time = 4000 * MS;

/// Its subject, sequence number and content.
type Report = (NodeId, u64, NodeView);

pub(super) struct Failover {
    controller: Controller,
    reports: Reports<Report>,
    posture: Posture,
    /// What it would answer to a status request.
    status: NodeView,
    moving: Option<Moving>,
    /// When each gateway last answered, each interface last received, and each node was last called.
    gateways: [Time; NETWORKS],
    received: [Time; NETWORKS],
    called: [Time; NODES],
    disk_tested: Time,
    pub(super) stopping: bool,
}

struct Moving {
    machine: Handover,
    /// The index of the entry that gives the reason.
    entry: u64,
    /// When each voter's test write ends.
    writes: BTreeMap<NodeId, Time>,
}

impl Failover {
    pub(super) fn new(id: NodeId, local: Mono, now: Time) -> Self {
        Self {
            controller: Controller::new(id, Duration::from_secs(1), local),
            reports: Reports::default(),
            posture: Posture::default(),
            status: NodeView::default(),
            moving: None,
            gateways: [now; NETWORKS],
            received: [now; NETWORKS],
            called: [now; NODES],
            disk_tested: now,
            stopping: false,
        }
    }
}

impl World {
    pub(super) fn raft(&self, node: usize) -> &RaftStatus {
        self.machines[node].agent.as_ref().expect("it runs").raft.view()
    }

    pub(super) fn reaches(&self, plane: Plane, from: usize, to: usize) -> bool {
        self.machines[to].agent.is_some() && (from == to || self.network.passes(plane, from, to))
    }

    fn fleet_view(&self, node: usize, nodes: BTreeMap<NodeId, NodeView>) -> FleetView {
        let state = &self.machines[node].agent.as_ref().expect("it runs").state;
        FleetView {
            groups: (0..NETWORKS).map(|network| network.to_string()).collect(),
            policy: self.duties().site.policy,
            preemptive: !self.ignores(Broken::Preemption),
            ..FleetView::new(state, &self.raft(node).voters, nodes)
        }
    }

    /// What `lvsctl status` sees on that node.
    pub(super) fn status_view(&self, node: usize) -> FleetView {
        let answering =
            (0..self.duties().site.voters).filter(|other| self.reaches(Plane::Raft, node, *other));
        let status = |other: usize| {
            let status =
                self.duties().agents[other].as_ref().expect("it runs").failover.status.clone();
            (self.machines[other].id, status)
        };
        self.fleet_view(node, answering.map(status).collect())
    }

    fn observe(&mut self, node: usize) -> (NodeView, Local) {
        let (now, local, id, site) =
            (self.now, self.local(node), self.machines[node].id, self.duties().site.clone());
        let RaftStatus { voters, commit, leader, .. } = self.raft(node).clone();
        let callable: Vec<usize> =
            (0..site.voters).filter(|other| self.reaches(Plane::Raft, node, *other)).collect();
        let (has_lease, log) = (self.has_lease(node), self.log_fails(node).then(String::new));
        let tasks = self.tasks(node);
        let (failover, groups) = (&mut tasks.failover, &tasks.groups);
        let mut fitness = Fitness { log, ..Fitness::default() };
        for network in 0..NETWORKS {
            if site.reaches_gateway(node, network) {
                failover.gateways[network] = now;
            }
            if site.receives(node, network) {
                failover.received[network] = now;
            }
            fitness
                .connected
                .insert(network.to_string(), now < failover.gateways[network] + GATEWAY_TEST);
            fitness.unclaimable.extend(
                (!site.has_carrier(node, network)).then(|| (network.to_string(), String::new())),
            );
        }
        if site.has(Accident::Program { node }) {
            fitness.programs = Programs::Fail(String::new());
        }
        callable.into_iter().for_each(|other| failover.called[other] = now);
        failover.reports.expire(local);
        let unleased =
            if groups.iter().any(|group| group.claims(false)) { Hold::Unleased } else { Hold::No };
        let own = NodeView {
            ineligible: (fitness.unclaimable.len() == NETWORKS).then(String::new),
            hold: if has_lease { Hold::Leased } else { unleased },
            yielding: groups.iter().any(Group::is_yielding),
            unreachable: voters
                .iter()
                .copied()
                .filter(|id| now >= failover.called[index(*id)] + LINK_TEST)
                .collect(),
            unheard: failover.reports.unheard(id, &voters),
            fitness,
            commit,
            ..NodeView::default()
        };
        let deaf = failover.received.iter().any(|at| now >= at + RECEPTION_TEST);
        (
            own,
            Local {
                leader,
                deaf,
                rival: groups.iter().filter_map(|group| group.rival(local)).max(),
            },
        )
    }

    pub(super) fn step_controller(&mut self, node: usize) {
        if self.now >= self.tasks(node).failover.disk_tested + nanos(DISK_TEST_INTERVAL)
            && !self.ignores(Broken::Electability)
        {
            self.tasks(node).failover.disk_tested = self.now;
            self.test_write(node);
        }
        let (now, id, (mut own, local)) =
            (self.local(node), self.machines[node].id, self.observe(node));
        if (self.ignores(Broken::Containment) && !own.fitness.unclaimable.is_empty())
            || (self.ignores(Broken::Comparison) && !own.fitness.is_flawless())
        {
            own.ineligible = Some(String::new());
        }
        let eligible = own.ineligible.is_none();
        if self.tasks(node).failover.stopping {
            own.ineligible = Some(String::new());
        }
        let others =
            self.tasks(node).failover.reports.iter().map(|(id, report)| (id, report.2.clone()));
        let nodes = others.chain([(id, own.clone())]).collect();
        let view = self.fleet_view(node, nodes);
        let decision = self.tasks(node).failover.controller.step(now, &view, local);
        let posture = decision.posture;
        if posture != self.tasks(node).failover.posture {
            self.note(node, || format!("{posture:?}"));
        }
        self.take_posture(node, &posture, eligible);
        self.carrier(node, eligible && !posture.defers);
        // Deferring does not change Raft's priority, and holding without a lease raises it.
        let standing = self.machines[node].agent.as_ref().expect("it runs").told.standing;
        let usual = priority(Standing { eligible, ..standing });
        self.raft_input(
            node,
            NodeInput::SetPriority(if own.hold == Hold::Unleased { 1000 } else { usual }),
        );
        if let Some(planned) = decision.start {
            self.note(node, || format!("{planned:?}"));
            let machine = Handover::new(now, planned.to, planned.route, view.voters.len());
            self.begin_handover(
                node,
                if self.ignores(Broken::Electability) {
                    machine.without_disk_test()
                } else {
                    machine
                },
            );
        }
        (own.lowered, own.obstacle) = (posture.is_lowered(), decision.lagging.then(String::new));
        self.send_reports(node, &(id, now.0, own.clone()), &view);
        let failover = &mut self.tasks(node).failover;
        (failover.posture, failover.status) = (posture, own);
    }

    fn send_reports(&mut self, node: usize, own: &Report, view: &FleetView) {
        for &to in view.voters.iter().filter(|id| **id != own.0) {
            if !self.reaches(Plane::Lease, node, index(to)) {
                continue;
            }
            let now = self.local(index(to));
            let reports: Vec<Report> = self
                .tasks(node)
                .failover
                .reports
                .missed_by(to, view)
                .chain([own])
                .cloned()
                .collect();
            for report in reports {
                self.tasks(index(to)).failover.reports.insert(
                    now,
                    report.0,
                    report.1,
                    report.0 != own.0,
                    report,
                );
            }
        }
    }

    /// Returns when the write ends, if it does.
    fn test_write(&mut self, node: usize) -> Option<Time> {
        match self.disk_fault(node) {
            None => Some(self.now),
            Some(DiskFault::Slow(delay)) => Some(self.now + delay),
            Some(DiskFault::Full | DiskFault::Frozen) => {
                self.stick(node, Vec::new());
                None
            }
        }
    }

    pub(super) fn begin_handover(&mut self, node: usize, machine: Handover) {
        self.submit(node, &Command::Health(Vec::new()));
        let entry =
            self.machines[node].agent.as_ref().expect("it runs").raft.store().last_index().unwrap()
                + 1;
        self.tasks(node).failover.moving = Some(Moving { machine, entry, writes: BTreeMap::new() });
    }

    pub(super) fn hand_over(&mut self, node: usize) {
        let Some(mut moving) = self.tasks(node).failover.moving.take() else { return };
        let RaftStatus { commit, matched, voters, .. } = self.raft(node).clone();
        let synced = moving
            .writes
            .iter()
            .filter(|(_, end)| **end <= self.now)
            .map(|(id, _)| (*id, true))
            .collect();
        let progress = Progress {
            explained: commit >= moving.entry,
            synced,
            commit,
            matched,
            log_failed: self.log_fails(node),
        };
        match moving.machine.step(self.local(node), &progress) {
            Step::Wait(_) => {}
            Step::SyncLogs => {
                for id in voters {
                    if self.reaches(Plane::Raft, node, index(id)) {
                        moving.writes.extend(self.test_write(index(id)).map(|end| (id, end)));
                    }
                }
            }
            end @ (Step::Abdicate(_) | Step::Refuse(_)) => {
                self.note(node, || format!("{end:?}"));
                if let Step::Abdicate(next) = end {
                    self.lease_input(node, Input::Abdicate { successor: Some(next) });
                }
                return self.tasks(node).failover.controller.move_ended();
            }
        }
        self.tasks(node).failover.moving = Some(moving);
    }
}
