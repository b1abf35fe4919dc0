//! Sends Raft messages to peers, over one client-streaming gRPC call for each peer.
//!
//! Streams are opened in advance, kept alive by HTTP/2 pings, and reopened when they end. Otherwise a dead stream would
//! be detected only by losing a message, which after a leader failure would be a vote request.
//!
//! Each peer's queue holds `PEER_QUEUE_CAPACITY` messages. Further messages are dropped, and Raft retransmits them.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lvsmesh_core::model::NodeId;
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::v1::RaftBatch;
use lvsmesh_proto::internal::v1::peer_client::PeerClient;
use prost::Message as _;
use raft::eraftpb::Message;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::driver::Outbound;
use super::handle::RaftHandle;
use super::status::RaftStatus;
use crate::transport::authenticator::{Callee, PeerChannel};
use crate::transport::channels::reason;
use crate::transport::dial::Connector;
use crate::transport::trailers::NO_MEMBER;

const PEER_QUEUE_CAPACITY: usize = 512;
/// Maximum number of batches waiting for the connection.
const MAX_PENDING_BATCHES: usize = 4;
const MAX_BATCH_MESSAGES: usize = 64;
/// Size at which no more messages are added to a batch.
const TARGET_BATCH_BYTES: usize = 1 << 20;
/// Maximum size of a batch, which one snapshot can fill. The receiver must accept this size.
pub(crate) const MAX_BATCH_BYTES: usize = 64 << 20;
/// Delay before reopening a stream. Doubles up to [`MAX_RECONNECT_BACKOFF`].
const MIN_RECONNECT_BACKOFF: Duration = Duration::from_millis(20);
const MAX_RECONNECT_BACKOFF: Duration = Duration::from_millis(500);
/// A stream that lasted this long resets the reconnect backoff.
const STABLE_STREAM_DURATION: Duration = Duration::from_secs(5);

/// State shared between [`Outbox`] and [`Transport`].
#[derive(Debug, Default)]
struct Shared {
    queues: Mutex<Queues>,
    /// Notified when a peer is added to `Queues::on_demand`.
    stream_requested: Notify,
}

#[derive(Debug, Default)]
struct Queues {
    open_streams: BTreeMap<NodeId, mpsc::Sender<Vec<u8>>>,
    /// Peers that were sent a message while they had no stream. The last such message is kept until the stream opens.
    on_demand: BTreeMap<NodeId, Option<Vec<u8>>>,
}

impl Shared {
    fn lock_queues(&self) -> MutexGuard<'_, Queues> {
        // Poisoning is harmless, because no update can panic halfway.
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The Raft thread's side of the transport. Queues messages by peer without blocking.
#[derive(Clone, Debug)]
pub struct Outbox {
    shared: Arc<Shared>,
}

/// This node's identity, sent with its batches of Raft messages.
#[derive(Clone, Debug)]
pub struct Origin {
    /// This node's ID.
    pub own: NodeId,
    pub fleet: String,
    /// Identifies this run of the agent.
    pub incarnation: u64,
    /// The fleet's epoch according to this node.
    pub epoch: u64,
    /// This node's gRPC address.
    pub address: SocketAddr,
}

/// Maintains this node's outgoing Raft streams. The leader connects to all members, and a voter to the other voters. A
/// learner connects to the leader, or to all voters while it has no leader. The number of connections is therefore
/// linear in the fleet's size. Other streams are opened on demand.
#[derive(Debug)]
pub struct Transport {
    origin: Origin,
    connector: Connector,
    shared: Arc<Shared>,
}

/// The task that runs the stream to one peer.
#[derive(Debug)]
struct PeerLink {
    address: SocketAddr,
    task: JoinHandle<()>,
}

/// Creates the outbox and its transport. Nothing is sent before [`Transport::run`].
#[must_use]
pub fn transport(origin: Origin, connector: Connector) -> (Outbox, Transport) {
    let shared = Arc::<Shared>::default();
    let outbox = Outbox { shared: Arc::clone(&shared) };
    (outbox, Transport { origin, connector, shared })
}

impl Outbound for Outbox {
    fn send(&mut self, messages: Vec<Message>) {
        let mut queues = self.shared.lock_queues();
        for message in messages {
            let to = message.to;
            let Some(queue) = queues.open_streams.get(&NodeId(to)) else {
                if queues.on_demand.insert(NodeId(to), Some(message.encode_to_vec())).is_none() {
                    self.shared.stream_requested.notify_one();
                }
                continue;
            };
            if queue.try_send(message.encode_to_vec()).is_err() {
                tracing::debug!(to, "raft message dropped: queue is full");
            }
        }
    }
}

impl Transport {
    /// Keeps the streams in line with the applied membership until `shutdown` is cancelled.
    pub async fn run(mut self, raft: RaftHandle, shutdown: CancellationToken) {
        self.connector = self.connector.with_authenticator(raft.authenticator(self.origin.epoch));
        let mut links: BTreeMap<NodeId, PeerLink> = BTreeMap::new();
        let (mut state, mut status) = (raft.state.clone(), raft.status.clone());
        let mut advertised_addresses = raft.watch_peer_addresses();
        loop {
            let peers = self.desired_peers(
                &state.borrow_and_update().state,
                &status.borrow_and_update(),
                &advertised_addresses.borrow_and_update(),
            );
            self.reconcile_streams(&peers, &mut links, &raft);
            tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                changed = state.changed() => if changed.is_err() { break },
                changed = status.changed() => if changed.is_err() { break },
                changed = advertised_addresses.changed() => if changed.is_err() { break },
                () = self.shared.stream_requested.notified() => {}
            }
        }
        self.reconcile_streams(&BTreeMap::new(), &mut links, &raft);
    }

    /// Returns the peers that need a stream. This includes removed nodes that still vote, because one of two voters
    /// cannot be removed without its own vote. It also includes unknown nodes that this node must reply to, because one
    /// of them may now be the leader, which replicates only to nodes that respond.
    fn desired_peers(
        &self,
        state: &State,
        status: &RaftStatus,
        advertised_addresses: &BTreeMap<NodeId, SocketAddr>,
    ) -> BTreeMap<NodeId, SocketAddr> {
        let in_configuration =
            |id: &NodeId| status.voters.contains(id) || status.learners.contains(id);
        let on_demand: BTreeSet<NodeId> =
            self.shared.lock_queues().on_demand.keys().copied().collect();
        let voters = status.voters_of(state);
        let needs_all_voters = status.is_voter() || status.leader.is_none();
        let is_needed = |id: &NodeId| {
            status.leading
                || status.leader == Some(*id)
                || (needs_all_voters && voters.contains(id))
                || on_demand.contains(id)
        };
        let is_known = |id: &NodeId| {
            state.member(*id).is_some() || state.former_members().any(|member| member.id == *id)
        };
        let unknown_peers =
            advertised_addresses.iter().filter(|(id, _)| on_demand.contains(id) && !is_known(id));
        state
            .former_members()
            .filter(|member| in_configuration(&member.id))
            .chain(state.members())
            .filter(|member| member.id != self.origin.own && is_needed(&member.id))
            .map(|member| (member.id, member.grpc))
            .chain(unknown_peers.map(|(id, address)| (*id, *address)))
            .collect()
    }

    /// Opens streams to new peers, and closes streams to peers that are gone or have changed address.
    fn reconcile_streams(
        &self,
        peers: &BTreeMap<NodeId, SocketAddr>,
        links: &mut BTreeMap<NodeId, PeerLink>,
        raft: &RaftHandle,
    ) {
        let mut queues = self.shared.lock_queues();
        links.retain(|peer, link| {
            let keep = peers.get(peer) == Some(&link.address);
            if !keep {
                queues.open_streams.remove(peer);
                link.task.abort();
            }
            keep
        });
        for (peer, address) in peers {
            links.entry(*peer).or_insert_with(|| {
                let (sender, queue) = mpsc::channel(PEER_QUEUE_CAPACITY);
                if let Some(first) = queues.on_demand.get_mut(peer).and_then(Option::take) {
                    // A new queue has room.
                    drop(sender.try_send(first));
                }
                queues.open_streams.insert(*peer, sender);
                let stream = PeerStream {
                    origin: self.origin.clone(),
                    peer: *peer,
                    channel: self
                        .connector
                        .peer_channel(Callee { address: *address, node: Some(*peer) }),
                    queue,
                    raft: raft.clone(),
                };
                PeerLink { address: *address, task: tokio::spawn(stream.run()) }
            });
        }
    }
}

struct PeerStream {
    origin: Origin,
    peer: NodeId,
    channel: PeerChannel,
    queue: mpsc::Receiver<Vec<u8>>,
    raft: RaftHandle,
}

impl PeerStream {
    /// Reopens the stream whenever it ends. The task is aborted when the peer is no longer needed.
    async fn run(mut self) {
        let mut backoff = MIN_RECONNECT_BACKOFF;
        loop {
            let started_at = tokio::time::Instant::now();
            let Some(reason) = self.run_connection().await else { return };
            tracing::debug!(peer = %self.peer, reason, "raft stream ended");
            self.raft.unreachable(self.peer);
            if started_at.elapsed() >= STABLE_STREAM_DURATION {
                backoff = MIN_RECONNECT_BACKOFF;
            }
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_RECONNECT_BACKOFF);
        }
    }

    /// Sends batches until the stream ends, and returns the reason. Returns `None` if the message queue is closed.
    async fn run_connection(&mut self) -> Option<String> {
        let (batches, outgoing) = mpsc::channel::<RaftBatch>(MAX_PENDING_BATCHES);
        // An initial empty batch lets the peer authenticate this node before any urgent message.
        let address = self.origin.address.to_string();
        drop(batches.try_send(RaftBatch { address, ..self.build_batch(Vec::new()) }));
        let mut client = PeerClient::new(self.channel.clone())
            .max_encoding_message_size(MAX_BATCH_BYTES + (1 << 20));
        let call = client.raft(ReceiverStream::new(outgoing));
        tokio::pin!(call);
        loop {
            tokio::select! {
                biased;
                ended = &mut call => return Some(self.handle_stream_end(ended)),
                // Cancel safe: an unused permit is released, and `batch` is awaited separately.
                permit = batches.reserve() => {
                    let Ok(permit) = permit else { return Some("connection lost".to_owned()) };
                    let batch = tokio::select! {
                        biased;
                        ended = &mut call => return Some(self.handle_stream_end(ended)),
                        // Cancel safe: only the first message is awaited.
                        batch = next_batch(&mut self.queue) => batch?,
                    };
                    permit.send(self.build_batch(batch));
                }
            }
        }
    }

    /// Returns the peer's reason for ending the stream, and reports a membership rejection to the Raft handle.
    fn handle_stream_end<T>(&self, ended: Result<T, Status>) -> String {
        let Err(status) = ended else { return "closed by the peer".to_owned() };
        if reason(&status) == Some(NO_MEMBER) {
            self.raft.report_membership_rejected();
        }
        status.message().to_owned()
    }

    fn build_batch(&self, messages: Vec<Vec<u8>>) -> RaftBatch {
        RaftBatch {
            fleet: self.origin.fleet.clone(),
            from: self.origin.own.0,
            to: self.peer.0,
            messages,
            incarnation: self.origin.incarnation,
            epoch: self.origin.epoch,
            address: String::new(),
        }
    }
}

/// Waits for a message, and adds those already queued up to the batch limits.
async fn next_batch(queue: &mut mpsc::Receiver<Vec<u8>>) -> Option<Vec<Vec<u8>>> {
    let first = queue.recv().await?;
    let mut bytes = first.len();
    let mut batch = vec![first];
    while batch.len() < MAX_BATCH_MESSAGES && bytes < TARGET_BATCH_BYTES {
        let Ok(message) = queue.try_recv() else { break };
        bytes += message.len();
        batch.push(message);
    }
    Some(batch)
}
