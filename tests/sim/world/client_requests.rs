//! Client requests, and the automatic rollback of changes that await confirmation.

use lvsmesh_agent::raft::node::NodeInput;
use lvsmesh_core::command::Command;
use lvsmesh_proto::convert;

use super::{END_AT, Event, MS, NODE_COUNT, Time, World};

/// Clients start no change after this time, so that every unconfirmed change is resolved before the run ends.
const NEW_CHANGES_END_AT: Time = 7_500 * MS;

/// Clients stop retrying at this time, because a later entry would still be in flight when the nodes are compared.
const RETRIES_END_AT: Time = END_AT - 500 * MS;

/// Interval at which agents poll a change that is awaiting confirmation.
const ROLLBACK_POLL_INTERVAL: Time = 500 * MS;

impl World {
    pub(super) fn send_next_client_request(&mut self) {
        let leaders = self.leaders();
        if !leaders.is_empty() {
            let node = leaders[self.clients.pick_leader(leaders.len())];
            let agent = self.machines[node].agent.as_ref().expect("it leads");
            let (request, retries_only) = (self.last_request_id + 1, self.now > NEW_CHANGES_END_AT);
            if let Some(command) =
                self.clients.next_command(self.now, &agent.state, request, retries_only)
            {
                self.propose(node, &command);
            }
        }
        let next = self.now + self.clients.next_request_delay();
        if next < RETRIES_END_AT {
            self.schedule(next, Event::StepClient);
        }
    }

    /// Mirrors `agent/src/controllers/auto_rollback.rs`: every node counts down, and the leader proposes the outcome
    /// when it is due.
    pub(super) fn step_auto_rollback(&mut self) {
        let leaders = self.leaders();
        for node in 0..NODE_COUNT {
            let machine = &mut self.machines[node];
            let local = machine.clock.local_time(self.now);
            let Some(agent) = machine.agent.as_mut().filter(|_| !machine.paused) else { continue };
            let due = agent.countdown.poll(local, agent.state.pending_change(), None);
            let is_settled_leader = leaders.contains(&node) && agent.raft.view().settled;
            if let Some(due) = due.filter(|_| is_settled_leader) {
                let revision = agent.state.revision();
                let fate = due.into_update(format!("node/node-{}", node + 1), 0);
                self.propose(node, &Command::Confirmation { revision, update: fate });
            }
        }
        self.schedule(self.now + ROLLBACK_POLL_INTERVAL, Event::StepAutoRollback);
    }

    pub(super) fn propose(&mut self, node: usize, command: &Command) {
        self.last_request_id += 1;
        let data = convert::encode_entry(
            command,
            "",
            self.machines[node].incarnation,
            self.last_request_id,
        );
        self.checker.record_request_start(self.last_request_id);
        self.queue_raft_input(node, NodeInput::Propose { request: self.last_request_id, data });
    }
}
