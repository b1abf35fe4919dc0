//! What clients ask for, and what nodes do about a change on trial.

use lvsmesh_agent::raft::node::NodeInput;
use lvsmesh_core::command::Command;
use lvsmesh_proto::convert;

use super::{END, Event, MS, NODES, Time, World};

/// Nobody begins anything after this, so that every trial ends.
const LAST: Time = 7_500 * MS;

/// Nor does anybody ask again after this: the entry would still be on its way when the nodes are compared.
const SILENT: Time = END - 500 * MS;

/// As often as agents look at a change on trial.
const LOOK: Time = 500 * MS;

impl World {
    pub(super) fn client(&mut self) {
        let leaders = self.leaders();
        if !leaders.is_empty() {
            let node = leaders[self.clients.pick(leaders.len())];
            let agent = self.machines[node].agent.as_ref().expect("it leads");
            let (request, late) = (self.requests + 1, self.now > LAST);
            if let Some(command) = self.clients.ask(self.now, &agent.state, request, late) {
                self.propose(node, &command);
            }
        }
        let next = self.now + self.clients.pause();
        if next < SILENT {
            self.schedule(next, Event::Client);
        }
    }

    /// As `agent/src/controllers/auto_rollback.rs`: every node counts, and whoever leads puts into the log what is due.
    pub(super) fn trial(&mut self) {
        let leaders = self.leaders();
        for node in 0..NODES {
            let machine = &mut self.machines[node];
            let local = machine.clock.local(self.now);
            let Some(agent) = machine.agent.as_mut().filter(|_| !machine.paused) else { continue };
            let due = agent.countdown.poll(local, agent.state.pending_change(), None);
            let leads = leaders.contains(&node) && agent.raft.view().settled;
            if let Some(due) = due.filter(|_| leads) {
                let revision = agent.state.revision();
                let fate = due.into_update(format!("node/node-{}", node + 1), 0);
                self.propose(node, &Command::Trial { revision, fate });
            }
        }
        self.schedule(self.now + LOOK, Event::Trial);
    }

    pub(super) fn propose(&mut self, node: usize, command: &Command) {
        self.requests += 1;
        let data = convert::encode_entry(command, "", self.machines[node].run, self.requests);
        self.check.begins(self.requests);
        self.raft_input(node, NodeInput::Propose { request: self.requests, data });
    }
}
