//! Streams over loopback, against a server that does no more than the agent's own.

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

/// Nothing here takes this long.
const PATIENCE: Duration = Duration::from_secs(20);

/// Hands batches to a node's raft thread, and notes who sent them.
#[derive(Clone)]
struct Sink {
    raft: RaftHandle,
    batches: mpsc::UnboundedSender<(String, u64, u64)>,
}

#[tonic::async_trait]
impl Peer for Sink {
    async fn raft(
        &self,
        request: Request<Streaming<RaftBatch>>,
    ) -> Result<Response<wire::RaftClosed>, Status> {
        let mut batches = request.into_inner();
        while let Some(batch) = batches.message().await? {
            let sent = (batch.fleet, batch.from, batch.to);
            self.raft.introduce(NodeId(batch.from), &batch.address);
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
        Ok(Response::new(wire::PingResponse {}))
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

fn origin(own: NodeId, address: SocketAddr) -> Origin {
    Origin { own, fleet: "test".to_owned(), incarnation: own.0, epoch: 0, address }
}

/// One agent's Raft: thread, streams and server.
struct Host {
    raft: RaftHandle,
    outbox: Outbox,
    sink: Sink,
    batches: mpsc::UnboundedReceiver<(String, u64, u64)>,
    address: SocketAddr,
    server: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
    stop: CancellationToken,
    transport: JoinHandle<()>,
}

impl Host {
    /// The first node of a fleet.
    fn found(listener: TcpListener) -> Self {
        let mut store = MemoryStore::open(&Disk::default());
        let first = candidate("n1", listener.local_addr().unwrap());
        initial_log::found_in(&mut store, "test", first).unwrap();
        Self::start(store, NodeId(1), listener)
    }

    /// A further one, which knows those members.
    fn join(id: NodeId, listener: TcpListener, members: Vec<Member>) -> Self {
        let mut store = MemoryStore::open(&Disk::default());
        let seed = initial_log::seed("test", members).unwrap();
        initial_log::join_in(&mut store, id, &seed).unwrap();
        Self::start(store, id, listener)
    }

    /// Whom it knows.
    fn members(&self) -> Vec<Member> {
        self.raft.state.borrow().state.members().cloned().collect()
    }

    fn start(store: MemoryStore, own: NodeId, listener: TcpListener) -> Self {
        let address = listener.local_addr().unwrap();
        let (outbox, transport) = transport(origin(own, address), Connector::new(None));
        let (tell, inputs) = std::sync::mpsc::channel();
        let tell = Box::new(move |input| drop(tell.send(input)));
        let (raft, _thread) =
            driver::spawn(store, None, 0, Compaction::default(), tell, outbox.clone()).unwrap();
        let lease = raft.clone();
        std::thread::spawn(move || {
            while let Ok(input) = inputs.recv() {
                if let Input::Gate(request) = input {
                    lease.direct(Directive::Pass(request.ticket));
                }
            }
        });
        let (sender, batches) = mpsc::unbounded_channel();
        let sink = Sink { raft: raft.clone(), batches: sender };
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let transport = tokio::spawn(transport.run(raft.clone(), stopped));
        let mut host = Self { raft, outbox, sink, batches, address, server: None, stop, transport };
        host.serve(listener);
        host
    }

    fn serve(&mut self, listener: TcpListener) {
        let (stop, stopped) = oneshot::channel();
        let service = PeerServer::new(self.sink.clone());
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

    /// Ends the server and every connection to it.
    async fn unplug(&mut self) {
        let (stop, task) = self.server.take().unwrap();
        stop.send(()).unwrap();
        task.await.unwrap();
    }

    async fn batch(&mut self) -> (String, u64, u64) {
        tokio::time::timeout(PATIENCE, self.batches.recv()).await.unwrap().unwrap()
    }

    async fn until(&self, what: &str, holds: impl FnMut(&RaftStatus) -> bool) {
        let mut status = self.raft.status.clone();
        let found = tokio::time::timeout(PATIENCE, status.wait_for(holds)).await;
        assert!(matches!(found, Ok(Ok(_))), "{what}: {:?}", self.raft.status.borrow());
    }

    async fn end(self) {
        self.stop.cancel();
        self.transport.await.unwrap();
        assert!(self.outbox.shared.queues().open.is_empty());
        self.raft.shutdown();
    }
}

fn candidate(name: &str, grpc: SocketAddr) -> Candidate {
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
async fn nodes_replicate_over_streams_that_come_back_after_an_outage() {
    let (one_listens, two_listens) = (listen("127.0.0.1:0").await, listen("127.0.0.1:0").await);
    let mut one = Host::found(one_listens);
    one.raft.direct(Directive::Campaign);
    one.until("elected", |status| status.settled).await;
    let two_address = two_listens.local_addr().unwrap();
    one.raft.propose(Command::Admit(candidate("n2", two_address))).await.unwrap();
    let mut two = Host::join(NodeId(2), two_listens, one.members());
    one.raft.change(Change::AddLearner(NodeId(2))).await.unwrap();
    one.until("caught up", |status| status.matched.get(&NodeId(2)) == Some(&status.commit)).await;
    assert_eq!(two.batch().await, ("test".to_owned(), 1, 2));
    assert_eq!(one.batch().await, ("test".to_owned(), 2, 1));

    two.unplug().await;
    while two.batches.try_recv().is_ok() {}
    one.raft.propose(Command::Remove { name: "n9".into(), vacates: true }).await.unwrap();
    let again = listen(&two.address.to_string()).await;
    two.serve(again);
    one.until("caught up again", |status| status.matched.get(&NodeId(2)) == Some(&status.commit))
        .await;
    assert_eq!(two.batch().await, ("test".to_owned(), 1, 2));
    one.end().await;
    two.end().await;
}

#[tokio::test]
async fn a_node_gets_the_log_from_a_leader_that_it_has_never_heard_of() {
    let one = Host::found(listen("127.0.0.1:0").await);
    one.raft.direct(Directive::Campaign);
    one.until("elected", |status| status.settled).await;
    let (two_listens, three_listens) = (listen("127.0.0.1:0").await, listen("127.0.0.1:0").await);
    let admit = async |name, listener: &TcpListener| {
        let candidate = candidate(name, listener.local_addr().unwrap());
        one.raft.propose(Command::Admit(candidate)).await.unwrap();
    };
    admit("n2", &two_listens).await;
    let early = one.members();
    admit("n3", &three_listens).await;
    let three = Host::join(NodeId(3), three_listens, one.members());
    one.raft.change(Change::AddLearner(NodeId(3))).await.unwrap();
    one.raft.change(Change::Promote(NodeId(3))).await.unwrap();
    one.raft.change(Change::AddLearner(NodeId(2))).await.unwrap();
    one.raft.change(Change::HandOver(NodeId(3))).await.unwrap();
    three.until("the newest leads", |status| status.settled).await;

    // It was let in before the leader was, and starts only now.
    let two = Host::join(NodeId(2), two_listens, early);
    three.until("caught up", |status| status.matched.get(&NodeId(2)) == Some(&status.commit)).await;
    two.until("it knows who leads", |status| status.leader == Some(NodeId(3))).await;
    for host in [one, two, three] {
        host.end().await;
    }
}

#[tokio::test]
async fn a_peer_that_does_not_answer_costs_a_bounded_queue_and_no_time() {
    // It accepts no connection beyond the kernel's backlog, and never speaks HTTP/2.
    let silent = listen("127.0.0.1:0").await;
    let address = silent.local_addr().unwrap();
    let mut one = Host::found(listen("127.0.0.1:0").await);
    one.raft.direct(Directive::Campaign);
    one.until("elected", |status| status.settled).await;
    one.raft.propose(Command::Admit(candidate("n2", address))).await.unwrap();
    let mut attempts = 0;
    while one.outbox.shared.queues().open.is_empty() {
        // The streams follow the state that was published before the proposal was answered.
        tokio::task::yield_now().await;
        attempts += 1;
        assert!(attempts < 100_000, "no stream for the new member");
    }
    let message = || Message { to: 2, from: 1, ..Message::default() };
    one.outbox.send((0..3 * QUEUE).map(|_| message()).collect());
    let left = one.outbox.shared.queues().open[&NodeId(2)].capacity();
    assert_eq!(left, 0);
    one.end().await;
}

#[tokio::test]
async fn what_waits_together_travels_together_up_to_a_limit() {
    let (sender, mut queue) = mpsc::channel(QUEUE);
    for _ in 0..BATCH_MESSAGES + 1 {
        sender.try_send(vec![1]).unwrap();
    }
    sender.try_send(vec![0; BATCH_BYTES]).unwrap();
    sender.try_send(vec![2]).unwrap();
    assert_eq!(next_batch(&mut queue).await.unwrap().len(), BATCH_MESSAGES);
    assert_eq!(next_batch(&mut queue).await.unwrap().len(), 2);
    assert_eq!(next_batch(&mut queue).await.unwrap(), [vec![2]]);
    drop(sender);
    assert_eq!(next_batch(&mut queue).await, None);
}

#[test]
fn only_the_leader_keeps_streams_to_those_who_do_not_vote() {
    let mut fleet = TestFleet::new();
    for number in 4..=6_u8 {
        let address = SocketAddr::from(([192, 168, 3, number], 7400));
        fleet.run(Command::Admit(candidate(&format!("lvs-{number}"), address)));
    }
    let (voters, learners) = (BTreeSet::from([NodeId(1), NodeId(2)]), BTreeSet::from([NodeId(3)]));
    let status = |leading| RaftStatus {
        voters: voters.clone(),
        learners: learners.clone(),
        leading,
        ..RaftStatus::default()
    };
    let led = |own| RaftStatus { id: NodeId(own), leader: Some(NodeId(2)), ..status(false) };
    let reached = |own: u64, status: &RaftStatus, writes_to: Option<u64>| {
        let address = SocketAddr::from(([192, 168, 3, 1], 7400));
        let (mut outbox, transport) = transport(origin(NodeId(own), address), Connector::new(None));
        outbox.send(writes_to.map(|to| Message { to, ..Message::default() }).into_iter().collect());
        let reached = transport.reached(&fleet.state, status, &BTreeMap::new());
        reached.into_keys().map(|id| id.0).collect::<Vec<_>>()
    };
    #[rustfmt::skip]
    let cases = [
        ("a voter",                 reached(1, &status(false), None),           vec![2]),
        ("the leader",              reached(1, &status(true), None),            vec![2, 3, 4, 5, 6]),
        ("a learner",               reached(3, &status(false), None),           vec![1, 2]),
        ("a learner with a leader", reached(3, &led(3), None),                  vec![2]),
        ("a voter with a leader",   reached(1, &led(1), None),                  vec![2]),
        ("a voter with a message",  reached(1, &status(false), Some(3)),        vec![2, 3]),
        ("one that has just joined", reached(6, &RaftStatus::default(), None),  vec![1, 2, 4, 5]),
    ];
    for (who, found, expected) in cases {
        assert_eq!(found, expected, "{who}");
    }
}

#[tokio::test]
async fn the_message_that_opens_a_stream_is_delivered() {
    let mut peer = Host::found(listen("127.0.0.1:0").await);
    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    let (mut outbox, transport) = transport(origin(NodeId(2), address), Connector::new(None));
    outbox.send(vec![Message { to: 1, from: 2, ..Message::default() }]);
    let mut links = BTreeMap::new();
    transport.follow(&[(NodeId(1), peer.address)].into(), &mut links, &peer.raft);
    assert_eq!(outbox.shared.queues().open[&NodeId(1)].capacity(), QUEUE - 1);
    assert_eq!(peer.batch().await, ("test".to_owned(), 2, 1));
    transport.follow(&BTreeMap::new(), &mut links, &peer.raft);
    peer.end().await;
}
