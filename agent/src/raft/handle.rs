//! The agent's interface to the Raft thread.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use lvsmesh_core::command::{AdaptiveStep, Command, Outcome};
use lvsmesh_core::failover::adaptive_quorum::is_strict_due;
use lvsmesh_core::fleet::peer_identity::KnownMembers;
use lvsmesh_core::fleet::sole_voter::{LogPosition, Objection};
use lvsmesh_core::membership::Change;
use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::time::Mono;
use lvsmesh_core::version::OLDEST;
use lvsmesh_kernel::clock::{raw_now, unix_ms};
use lvsmesh_proto::convert;
use prost::Message as _;
use raft::eraftpb::Message;
use tokio::sync::{Notify, oneshot, watch};
use tracing::{Instrument, info_span};

use super::command_name::command_name;
use super::disk_health::WriteMonitor;
use super::error::{BadBatch, ProposeError};
use super::inbox::{DirectWrite, Directive, Inbox, Job};
use super::status::{Applied, RaftStatus};
use crate::telemetry::event_logger::EventLogger;
use crate::telemetry::propagate;
use crate::transport::authenticator::Authenticator;

/// Time after which a proposal that is neither committed nor lost is reported as unconfirmed. Longer than an election
/// in the slowest timing profile, so that an entry committed by the next leader still gets its outcome.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Time without a message from the leader after which this node may have missed membership changes. Heartbeats arrive
/// at least once a second.
const LEADER_CONTACT_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of self-reported peer addresses to keep, for peers that are missing from the applied state.
const MAX_PEER_REPORTED_ADDRESSES: usize = 64;

/// A cloneable handle for sending requests to the Raft thread and watching its state.
#[derive(Clone, Debug)]
pub struct RaftHandle {
    /// The newest applied state.
    pub state: watch::Receiver<Applied>,
    pub status: watch::Receiver<RaftStatus>,
    /// Whether this node may have voted or led before the agent started, and so may have made lease promises that it
    /// has no record of.
    pub voted_before: bool,
    pub(crate) event_logger: EventLogger,
    inbox: Inbox,
    leader_seen_at: Arc<AtomicU64>,
    write_monitor: Arc<WriteMonitor>,
    membership_rejected: Arc<Notify>,
    stopping: Arc<AtomicBool>,
    ended_streams: Arc<Mutex<BTreeSet<NodeId>>>,
    peer_reported_addresses: Arc<watch::Sender<BTreeMap<NodeId, SocketAddr>>>,
}

impl RaftHandle {
    pub(super) fn new(
        state: watch::Receiver<Applied>,
        status: watch::Receiver<RaftStatus>,
        voted_before: bool,
        inbox: Inbox,
        leader_seen_at: Arc<AtomicU64>,
        write_monitor: Arc<WriteMonitor>,
        event_logger: EventLogger,
    ) -> Self {
        Self {
            state,
            status,
            voted_before,
            event_logger,
            inbox,
            leader_seen_at,
            write_monitor,
            membership_rejected: Arc::default(),
            stopping: Arc::default(),
            ended_streams: Arc::default(),
            peer_reported_addresses: Arc::default(),
        }
    }

    /// Returns a one-line description if a log write has failed or hung.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        let failed = self.status.borrow().fault.clone();
        failed.or_else(|| self.write_monitor.hung_write_fault())
    }

    /// Returns the latency of the slowest recent log write, including its fsync.
    #[must_use]
    pub(crate) fn slowest_write(&self) -> Duration {
        self.write_monitor.max_latency()
    }

    /// Proposes a command and waits until it is applied locally. This node must be the leader.
    ///
    /// # Errors
    ///
    /// Each [`ProposeError`] documents whether the proposal may have taken effect. A command that the state machine
    /// rejects is an [`Outcome`], not an error.
    ///
    /// Dropping the future does not withdraw the proposal.
    pub async fn propose(&self, command: Command) -> Result<Outcome, ProposeError> {
        self.propose_at(unix_ms(), command).await
    }

    /// Like [`Self::propose`], with an explicit timestamp in Unix milliseconds.
    ///
    /// # Errors
    ///
    /// As [`Self::propose`].
    pub(crate) async fn propose_at(
        &self,
        unix_ms: u64,
        command: Command,
    ) -> Result<Outcome, ProposeError> {
        // No new entry may be applied under the rules of an older version.
        if self.state.borrow().state.cluster_version() < OLDEST {
            let RaftStatus { leading, leader, .. } = *self.status.borrow();
            return Err(if leading {
                ProposeError::Busy
            } else {
                ProposeError::NotLeader { leader }
            });
        }
        self.append(unix_ms, command).await
    }

    /// Raises the cluster version to [`OLDEST`] if it is lower. Other proposals are refused until then.
    ///
    /// # Errors
    ///
    /// As [`Self::propose`].
    pub(crate) async fn raise_to_oldest_version(&self) -> Result<(), ProposeError> {
        let from = self.state.borrow().state.cluster_version();
        if from < OLDEST {
            self.append(unix_ms(), Command::Finalize { level: OLDEST }).await?;
            tracing::info!(from, to = OLDEST, "cluster version raised");
        }
        // A document with `adaptive` may follow at once, and must not pass through the fallback.
        let state = self.state.borrow().state.clone();
        let voters = self.status.borrow().voters.clone();
        if is_strict_due(&state, &voters) {
            self.append(unix_ms(), Command::Adapt(AdaptiveStep::Commit)).await?;
        }
        Ok(())
    }

    async fn append(&self, unix_ms: u64, command: Command) -> Result<Outcome, ProposeError> {
        if self.fault().is_some() {
            return Err(ProposeError::Disk);
        }
        let proposal = async {
            let (reply, reply_rx) = oneshot::channel();
            let traceparent = propagate::current_traceparent();
            let (proposer, request) = self.inbox.next_request_id();
            let data = convert::encode_entry_at(unix_ms, &command, &traceparent, proposer, request);
            self.inbox.send(Job::Propose { request, data, reply });
            wait_for_reply(reply_rx).await
        };
        proposal.instrument(info_span!("raft.propose", command = command_name(&command))).await
    }

    /// Proposes a single membership change and waits until it is applied locally. This node must be the leader. A
    /// [`Change::HandOver`] returns as soon as it has started.
    ///
    /// # Errors
    ///
    /// As [`RaftHandle::propose`], or if another change is pending.
    pub async fn change(&self, change: Change) -> Result<(), ProposeError> {
        let (reply, reply_rx) = oneshot::channel();
        let (_, request) = self.inbox.next_request_id();
        self.inbox.send(Job::Change { request, change, reply });
        wait_for_reply(reply_rx).await
    }

    /// Makes a test write, and returns whether it succeeded and left space for an election. A frozen or full disk shows
    /// no fault until something is written.
    pub async fn sync(&self) -> bool {
        self.request_direct_write(DirectWrite::Sync).await
    }

    /// Demotes `peer`, the other of two voters, without its consent. Returns whether it was demoted.
    pub(crate) async fn exclude(&self, peer: NodeId) -> bool {
        self.request_direct_write(DirectWrite::Exclude(peer)).await
    }

    /// Makes this node the only voter when an admin asserts that `peer` is dead. Returns whether `peer` was demoted.
    pub(crate) async fn force_sole_voter(&self, peer: NodeId) -> bool {
        self.request_direct_write(DirectWrite::ForceSoleVoter(peer)).await
    }

    /// Makes this node the only voter until `partner` returns. Returns whether it did.
    pub(crate) async fn declare_down(&self, partner: NodeId) -> bool {
        self.request_direct_write(DirectWrite::DeclareDown(partner)).await
    }

    /// Returns the term and index of the last log entry, or `None` if the Raft thread does not reply.
    pub(crate) async fn last_log_position(&self) -> Option<LogPosition> {
        self.query_raft_thread(Job::GetLastLogPosition).await
    }

    /// Consents to `requester` leading as sole voter, or objects. Returns `None` if the Raft thread does not reply.
    pub(crate) async fn grant_sole_voter_consent(
        &self,
        requester: NodeId,
        requester_last_log: LogPosition,
    ) -> Option<Result<(), Objection>> {
        self.query_raft_thread(|reply| Job::Consent(requester, requester_last_log, reply)).await
    }

    /// Allows this node to lead as sole voter, after every other director has consented to a log that ends at
    /// `position`.
    pub(crate) fn allow_leading_alone(&self, position: LogPosition) {
        self.inbox.send(Job::LeadAlone(position));
    }

    /// Stops this node from ever campaigning again, for shutdown. It still votes.
    pub(crate) fn stop_campaigning(&self) {
        self.stopping.store(true, Ordering::Relaxed);
        self.inbox.send(Job::StopCampaigning);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    /// Returns an authenticator that identifies peers by the applied state and the Raft configuration. `epoch` is this
    /// node's epoch.
    pub(crate) fn authenticator(&self, epoch: u64) -> Authenticator {
        let (applied, status, leader_seen_at) =
            (self.state.clone(), self.status.clone(), Arc::clone(&self.leader_seen_at));
        Authenticator::new(move || {
            let state = Arc::clone(&applied.borrow().state);
            let status = status.borrow();
            let learners =
                state.former_members().map(|it| it.id).filter(|id| status.learners.contains(id));
            let is_removed = |id: &NodeId| *id < state.next_id() && state.member(*id).is_none();
            let departing =
                status.voters.iter().copied().filter(is_removed).chain(learners).collect();
            let may_lead = |it: &Member| it.is_director() || status.voters.contains(&it.id);
            let up_to_date = if status.leading {
                // A sole voter cannot detect that its disk was restored from a backup.
                status.backed && status.voters.len() > 1
            } else {
                raw_now().since(Mono(leader_seen_at.load(Ordering::Relaxed)))
                    < LEADER_CONTACT_TIMEOUT
                    && status.leader.and_then(|id| state.member(id)).is_some_and(may_lead)
            };
            let (local_id, voters, leader) = (status.id, status.voters.clone(), status.leader);
            KnownMembers { own: local_id, epoch, state, voters, departing, leader, up_to_date }
        })
    }

    async fn request_direct_write(&self, write: DirectWrite) -> bool {
        self.query_raft_thread(|reply| Job::Write(write, reply)).await == Some(true)
    }

    async fn query_raft_thread<T>(&self, job: impl FnOnce(oneshot::Sender<T>) -> Job) -> Option<T> {
        if self.fault().is_some() {
            return None;
        }
        let (reply, reply_rx) = oneshot::channel();
        self.inbox.send(job(reply));
        tokio::time::timeout(REQUEST_TIMEOUT, reply_rx).await.ok()?.ok()
    }

    /// Queues a batch of messages from a peer. Drops them if the Raft thread is overloaded, because Raft retransmits.
    ///
    /// # Errors
    ///
    /// If the batch is malformed. None of its messages are queued then.
    pub fn deliver<M: AsRef<[u8]>>(&self, from: NodeId, batch: &[M]) -> Result<(), BadBatch> {
        let mut messages = Vec::with_capacity(batch.len());
        for bytes in batch {
            let message = Message::decode(bytes.as_ref())?;
            if message.from != from.0 {
                return Err(BadBatch::Sender { from, found: NodeId(message.from) });
            }
            messages.push(message);
        }
        self.inbox.send_messages(messages);
        Ok(())
    }

    /// Records the gRPC address that `peer` reports for itself. Ignores an empty or invalid address.
    pub(crate) fn record_peer_address(&self, peer: NodeId, address: &str) {
        let Ok(address) = address.parse() else { return };
        self.peer_reported_addresses.send_if_modified(|addresses| {
            let has_room =
                addresses.len() < MAX_PEER_REPORTED_ADDRESSES || addresses.contains_key(&peer);
            has_room && addresses.insert(peer, address) != Some(address)
        });
    }

    /// Watches the gRPC addresses that peers report for themselves. The applied state may be too old to list these
    /// peers.
    #[must_use]
    pub(crate) fn watch_peer_addresses(&self) -> watch::Receiver<BTreeMap<NodeId, SocketAddr>> {
        self.peer_reported_addresses.subscribe()
    }

    /// Queues a directive from the lease thread. Never blocks.
    pub(crate) fn send_directive(&self, directive: Directive) {
        self.inbox.send(Job::Directive(directive));
    }

    /// Sets this node's election priority. If logs are equally up to date, a voter rejects a candidate of lower
    /// priority than its own, unless the candidate is the target of a leadership transfer.
    pub(crate) fn set_priority(&self, priority: i64) {
        self.inbox.send(Job::SetPriority(priority));
    }

    /// Returns the monotonic time of the last message from a leader. An unchanged value shows that no leader is in
    /// contact.
    #[must_use]
    pub(crate) fn leader_seen_at(&self) -> u64 {
        self.leader_seen_at.load(Ordering::Relaxed)
    }

    /// Signals that a peer closed a stream because it does not consider this node a member.
    pub(crate) fn report_membership_rejected(&self) {
        self.membership_rejected.notify_one();
    }

    /// Waits until a peer closes a stream because it does not consider this node a member.
    pub(crate) async fn wait_for_membership_rejection(&self) {
        self.membership_rejected.notified().await;
    }

    /// Handles this node's removal from the fleet: it steps down, and no longer campaigns, votes or acknowledges
    /// entries.
    pub(crate) fn retire(&self) {
        self.inbox.send(Job::Retire);
    }

    /// Reports that messages to `peer` are being lost.
    pub fn unreachable(&self, peer: NodeId) {
        if self.status.borrow().voters.contains(&peer) {
            self.ended_streams.lock().unwrap_or_else(PoisonError::into_inner).insert(peer);
        }
        self.inbox.send(Job::Unreachable(peer));
    }

    /// Returns the voters that were reported as [unreachable](Self::unreachable) since the last call.
    pub(crate) fn take_ended_streams(&self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.ended_streams.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Stops the Raft thread after the jobs that are already queued.
    pub fn shutdown(&self) {
        self.write_monitor.stop_retries();
        self.inbox.send(Job::Stop);
    }
}

#[cfg(test)]
impl RaftHandle {
    /// Returns the handle of a node that has applied `applied`, and has neither a leader nor a Raft thread.
    pub(crate) fn without_leader(applied: Applied) -> Self {
        let (_, state) = watch::channel(applied);
        let (_, status) = watch::channel(RaftStatus::default());
        let (inbox, _) = super::inbox::new_inbox(1);
        Self::new(
            state,
            status,
            false,
            inbox,
            Arc::default(),
            Arc::default(),
            EventLogger::default(),
        )
    }
}

async fn wait_for_reply<T>(
    response: oneshot::Receiver<Result<T, ProposeError>>,
) -> Result<T, ProposeError> {
    match tokio::time::timeout(REQUEST_TIMEOUT, response).await {
        Ok(Ok(response)) => response,
        Ok(Err(_)) => Err(ProposeError::Stopped),
        Err(_) => Err(ProposeError::TimedOut { after: REQUEST_TIMEOUT }),
    }
}
