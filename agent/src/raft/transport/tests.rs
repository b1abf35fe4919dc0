//! Tests of Raft streams over loopback, against a minimal peer server.

use std::assert_matches;
use std::collections::BTreeSet;

use lvsmesh_core::command::{Candidate, Command};
use lvsmesh_core::lease::Input;
use lvsmesh_core::membership::Change;
use lvsmesh_core::model::{Member, Role};
use lvsmesh_proto::internal::v1 as wire;
use lvsmesh_proto::internal::v1::peer_server::{Peer, PeerServer};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::super::Directive;
use super::super::driver::{self, Compaction};
use super::super::storage::{Disk, MemoryStore};
use super::*;
use crate::fixtures::TestFleet;
use crate::raft::initial_log;

const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A peer service that delivers batches to a Raft thread, and records the fleet, sender and recipient of each.
#[derive(Clone)]
struct RecordingPeerService {
    raft: RaftHandle,
    batches: mpsc::UnboundedSender<(String, u64, u64)>,
}

#[tonic::async_trait]
impl Peer for RecordingPeerService {
    async fn raft(
        &self,
        request: Request<Streaming<RaftBatch>>,
    ) -> Result<Response<wire::RaftClosed>, Status> {
        let mut batches = request.into_inner();
        while let Some(batch) = batches.message().await? {
            let sent = (batch.fleet, batch.from, batch.to);
            self.raft.record_peer_address(NodeId(batch.from), &batch.address);
            self.raft
                .deliver(NodeId(batch.from), &batch.messages)
                .map_err(|error| Status::invalid_argument(error.to_string()))?;
            drop(self.batches.send(sent));
        }
        Ok(Response::new(wire::RaftClosed {}))
    }

    async fn join(
        &self,
        _: Request<wire::JoinRequest>,
    ) -> Result<Response<wire::JoinResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn report(
        &self,
        _: Request<wire::ReportRequest>,
    ) -> Result<Response<wire::ReportResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    type WatchSelfStream = futures_util::stream::Empty<Result<wire::SelfResponse, Status>>;

    async fn watch_self(
        &self,
        _: Request<wire::SelfRequest>,
    ) -> Result<Response<Self::WatchSelfStream>, Status> {
        Err(Status::unimplemented(""))
    }

    type CopyConnectionsStream =
        futures_util::stream::Empty<Result<wire::ConnectionReceipt, Status>>;

    async fn copy_connections(
        &self,
        _: Request<Streaming<wire::ConnectionBatch>>,
    ) -> Result<Response<Self::CopyConnectionsStream>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn status_reports(
        &self,
        _: Request<wire::StatusReportsRequest>,
    ) -> Result<Response<wire::StatusReportsResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn self_(
        &self,
        _: Request<wire::SelfRequest>,
    ) -> Result<Response<wire::SelfResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn greet(
        &self,
        _: Request<wire::GreetRequest>,
    ) -> Result<Response<wire::GreetResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn merge(
        &self,
        _: Request<wire::MergeRequest>,
    ) -> Result<Response<wire::MergeResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn resign(
        &self,
        _: Request<wire::ResignRequest>,
    ) -> Result<Response<wire::ResignResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn consent(
        &self,
        _: Request<wire::ConsentRequest>,
    ) -> Result<Response<wire::ConsentResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn report_revert(
        &self,
        _: Request<wire::ReportRevertRequest>,
    ) -> Result<Response<wire::ReportRevertResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn report_routes(
        &self,
        _: Request<wire::RouteReports>,
    ) -> Result<Response<wire::ReportRoutesResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn ping(
        &self,
        _: Request<wire::PingRequest>,
    ) -> Result<Response<wire::PingResponse>, Status> {
        Ok(Response::new(wire::PingResponse::default()))
    }

    async fn sync_log(
        &self,
        _: Request<wire::SyncLogRequest>,
    ) -> Result<Response<wire::SyncLogResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn rejoin(
        &self,
        _: Request<wire::RejoinRequest>,
    ) -> Result<Response<wire::RejoinResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn announce(
        &self,
        _: Request<wire::AnnounceRequest>,
    ) -> Result<Response<wire::AnnounceResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn compare(
        &self,
        _: Request<wire::CompareRequest>,
    ) -> Result<Response<wire::CompareResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn send_syns(
        &self,
        _: Request<wire::SendSynsRequest>,
    ) -> Result<Response<wire::SendSynsResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn order(
        &self,
        _: Request<wire::OrderRequest>,
    ) -> Result<Response<wire::OrderResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn probe(
        &self,
        _: Request<wire::ProbeRequest>,
    ) -> Result<Response<wire::ProbeResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn second_opinion(
        &self,
        _: Request<wire::SecondOpinionRequest>,
    ) -> Result<Response<wire::ProbeResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn foresee(
        &self,
        _: Request<wire::ForeseeRequest>,
    ) -> Result<Response<wire::ForeseeResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn preview_details(
        &self,
        _: Request<wire::PreviewDetailsRequest>,
    ) -> Result<Response<wire::PreviewDetailsResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn try_change(
        &self,
        _: Request<wire::TryChangeRequest>,
    ) -> Result<Response<wire::TryChangeResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn recall(
        &self,
        _: Request<wire::RecallRequest>,
    ) -> Result<Response<wire::RecallResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn enrol(
        &self,
        _: Request<wire::EnrolRequest>,
    ) -> Result<Response<wire::EnrolResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn renew(
        &self,
        _: Request<wire::RenewRequest>,
    ) -> Result<Response<wire::RenewResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn entrust(
        &self,
        _: Request<wire::EntrustRequest>,
    ) -> Result<Response<wire::EntrustResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn last_checks(
        &self,
        _: Request<wire::LastChecksRequest>,
    ) -> Result<Response<wire::LastChecksResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn hash_state(
        &self,
        _: Request<wire::HashStateRequest>,
    ) -> Result<Response<wire::HashStateResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn fetch_lease_key(
        &self,
        _: Request<wire::FetchLeaseKeyRequest>,
    ) -> Result<Response<wire::FetchLeaseKeyResponse>, Status> {
        Err(Status::unimplemented(""))
    }
}

fn sample_origin(id: NodeId, address: SocketAddr) -> Origin {
    Origin { own: id, fleet: "test".to_owned(), incarnation: id.0, epoch: 0, address }
}

/// One node's Raft thread, outgoing streams and server.
struct Host {
    raft: RaftHandle,
    outbox: Outbox,
    service: RecordingPeerService,
    batches: mpsc::UnboundedReceiver<(String, u64, u64)>,
    address: SocketAddr,
    server: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
    stop: CancellationToken,
    transport: JoinHandle<()>,
}

impl Host {
    /// Starts the first node of a fleet.
    fn bootstrap(listener: TcpListener) -> Self {
        let mut store = MemoryStore::open(&Disk::default());
        let first = join_candidate("n1", listener.local_addr().unwrap());
        initial_log::bootstrap_store(&mut store, "test", first).unwrap();
        Self::start(store, NodeId(1), listener)
    }

    /// Starts a joining node whose initial state has `members`.
    fn join(id: NodeId, listener: TcpListener, members: Vec<Member>) -> Self {
        let mut store = MemoryStore::open(&Disk::default());
        let seed = initial_log::seed("test", members).unwrap();
        initial_log::join_in(&mut store, id, &seed).unwrap();
        Self::start(store, id, listener)
    }

    fn members(&self) -> Vec<Member> {
        self.raft.state.borrow().state.members().cloned().collect()
    }

    fn start(store: MemoryStore, id: NodeId, listener: TcpListener) -> Self {
        let address = listener.local_addr().unwrap();
        let (outbox, transport) = transport(sample_origin(id, address), Connector::new(None));
        let (notify_lease, inputs) = std::sync::mpsc::channel();
        let notify_lease = Box::new(move |input| drop(notify_lease.send(input)));
        let (raft, _thread) =
            driver::spawn(store, None, 0, Compaction::default(), notify_lease, outbox.clone())
                .unwrap();
        let lease = raft.clone();
        std::thread::spawn(move || {
            while let Ok(input) = inputs.recv() {
                if let Input::Gate(request) = input {
                    lease.send_directive(Directive::Pass(request.ticket));
                }
            }
        });
        let (sender, batches) = mpsc::unbounded_channel();
        let service = RecordingPeerService { raft: raft.clone(), batches: sender };
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let transport = tokio::spawn(transport.run(raft.clone(), stopped));
        let mut host =
            Self { raft, outbox, service, batches, address, server: None, stop, transport };
        host.serve(listener);
        host
    }

    fn serve(&mut self, listener: TcpListener) {
        let (stop, stopped) = oneshot::channel();
        let service = PeerServer::new(self.service.clone());
        let served = tonic::transport::Server::builder()
            .add_service(service)
            .serve_with_incoming(TcpListenerStream::new(listener));
        let task = tokio::spawn(async move {
            tokio::select! {
                served = served => served.unwrap(),
                _ = stopped => {}
            }
        });
        self.server = Some((stop, task));
    }

    /// Stops the server and closes all its connections.
    async fn stop_server(&mut self) {
        let (stop, task) = self.server.take().unwrap();
        stop.send(()).unwrap();
        task.await.unwrap();
    }

    async fn recv_batch(&mut self) -> (String, u64, u64) {
        tokio::time::timeout(TEST_TIMEOUT, self.batches.recv()).await.unwrap().unwrap()
    }

    async fn wait_for_status(&self, description: &str, predicate: impl FnMut(&RaftStatus) -> bool) {
        let mut status = self.raft.status.clone();
        let result = tokio::time::timeout(TEST_TIMEOUT, status.wait_for(predicate)).await;
        assert_matches!(result, Ok(Ok(_)), "{description}: {:?}", self.raft.status.borrow());
    }

    async fn shutdown(self) {
        self.stop.cancel();
        self.transport.await.unwrap();
        assert!(self.outbox.shared.lock_queues().open_streams.is_empty());
        self.raft.shutdown();
    }
}

fn join_candidate(name: &str, grpc: SocketAddr) -> Candidate {
    Candidate {
        name: name.to_owned(),
        roles: BTreeSet::from([Role::Director]),
        addresses: vec![grpc.ip()],
        grpc,
        lease: grpc,
    }
}

async fn listen(address: &str) -> TcpListener {
    TcpListener::bind(address).await.unwrap()
}

#[tokio::test]
async fn replication_resumes_after_a_peer_outage() {
    let (listener1, listener2) = (listen("127.0.0.1:0").await, listen("127.0.0.1:0").await);
    let mut node1 = Host::bootstrap(listener1);
    node1.raft.send_directive(Directive::Campaign);
    node1.wait_for_status("elected", |status| status.settled).await;
    let address2 = listener2.local_addr().unwrap();
    node1.raft.propose(Command::Admit(join_candidate("n2", address2))).await.unwrap();
    let mut node2 = Host::join(NodeId(2), listener2, node1.members());
    node1.raft.change(Change::AddLearner(NodeId(2))).await.unwrap();
    node1
        .wait_for_status("caught up", |status| {
            status.matched.get(&NodeId(2)) == Some(&status.commit)
        })
        .await;
    assert_eq!(node2.recv_batch().await, ("test".to_owned(), 1, 2));
    assert_eq!(node1.recv_batch().await, ("test".to_owned(), 2, 1));

    node2.stop_server().await;
    while node2.batches.try_recv().is_ok() {}
    node1.raft.propose(Command::Remove { name: "n9".into(), vacates: true }).await.unwrap();
    let new_listener = listen(&node2.address.to_string()).await;
    node2.serve(new_listener);
    node1
        .wait_for_status("caught up again", |status| {
            status.matched.get(&NodeId(2)) == Some(&status.commit)
        })
        .await;
    assert_eq!(node2.recv_batch().await, ("test".to_owned(), 1, 2));
    node1.shutdown().await;
    node2.shutdown().await;
}

#[tokio::test]
async fn joining_node_replicates_from_a_leader_missing_from_its_member_list() {
    let node1 = Host::bootstrap(listen("127.0.0.1:0").await);
    node1.raft.send_directive(Directive::Campaign);
    node1.wait_for_status("elected", |status| status.settled).await;
    let (listener2, listener3) = (listen("127.0.0.1:0").await, listen("127.0.0.1:0").await);
    let admit = async |name, listener: &TcpListener| {
        let candidate = join_candidate(name, listener.local_addr().unwrap());
        node1.raft.propose(Command::Admit(candidate)).await.unwrap();
    };
    admit("n2", &listener2).await;
    let early_members = node1.members();
    admit("n3", &listener3).await;
    let node3 = Host::join(NodeId(3), listener3, node1.members());
    node1.raft.change(Change::AddLearner(NodeId(3))).await.unwrap();
    node1.raft.change(Change::Promote(NodeId(3))).await.unwrap();
    node1.raft.change(Change::AddLearner(NodeId(2))).await.unwrap();
    node1.raft.change(Change::HandOver(NodeId(3))).await.unwrap();
    node3.wait_for_status("the newest leads", |status| status.settled).await;

    // Node 2 was admitted before the current leader, but starts only now.
    let node2 = Host::join(NodeId(2), listener2, early_members);
    node3
        .wait_for_status("caught up", |status| {
            status.matched.get(&NodeId(2)) == Some(&status.commit)
        })
        .await;
    node2.wait_for_status("it knows who leads", |status| status.leader == Some(NodeId(3))).await;
    for host in [node1, node2, node3] {
        host.shutdown().await;
    }
}

#[tokio::test]
async fn send_does_not_block_when_queue_to_unresponsive_peer_is_full() {
    // This listener never accepts a connection or starts HTTP/2.
    let silent = listen("127.0.0.1:0").await;
    let address = silent.local_addr().unwrap();
    let mut node1 = Host::bootstrap(listen("127.0.0.1:0").await);
    node1.raft.send_directive(Directive::Campaign);
    node1.wait_for_status("elected", |status| status.settled).await;
    node1.raft.propose(Command::Admit(join_candidate("n2", address))).await.unwrap();
    let mut attempts = 0;
    while node1.outbox.shared.lock_queues().open_streams.is_empty() {
        // Wait for the transport to process the state that was published before the proposal returned.
        tokio::task::yield_now().await;
        attempts += 1;
        assert!(attempts < 100_000, "no stream for the new member");
    }
    let message = || Message { to: 2, from: 1, ..Message::default() };
    node1.outbox.send((0..3 * PEER_QUEUE_CAPACITY).map(|_| message()).collect());
    let free_capacity = node1.outbox.shared.lock_queues().open_streams[&NodeId(2)].capacity();
    assert_eq!(free_capacity, 0);
    node1.shutdown().await;
}

#[tokio::test]
async fn queued_messages_are_batched_up_to_count_and_size_limits() {
    let (sender, mut queue) = mpsc::channel(PEER_QUEUE_CAPACITY);
    for _ in 0..MAX_BATCH_MESSAGES + 1 {
        sender.try_send(vec![1]).unwrap();
    }
    sender.try_send(vec![0; TARGET_BATCH_BYTES]).unwrap();
    sender.try_send(vec![2]).unwrap();
    assert_eq!(next_batch(&mut queue).await.unwrap().len(), MAX_BATCH_MESSAGES);
    assert_eq!(next_batch(&mut queue).await.unwrap().len(), 2);
    assert_eq!(next_batch(&mut queue).await.unwrap(), [vec![2]]);
    drop(sender);
    assert_eq!(next_batch(&mut queue).await, None);
}

#[test]
fn only_the_leader_keeps_streams_to_non_voters() {
    let mut fleet = TestFleet::new();
    for number in 4..=6_u8 {
        let address = SocketAddr::from(([192, 168, 3, number], 7400));
        fleet.apply_command(Command::Admit(join_candidate(&format!("lvs-{number}"), address)));
    }
    let (voters, learners) = (BTreeSet::from([NodeId(1), NodeId(2)]), BTreeSet::from([NodeId(3)]));
    let status = |leading| RaftStatus {
        voters: voters.clone(),
        learners: learners.clone(),
        leading,
        ..RaftStatus::default()
    };
    let follower_status =
        |own| RaftStatus { id: NodeId(own), leader: Some(NodeId(2)), ..status(false) };
    let peers_of = |own: u64, status: &RaftStatus, writes_to: Option<u64>| {
        let address = SocketAddr::from(([192, 168, 3, 1], 7400));
        let (mut outbox, transport) =
            transport(sample_origin(NodeId(own), address), Connector::new(None));
        outbox.send(writes_to.map(|to| Message { to, ..Message::default() }).into_iter().collect());
        let peers_of = transport.desired_peers(&fleet.state, status, &BTreeMap::new());
        peers_of.into_keys().map(|id| id.0).collect::<Vec<_>>()
    };
    #[rustfmt::skip]
    let cases = [
        ("a voter",                 peers_of(1, &status(false), None),           vec![2]),
        ("the leader",              peers_of(1, &status(true), None),            vec![2, 3, 4, 5, 6]),
        ("a learner",               peers_of(3, &status(false), None),           vec![1, 2]),
        ("a learner with a leader", peers_of(3, &follower_status(3), None),                  vec![2]),
        ("a voter with a leader",   peers_of(1, &follower_status(1), None),                  vec![2]),
        ("a voter with a message",  peers_of(1, &status(false), Some(3)),        vec![2, 3]),
        ("one that has just joined", peers_of(6, &RaftStatus::default(), None),  vec![1, 2, 4, 5]),
    ];
    for (description, found, expected) in cases {
        assert_eq!(found, expected, "{description}");
    }
}

#[tokio::test]
async fn message_sent_before_the_stream_opens_is_delivered() {
    let mut peer = Host::bootstrap(listen("127.0.0.1:0").await);
    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    let (mut outbox, transport) =
        transport(sample_origin(NodeId(2), address), Connector::new(None));
    outbox.send(vec![Message { to: 1, from: 2, ..Message::default() }]);
    let mut links = BTreeMap::new();
    transport.reconcile_streams(&[(NodeId(1), peer.address)].into(), &mut links, &peer.raft);
    assert_eq!(
        outbox.shared.lock_queues().open_streams[&NodeId(1)].capacity(),
        PEER_QUEUE_CAPACITY - 1
    );
    assert_eq!(peer.recv_batch().await, ("test".to_owned(), 2, 1));
    transport.reconcile_streams(&BTreeMap::new(), &mut links, &peer.raft);
    peer.shutdown().await;
}
