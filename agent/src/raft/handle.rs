//! What the rest of the agent uses of Raft.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use lvsmesh_core::command::{Command, Outcome};
use lvsmesh_core::membership::Change;
use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::peer_identity::FleetView;
use lvsmesh_core::sole_voter::{LogPosition, Objection};
use lvsmesh_core::time::Mono;
use lvsmesh_kernel::clock::{raw_now, unix_ms};
use lvsmesh_proto::convert;
use prost::Message as _;
use raft::eraftpb::Message;
use tokio::sync::{Notify, oneshot, watch};
use tracing::{Instrument, info_span};

use super::disk_health::Writes;
use super::error::{BadBatch, ProposeError};
use super::inbox::{Directive, Inbox, Job, Write};
use super::status::{Applied, RaftStatus};
use crate::telemetry::propagate;
use crate::transport::authenticator::Authenticator;

/// A proposal that is neither committed nor lost after this is reported as unconfirmed. Longer than an election of the slowest timing profile, so that a
/// change which the next leader commits still gets its outcome.
const PATIENCE: Duration = Duration::from_secs(10);

/// A node that has heard no leader for this long may have missed membership changes. Heartbeats come at least once
/// a second.
const LEADER_SILENCE: Duration = Duration::from_secs(2);

/// So many peers are remembered that the applied state does not name.
const MOST_INTRODUCED: usize = 64;

/// The way into the raft thread, and what it publishes.
#[derive(Clone, Debug)]
pub struct RaftHandle {
    /// The newest applied state.
    pub state: watch::Receiver<Applied>,
    /// Raft's status.
    pub status: watch::Receiver<RaftStatus>,
    /// Whether this node may have voted or led before its agent started. It may then have made promises that it does not remember.
    pub voted_before: bool,
    inbox: Inbox,
    heard: Arc<AtomicU64>,
    writes: Arc<Writes>,
    doubted: Arc<Notify>,
    stopping: Arc<AtomicBool>,
    introduced: Arc<watch::Sender<BTreeMap<NodeId, SocketAddr>>>,
}

impl RaftHandle {
    /// `heard`: when a leader was last heard.
    pub(super) fn new(
        state: watch::Receiver<Applied>,
        status: watch::Receiver<RaftStatus>,
        voted_before: bool,
        inbox: Inbox,
        heard: Arc<AtomicU64>,
        writes: Arc<Writes>,
    ) -> Self {
        let introduced = Arc::new(watch::Sender::default());
        Self {
            state,
            status,
            voted_before,
            inbox,
            heard,
            writes,
            doubted: Arc::default(),
            stopping: Arc::default(),
            introduced,
        }
    }

    /// Why the log cannot be written at the moment, in one line: a write has failed, or hangs.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        let failed = self.status.borrow().fault.clone();
        failed.or_else(|| self.writes.fault())
    }

    /// How long the slowest recent write to the log took, with its fsync.
    #[must_use]
    pub fn slowest_write(&self) -> Duration {
        self.writes.longest()
    }

    /// Proposes a command, if this node leads, and waits until it is applied here.
    ///
    /// # Errors
    ///
    /// See [`ProposeError`], which says for each case what the caller may conclude. A command that every node rejected is an [`Outcome`].
    ///
    /// Dropping the future does not withdraw the proposal.
    pub async fn propose(&self, command: Command) -> Result<Outcome, ProposeError> {
        self.propose_at(unix_ms(), command).await
    }

    /// As [`Self::propose`], for something that happened at that time, in milliseconds since 1970.
    ///
    /// # Errors
    ///
    /// As [`Self::propose`].
    pub async fn propose_at(
        &self,
        unix_ms: u64,
        command: Command,
    ) -> Result<Outcome, ProposeError> {
        // Every entry passes here, so no task can end the time in which the fleet may be downgraded.
        let cluster_version = self.state.borrow().state.cluster_version();
        if !command.is_allowed_at(cluster_version) {
            return Err(ProposeError::NotFinalized { needed: command.level(), cluster_version });
        }
        if self.fault().is_some() {
            return Err(ProposeError::Disk);
        }
        let ask = async {
            let (reply, answer) = oneshot::channel();
            let traceparent = propagate::current_traceparent();
            let (proposer, request) = self.inbox.next_request();
            let data = convert::encode_entry_at(unix_ms, &command, &traceparent, proposer, request);
            self.inbox.put(Job::Propose { request, data, reply });
            patiently(answer).await
        };
        ask.instrument(info_span!("raft.propose")).await
    }

    /// Changes Raft's configuration by one step, if this node leads, and waits until that is applied here. Returns as soon as a [`Change::HandOver`] has started.
    ///
    /// # Errors
    ///
    /// As [`RaftHandle::propose`], and if another change is under way.
    pub async fn change(&self, change: Change) -> Result<(), ProposeError> {
        let (reply, answer) = oneshot::channel();
        let (_, request) = self.inbox.next_request();
        self.inbox.put(Job::Change { request, change, reply });
        patiently(answer).await
    }

    /// Whether a write to the log succeeds and leaves room for an election. A disk that is frozen or full shows no fault until something is written.
    pub async fn sync(&self) -> bool {
        self.write(Write::Sync).await
    }

    /// Takes the vote from the other of two voters without its consent. Returns whether it did.
    pub async fn exclude(&self, peer: NodeId) -> bool {
        self.write(Write::Exclude(peer)).await
    }

    /// See [`super::node::Node::force_sole_voter`]. Returns whether it did.
    pub(crate) async fn force_sole_voter(&self, peer: NodeId) -> bool {
        self.write(Write::ForceSoleVoter(peer)).await
    }

    /// The end of the log; `None` if the raft thread does not answer.
    pub(crate) async fn position(&self) -> Option<LogPosition> {
        self.query(Job::Position).await
    }

    /// See [`super::node::Node::consent`]; `None` if the raft thread does not answer.
    pub(crate) async fn consent(
        &self,
        requester: NodeId,
        last: LogPosition,
    ) -> Option<Result<(), Objection>> {
        self.query(|reply| Job::Consent(requester, last, reply)).await
    }

    /// Every other director has consented to a log that ends at `position`.
    pub(crate) fn lead_alone(&self, position: LogPosition) {
        self.inbox.put(Job::LeadAlone(position));
    }

    /// The agent is stopping: this node still votes, but never campaigns again.
    pub(crate) fn stop_campaigning(&self) {
        self.stopping.store(true, Ordering::Relaxed);
        self.inbox.put(Job::StopCampaigning);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    /// Identifies peers by the applied state and Raft's configuration. `epoch` is this node's.
    pub(crate) fn authenticator(&self, epoch: u64) -> Authenticator {
        let (applied, status, heard) =
            (self.state.clone(), self.status.clone(), Arc::clone(&self.heard));
        Authenticator::new(move || {
            let state = Arc::clone(&applied.borrow().state);
            let status = status.borrow();
            let learners =
                state.departed().map(|it| it.id).filter(|id| status.learners.contains(id));
            let removed = |id: &NodeId| *id < state.next_id() && state.member(*id).is_none();
            let departing = status.voters.iter().copied().filter(removed).chain(learners).collect();
            let may_lead = |it: &Member| it.is_director() || status.voters.contains(&it.id);
            let up_to_date = if status.leading {
                // A sole voter cannot know whether its disk was restored.
                status.backed && status.voters.len() > 1
            } else {
                raw_now().since(Mono(heard.load(Ordering::Relaxed))) < LEADER_SILENCE
                    && status.leader.and_then(|id| state.member(id)).is_some_and(may_lead)
            };
            let (own, voters, leader) = (status.id, status.voters.clone(), status.leader);
            FleetView { own, epoch, state, voters, departing, leader, up_to_date }
        })
    }

    async fn write(&self, write: Write) -> bool {
        self.query(|reply| Job::Write(write, reply)).await == Some(true)
    }

    async fn query<T>(&self, job: impl FnOnce(oneshot::Sender<T>) -> Job) -> Option<T> {
        if self.fault().is_some() {
            return None;
        }
        let (reply, answer) = oneshot::channel();
        self.inbox.put(job(reply));
        tokio::time::timeout(PATIENCE, answer).await.ok()?.ok()
    }

    /// Takes the messages of one batch that a peer sent. Drops them if the raft thread is far behind: they are sent again.
    ///
    /// # Errors
    ///
    /// If the batch is malformed; none of it is taken then.
    pub fn deliver<M: AsRef<[u8]>>(&self, from: NodeId, batch: &[M]) -> Result<(), BadBatch> {
        let mut messages = Vec::with_capacity(batch.len());
        for bytes in batch {
            let message = Message::decode(bytes.as_ref())?;
            if message.from != from.0 {
                return Err(BadBatch::Sender { from, found: NodeId(message.from) });
            }
            messages.push(message);
        }
        self.inbox.put_messages(messages);
        Ok(())
    }

    /// Notes where a peer says that it takes calls; nothing if it does not say so.
    pub fn introduce(&self, peer: NodeId, address: &str) {
        let Ok(address) = address.parse() else { return };
        self.introduced.send_if_modified(|known| {
            let room = known.len() < MOST_INTRODUCED || known.contains_key(&peer);
            room && known.insert(peer, address) != Some(address)
        });
    }

    /// Where peers say that they take calls. The applied state may be too old to name them.
    #[must_use]
    pub fn introduced(&self) -> watch::Receiver<BTreeMap<NodeId, SocketAddr>> {
        self.introduced.subscribe()
    }

    /// Takes a directive of the lease thread. Never blocks.
    pub fn direct(&self, directive: Directive) {
        self.inbox.put(Job::Directive(directive));
    }

    /// Sets how much this node is preferred as a leader. Among equally new logs, a voter refuses candidates of a lower priority than its own, except for
    /// one that the leader has told to take over.
    pub fn set_priority(&self, priority: i64) {
        self.inbox.put(Job::Priority(priority));
    }

    /// Increases with messages from leaders. If it stands still for some time, this node hears no leader.
    #[must_use]
    pub fn leader_heard(&self) -> u64 {
        self.heard.load(Ordering::Relaxed)
    }

    /// Notes that a peer ended a stream because it does not take this node for a member.
    pub fn doubt(&self) {
        self.doubted.notify_one();
    }

    /// Waits for such a peer.
    pub async fn doubted(&self) {
        self.doubted.notified().await;
    }

    /// Notes that this node is not a member any more: it steps down, and from now on neither campaigns nor votes nor acknowledges.
    pub fn retire(&self) {
        self.inbox.put(Job::Retire);
    }

    /// Notes that messages to this node are being lost.
    pub fn unreachable(&self, peer: NodeId) {
        self.inbox.put(Job::Unreachable(peer));
    }

    /// Ends the raft thread after what is queued before this.
    pub fn shutdown(&self) {
        self.writes.stop();
        self.inbox.put(Job::Stop);
    }
}

async fn patiently<T>(
    answer: oneshot::Receiver<Result<T, ProposeError>>,
) -> Result<T, ProposeError> {
    match tokio::time::timeout(PATIENCE, answer).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(_)) => Err(ProposeError::Stopped),
        Err(_) => Err(ProposeError::TimedOut { after: PATIENCE }),
    }
}
