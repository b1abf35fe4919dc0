//! An agent's lease and Raft threads: their input queues, their wakeups, and the handling of their effects.

use std::time::Duration;

use lvsmesh_agent::raft::node::{NodeEffect, NodeInput};
use lvsmesh_agent::raft::storage::StoreError;
use lvsmesh_core::lease::wire::{self, Header, MAX_LEN};
use lvsmesh_core::lease::{Effect, Input};
use lvsmesh_core::model::{NodeId, SetName};
use lvsmesh_core::vip_engine::{Effect as EngineEffect, Input as EngineInput, Tenure};
use lvsmesh_proto::convert;
use raft::eraftpb::Message;

use super::second_path::DatagramKind;
use super::{ENTRIES_PER_SNAPSHOT, Event, MS, Time, Violation, World, node_index};
use crate::node::Machine;
use crate::site::DiskFault;

impl World {
    pub(super) fn queue_lease_input(&mut self, node: usize, input: Input) {
        self.queue_engine_input(node, EngineInput::Lease(input));
    }

    pub(super) fn queue_engine_input(&mut self, node: usize, input: EngineInput) {
        if let Some(agent) = self.machines[node].agent.as_mut() {
            agent.lease_inbox.push_back(input);
            self.wake_lease_thread(node);
        }
    }

    pub(super) fn wake_lease_thread(&mut self, node: usize) {
        let delay = self.random_scheduling_delay();
        let incarnation = self.machines[node].incarnation;
        let Some(agent) = self.machines[node].agent.as_mut() else { return };
        if !std::mem::replace(&mut agent.lease_wakeup_scheduled, true) {
            self.schedule(self.now + delay, Event::LeaseWakeup { node, incarnation });
        }
    }

    pub(super) fn random_scheduling_delay(&mut self) -> Time {
        let extra_delay = if self.rng.chance_permille(self.late_wakeup_permille) {
            self.rng.in_range(0..40 * MS)
        } else {
            0
        };
        self.rng.in_range(MS / 100..MS / 4) + extra_delay
    }

    pub(super) fn run_lease_thread(&mut self, node: usize) -> Result<(), Violation> {
        let local = self.machines[node].clock.local_time(self.now);
        let agent = self.machines[node].agent.as_mut().expect("checked above");
        agent.lease_wakeup_scheduled = false;
        let mut inputs = std::mem::take(&mut agent.lease_inbox);
        inputs.push_back(EngineInput::Timer { polled_at: local });
        while let Some(input) = self.take_withheld().or_else(|| inputs.pop_front()) {
            if let EngineInput::SetGroup { id, vip, link: Some(_) } = &input {
                self.remove_unwanted_addresses(node, id.0, vip);
            }
            let machine = &mut self.machines[node];
            let agent = machine.agent.as_mut().expect("only events kill");
            if let EngineInput::Lease(Input::Standing(standing)) = &input {
                agent.last_lease_inputs.processed_standing = *standing;
            }
            let (old_promise, mut effects) = (agent.engine.lease().span().promise, Vec::new());
            agent.engine.step(local, input, &mut effects);
            let new_promise = agent.engine.lease().span().promise;
            self.summary.promise_increases += u64::from(new_promise > old_promise);
            self.summary.promise_decreases += u64::from(new_promise < old_promise);
            machine.promise_record = Some(agent.engine.lease().bound_until());
            machine.is_recorded_as_holding =
                agent.engine.is_holding() || agent.previous_run.counts_as_holding(local);
            for effect in effects {
                match effect {
                    EngineEffect::Lease(effect) => self.handle_lease_effect(node, effect)?,
                    EngineEffect::Group(id, effect) => self.perform_or_withhold(node, id, effect),
                    EngineEffect::Tenure(set, tenure) => self.handle_tenure(node, set, tenure),
                    EngineEffect::Heartbeat(to, heartbeat) => {
                        self.send_heartbeat(node, to, &heartbeat);
                    }
                    EngineEffect::MoveEnded { set, to, result } => {
                        self.end_set_move(node, &set, to, result);
                    }
                    EngineEffect::Holding(_) | EngineEffect::StatusChanged => {}
                }
            }
        }
        self.extend_filter_deadlines(node);
        if self.end_slow_iteration(node) {
            return Ok(());
        }
        let machine = &mut self.machines[node];
        let agent = machine.agent.as_mut().expect("only events kill");
        let is_steady =
            agent.engine.lease().is_steady(local) && agent.engine.named_sets().next().is_none();
        let was_steady = std::mem::replace(&mut agent.last_lease_inputs.is_steady, is_steady);
        let deadline = machine.clock.true_time(agent.engine.deadline());
        if let Some(at) = deadline.filter(|at| *at < agent.next_timer_at) {
            agent.next_timer_at = at;
            let incarnation = machine.incarnation;
            self.schedule(at, Event::LeaseTimer { node, incarnation, at });
        }
        if is_steady != was_steady {
            self.queue_raft_input(node, NodeInput::Steady(is_steady));
        }
        Ok(())
    }

    /// Models the reconciler and the failover controller, which both follow the tenure.
    fn handle_tenure(&mut self, node: usize, set: SetName, tenure: Tenure) {
        if !set.is_default() {
            self.record_set_tenure(node, &set, tenure);
        }
        if let Tenure::Preparing { epoch } = tenure {
            let slow = if self.rng.chance_permille(50) { 100 * MS } else { 0 };
            let at = self.now + self.rng.in_range(MS / 10..10 * MS) + slow;
            let incarnation = self.machines[node].incarnation;
            self.schedule(
                at,
                Event::TableReady {
                    node,
                    incarnation,
                    input: Box::new(EngineInput::TableReady { set, epoch }),
                },
            );
        }
        self.wake_failover_controller(node);
    }

    fn handle_lease_effect(&mut self, node: usize, effect: Effect) -> Result<(), Violation> {
        match effect {
            Effect::Send { to, message } => {
                let machine = &self.machines[node];
                let header = Header {
                    fleet: wire::fleet_hash("sim"),
                    key: 1,
                    sender: machine.id,
                    incarnation: machine.incarnation,
                };
                let mut buffer = [0; MAX_LEN];
                let length = wire::encode(&header, &message, &mut buffer);
                self.send_datagram(node, to, (DatagramKind::Lease, &buffer[..length]));
            }
            Effect::Pass(ticket) => self.queue_raft_input(node, NodeInput::Pass(ticket)),
            Effect::Drop(ticket) => self.queue_raft_input(node, NodeInput::Drop(ticket)),
            Effect::Campaign => {
                self.trace_event(node, || "campaigns".to_owned());
                self.queue_raft_input(node, NodeInput::Campaign);
            }
            Effect::StepDown { term } => self.queue_raft_input(node, NodeInput::StepDown { term }),
            Effect::HandOver { term, to } => {
                self.queue_raft_input(node, NodeInput::HandOver { term, to });
            }
            Effect::Claim { epoch, .. } => {
                self.trace_event(node, || format!("claims, epoch {epoch}"));
                self.summary.claims += 1;
                let agent = self.machines[node].agent.as_ref().expect("it just stepped");
                if !agent.last_lease_inputs.processed_standing.eligible {
                    return Err(Violation(format!("node {} claims and may not hold", node + 1)));
                }
            }
            Effect::Prepare { .. }
            | Effect::Extend { .. }
            | Effect::Lapse
            | Effect::Resume { .. } => {}
            Effect::Release { epoch, why: reason } => {
                self.trace_event(node, || format!("releases, epoch {epoch}: {reason:?}"));
                self.wake_failover_controller(node);
            }
        }
        Ok(())
    }

    pub(super) fn receive_lease_message(&mut self, to: usize, datagram: &[u8]) {
        let (header, message) = wire::decode(datagram).expect("the network does not damage bytes");
        self.queue_lease_input(to, Input::Datagram { from: header.sender, message });
    }

    pub(super) fn queue_raft_input(&mut self, node: usize, input: NodeInput) {
        if let Some(agent) = self.machines[node].agent.as_mut() {
            agent.raft_inbox.push_back(input);
            self.wake_raft_thread(node);
        }
    }

    pub(super) fn wake_raft_thread(&mut self, node: usize) {
        let delay = self.random_scheduling_delay();
        let incarnation = self.machines[node].incarnation;
        let Some(agent) = self.machines[node].agent.as_mut() else { return };
        let at = (self.now + delay).max(agent.busy_until);
        if !std::mem::replace(&mut agent.raft_wakeup_scheduled, true) {
            self.schedule(at, Event::RaftWakeup { node, incarnation });
        }
    }

    pub(super) fn run_raft_thread(&mut self, node: usize) -> Result<(), Violation> {
        let extra_delay =
            if self.rng.chance_permille(10) { self.rng.in_range(0..60 * MS) } else { 0 };
        let mut disk_latency = self.rng.in_range(MS / 50..2 * MS) + extra_delay;
        let (now, incarnation) = (self.now, self.machines[node].incarnation);
        let writes_before = self.machines[node].disk.writes();
        let agent = self.machines[node].agent.as_mut().expect("checked above");
        if agent.busy_until > now {
            let at = agent.busy_until;
            self.schedule(at, Event::RaftWakeup { node, incarnation });
            return Ok(());
        }
        agent.raft_wakeup_scheduled = false;
        let mut effects = Vec::new();
        for input in std::mem::take(&mut agent.raft_inbox) {
            agent.raft.feed(input, &mut effects);
        }
        let mut sent_early = Vec::new();
        let flushed = agent.raft.flush_and_send(&mut effects, &mut |it| sent_early.extend(it));
        let sole_voter_record = agent.raft.sole_voter_record();
        let has_sent_entries = sent_early.iter().any(|message| !message.entries.is_empty());
        self.summary.crashes_between_send_and_write +=
            u64::from(has_sent_entries && flushed.is_err());
        sent_early.into_iter().for_each(|message| self.send_raft_message(node, message));
        if let Some(pair) = &mut self.pair_state {
            pair.sole_voter_records[node] = sole_voter_record;
            if flushed.is_err() && node == pair.victim {
                pair.log_regressed = true;
                self.kill_agent(node);
                return Ok(());
            }
        }
        if let Err(error @ StoreError::Regressed { .. }) = &flushed {
            return Err(Violation::new(error.to_string()));
        }
        if flushed.is_err() {
            // An injected disk fault failed the write, so the agent exits.
            self.kill_agent(node);
            let restart_at = now + self.rng.in_range(20 * MS..800 * MS);
            self.schedule(restart_at, Event::StartAgent { node });
            return Ok(());
        }
        let writes = self.machines[node].disk.writes() - writes_before;
        let fault = self.disk_fault(node).filter(|_| writes > 0);
        match fault {
            Some(DiskFault::Slow(delay)) => disk_latency += writes * delay,
            Some(DiskFault::Full | DiskFault::Frozen) => {
                self.block_raft_thread(node, effects);
                return Ok(());
            }
            None => {}
        }
        let agent = self.machines[node].agent.as_mut().expect("checked above");
        agent.raft.record_flush_latency(Duration::from_nanos(disk_latency));
        if !effects.is_empty() || fault.is_some() {
            agent.busy_until = now + disk_latency;
            self.schedule(
                now + disk_latency,
                Event::RaftWriteCompleted { node, incarnation, effects },
            );
        }
        Ok(())
    }

    fn send_raft_message(&mut self, node: usize, message: Message) {
        let to = node_index(NodeId(message.to));
        match self.route_raft_message(node, to) {
            Some((at, to)) => {
                self.schedule(at, Event::RaftMessage { to, message: Box::new(message) });
            }
            None => self.break_stream(node, to),
        }
    }

    pub(super) fn handle_raft_effects(
        &mut self,
        node: usize,
        effects: Vec<NodeEffect>,
    ) -> Result<(), Violation> {
        for effect in effects {
            let machine = &mut self.machines[node];
            let (id, has_carrier) = (machine.id, machine.has_carrier);
            let Some(agent) = machine.agent.as_mut() else { return Ok(()) };
            match effect {
                NodeEffect::Send(message) => self.send_raft_message(node, message),
                NodeEffect::Gate(request) => self.queue_lease_input(node, Input::Gate(request)),
                NodeEffect::LeaderHeard => self.queue_lease_input(node, Input::LeaderHeard),
                NodeEffect::Restore { data, .. } => {
                    agent.restore_snapshot(&data)?;
                    self.fork.excuse(self.checker.check_restored_state(node, &agent.state))?;
                    agent.queue_election_priority(id, has_carrier);
                    self.wake_lease_thread(node);
                }
                NodeEffect::Apply(committed) => {
                    let applied = agent.apply_entry(committed)?;
                    let (request, outcome) = (applied.request, &applied.outcome);
                    self.clients.on_entry_applied(self.now, request, outcome, &agent.state)?;
                    self.fork.excuse(self.rollback_checker.check_applied_state(&agent.state))?;
                    self.fork.excuse(self.checker.check_applied_entry(
                        node,
                        applied,
                        &agent.state,
                    ))?;
                    agent.queue_election_priority(id, has_carrier);
                    self.wake_lease_thread(node);
                }
                NodeEffect::View(status) => {
                    if status.leading {
                        self.fork.excuse(self.checker.check_leader(node, status.term))?;
                    }
                    let before = agent.last_lease_inputs.raft_view;
                    agent.queue_raft_status(&status);
                    let view = agent.last_lease_inputs.raft_view;
                    if view != before {
                        self.trace_event(node, || format!("{view:?}"));
                    }
                    self.wake_lease_thread(node);
                }
                NodeEffect::SnapshotWanted => self.take_snapshot(node)?,
                NodeEffect::Configured { .. }
                | NodeEffect::Lost { .. }
                | NodeEffect::Refused { .. } => {}
            }
        }
        if self.segments.follows_state {
            self.follow_policy(node);
        }
        let is_snapshot_due = |machine: &Machine| {
            let agent = machine.agent.as_ref();
            agent.is_some_and(|agent| agent.entries_since_snapshot >= ENTRIES_PER_SNAPSHOT)
        };
        if is_snapshot_due(&self.machines[node]) { self.take_snapshot(node) } else { Ok(()) }
    }

    pub(super) fn take_snapshot(&mut self, node: usize) -> Result<(), Violation> {
        let keep = self.rng.in_range(0..30);
        let agent = self.machines[node].agent.as_mut().expect("its effects are being carried out");
        agent.entries_since_snapshot = 0;
        let (index, data) = (agent.raft.view().applied, convert::encode_snapshot(&agent.state));
        match agent.raft.step(NodeInput::Snapshot { index, data, keep }) {
            Ok(effects) => self.handle_raft_effects(node, effects),
            Err(_) => {
                self.kill_agent(node);
                self.schedule(self.now + 100 * MS, Event::StartAgent { node });
                Ok(())
            }
        }
    }
}
