//! Tests of Raft threads with real logs and an in-process transport. The vote gate is open unless a test covers it.

use std::assert_matches;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use lvsmesh_core::command::{Candidate, Command, Outcome, Rejection};
use lvsmesh_core::lease::GateRequest;
use lvsmesh_core::membership::Change;
use lvsmesh_core::model::Role;
use lvsmesh_core::pki::join_tokens::JoinTokens;
use prost::Message as _;
use tempfile::TempDir;

use super::super::storage;
use super::super::storage::{Disk, Fault, MemoryStore, RedbStore, StoreError};
use super::*;
use crate::raft::initial_log;

const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The in-process network: each node's handle by ID.
type Network = Arc<Mutex<BTreeMap<NodeId, RaftHandle>>>;

struct InProcessTransport {
    local_id: NodeId,
    network: Network,
}

impl Outbound for InProcessTransport {
    fn send(&mut self, messages: Vec<Message>) {
        let network = self.network.lock().unwrap();
        for message in messages {
            if let Some(peer) = network.get(&NodeId(message.to)) {
                peer.deliver(self.local_id, &[message.encode_to_vec()]).unwrap();
            }
        }
    }
}

fn channel_notifier(queue: mpsc::Sender<Input>) -> NotifyLease {
    // The receiver is gone once the test is over.
    Box::new(move |input| drop(queue.send(input)))
}

/// A running Raft thread and a stub lease thread that records its inputs.
struct TestNode {
    handle: RaftHandle,
    thread: JoinHandle<Result<(), RaftError>>,
    lease_thread: JoinHandle<()>,
    lease_inputs: Arc<Mutex<Vec<Input>>>,
    gate_requests: mpsc::Receiver<GateRequest>,
}

impl TestNode {
    fn start<S: LogStore + Send + 'static>(
        store: S,
        local_id: NodeId,
        network: &Network,
        compaction: Compaction,
        auto_pass_vote_gate: bool,
    ) -> Self {
        let (input_tx, inputs) = mpsc::channel();
        let transport = InProcessTransport { local_id, network: Arc::clone(network) };
        let (handle, thread) =
            spawn(store, None, 0, compaction, channel_notifier(input_tx), transport).unwrap();
        network.lock().unwrap().insert(local_id, handle.clone());
        let lease_inputs = Arc::new(Mutex::new(Vec::new()));
        let (gate_tx, gate_requests) = mpsc::channel();
        let (lease_handle, recorded_inputs) = (handle.clone(), Arc::clone(&lease_inputs));
        // Exits when the Raft thread drops its sender.
        let lease_thread = std::thread::spawn(move || {
            while let Ok(input) = inputs.recv() {
                if let Input::Gate(request) = input {
                    if auto_pass_vote_gate {
                        lease_handle.send_directive(Directive::Pass(request.ticket));
                    }
                    // A test that ignores gate requests may have dropped the receiver.
                    let _ = gate_tx.send(request);
                } else {
                    recorded_inputs.lock().unwrap().push(input);
                }
            }
        });
        Self { handle, thread, lease_thread, lease_inputs, gate_requests }
    }

    fn hand_over(&self, to: &Self) {
        let term = self.handle.status.borrow().term;
        let to = to.handle.status.borrow().id;
        self.handle.send_directive(Directive::HandOver { term, to });
    }

    async fn wait_for_status(
        &self,
        description: &str,
        predicate: impl FnMut(&RaftStatus) -> bool,
    ) -> RaftStatus {
        let mut status = self.handle.status.clone();
        let result = tokio::time::timeout(TEST_TIMEOUT, status.wait_for(predicate)).await;
        match result {
            Ok(Ok(status)) => status.clone(),
            other => panic!("{description}: {other:?}, status {:?}", self.handle.status.borrow()),
        }
    }

    async fn elect(&self) {
        self.handle.send_directive(Directive::Campaign);
        self.wait_for_status("elected", |status| status.settled).await;
    }

    fn member_names(&self) -> Vec<String> {
        let applied = self.handle.state.borrow();
        applied.state.members().map(|member| member.name.clone()).collect()
    }

    fn stop(self) {
        self.handle.shutdown();
        self.thread.join().unwrap().unwrap();
        // `lease_inputs` is complete only after this join.
        self.lease_thread.join().unwrap();
    }
}

struct Fleet {
    dir: TempDir,
    network: Network,
    compaction: Compaction,
}

impl Fleet {
    fn bootstrap() -> Self {
        let fleet = Self {
            dir: tempfile::tempdir().unwrap(),
            network: Network::default(),
            compaction: Compaction::default(),
        };
        initial_log::bootstrap_with_document(
            &fleet.log_path(NodeId(1)),
            "test",
            join_candidate("n1"),
            JoinTokens::default(),
            None,
        )
        .unwrap();
        fleet
    }

    fn log_path(&self, id: NodeId) -> PathBuf {
        self.dir.path().join(format!("{id}.redb"))
    }

    fn start_node(&self, id: NodeId) -> TestNode {
        let store = RedbStore::open(&self.log_path(id)).unwrap();
        TestNode::start(store, id, &self.network, self.compaction, true)
    }

    /// Admits a node, starts it, and promotes it to voter.
    async fn add_voter(&self, leader: &TestNode, name: &str) -> TestNode {
        let outcome = leader.handle.propose(admit_command(name)).await.unwrap();
        let Outcome::Admitted { id } = outcome else { panic!("{outcome:?}") };
        let members = leader.handle.state.borrow().state.members().cloned().collect();
        initial_log::join(&self.log_path(id), id, &initial_log::seed("test", members).unwrap())
            .unwrap();
        let node = self.start_node(id);
        leader.handle.change(Change::AddLearner(id)).await.unwrap();
        leader
            .wait_for_status("caught up", |status| {
                status.matched.get(&id).is_some_and(|matched| *matched >= status.commit)
            })
            .await;
        leader.handle.change(Change::Promote(id)).await.unwrap();
        node
    }
}

fn join_candidate(name: &str) -> Candidate {
    Candidate {
        name: name.to_owned(),
        roles: BTreeSet::from([Role::Director]),
        addresses: vec![[192, 0, 2, 1].into()],
        grpc: ([192, 0, 2, 1], 7400).into(),
        lease: ([192, 0, 2, 1], 7401).into(),
    }
}

fn admit_command(name: &str) -> Command {
    Command::Admit(join_candidate(name))
}

#[tokio::test]
async fn proposer_reads_its_own_write() {
    let fleet = Fleet::bootstrap();
    let node1 = fleet.start_node(NodeId(1));
    assert_eq!(node1.member_names(), ["n1"]);
    assert!(!node1.handle.voted_before);
    node1.elect().await;
    for (name, id) in [("n2", 2), ("n3", 3)] {
        let outcome = node1.handle.propose(admit_command(name)).await.unwrap();
        assert_eq!(outcome, Outcome::Admitted { id: NodeId(id) });
        assert_eq!(node1.member_names().last().unwrap(), name);
    }
    let refused =
        node1.handle.propose(Command::Remove { name: "n9".into(), vacates: true }).await.unwrap();
    assert_eq!(refused, Outcome::Rejected(Rejection::UnknownNode { name: "n9".into() }));
    node1.stop();
}

#[tokio::test]
async fn old_leader_redirects_proposals_after_transfer_to_joined_node() {
    let fleet = Fleet::bootstrap();
    let node1 = fleet.start_node(NodeId(1));
    node1.elect().await;
    let node2 = fleet.add_voter(&node1, "n2").await;
    node1.hand_over(&node2);
    node2.wait_for_status("leads", |status| status.settled).await;
    node1.wait_for_status("follows", |status| status.leader == Some(NodeId(2))).await;
    assert_eq!(
        node1.handle.propose(admit_command("n3")).await,
        Err(ProposeError::NotLeader { leader: Some(NodeId(2)) })
    );
    let outcome = node2.handle.propose(admit_command("n3")).await.unwrap();
    assert_eq!(outcome, Outcome::Admitted { id: NodeId(3) });
    let mut state = node1.handle.state.clone();
    let arrived = state.wait_for(|applied| applied.state.member_by_name("n3").is_some());
    tokio::time::timeout(TEST_TIMEOUT, arrived).await.unwrap().unwrap();
    node1.stop();
    node2.stop();
}

#[tokio::test]
async fn node_restarted_without_quorum_restores_its_applied_state() {
    let fleet = Fleet::bootstrap();
    let node1 = fleet.start_node(NodeId(1));
    node1.elect().await;
    let node2 = fleet.add_voter(&node1, "n2").await;
    node1.handle.propose(admit_command("n3")).await.unwrap();
    let commit = node1.handle.status.borrow().commit;
    node2.wait_for_status("applied", |status| status.applied >= commit).await;
    let before = node2.handle.state.borrow().state.clone();
    node1.stop();
    node2.stop();
    fleet.network.lock().unwrap().clear();

    let node2 = fleet.start_node(NodeId(2));
    assert_eq!(*node2.handle.state.borrow().state, *before);
    assert_eq!(node2.member_names(), ["n1", "n2", "n3"]);
    let status = node2.handle.status.borrow().clone();
    assert_eq!((status.leader, status.voters.len()), (None, 2));
    assert!(node2.handle.voted_before);
    node2.stop();
}

#[tokio::test]
async fn short_log_is_compacted_if_it_is_slow_to_apply() {
    for (max_replay_time, is_compacted) in [(Duration::MAX, false), (Duration::from_nanos(1), true)]
    {
        let mut fleet = Fleet::bootstrap();
        fleet.compaction =
            Compaction { max_replay_time, trailing_entries: 0, ..Compaction::default() };
        let node = fleet.start_node(NodeId(1));
        node.elect().await;
        for round in 0..10 {
            node.handle.propose(admit_command(&format!("m{round}"))).await.unwrap();
        }
        node.stop();
        let store = RedbStore::open(&fleet.log_path(NodeId(1))).unwrap();
        assert_eq!(raft::Storage::first_index(&store).unwrap() > 10, is_compacted);
    }
}

#[tokio::test]
async fn log_of_few_large_entries_stays_within_twice_its_size_limit() {
    let mut fleet = Fleet::bootstrap();
    fleet.compaction = Compaction { max_bytes: 500, ..Compaction::default() };
    let node = fleet.start_node(NodeId(1));
    node.elect().await;
    for round in 0..50 {
        node.handle.propose(admit_command(&format!("m{round}"))).await.unwrap();
    }
    node.stop();
    let store = RedbStore::open(&fleet.log_path(NodeId(1))).unwrap();
    let first = raft::Storage::first_index(&store).unwrap();
    let last = raft::Storage::last_index(&store).unwrap();
    let context = raft::GetEntriesContext::empty(false);
    let entries = raft::Storage::entries(&store, first, last + 1, None, context).unwrap();
    let bytes: usize = entries.iter().map(|entry| entry.data.len()).sum();
    assert!((250..=1000).contains(&bytes), "{bytes} bytes");
}

#[tokio::test]
async fn joining_node_gets_a_snapshot_when_long_log_was_compacted() {
    let mut fleet = Fleet::bootstrap();
    fleet.compaction = Compaction { max_entries: 20, trailing_entries: 3, ..Compaction::default() };
    let node1 = fleet.start_node(NodeId(1));
    node1.elect().await;
    for round in 0..50 {
        node1.handle.propose(admit_command(&format!("m{round}"))).await.unwrap();
    }
    let node2 = fleet.add_voter(&node1, "n2").await;
    let commit = node1.handle.status.borrow().commit;
    node2.wait_for_status("applied", |status| status.applied >= commit).await;
    assert_eq!(*node2.handle.state.borrow().state, *node1.handle.state.borrow().state);
    assert_eq!(node2.member_names().len(), 52);
    let names = node1.member_names();
    node1.stop();
    node2.stop();

    for id in [1, 52] {
        let store = RedbStore::open(&fleet.log_path(NodeId(id))).unwrap();
        let first = raft::Storage::first_index(&store).unwrap();
        assert!(first > 20, "node {id} keeps its log from entry {first}");
        drop(store);
        let restarted = fleet.start_node(NodeId(id));
        assert_eq!(restarted.member_names(), names);
        restarted.stop();
    }
}

#[tokio::test]
async fn lease_thread_gates_the_election_and_receives_each_leader_change() {
    let fleet = Fleet::bootstrap();
    let store = RedbStore::open(&fleet.log_path(NodeId(1))).unwrap();
    let node1 = TestNode::start(store, NodeId(1), &fleet.network, Compaction::default(), false);
    node1.handle.send_directive(Directive::Campaign);
    let request = node1.gate_requests.recv_timeout(TEST_TIMEOUT).unwrap();
    assert_eq!((request.candidate, request.term, request.binding), (NodeId(1), 2, true));
    // The proposal is handled after all earlier jobs, so its rejection shows that the campaign is still gated.
    assert_eq!(
        node1.handle.propose(admit_command("n2")).await,
        Err(ProposeError::NotLeader { leader: None })
    );
    node1.handle.send_directive(Directive::Pass(request.ticket));
    let status = node1.wait_for_status("elected", |status| status.settled).await;
    node1.handle.send_directive(Directive::StepDown { term: status.term });
    node1.wait_for_status("stepped down", |status| !status.leading).await;

    let lease_inputs = Arc::clone(&node1.lease_inputs);
    node1.stop();
    let lease_inputs = lease_inputs.lock().unwrap().clone();
    assert_eq!(lease_inputs[0], Input::Voters(BTreeSet::from([NodeId(1)])));
    let views: Vec<RaftView> = lease_inputs
        .iter()
        .filter_map(|input| if let Input::Raft(view) = input { Some(*view) } else { None })
        .collect();
    let view = |term, leader, settled| RaftView { term, leader, settled };
    let self_as_leader = Some(NodeId(1));
    assert_eq!(views, [view(1, None, false), view(2, self_as_leader, true), view(2, None, false)]);
    assert!(lease_inputs.contains(&Input::Applied(status.applied)));
}

#[tokio::test]
async fn leader_keeps_its_lease_while_a_failed_log_write_is_retried() {
    for fault in [Fault::BeforeWrite, Fault::AtSync] {
        let disk = Disk::default();
        let mut store = MemoryStore::open(&disk);
        initial_log::bootstrap_store(&mut store, "test", join_candidate("n1")).unwrap();
        let network = Network::default();
        let node1 = TestNode::start(store, NodeId(1), &network, Compaction::default(), true);
        node1.elect().await;
        let term = node1.handle.status.borrow().term;

        disk.fail(fault);
        let meanwhile = async {
            let status = node1.wait_for_status("it says so", |status| status.fault.is_some()).await;
            assert!(status.fault.unwrap().contains("the test broke this disk"));
            assert_eq!(node1.member_names(), ["n1"], "nothing is applied that is not durable");
            assert_eq!(node1.handle.propose(admit_command("n3")).await, Err(ProposeError::Disk));
        };
        let (outcome, ()) = tokio::join!(node1.handle.propose(admit_command("n2")), meanwhile);
        assert_eq!(outcome, Ok(Outcome::Admitted { id: NodeId(2) }));
        let status =
            node1.wait_for_status("it has recovered", |status| status.fault.is_none()).await;
        assert!(status.settled && status.term == term, "{status:?}");
        let lease_inputs = Arc::clone(&node1.lease_inputs);
        node1.stop();
        assert!(!lease_inputs.lock().unwrap().contains(&Input::Abdicate { successor: None }));
    }
}

#[tokio::test]
async fn startup_fails_on_uninitialized_log_or_entry_from_newer_version() {
    let fleet = Fleet::bootstrap();
    let startup_error = |id| {
        let store = RedbStore::open(&fleet.log_path(NodeId(id))).unwrap();
        let transport = InProcessTransport { local_id: NodeId(id), network: Network::default() };
        spawn(store, None, 0, Compaction::default(), Box::new(|_| ()), transport).unwrap_err()
    };
    let error = startup_error(5);
    assert_matches!(error, RaftError::Store(StoreError::Vacant { .. }));
    assert!(error.hint().unwrap().contains("lvs-agent init"));

    let mut store = RedbStore::open(&fleet.log_path(NodeId(1))).unwrap();
    let entry = raft::eraftpb::Entry {
        index: storage::FIRST_INDEX + 1,
        term: 2,
        data: vec![0xff; 8],
        ..Default::default()
    };
    let hard_state = raft::eraftpb::HardState { term: 2, vote: 1, commit: entry.index };
    let applied = Some(entry.index);
    let batch = storage::Batch {
        entries: vec![entry],
        hard_state: Some(hard_state),
        applied,
        ..Default::default()
    };
    store.write(&batch).unwrap();
    drop(store);
    let error = startup_error(1);
    assert_matches!(error, RaftError::Entry { index: 2, .. });
    assert!(error.hint().unwrap().contains("upgrade"));
}

#[tokio::test]
async fn leadership_transfer_ignores_election_priorities() {
    let fleet = Fleet::bootstrap();
    let node1 = fleet.start_node(NodeId(1));
    node1.elect().await;
    let node2 = fleet.add_voter(&node1, "n2").await;
    let node3 = fleet.add_voter(&node1, "n3").await;
    for (node, priority) in [(&node1, 200), (&node2, 100), (&node3, -1000)] {
        node.handle.set_priority(priority);
    }
    // With the third voter gone, the leader's own vote decides.
    fleet.network.lock().unwrap().remove(&NodeId(3));
    for (from, to) in [(&node1, &node2), (&node2, &node1)] {
        from.hand_over(to);
        to.wait_for_status("leads", |status| status.settled).await;
    }
    for node in [node1, node2, node3] {
        node.stop();
    }
}
