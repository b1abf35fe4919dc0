//! Single-threaded tests of Raft nodes, in which the test controls every message, vote gate and crash.

mod early_send;
mod idle_fleet;
mod restored;
mod slow_disks;

use std::assert_matches;
use std::collections::VecDeque;

use lvsmesh_core::lease::GateRequest;
use raft::eraftpb::ConfState;

use super::super::storage::{Disk, FIRST_INDEX, FIRST_TERM, Fault, MemoryStore};
use super::*;

const NO_NODES: [u64; 0] = [];

/// A simulated machine: its disk, its Raft node while running, and its applied entries.
struct Host {
    disk: Disk,
    node: Option<Node<MemoryStore>>,
    applied_entries: Vec<String>,
    effects: Vec<NodeEffect>,
    gate_requests: Vec<GateRequest>,
}

/// Nodes 1 to n and the messages in flight between them.
struct Fleet {
    hosts: BTreeMap<u64, Host>,
    in_flight: VecDeque<Message>,
    auto_pass_vote_gate: bool,
    /// Messages from or to these nodes are dropped.
    partitioned: BTreeSet<u64>,
    trailing_entries: u64,
}

fn initial_snapshot(voters: &[u64]) -> Snapshot {
    let mut snapshot = Snapshot::default();
    let meta = snapshot.mut_metadata();
    meta.index = FIRST_INDEX;
    meta.term = FIRST_TERM;
    meta.set_conf_state(ConfState { voters: voters.to_vec(), ..ConfState::default() });
    snapshot
}

impl Fleet {
    fn with_voters(count: u64) -> Self {
        let voters: Vec<u64> = (1..=count).collect();
        let mut fleet = Self {
            hosts: BTreeMap::new(),
            in_flight: VecDeque::new(),
            auto_pass_vote_gate: true,
            partitioned: BTreeSet::new(),
            trailing_entries: 0,
        };
        for id in 1..=count {
            fleet.add_node(id, Some(&initial_snapshot(&voters)));
        }
        fleet
    }

    fn add_node(&mut self, id: u64, snapshot: Option<&Snapshot>) {
        let disk = Disk::default();
        MemoryStore::open(&disk).install(NodeId(id), snapshot).unwrap();
        let host = Host {
            disk,
            node: None,
            applied_entries: Vec::new(),
            effects: Vec::new(),
            gate_requests: Vec::new(),
        };
        self.hosts.insert(id, host);
        self.start(id);
    }

    fn start(&mut self, id: u64) {
        let store = MemoryStore::open(&self.hosts[&id].disk);
        let (node, effects) = Node::new(store, 0).unwrap();
        let host = self.hosts.get_mut(&id).unwrap();
        host.node = Some(node);
        host.applied_entries.clear();
        self.execute_effects(id, effects);
    }

    fn crash(&mut self, id: u64) {
        let host = self.hosts.get_mut(&id).unwrap();
        host.node = None;
        host.disk.crash();
    }

    fn step(&mut self, id: u64, input: NodeInput) {
        let Some(node) = self.hosts.get_mut(&id).unwrap().node.as_mut() else { return };
        let effects = node.step(input).unwrap();
        self.execute_effects(id, effects);
    }

    fn execute_effects(&mut self, id: u64, effects: Vec<NodeEffect>) {
        for effect in effects {
            let host = self.hosts.get_mut(&id).unwrap();
            host.effects.push(effect.clone());
            match effect {
                NodeEffect::Send(message) => {
                    if !self.partitioned.contains(&id) && !self.partitioned.contains(&message.to) {
                        self.in_flight.push_back(message);
                    }
                }
                NodeEffect::Gate(request) => {
                    if self.auto_pass_vote_gate {
                        self.step(id, NodeInput::Pass(request.ticket));
                    } else {
                        host.gate_requests.push(request);
                    }
                }
                NodeEffect::Restore { data, .. } => host.applied_entries = decode_state(&data),
                NodeEffect::Apply(committed) => {
                    host.applied_entries.push(String::from_utf8(committed.data).unwrap());
                }
                NodeEffect::SnapshotWanted => self.take_snapshot(id),
                NodeEffect::Configured { .. }
                | NodeEffect::Lost { .. }
                | NodeEffect::Refused { .. }
                | NodeEffect::LeaderHeard
                | NodeEffect::View(_) => {}
            }
        }
    }

    fn take_snapshot(&mut self, id: u64) {
        let data = encode_state(&self.hosts[&id].applied_entries);
        let (index, keep) = (self.status(id).applied, self.trailing_entries);
        self.step(id, NodeInput::Snapshot { index, data, keep });
    }

    /// Delivers messages until none are in flight.
    fn deliver_all(&mut self) {
        while let Some(message) = self.in_flight.pop_front() {
            let (from, to) = (message.from, message.to);
            if self.hosts.contains_key(&to)
                && !self.partitioned.contains(&from)
                && !self.partitioned.contains(&to)
            {
                self.step(to, NodeInput::Message(Box::new(message)));
            }
        }
    }

    /// Ticks every node `ticks` times, delivering all messages after each tick.
    fn advance_ticks(&mut self, ticks: u64) {
        for _ in 0..ticks {
            for id in self.hosts.keys().copied().collect::<Vec<_>>() {
                self.step(id, NodeInput::Tick);
            }
            self.deliver_all();
        }
    }

    fn elect(&mut self, id: u64) {
        self.step(id, NodeInput::Campaign);
        self.deliver_all();
        assert!(self.status(id).settled, "node {id} was not elected: {:?}", self.status(id));
    }

    fn hand_over(&mut self, id: u64, to: u64) {
        let term = self.status(id).term;
        self.step(id, NodeInput::HandOver { term, to: NodeId(to) });
    }

    fn propose(&mut self, id: u64, request: u64, text: &str) {
        self.step(id, NodeInput::Propose { request, data: text.as_bytes().to_vec() });
    }

    fn change_membership(&mut self, id: u64, request: u64, change: Change) {
        self.step(id, NodeInput::Change { request, change });
        self.deliver_all();
    }

    fn status(&self, id: u64) -> &RaftStatus {
        self.hosts[&id].node.as_ref().unwrap().view()
    }

    fn applied_entries(&self, id: u64) -> Vec<&str> {
        self.hosts[&id].applied_entries.iter().map(String::as_str).collect()
    }

    /// Returns and clears the effects that node `id` has emitted.
    fn take_effects(&mut self, id: u64) -> Vec<NodeEffect> {
        std::mem::take(&mut self.hosts.get_mut(&id).unwrap().effects)
    }

    fn leaders(&self) -> Vec<u64> {
        self.hosts
            .iter()
            .filter(|(_, host)| host.node.as_ref().is_some_and(|node| node.view().leading))
            .map(|(id, _)| *id)
            .collect()
    }
}

fn encode_state(state: &[String]) -> Vec<u8> {
    state.join("\n").into_bytes()
}

fn decode_state(data: &[u8]) -> Vec<String> {
    let text = String::from_utf8(data.to_vec()).unwrap();
    text.lines().map(str::to_owned).collect()
}

fn node_ids(ids: &[u64]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

fn applied_requests(events: &[NodeEffect]) -> Vec<u64> {
    events
        .iter()
        .filter_map(
            |event| if let NodeEffect::Apply(committed) = event { committed.request } else { None },
        )
        .collect()
}

#[test]
fn leader_proposals_are_applied_on_every_node() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(2);
    fleet.propose(2, 41, "a");
    fleet.propose(2, 42, "b");
    fleet.deliver_all();
    for id in 1..=3 {
        assert_eq!(fleet.applied_entries(id), ["a", "b"], "node {id}");
        assert_eq!(fleet.status(id).leader, Some(NodeId(2)));
    }
    assert_eq!(applied_requests(&fleet.take_effects(2)), [41, 42]);
    assert_eq!(applied_requests(&fleet.take_effects(1)), NO_NODES);
}

#[test]
fn followers_never_campaign_on_an_election_timeout() {
    let mut fleet = Fleet::with_voters(3);
    fleet.advance_ticks(2_000);
    assert_eq!(fleet.leaders(), NO_NODES);
    assert!(fleet.hosts.keys().all(|id| fleet.status(*id).term == FIRST_TERM));
    // The timer of raft-rs would fire after at most 1,000,001 ticks.
    let follower = fleet.hosts.get_mut(&1).unwrap().node.as_mut().unwrap();
    let mut effects = Vec::new();
    for _ in 0..1_000_100 {
        follower.feed(NodeInput::Tick, &mut effects);
    }
    follower.flush(&mut effects).unwrap();
    assert_eq!(effects, []);
}

#[test]
fn sole_voter_is_elected_after_passing_the_vote_gate_once() {
    let mut fleet = Fleet::with_voters(1);
    fleet.auto_pass_vote_gate = false;
    fleet.step(1, NodeInput::Campaign);
    assert_eq!(fleet.leaders(), NO_NODES);
    let gated = fleet.hosts[&1].gate_requests.clone();
    let expected =
        GateRequest { ticket: 1, candidate: NodeId(1), term: FIRST_TERM + 1, binding: true };
    assert_eq!(gated, [expected]);
    fleet.step(1, NodeInput::Pass(1));
    assert!(fleet.status(1).settled);
    assert_eq!(fleet.status(1).term, FIRST_TERM + 1);
}

#[test]
fn pre_vote_candidacy_and_vote_each_wait_for_the_vote_gate() {
    let mut fleet = Fleet::with_voters(3);
    fleet.auto_pass_vote_gate = false;
    fleet.partitioned.insert(3);
    let take_gate_request = |fleet: &mut Fleet, id: u64| {
        fleet.deliver_all();
        let gated = &mut fleet.hosts.get_mut(&id).unwrap().gate_requests;
        assert_eq!(gated.len(), 1, "node {id} asked for {gated:?}");
        gated.remove(0)
    };

    fleet.step(1, NodeInput::Campaign);
    let pre_vote = take_gate_request(&mut fleet, 2);
    assert_eq!((pre_vote.candidate, pre_vote.term, pre_vote.binding), (NodeId(1), 2, false));
    assert!(fleet.in_flight.is_empty(), "an answer went out before the lease allowed it");

    fleet.step(2, NodeInput::Pass(pre_vote.ticket));
    let candidacy = take_gate_request(&mut fleet, 1);
    assert_eq!((candidacy.candidate, candidacy.term, candidacy.binding), (NodeId(1), 2, true));
    assert_eq!(fleet.status(1).term, 1, "it became a candidate before the lease allowed it");

    fleet.step(1, NodeInput::Pass(candidacy.ticket));
    let vote = take_gate_request(&mut fleet, 2);
    assert_eq!((vote.candidate, vote.term, vote.binding), (NodeId(1), 2, true));
    assert_eq!(fleet.status(2).term, 1, "its term moved before the lease allowed it");

    fleet.step(2, NodeInput::Pass(vote.ticket));
    fleet.deliver_all();
    assert_eq!(fleet.leaders(), [1]);
}

#[test]
fn vote_gate_ticket_has_no_effect_once_dropped() {
    let mut fleet = Fleet::with_voters(3);
    fleet.auto_pass_vote_gate = false;
    fleet.step(1, NodeInput::Campaign);
    fleet.deliver_all();
    let ticket = fleet.hosts[&2].gate_requests[0].ticket;
    fleet.step(2, NodeInput::Drop(ticket));
    fleet.step(2, NodeInput::Pass(ticket));
    assert!(fleet.in_flight.is_empty());
}

#[test]
fn gate_ticket_from_an_earlier_term_is_ignored() {
    let mut fleet = Fleet::with_voters(3);
    fleet.auto_pass_vote_gate = false;
    fleet.step(1, NodeInput::Campaign);
    fleet.deliver_all();
    for id in [2, 3] {
        let ticket = fleet.hosts[&id].gate_requests[0].ticket;
        fleet.step(id, NodeInput::Pass(ticket));
    }
    fleet.deliver_all();
    // Either pre-vote response completes a majority. The first passes the gate only after the term has advanced and
    // node 1 has started another pre-vote.
    let stale = fleet.hosts[&1].gate_requests[0];
    assert_eq!(stale.term, 2);
    let newer = Message { from: 3, to: 1, term: 2, ..Message::default() };
    let mut heartbeat = newer;
    heartbeat.set_msg_type(MessageType::MsgHeartbeat);
    fleet.step(1, NodeInput::Message(Box::new(heartbeat)));
    fleet.step(1, NodeInput::Campaign);
    assert_eq!(fleet.status(1).term, 2);
    fleet.step(1, NodeInput::Pass(stale.ticket));
    assert_eq!(fleet.status(1).term, 2, "it became a candidate in a term that was not allowed");
}

#[test]
fn timeout_now_waits_for_the_vote_gate() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    fleet.auto_pass_vote_gate = false;
    fleet.hand_over(1, 2);
    fleet.deliver_all();
    let gated = fleet.hosts[&2].gate_requests.clone();
    assert_eq!(gated.len(), 1);
    assert_eq!((gated[0].candidate, gated[0].term, gated[0].binding), (NodeId(2), 3, true));
    assert_eq!(fleet.leaders(), [1]);
    fleet.auto_pass_vote_gate = true;
    fleet.step(2, NodeInput::Pass(gated[0].ticket));
    fleet.deliver_all();
    assert_eq!(fleet.leaders(), [2]);
}

#[test]
fn leadership_transfer_overrides_all_voter_priorities() {
    let mut fleet = Fleet::with_voters(5);
    for id in 1..=5 {
        fleet.step(id, NodeInput::SetPriority(100 - i64::try_from(id).unwrap()));
    }
    fleet.elect(1);
    fleet.step(5, NodeInput::Campaign);
    fleet.deliver_all();
    assert_eq!(fleet.leaders(), [1], "unasked, the least preferred is refused");
    fleet.hand_over(1, 5);
    fleet.deliver_all();
    assert_eq!(fleet.leaders(), [5]);
}

#[test]
fn transfer_target_is_elected_even_if_it_had_started_a_pre_vote() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    fleet.hand_over(1, 2);
    fleet.partitioned.insert(2);
    fleet.step(2, NodeInput::Campaign);
    fleet.partitioned.clear();
    fleet.deliver_all();
    assert_eq!(fleet.leaders(), [2]);
    assert_eq!(fleet.status(2).term, 3);
}

#[test]
fn stale_timeout_now_does_not_reach_the_vote_gate() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    let mut timeout_now = Message { from: 1, to: 2, term: 2, ..Message::default() };
    timeout_now.set_msg_type(MessageType::MsgTimeoutNow);
    // Node 2 independently becomes candidate, and then leader, of the next term.
    fleet.auto_pass_vote_gate = false;
    fleet.step(2, NodeInput::Campaign);
    for id in [1, 3, 2] {
        fleet.deliver_all();
        let ticket = fleet.hosts[&id].gate_requests.last().unwrap().ticket;
        fleet.step(id, NodeInput::Pass(ticket));
    }
    fleet.hosts.get_mut(&2).unwrap().gate_requests.clear();
    fleet.step(2, NodeInput::Message(Box::new(timeout_now.clone())));
    assert_eq!(
        fleet.hosts[&2].gate_requests,
        [],
        "a candidate of term 3 asked for a term beyond it"
    );
    fleet.auto_pass_vote_gate = true;
    for id in [1, 3] {
        fleet.deliver_all();
        let ticket = fleet.hosts[&id].gate_requests.last().unwrap().ticket;
        fleet.step(id, NodeInput::Pass(ticket));
    }
    fleet.deliver_all();
    assert_eq!((fleet.leaders(), fleet.status(2).term), (vec![2], 3));
    fleet.auto_pass_vote_gate = false;
    fleet.step(2, NodeInput::Message(Box::new(timeout_now)));
    assert_eq!(fleet.hosts[&2].gate_requests, [], "a leader asked for a term beyond its own");
    assert_eq!(fleet.leaders(), [2]);
}

#[test]
fn leader_steps_down_when_transfer_fails() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    fleet.partitioned.insert(2);
    fleet.hand_over(1, 2);
    fleet.propose(1, 1, "refused");
    assert!(
        fleet.take_effects(1).contains(&NodeEffect::Refused { request: 1, why: Refusal::Busy }),
        "a proposal was taken during a hand-over"
    );
    fleet.advance_ticks(29);
    assert_eq!(fleet.leaders(), [1]);
    fleet.advance_ticks(2);
    assert_eq!(fleet.leaders(), NO_NODES);

    // A transfer for a past term, then a transfer to a non-voter.
    fleet.partitioned.clear();
    fleet.elect(3);
    fleet.step(3, NodeInput::HandOver { term: 2, to: NodeId(1) });
    assert_eq!(fleet.leaders(), [3]);
    fleet.hand_over(3, 9);
    assert_eq!(fleet.leaders(), NO_NODES);
}

#[test]
fn restarted_node_restores_its_state_without_contacting_peers() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    for request in 0..20 {
        fleet.propose(1, request, &format!("e{request}"));
    }
    fleet.deliver_all();
    // Commit and applied index reach the disk a little later than the entries.
    fleet.advance_ticks(COMMIT_PERSIST_DELAY_TICKS + 1);
    fleet.trailing_entries = 5;
    fleet.take_snapshot(3);
    fleet.propose(1, 20, "e20");
    fleet.deliver_all();
    fleet.advance_ticks(COMMIT_PERSIST_DELAY_TICKS + 1);
    let before: Vec<String> = fleet.hosts[&3].applied_entries.clone();
    let (term, applied) = (fleet.status(3).term, fleet.status(3).applied);
    fleet.crash(3);
    fleet.partitioned.insert(3);
    fleet.start(3);
    assert_eq!(fleet.hosts[&3].applied_entries, before);
    assert_eq!(before.len(), 21);
    assert_eq!((fleet.status(3).term, fleet.status(3).applied), (term, applied));
    assert_eq!(fleet.status(3).voters, node_ids(&[1, 2, 3]));
}

#[test]
fn recovered_commit_index_is_ignored_unless_the_log_has_the_entry() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    fleet.propose(1, 0, "unsaved");
    fleet.deliver_all();
    let (index, term) = (fleet.status(1).applied, fleet.status(1).term);
    fleet.crash(1);
    fleet.partitioned.insert(1);
    fleet.start(1);
    for (index, term) in [(index, term + 1), (index + 1, term), (index + 1, 0)] {
        fleet.step(1, NodeInput::Committed { index, term });
        assert_eq!(fleet.applied_entries(1), Vec::<&str>::new());
    }
    fleet.step(1, NodeInput::Committed { index, term });
    assert_eq!(fleet.applied_entries(1), ["unsaved"]);
}

#[test]
fn committed_entries_survive_a_crash_of_all_nodes() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    fleet.propose(1, 1, "a");
    fleet.deliver_all();
    for id in 1..=3 {
        fleet.crash(id);
    }
    fleet.in_flight.clear();
    for id in 1..=3 {
        fleet.start(id);
    }
    fleet.elect(3);
    fleet.propose(3, 2, "b");
    fleet.deliver_all();
    for id in 1..=3 {
        assert_eq!(fleet.applied_entries(id), ["a", "b"], "node {id}");
    }
}

#[test]
fn a_node_does_not_vote_twice_in_a_term_across_a_crash() {
    let mut fleet = Fleet::with_voters(3);
    fleet.partitioned.insert(3);
    fleet.step(1, NodeInput::Campaign);
    fleet.deliver_all();
    assert_eq!(fleet.leaders(), [1]);
    fleet.crash(2);
    fleet.start(2);
    fleet.take_effects(2);
    let mut request = Message {
        from: 3,
        to: 2,
        term: fleet.status(1).term,
        index: 100,
        log_term: 100,
        ..Message::default()
    };
    request.set_msg_type(MessageType::MsgRequestVote);
    fleet.step(2, NodeInput::Message(Box::new(request)));
    let rejections: Vec<bool> = fleet
        .take_effects(2)
        .iter()
        .filter_map(
            |event| if let NodeEffect::Send(message) = event { Some(message) } else { None },
        )
        .filter(|message| message.get_msg_type() == MessageType::MsgRequestVoteResponse)
        .map(|message| message.reject)
        .collect();
    assert_eq!(rejections, [true]);
}

#[test]
fn append_is_not_acknowledged_if_the_write_fails() {
    for fault in [Fault::BeforeWrite, Fault::AtSync] {
        let mut fleet = Fleet::with_voters(3);
        fleet.elect(1);
        fleet.take_effects(2);
        fleet.propose(1, 1, "a");
        let append = fleet.in_flight.iter().position(|message| message.to == 2).unwrap();
        let append = fleet.in_flight.remove(append).unwrap();
        fleet.hosts[&2].disk.fail(fault);
        let node = fleet.hosts.get_mut(&2).unwrap().node.as_mut().unwrap();
        let mut effects = Vec::new();
        node.feed(NodeInput::Message(Box::new(append)), &mut effects);
        node.flush(&mut effects).unwrap_err();
        assert!(
            !effects.iter().any(|effect| matches!(effect, NodeEffect::Send(_))),
            "{fault:?}: acknowledged what was not durable"
        );
        let error = node.flush(&mut effects).unwrap_err();
        assert_matches!(error, StoreError::GivenUp { .. }, "{fault:?}: it went on: {error}");
    }
}

/// Returns a fleet in which node 1 is a candidate and node 3 is dead, and the undelivered vote request to node 2.
fn fleet_with_pending_vote_request() -> (Fleet, Message) {
    let mut fleet = Fleet::with_voters(3);
    fleet.partitioned.insert(3);
    fleet.step(1, NodeInput::Campaign);
    loop {
        let message = fleet.in_flight.pop_front().unwrap();
        if message.get_msg_type() == MessageType::MsgRequestVote {
            return (fleet, message);
        }
        fleet.step(message.to, NodeInput::Message(Box::new(message)));
    }
}

#[test]
fn delayed_vote_still_counts_after_repeated_campaign_inputs() {
    let (mut fleet, request) = fleet_with_pending_vote_request();
    fleet.in_flight.push_back(request);
    for _ in 0..10 {
        fleet.step(1, NodeInput::Campaign);
    }
    fleet.deliver_all();
    assert_eq!((fleet.leaders(), fleet.status(1).term), (vec![1], FIRST_TERM + 1));
}

#[test]
fn candidate_starts_a_new_election_if_its_vote_request_was_lost() {
    let (mut fleet, _lost) = fleet_with_pending_vote_request();
    fleet.step(1, NodeInput::Campaign);
    fleet.deliver_all();
    assert_eq!((fleet.leaders(), fleet.status(1).term), (vec![1], FIRST_TERM + 2));
}

#[test]
fn node_returns_an_error_when_its_log_lacks_acknowledged_entries() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    fleet.propose(1, 1, "a");
    fleet.deliver_all();
    fleet.add_node(2, Some(&initial_snapshot(&[1, 2, 3])));
    for _ in 0..HEARTBEAT_TICKS {
        fleet.step(1, NodeInput::Tick);
    }
    let heartbeat = fleet.in_flight.iter().find(|message| message.to == 2).unwrap().clone();
    let restored = fleet.hosts.get_mut(&2).unwrap().node.as_mut().unwrap();
    let error = restored.step(NodeInput::Message(Box::new(heartbeat))).unwrap_err();
    assert_matches!(error, StoreError::Regressed { .. }, "{error}");
    assert!(restored.step(NodeInput::Campaign).is_err());
}

#[test]
fn joining_learner_catches_up_by_snapshot_and_votes_once_promoted() {
    let mut fleet = Fleet::with_voters(1);
    fleet.elect(1);
    fleet.propose(1, 1, "a");
    fleet.deliver_all();
    fleet.add_node(2, None);
    assert_eq!(fleet.status(2).voters, node_ids(&[]));
    fleet.change_membership(1, 10, Change::AddLearner(NodeId(2)));
    assert!(fleet.take_effects(1).contains(&NodeEffect::Configured { request: 10 }));
    fleet.advance_ticks(30);
    assert_eq!(fleet.applied_entries(2), ["a"]);
    assert_eq!(fleet.status(2).learners, node_ids(&[2]));
    assert_eq!(fleet.status(1).matched[&NodeId(2)], fleet.status(1).commit);

    fleet.step(2, NodeInput::Campaign);
    assert!(fleet.in_flight.is_empty(), "a learner campaigned");

    fleet.change_membership(1, 11, Change::Promote(NodeId(2)));
    fleet.advance_ticks(11);
    assert_eq!(fleet.status(2).voters, node_ids(&[1, 2]));
    fleet.hand_over(1, 2);
    fleet.deliver_all();
    assert_eq!(fleet.leaders(), [2]);
}

#[test]
fn follower_behind_the_compacted_log_gets_a_snapshot() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    fleet.partitioned.insert(3);
    for request in 0..10 {
        fleet.propose(1, request, &format!("e{request}"));
    }
    fleet.deliver_all();
    fleet.take_snapshot(1);
    fleet.propose(1, 10, "e10");
    fleet.deliver_all();
    fleet.partitioned.clear();
    fleet.advance_ticks(30);
    assert_eq!(fleet.applied_entries(3), fleet.applied_entries(1));
    assert_eq!(fleet.applied_entries(3).len(), 11);
    let is_restore = |event: &NodeEffect| matches!(event, NodeEffect::Restore { .. });
    assert!(fleet.take_effects(3).iter().any(is_restore), "it did not need the snapshot");
}

#[test]
fn a_lost_snapshot_is_sent_again() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    fleet.partitioned.insert(3);
    for request in 0..10 {
        fleet.propose(1, request, &format!("e{request}"));
    }
    fleet.deliver_all();
    fleet.take_snapshot(1);
    fleet.partitioned.clear();
    let is_snapshot = |message: &Message| message.get_msg_type() == MessageType::MsgSnapshot;
    // Drop the first snapshot in flight.
    for _ in 0..100 {
        fleet.step(1, NodeInput::Tick);
        if let Some(at) = fleet.in_flight.iter().position(is_snapshot) {
            fleet.in_flight.remove(at);
            break;
        }
        if let Some(message) = fleet.in_flight.pop_front() {
            fleet.step(message.to, NodeInput::Message(Box::new(message)));
        }
    }
    fleet.deliver_all();
    assert_eq!(fleet.applied_entries(3).len(), 0);
    fleet.advance_ticks(SNAPSHOT_TIMEOUT_TICKS + 30);
    assert_eq!(fleet.applied_entries(3).len(), 10);
}

#[test]
fn large_snapshot_on_a_slow_link_is_not_sent_twice() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    fleet.partitioned.insert(3);
    for request in 0..10 {
        fleet.propose(1, request, &"x".repeat(200_000));
    }
    fleet.deliver_all();
    fleet.take_snapshot(1);
    fleet.partitioned.clear();
    let is_snapshot = |message: &Message| message.get_msg_type() == MessageType::MsgSnapshot;
    let mut delayed_snapshot = None;
    for _ in 0..100 {
        fleet.step(1, NodeInput::Tick);
        if let Some(at) = fleet.in_flight.iter().position(is_snapshot) {
            delayed_snapshot = fleet.in_flight.remove(at);
            break;
        }
        if let Some(message) = fleet.in_flight.pop_front() {
            fleet.step(message.to, NodeInput::Message(Box::new(message)));
        }
    }
    fleet.deliver_all();
    fleet.take_effects(1);
    fleet.advance_ticks(SNAPSHOT_TIMEOUT_TICKS + 30);
    let is_resend =
        |effect: &NodeEffect| matches!(effect, NodeEffect::Send(message) if is_snapshot(message));
    assert!(!fleet.take_effects(1).iter().any(is_resend), "the first one is still under way");
    fleet.step(3, NodeInput::Message(Box::new(delayed_snapshot.unwrap())));
    fleet.deliver_all();
    assert_eq!(fleet.applied_entries(3).len(), 10);
}

#[test]
fn proposal_overwritten_by_a_new_leader_is_reported_lost() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    fleet.partitioned.insert(1);
    fleet.propose(1, 7, "never");
    fleet.elect(2);
    fleet.propose(2, 8, "instead");
    fleet.deliver_all();
    fleet.take_effects(1);
    fleet.partitioned.clear();
    fleet.advance_ticks(30);
    assert!(fleet.take_effects(1).contains(&NodeEffect::Lost { request: 7 }));
    assert_eq!(fleet.applied_entries(1), ["instead"]);
}

#[test]
fn proposal_committed_by_the_next_leader_returns_its_outcome() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    fleet.propose(1, 7, "late");
    // The entry reaches node 2, but the leader is partitioned before the response arrives.
    let append = fleet.in_flight.pop_front().unwrap();
    assert_eq!(append.to, 2);
    fleet.step(2, NodeInput::Message(Box::new(append)));
    fleet.partitioned.insert(1);
    fleet.deliver_all();
    fleet.elect(2);
    fleet.partitioned.clear();
    fleet.advance_ticks(30);
    let events = fleet.take_effects(1);
    assert_eq!(applied_requests(&events), [7]);
    assert_eq!(fleet.applied_entries(1), ["late"]);
}

#[test]
fn only_the_leader_accepts_proposals() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    fleet.propose(2, 1, "a");
    let refused = |leader| NodeEffect::Refused { request: 1, why: Refusal::NotLeader(leader) };
    assert!(fleet.take_effects(2).contains(&refused(Some(NodeId(1)))));
    let term = fleet.status(1).term;
    fleet.step(1, NodeInput::StepDown { term: term - 1 });
    assert_eq!(fleet.leaders(), [1]);
    fleet.step(1, NodeInput::StepDown { term });
    assert_eq!(fleet.leaders(), NO_NODES);
    fleet.propose(1, 1, "a");
    assert!(fleet.take_effects(1).contains(&refused(None)));
}

#[test]
fn leader_detects_loss_and_recovery_of_quorum() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    assert!(fleet.status(1).backed, "elected by a majority just now");
    fleet.partitioned.insert(2);
    fleet.advance_ticks(3 * PEER_ACTIVE_TICKS);
    assert!(fleet.status(1).backed, "one of the two others is enough");
    fleet.partitioned.insert(3);
    fleet.advance_ticks(PEER_ACTIVE_TICKS / 2);
    assert!(fleet.status(1).backed, "a lost heartbeat is no lost majority");
    fleet.advance_ticks(PEER_ACTIVE_TICKS);
    let view = fleet.status(1);
    assert!((view.leading, view.settled, view.backed) == (true, true, false), "{view:?}");
    fleet.partitioned.remove(&3);
    fleet.advance_ticks(2 * HEARTBEAT_TICKS as u64);
    assert!(fleet.status(1).backed);
    assert!(!fleet.status(3).backed, "only a leader is");
}

#[test]
fn conf_change_is_refused_when_another_is_pending_or_it_removes_the_leader() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    fleet.step(1, NodeInput::Change { request: 1, change: Change::AddLearner(NodeId(8)) });
    fleet.step(1, NodeInput::Change { request: 2, change: Change::AddLearner(NodeId(9)) });
    fleet.deliver_all();
    fleet.change_membership(1, 3, Change::Remove(NodeId(1)));
    fleet.change_membership(1, 4, Change::Demote(NodeId(1)));
    let events = fleet.take_effects(1);
    assert!(events.contains(&NodeEffect::Configured { request: 1 }));
    for request in [2, 3, 4] {
        let refused = NodeEffect::Refused { request, why: Refusal::Configuration };
        assert!(events.contains(&refused), "request {request}");
    }
    assert_eq!(fleet.status(1).learners, node_ids(&[8]));
    assert_eq!(fleet.status(2).learners, node_ids(&[8]));
}

#[test]
fn removed_or_demoted_voter_is_not_needed_for_quorum() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    fleet.partitioned.insert(3);
    fleet.change_membership(1, 1, Change::Remove(NodeId(3)));
    assert_eq!(fleet.status(1).voters, node_ids(&[1, 2]));
    fleet.change_membership(1, 2, Change::Demote(NodeId(2)));
    assert_eq!(fleet.status(1).voters, node_ids(&[1]));
    assert_eq!(fleet.status(2).learners, node_ids(&[2]));
    fleet.partitioned.insert(2);
    fleet.propose(1, 3, "alone");
    assert_eq!(fleet.applied_entries(1), ["alone"]);
}

#[test]
fn conf_change_survives_a_crash_and_is_not_applied_twice() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    fleet.change_membership(1, 1, Change::AddLearner(NodeId(4)));
    fleet.change_membership(1, 2, Change::Promote(NodeId(4)));
    fleet.change_membership(1, 3, Change::Remove(NodeId(3)));
    fleet.crash(2);
    fleet.partitioned.insert(2);
    fleet.start(2);
    assert_eq!(fleet.status(2).voters, node_ids(&[1, 2, 4]));
    assert_eq!(fleet.status(2).learners, node_ids(&[]));
}

#[test]
fn node_with_newer_log_campaigns_after_rejecting_a_pre_vote() {
    // Nodes 1 and 3 commit an entry that 2 misses, then 1 dies. Only 3 can win, but 2 campaigns.
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    fleet.partitioned.insert(2);
    fleet.propose(1, 1, "a");
    fleet.deliver_all();
    fleet.advance_ticks(11);
    fleet.crash(1);
    fleet.partitioned = BTreeSet::from([1]);
    fleet.step(2, NodeInput::SetPriority(100));
    fleet.step(3, NodeInput::SetPriority(-10));
    fleet.advance_ticks(LEADER_SILENT_TICKS);
    fleet.step(2, NodeInput::Campaign);
    fleet.deliver_all();
    assert_eq!(fleet.leaders(), [3]);
    assert_eq!(fleet.applied_entries(2), ["a"]);
}

#[test]
fn lagging_pre_candidate_triggers_no_election_while_leader_is_alive() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    fleet.partitioned.insert(2);
    fleet.propose(1, 1, "a");
    fleet.deliver_all();
    fleet.advance_ticks(50);
    let term = fleet.status(1).term;
    fleet.partitioned.clear();
    fleet.step(2, NodeInput::Campaign);
    fleet.deliver_all();
    assert_eq!(fleet.leaders(), [1]);
    assert_eq!(fleet.status(3).term, term);
}

#[test]
fn low_priority_candidate_wins_when_its_last_entry_has_a_newer_term() {
    // Node 2 has many unreplicated entries of term 2. Node 3 has fewer, but of a newer term. Node 1, which could break
    // the tie, is dead.
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(2);
    fleet.partitioned.insert(2);
    for request in 0..5 {
        fleet.propose(2, request, "lost");
    }
    fleet.elect(3);
    fleet.crash(1);
    fleet.partitioned = BTreeSet::from([1]);
    fleet.step(2, NodeInput::StepDown { term: 2 });
    let term = fleet.status(3).term;
    fleet.step(3, NodeInput::StepDown { term });
    fleet.in_flight.clear();
    fleet.step(2, NodeInput::SetPriority(100));
    fleet.step(3, NodeInput::SetPriority(-10));
    fleet.elect(3);
}

#[test]
fn message_is_ignored_when_misaddressed_or_of_local_or_unknown_type() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    fleet.take_effects(1);
    let kinds = [MessageType::MsgHup, MessageType::MsgPropose, MessageType::MsgTransferLeader];
    for kind in kinds.map(i32::from).into_iter().chain([1000]) {
        let message = Message {
            msg_type: kind,
            from: 2,
            to: 1,
            entries: vec![Entry { data: b"forged".to_vec(), ..Entry::default() }],
            ..Message::default()
        };
        fleet.step(1, NodeInput::Message(Box::new(message)));
    }
    let mut stray = Message { from: 2, to: 3, term: 99, ..Message::default() };
    stray.set_msg_type(MessageType::MsgHeartbeat);
    fleet.step(1, NodeInput::Message(Box::new(stray)));
    assert_eq!(fleet.take_effects(1), []);
    assert_eq!(fleet.leaders(), [1]);
}

#[test]
fn follower_reports_contact_with_the_leader() {
    let mut fleet = Fleet::with_voters(3);
    fleet.elect(1);
    fleet.take_effects(2);
    fleet.advance_ticks(10);
    assert!(fleet.take_effects(2).contains(&NodeEffect::LeaderHeard));
    assert!(!fleet.take_effects(1).contains(&NodeEffect::LeaderHeard));
}

#[test]
fn heartbeats_are_throttled_for_many_learners_but_never_for_voters() {
    let mut fleet = Fleet::with_voters(2);
    fleet.elect(1);
    for id in 10..10 + LEARNER_THROTTLE_THRESHOLD as u64 + 1 {
        fleet.change_membership(1, id, Change::AddLearner(NodeId(id)));
    }
    fleet.take_effects(1);
    for _ in 0..100 {
        fleet.step(1, NodeInput::Tick);
    }
    let mut heartbeats: BTreeMap<u64, u64> = BTreeMap::new();
    for event in fleet.take_effects(1) {
        if let NodeEffect::Send(message) = event
            && message.get_msg_type() == MessageType::MsgHeartbeat
        {
            *heartbeats.entry(message.to).or_default() += 1;
        }
    }
    assert_eq!(heartbeats.remove(&2), Some(10));
    assert_eq!(heartbeats.len(), LEARNER_THROTTLE_THRESHOLD + 1);
    assert!(heartbeats.values().all(|count| *count == 1), "{heartbeats:?}");
}
