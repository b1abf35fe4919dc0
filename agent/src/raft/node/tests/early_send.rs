//! When a leader sends its entries before it writes them.

use super::*;

impl Fleet {
    /// Processes `input` like the Raft thread, while the node's next write fails. Returns the messages that have left.
    fn crash_in_write(&mut self, id: u64, input: NodeInput) -> Vec<Message> {
        let host = self.hosts.get_mut(&id).unwrap();
        let node = host.node.as_mut().unwrap();
        let mut sent = Vec::new();
        host.disk.fail(Fault::BeforeWrite);
        node.feed(input, &mut Vec::new());
        node.flush_and_send(&mut Vec::new(), &mut |messages| sent.extend(messages)).unwrap_err();
        self.crash(id);
        sent
    }

    /// Returns a sole voter that leads one learner.
    fn with_learner() -> Self {
        let mut fleet = Self::with_voters(1);
        fleet.elect(1);
        fleet.add_node(2, None);
        fleet.change_membership(1, 1, Change::AddLearner(NodeId(2)));
        fleet.advance_ticks(30);
        fleet
    }
}

fn proposal(text: &str) -> NodeInput {
    NodeInput::Propose { request: 9, data: text.as_bytes().to_vec() }
}

#[test]
fn followers_get_an_entry_that_the_leader_has_not_written() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    let commit = fleet.status(1).commit;
    let sent = fleet.crash_in_write(1, proposal("a"));
    assert_eq!(
        Vec::from_iter(sent.iter().map(|it| (it.entries.len(), it.commit))),
        [(1, commit); 2]
    );

    fleet.in_flight.extend(sent);
    fleet.deliver_all();
    fleet.start(1);
    fleet.elect(2);
    fleet.advance_ticks(30);
    assert_eq!([1, 2, 3].map(|id| fleet.applied_entries(id)), [["a"]; 3]);
}

#[test]
fn follower_acknowledges_only_what_it_has_written() {
    let mut fleet = Fleet::with_voters(2);
    fleet.elect(1);
    fleet.propose(1, 1, "a");
    let append = fleet.in_flight.pop_front().unwrap();
    assert_eq!(fleet.crash_in_write(2, NodeInput::Message(Box::new(append))), []);
}

#[test]
fn nothing_leaves_early_while_a_membership_change_is_pending() {
    let mut fleet = Fleet::with_voters(2);
    fleet.elect(1);
    fleet.step(1, NodeInput::Change { request: 1, change: Change::Demote(NodeId(2)) });
    assert_eq!(fleet.crash_in_write(1, proposal("a")), []);
}

#[test]
fn nothing_overtakes_the_sole_voter_record() {
    assert_eq!(Fleet::with_learner().crash_in_write(1, proposal("a")).len(), 1);

    let mut fleet = Fleet::with_learner();
    fleet.hosts.get_mut(&1).unwrap().node.as_mut().unwrap().other_directors = node_ids(&[2]);
    assert_eq!(fleet.crash_in_write(1, proposal("a")), []);
}

#[test]
fn sole_voter_sends_nothing_of_a_term_that_is_not_on_its_disk() {
    let mut fleet = Fleet::with_learner();
    let term = fleet.status(1).term;
    fleet.step(1, NodeInput::StepDown { term });
    fleet.auto_pass_vote_gate = false;
    fleet.step(1, NodeInput::Campaign);
    let ticket = fleet.hosts[&1].gate_requests[0].ticket;
    assert_eq!(fleet.crash_in_write(1, NodeInput::Pass(ticket)), []);
}
