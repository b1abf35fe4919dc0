//! Sends Raft's messages to the peers, over one client-streaming call to each.
//!
//! A stream is opened before there is anything to send, kept alive by HTTP/2 pings, and opened again when it ends. Otherwise a dead stream would only be
//! noticed by losing a message, and after the death of a leader that would be a request for a vote.
//!
//! Each peer has a queue of `QUEUE` messages. Further ones are dropped, and Raft sends them again.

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

/// Messages that wait for one peer.
const QUEUE: usize = 512;
/// Batches that wait for the connection.
const BATCHES: usize = 4;
/// Messages of one batch, and bytes after which no more are added to it.
const BATCH_MESSAGES: usize = 64;
const BATCH_BYTES: usize = 1 << 20;
/// The largest batch, which one snapshot can fill. The receiving side must allow as much.
pub const MAX_BATCH_BYTES: usize = 64 << 20;
/// Waits between attempts to open a stream: doubled from the first to the last.
const FIRST_RETRY: Duration = Duration::from_millis(20);
const LAST_RETRY: Duration = Duration::from_millis(500);
/// After a stream that lasted this long the next attempt comes at once.
const STABLE: Duration = Duration::from_secs(5);

/// What both ends share.
#[derive(Debug, Default)]
struct Shared {
    queues: Mutex<Queues>,
    /// Rung when somebody new is wanted.
    wanted: Notify,
}

#[derive(Debug, Default)]
struct Queues {
    open: BTreeMap<NodeId, mpsc::Sender<Vec<u8>>>,
    /// Peers that the raft thread has written to without a stream, each with the last such message until its stream is opened.
    wanted: BTreeMap<NodeId, Option<Vec<u8>>>,
}

impl Shared {
    fn queues(&self) -> MutexGuard<'_, Queues> {
        // Nothing panics between two changes.
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The raft thread's end: finds the peer's queue, never blocks.
#[derive(Clone, Debug)]
pub struct Outbox {
    shared: Arc<Shared>,
}

/// The sender, as every batch names it.
#[derive(Clone, Debug)]
pub struct Origin {
    /// This node.
    pub own: NodeId,
    /// Its fleet's name.
    pub fleet: String,
    /// Which run of its agent this is.
    pub incarnation: u64,
    /// The fleet's epoch, as this node knows it.
    pub epoch: u64,
    /// Where this node takes calls.
    pub address: SocketAddr,
}

/// Keeps streams to the members that this node has to reach: the leader to all, a voter to the other voters, and a learner to the leader, or to all
/// voters while it knows no leader. So the number of connections grows with the fleet and not with its square. A stream to any other member is opened
/// when there is a message for it.
#[derive(Debug)]
pub struct Transport {
    origin: Origin,
    connector: Connector,
    shared: Arc<Shared>,
}

/// One peer's stream.
#[derive(Debug)]
struct Link {
    address: SocketAddr,
    task: JoinHandle<()>,
}

/// Makes both ends. Nothing is sent before [`Transport::run`].
#[must_use]
pub fn transport(origin: Origin, connector: Connector) -> (Outbox, Transport) {
    let shared = Arc::<Shared>::default();
    let outbox = Outbox { shared: Arc::clone(&shared) };
    (outbox, Transport { origin, connector, shared })
}

impl Outbound for Outbox {
    fn send(&mut self, messages: Vec<Message>) {
        let mut queues = self.shared.queues();
        for message in messages {
            let to = message.to;
            let Some(queue) = queues.open.get(&NodeId(to)) else {
                if queues.wanted.insert(NodeId(to), Some(message.encode_to_vec())).is_none() {
                    self.shared.wanted.notify_one();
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
    /// Follows the members of the applied state until `shutdown` is cancelled.
    pub async fn run(mut self, raft: RaftHandle, shutdown: CancellationToken) {
        self.connector = self.connector.with_authenticator(raft.authenticator(self.origin.epoch));
        let mut links: BTreeMap<NodeId, Link> = BTreeMap::new();
        let (mut state, mut status) = (raft.state.clone(), raft.status.clone());
        let mut introduced = raft.introduced();
        loop {
            let members = self.reached(
                &state.borrow_and_update().state,
                &status.borrow_and_update(),
                &introduced.borrow_and_update(),
            );
            self.follow(&members, &mut links, &raft);
            tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                changed = state.changed() => if changed.is_err() { break },
                changed = status.changed() => if changed.is_err() { break },
                changed = introduced.changed() => if changed.is_err() { break },
                () = self.shared.wanted.notified() => {}
            }
        }
        self.follow(&BTreeMap::new(), &mut links, &raft);
    }

    /// Whom this node has to reach. That can be removed nodes that are still voters: with two voters, one cannot be removed without its own vote. And nodes that
    /// this one has yet to hear of, if it has to answer them: one of them may lead by now, and sends what is missing here only to those who answer.
    fn reached(
        &self,
        state: &State,
        status: &RaftStatus,
        introduced: &BTreeMap<NodeId, SocketAddr>,
    ) -> BTreeMap<NodeId, SocketAddr> {
        let counts = |id: &NodeId| status.voters.contains(id) || status.learners.contains(id);
        let wanted: BTreeSet<NodeId> = self.shared.queues().wanted.keys().copied().collect();
        let voters = status.voters_of(state);
        let all_voters = status.votes() || status.leader.is_none();
        let needed = |id: &NodeId| {
            status.leading
                || status.leader == Some(*id)
                || (all_voters && voters.contains(id))
                || wanted.contains(id)
        };
        let known = |id: &NodeId| {
            state.member(*id).is_some() || state.departed().any(|member| member.id == *id)
        };
        let strangers = introduced.iter().filter(|(id, _)| wanted.contains(id) && !known(id));
        state
            .departed()
            .filter(|member| counts(&member.id))
            .chain(state.members())
            .filter(|member| member.id != self.origin.own && needed(&member.id))
            .map(|member| (member.id, member.grpc))
            .chain(strangers.map(|(id, address)| (*id, *address)))
            .collect()
    }

    /// Opens streams to new members and ends those to members that are gone or have moved.
    fn follow(
        &self,
        members: &BTreeMap<NodeId, SocketAddr>,
        links: &mut BTreeMap<NodeId, Link>,
        raft: &RaftHandle,
    ) {
        let mut queues = self.shared.queues();
        links.retain(|peer, link| {
            let stays = members.get(peer) == Some(&link.address);
            if !stays {
                queues.open.remove(peer);
                link.task.abort();
            }
            stays
        });
        for (peer, address) in members {
            links.entry(*peer).or_insert_with(|| {
                let (sender, queue) = mpsc::channel(QUEUE);
                if let Some(first) = queues.wanted.get_mut(peer).and_then(Option::take) {
                    // A new queue has room.
                    drop(sender.try_send(first));
                }
                queues.open.insert(*peer, sender);
                let stream = Stream {
                    origin: self.origin.clone(),
                    peer: *peer,
                    channel: self
                        .connector
                        .peer_channel(Callee { address: *address, node: Some(*peer) }),
                    queue,
                    raft: raft.clone(),
                };
                Link { address: *address, task: tokio::spawn(stream.run()) }
            });
        }
    }
}

struct Stream {
    origin: Origin,
    peer: NodeId,
    channel: PeerChannel,
    queue: mpsc::Receiver<Vec<u8>>,
    raft: RaftHandle,
}

impl Stream {
    /// Opens the stream again whenever it ends; is aborted when the peer is gone.
    async fn run(mut self) {
        let mut retry = FIRST_RETRY;
        loop {
            let started = tokio::time::Instant::now();
            let Some(reason) = self.once().await else { return };
            tracing::debug!(peer = %self.peer, reason, "raft stream ended");
            self.raft.unreachable(self.peer);
            if started.elapsed() >= STABLE {
                retry = FIRST_RETRY;
            }
            tokio::time::sleep(retry).await;
            retry = (retry * 2).min(LAST_RETRY);
        }
    }

    /// Sends until the stream ends, and says why; `None` if nothing will ever be sent again.
    async fn once(&mut self) -> Option<String> {
        let (batches, outgoing) = mpsc::channel::<RaftBatch>(BATCHES);
        // An empty batch makes the peer check who this is before there is an urgent message.
        let address = self.origin.address.to_string();
        drop(batches.try_send(RaftBatch { address, ..self.batch(Vec::new()) }));
        let mut client = PeerClient::new(self.channel.clone())
            .max_encoding_message_size(MAX_BATCH_BYTES + (1 << 20));
        let call = client.raft(ReceiverStream::new(outgoing));
        tokio::pin!(call);
        loop {
            tokio::select! {
                biased;
                ended = &mut call => {
                    return Some(match ended {
                        Ok(_) => "closed by the peer".to_owned(),
                        Err(status) => self.refused(&status),
                    });
                }
                // Cancel safe: a permit that is not used is given back, and `batch` is awaited alone.
                permit = batches.reserve() => {
                    let Ok(permit) = permit else { return Some("connection lost".to_owned()) };
                    let batch = tokio::select! {
                        biased;
                        ended = &mut call => {
                            return Some(match ended {
                                Ok(_) => "closed by the peer".to_owned(),
                                Err(status) => self.refused(&status),
                            });
                        }
                        // Cancel safe: only the first message is awaited.
                        batch = next_batch(&mut self.queue) => batch?,
                    };
                    permit.send(self.batch(batch));
                }
            }
        }
    }

    /// The peer's reason for ending the stream.
    fn refused(&self, status: &Status) -> String {
        if reason(status) == Some(NO_MEMBER) {
            self.raft.doubt();
        }
        status.message().to_owned()
    }

    fn batch(&self, messages: Vec<Vec<u8>>) -> RaftBatch {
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

/// Waits for a message, and takes further ones that are already there.
async fn next_batch(queue: &mut mpsc::Receiver<Vec<u8>>) -> Option<Vec<Vec<u8>>> {
    let first = queue.recv().await?;
    let mut bytes = first.len();
    let mut batch = vec![first];
    while batch.len() < BATCH_MESSAGES && bytes < BATCH_BYTES {
        let Ok(message) = queue.try_recv() else { break };
        bytes += message.len();
        batch.push(message);
    }
    Some(batch)
}
