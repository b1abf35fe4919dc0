//! Event handlers for operator changes, reads, membership changes and transient faults.

use lvsmesh_agent::raft::node::NodeInput;
use lvsmesh_agent::raft::storage::Fault as DiskFault;
use lvsmesh_core::lease::Input;
use lvsmesh_core::membership::{self, Change, UnavailableMembers};
use lvsmesh_core::model::NodeId;
use lvsmesh_proto::convert;

use super::{CHANGES_END_AT, Event, MS, NODE_COUNT, Violation, World};
use crate::faults::Fault;
use crate::fleet;
use crate::network::Plane;

impl World {
    pub(super) fn leaders(&self) -> Vec<usize> {
        let leads = |node: &usize| {
            let machine = &self.machines[*node];
            !machine.paused && machine.agent.as_ref().is_some_and(|agent| agent.raft.view().leading)
        };
        (0..NODE_COUNT).filter(leads).collect()
    }

    pub(super) fn propose_random_change(&mut self) {
        let leaders = self.leaders();
        if !leaders.is_empty() {
            let node = leaders[self.rng.index(leaders.len())];
            self.last_request_id += 1;
            let command = fleet::random_command(&mut self.rng, self.last_request_id);
            let proposer = self.machines[node].incarnation;
            let data = convert::encode_entry(&command, "", proposer, self.last_request_id);
            self.checker.record_request_start(self.last_request_id);
            self.queue_raft_input(node, NodeInput::Propose { request: self.last_request_id, data });
        }
        let next = self.now + self.rng.in_range(15 * MS..80 * MS) * self.change_interval_factor;
        if next < CHANGES_END_AT {
            self.schedule(next, Event::ProposeChange);
        }
    }

    /// Reads from every node that would answer: a leader that has applied an entry of its own term and has a lease.
    pub(super) fn read_from_leaders(&mut self) -> Result<(), Violation> {
        for node in self.leaders() {
            let machine = &self.machines[node];
            let agent = machine.agent.as_ref().expect("it leads");
            let local = machine.clock.local_time(self.now);
            let has_lease = agent.engine.lease().lease_until().is_some_and(|until| until > local);
            let settled = agent.last_lease_inputs.has_committed
                && agent.last_lease_inputs.raft_view.leader == Some(machine.id);
            if settled && (has_lease || self.reads_without_lease) {
                self.checker.check_read(node, agent.state.applied())?;
                self.clients.record_read(self.now, &agent.state);
            }
        }
        let next = self.now + self.rng.in_range(5 * MS..40 * MS);
        self.schedule(next, Event::Read);
        Ok(())
    }

    pub(super) fn next_membership_change(&self, leader: usize) -> Option<Change> {
        let agent = self.machines[leader].agent.as_ref().expect("it leads");
        let away = self.liveness_state.as_ref().map_or_default(|it| it.away.clone());
        let away = UnavailableMembers { down: agent.state.down_directors().clone(), ..away };
        membership::next_change(agent.state.members(), agent.raft.view().configuration(), &away)
    }

    /// Lets each leader make the next change that aligns Raft's configuration with the fleet's members.
    pub(super) fn step_membership(&mut self) {
        for node in self.leaders() {
            if self.segments.follows_state && self.propose_leaders_command(node) {
                continue;
            }
            let local = self.machines[node].clock.local_time(self.now);
            let agent = self.machines[node].agent.as_ref().expect("it leads");
            let (view, lease) = (agent.raft.view(), agent.engine.lease().status(local));
            // A witness that leads has no lease to renew between two changes.
            let confirmed =
                lease.confirmed || (self.segments.follows_state && lease.phase.is_none());
            let change = self.next_membership_change(node);
            if let Some(change) = change.filter(|_| confirmed && view.settled) {
                self.trace_event(node, || format!("{change:?}"));
                self.last_request_id += 1;
                if let Change::HandOver(to) = change {
                    self.queue_lease_input(node, Input::Abdicate { successor: Some(to) });
                } else {
                    self.queue_raft_input(
                        node,
                        NodeInput::Change { request: self.last_request_id, change },
                    );
                }
            }
        }
        self.schedule(self.now + 100 * MS, Event::StepMembership);
    }

    pub(super) fn begin_fault(&mut self, fault: Fault) -> Result<(), Violation> {
        self.trace_event(fault.node(), || format!("{fault:?}"));
        match fault {
            Fault::Cut { .. } => self.set_cut(fault, true),
            Fault::Loss { permille } => self.network.loss_permille += permille,
            Fault::Spikes { permille } => self.network.spike_permille += permille,
            Fault::Delay { delay } => self.network.delay += delay,
            Fault::Sluggish { permille } => self.late_wakeup_permille += permille,
            Fault::Kill { node, kills_guard, loses_run_directory } => {
                if !kills_guard {
                    self.run_guard(node);
                }
                self.kill_agent(node);
                if loses_run_directory {
                    self.machines[node].lose_run_directory();
                }
            }
            Fault::GroupChange => self.change_random_group(),
            Fault::PowerCut { node, offset } => {
                self.kill_agent(node);
                self.machines[node].cut_power(offset);
            }
            Fault::Disk { node, synced } => {
                let fault = if synced { DiskFault::BeforeWrite } else { DiskFault::AtSync };
                self.machines[node].disk.fail(fault);
            }
            Fault::Pause { node } => self.machines[node].paused = true,
            Fault::Carrier { node } => self.set_carrier(node, false),
            Fault::Move { node, successor } => {
                let successor = Some(NodeId(successor as u64 + 1));
                self.queue_lease_input(node, Input::Abdicate { successor });
            }
        }
        Ok(())
    }

    pub(super) fn end_fault(&mut self, fault: Fault) -> Result<(), Violation> {
        match fault {
            Fault::Cut { .. } => self.set_cut(fault, false),
            Fault::Loss { permille } => self.network.loss_permille -= permille,
            Fault::Spikes { permille } => self.network.spike_permille -= permille,
            Fault::Delay { delay } => self.network.delay -= delay,
            Fault::Sluggish { permille } => self.late_wakeup_permille -= permille,
            Fault::Kill { node, .. } | Fault::PowerCut { node, .. } => {
                if self.machines[node].agent.is_none() {
                    self.start_agent(node)?;
                }
            }
            Fault::Pause { node } => self.resume_agent(node),
            Fault::Carrier { node } => self.set_carrier(node, true),
            Fault::Disk { .. } | Fault::GroupChange | Fault::Move { .. } => {}
        }
        Ok(())
    }

    pub(super) fn set_cut(&mut self, fault: Fault, active: bool) {
        let Fault::Cut { from, to, lease, raft } = fault else { return };
        for (a, b) in (0..NODE_COUNT).flat_map(|a| (0..NODE_COUNT).map(move |b| (a, b))) {
            if from & 1 << a > 0 && to & 1 << b > 0 {
                for (plane, affected) in [(Plane::Lease, lease), (Plane::Raft, raft)] {
                    if affected {
                        self.network.set_cut(plane, a, b, active);
                    }
                }
            }
        }
    }

    pub(super) fn resume_agent(&mut self, node: usize) {
        if std::mem::take(&mut self.machines[node].paused) {
            self.trace_event(node, || "resumes".to_owned());
        }
        for event in std::mem::take(&mut self.backlog[node]) {
            self.schedule(self.now, event);
        }
    }

    pub(super) fn set_carrier(&mut self, node: usize, carrier: bool) {
        let machine = &mut self.machines[node];
        machine.has_carrier = carrier;
        if let Some(agent) = machine.agent.as_mut() {
            agent.queue_election_priority(machine.id, carrier);
            self.wake_lease_thread(node);
        }
    }

    /// Resumes or restarts every agent and restores every carrier. All scheduled faults have already ended.
    pub(super) fn heal_all_nodes(&mut self) -> Result<(), Violation> {
        self.trace_event(0, || "everything is mended".to_owned());
        for node in 0..NODE_COUNT {
            self.resume_agent(node);
            self.set_carrier(node, true);
            if self.machines[node].agent.is_none() {
                self.start_agent(node)?;
            }
        }
        Ok(())
    }
}
