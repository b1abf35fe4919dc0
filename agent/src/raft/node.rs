//! A sans-I/O Raft node, without threads, clocks or sockets: `step(input) -> effects`.
//!
//! Inputs: peer messages, proposals, lease directives and ticks. Outputs: messages, entries to apply, vote gate
//! requests and status updates.
//!
//! It differs from the Raft thesis in three ways:
//!
//! - **No election timer.** The lease state machine starts campaigns. A follower's ticks never reach raft-rs.
//! - **Vote gate.** Every step that could elect a leader waits for the lease thread: vote requests, the pre-vote that
//!   completes a majority, and TimeoutNow. The step is parked under a ticket, reported with [`NodeEffect::Gate`], and
//!   performed on [`NodeInput::Pass`].
//! - **A newer log or a leadership transfer overrides priority.** raft-rs lets a voter of higher priority reject a
//!   candidate whose last entry has a newer term but no higher index, so with the third voter dead no node could win.
//!   It also lets that voter reject a transfer's target, which has by then deposed the leader.
//!
//! Each `Ready` is processed in this order:
//!
//! 1. Send the leader's messages. [`Node::flush_and_send`] does so at once, so that the followers write in parallel.
//! 2. Persist the snapshot, entries and hard state in one write.
//! 3. Send a follower's or candidate's messages, which assert that the write is durable.
//! 4. Emit committed entries as effects.

mod early_send;
mod election_backoff;
mod force_remove_voter;
mod idle;
mod inputs_and_effects;
mod logging;
mod message_kind;
mod node_down;
mod pending_proposals;
mod replay;
mod slow_vote_handling;
mod sole_voter;
#[cfg(test)]
mod tests;
mod unsaved_term;
mod view;
mod vote_withholding;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lvsmesh_core::fleet::sole_voter::LogPosition;
use lvsmesh_core::membership::Change;
use lvsmesh_core::model::NodeId;
use prost::Message as _;
use raft::eraftpb::{
    ConfChange, ConfChangeType, ConfChangeV2, Entry, EntryType, Message, MessageType, Snapshot,
};
use raft::{RawNode, SnapshotStatus, StateRole};

pub(crate) use self::replay::{into_store_error, read_stored_log};
use super::status::RaftStatus;
use super::storage::{Batch, LogStore, StoreError};
use early_send::EarlySend;
pub use inputs_and_effects::{Committed, NodeEffect, NodeInput};
pub(crate) use inputs_and_effects::{Refusal, TICK_MS};
pub(crate) use message_kind::has_leader_message;
use message_kind::{is_from_leader, is_peer_message, is_vote_request};
use node_down::PartnerDown;
use pending_proposals::{PendingProposals, ProposalKind};
use vote_withholding::{GatedStep, VoteGate, VotePermission};

/// Interval of Raft heartbeats, which propagate the commit index. Failure detection uses the lease's own heartbeats.
const HEARTBEAT_TICKS: usize = 10;
const TRANSFER_TIMEOUT_TICKS: usize = 30;
/// Learner count above which each learner gets a heartbeat only every [`THROTTLED_HEARTBEAT_TICKS`]. Learners get
/// entries as soon as they are committed, so heartbeats only repair losses.
const LEARNER_THROTTLE_THRESHOLD: usize = 20;
const THROTTLED_HEARTBEAT_TICKS: u64 = 100;
/// Base timeout after which an unacknowledged snapshot is sent again.
const SNAPSHOT_TIMEOUT_TICKS: u64 = 500;
/// Snapshot bytes that add one tick to the snapshot timeout, assuming a 1 Mbit/s link. A lost connection is reported
/// anyway, and retransmissions would only congest a slow one.
const SNAPSHOT_BYTES_PER_TICK: u64 = 1_250;
/// Time without a message from the leader after which it may be dead.
const LEADER_SILENT_TICKS: u64 = 2 * HEARTBEAT_TICKS as u64;
/// Time for which a leader counts a peer as active after its last message. Heartbeats prompt responses.
const PEER_ACTIVE_TICKS: u64 = 20 * HEARTBEAT_TICKS as u64;
/// Maximum delay before the commit and applied indexes are persisted. The leader can supply both again, but on disk
/// they let a node that restarts without a quorum restore its applied state.
const COMMIT_PERSIST_DELAY_TICKS: u64 = 10;

/// Maximum number of append messages in flight to one follower.
const MAX_INFLIGHT: usize = 64;
/// Maximum size of an append message. A larger entry is sent alone.
const MAX_APPEND_BYTES: u64 = 256 << 10;
/// Maximum size of uncommitted entries. Further proposals are rejected.
const MAX_UNCOMMITTED_BYTES: u64 = 16 << 20;
/// Maximum size of the committed entries in one `Ready`.
const MAX_APPLY_BYTES: u64 = 1 << 20;

/// Callback that receives each log write error, sleeps, and returns whether to retry the write. It receives `None` when
/// a retry has succeeded.
pub type OnFailure = Box<dyn FnMut(Option<&StoreError>) -> bool + Send>;

/// A sans-I/O Raft node that wraps raft-rs.
pub struct Node<S: LogStore> {
    raw: RawNode<S>,
    id: NodeId,
    vote_gate: VoteGate,
    pending_proposals: PendingProposals,
    status: RaftStatus,
    ticks: u64,
    /// Whether an input since the last tick may have changed the status.
    has_input_since_tick: bool,
    leader_seen_tick: u64,
    /// Tick of the last message from each node in the configuration.
    peer_seen_ticks: BTreeMap<u64, u64>,
    /// Deadline tick of each snapshot in flight, by recipient.
    snapshot_deadlines: BTreeMap<u64, u64>,
    /// Index, data and `keep` of a [`NodeInput::Snapshot`] that is not stored yet.
    pending_snapshot: Option<(u64, Vec<u8>, u64)>,
    conf_change_count: u64,
    /// The values from which the status was last published, to detect changes. `None` forces a refresh.
    status_key: Option<view::StatusKey>,
    /// Tick since which the commit or applied index has been ahead of the store.
    unsaved_since_tick: Option<u64>,
    /// Whether the term or the vote is ahead of the store.
    is_term_unsaved: bool,
    /// Whether the lease's heartbeats show the leader to every voter.
    is_steady: bool,
    /// Tick of the last heartbeat that this leader has sent at the slow rate, or at which that rate began.
    slow_heartbeat_tick: Option<u64>,
    /// The term in which this node started a leadership transfer, while that transfer is in progress.
    handover_term: Option<u64>,
    election_backoff: election_backoff::ElectionBackoff,
    /// Whether the log was written since the last [`Node::record_flush_latency`].
    wrote_in_flush: bool,
    store_failed: bool,
    /// Whether a heartbeat has shown that the log lacks entries that this node had acknowledged.
    log_regressed: bool,
    /// The fleet's other directors. Empty unless this node is a director.
    other_directors: BTreeSet<NodeId>,
    /// Whether this node may elect itself as the sole voter.
    may_lead_alone: bool,
    /// Set while an admin has declared the other director of a pair down.
    partner_down: Option<PartnerDown>,
    /// The last promotion that this node has proposed as the sole voter.
    sole_promotion_index: u64,
    /// Whether the agent is shutting down.
    stopping: bool,
    /// Followers that acknowledged entries that this leader lacks, each with the term in which that happened.
    followers_ahead: BTreeMap<NodeId, u64>,
    /// The highest commit index that a leader has sent.
    leader_commit: u64,
    on_write_failure: OnFailure,
}

impl<S: LogStore> std::fmt::Debug for Node<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node").field("view", &self.status).finish_non_exhaustive()
    }
}

impl<S: LogStore> Node<S> {
    /// Creates a node from `store`. The returned effects restore the state machine: the stored snapshot, then the
    /// entries up to the stored applied index. Later committed entries follow with the first input.
    ///
    /// # Errors
    ///
    /// If the store belongs to no node, or cannot be read.
    pub fn new(store: S, priority: i64) -> Result<(Self, Vec<NodeEffect>), StoreError> {
        let id = store.id().ok_or_else(|| StoreError::Vacant { path: store.path().to_owned() })?;
        let mut effects = read_stored_log(&store, store.applied())?;
        let config = raft::Config {
            id: id.0,
            applied: store.applied(),
            election_tick: TRANSFER_TIMEOUT_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            // Never reached, because only a leader is ticked. The range has one value, so that the timeout is not
            // random.
            min_election_tick: 1_000_000,
            max_election_tick: 1_000_001,
            check_quorum: false,
            pre_vote: true,
            max_inflight_msgs: MAX_INFLIGHT,
            max_size_per_msg: MAX_APPEND_BYTES,
            max_uncommitted_size: MAX_UNCOMMITTED_BYTES,
            max_committed_size_per_ready: MAX_APPLY_BYTES,
            priority,
            ..raft::Config::default()
        };
        let partner_down = store.declaration().map(PartnerDown::stored);
        let raw = RawNode::new(&config, store, &logging::logger()).map_err(into_store_error)?;
        let mut node = Self {
            raw,
            id,
            vote_gate: VoteGate::default(),
            pending_proposals: PendingProposals::default(),
            status: RaftStatus::default(),
            ticks: 0,
            has_input_since_tick: false,
            leader_seen_tick: 0,
            peer_seen_ticks: BTreeMap::new(),
            snapshot_deadlines: BTreeMap::new(),
            pending_snapshot: None,
            conf_change_count: 0,
            status_key: None,
            unsaved_since_tick: None,
            is_term_unsaved: false,
            is_steady: false,
            slow_heartbeat_tick: None,
            handover_term: None,
            election_backoff: election_backoff::ElectionBackoff::default(),
            wrote_in_flush: false,
            store_failed: false,
            log_regressed: false,
            other_directors: BTreeSet::new(),
            may_lead_alone: false,
            partner_down,
            sole_promotion_index: 0,
            stopping: false,
            followers_ahead: BTreeMap::new(),
            leader_commit: 0,
            on_write_failure: Box::new(|_| false),
        };
        node.flush(&mut effects)?;
        Ok((node, effects))
    }

    /// Enables retries of failed writes. Raft sees one slow write: no dependent message is sent until it succeeds.
    pub(crate) fn retry_writes(&mut self, on_failure: OnFailure) {
        self.on_write_failure = on_failure;
    }

    /// Processes one input completely: [`Node::feed`], then [`Node::flush`].
    ///
    /// # Errors
    ///
    /// As [`Node::flush`].
    pub fn step(&mut self, input: NodeInput) -> Result<Vec<NodeEffect>, StoreError> {
        let mut effects = Vec::new();
        self.feed(input, &mut effects);
        self.flush(&mut effects)?;
        Ok(effects)
    }

    /// Processes an input without persisting anything. Several inputs may share the write of one [`Node::flush`].
    pub fn feed(&mut self, input: NodeInput, effects: &mut Vec<NodeEffect>) {
        self.record_input(&input);
        match input {
            NodeInput::Tick => self.tick(),
            NodeInput::Message(message) => self.receive_message(*message, effects),
            NodeInput::Propose { request, data } => self.propose(request, data, effects),
            NodeInput::Change { request, change } => {
                self.propose_conf_change(request, change, effects);
            }
            NodeInput::Campaign
                if self.election_backoff.should_delay_campaign(
                    self.ticks,
                    self.id.0,
                    &self.raw.raft,
                ) => {}
            NodeInput::Campaign => self.campaign(effects),
            NodeInput::Pass(ticket) => self.run_gated_step(ticket, effects),
            NodeInput::Drop(ticket) => self.vote_gate.discard(ticket),
            NodeInput::Steady(is_steady) => self.is_steady = is_steady,
            NodeInput::StepDown { term } => self.step_down(term),
            NodeInput::HandOver { term, to } => self.hand_over(term, to),
            NodeInput::SetPriority(_) if self.stopping => {}
            NodeInput::SetPriority(priority) => self.raw.set_priority(priority),
            NodeInput::Snapshot { index, data, keep } => {
                self.pending_snapshot = Some((index, data, keep));
            }
            NodeInput::Committed { index, term } => {
                if index <= self.position().index {
                    self.raw.raft.raft_log.maybe_commit(index, term);
                }
            }
            NodeInput::Unreachable(id) => self.report_unreachable(id.0),
        }
    }

    /// Persists the results of the fed inputs, and appends their effects to `effects`.
    ///
    /// # Errors
    ///
    /// If the store fails. Effects not yet emitted are lost, which Raft tolerates, and all later flushes fail.
    pub(crate) fn flush(&mut self, effects: &mut Vec<NodeEffect>) -> Result<(), StoreError> {
        self.flush_with(effects, None)
    }

    fn flush_with(
        &mut self,
        effects: &mut Vec<NodeEffect>,
        send: Option<&mut EarlySend<'_>>,
    ) -> Result<(), StoreError> {
        if self.store_failed {
            return Err(StoreError::GivenUp { path: self.raw.store().path().to_owned() });
        }
        let result = match self.log_regressed {
            true => Err(StoreError::Regressed { path: self.raw.store().path().to_owned() }),
            false => self.try_flush(effects, send),
        };
        self.store_failed = result.is_err();
        result
    }

    /// Persists the commit and applied indexes, so that the node can restart at them without contacting a peer.
    ///
    /// # Errors
    ///
    /// If the store fails. No acknowledged data is lost.
    pub(crate) fn close(mut self) -> Result<(), StoreError> {
        if self.unsaved_since_tick.is_some() && !self.store_failed {
            self.persist(Batch::default())?;
        }
        Ok(())
    }

    /// Reports how long the last [`Node::flush`] took. Must be called before the next input.
    pub fn record_flush_latency(&mut self, latency: Duration) {
        if std::mem::take(&mut self.wrote_in_flush) {
            self.election_backoff.record_write(self.ticks, latency, self.raw.raft.term);
        }
    }

    /// Tests the disk with a write that does not change the log. Must be called after [`Node::flush`].
    ///
    /// # Errors
    ///
    /// As [`Node::flush`].
    pub fn sync(&mut self) -> Result<(), StoreError> {
        self.persist(Batch::default()).inspect_err(|_| self.store_failed = true)
    }

    /// Stops this node from campaigning, and from rejecting candidates because of its priority.
    pub fn stop_campaigning(&mut self) {
        self.stopping = true;
        self.raw.set_priority(i64::MIN);
        if matches!(self.raw.raft.state, StateRole::PreCandidate | StateRole::Candidate) {
            self.step_down(self.raw.raft.term);
        }
    }

    /// Returns whether a live leader is still sending committed entries that this node has not applied.
    pub(super) fn is_catching_up(&self) -> bool {
        self.status.applied < self.leader_commit
            && self.ticks < self.leader_seen_tick + PEER_ACTIVE_TICKS
    }

    /// Returns the last published status.
    #[must_use]
    pub fn view(&self) -> &RaftStatus {
        &self.status
    }

    /// Returns the store, for inspection by tests and simulations.
    #[must_use]
    pub fn store(&self) -> &S {
        self.raw.store()
    }

    fn tick(&mut self) {
        self.ticks += 1;
        if self.is_leader() {
            self.tick_leader();
            self.status_key = None;
        }
        self.step_down_if_transfer_ended();
        let now = self.ticks;
        for (id, _) in self.snapshot_deadlines.extract_if(.., |_, deadline| *deadline <= now) {
            self.raw.report_snapshot(id, SnapshotStatus::Failure);
        }
    }

    fn report_unreachable(&mut self, id: u64) {
        self.raw.report_unreachable(id);
        if self.snapshot_deadlines.remove(&id).is_some() {
            self.raw.report_snapshot(id, SnapshotStatus::Failure);
        }
    }

    fn receive_message(&mut self, message: Message, effects: &mut Vec<NodeEffect>) {
        // An unknown message type reads as `MsgHup` here, and is rejected as local. `get_msg_type` would panic.
        if message.to != self.id.0
            || !is_peer_message(message.msg_type())
            || self.intercept_declared_partner(&message)
            || self.should_ignore_message(&message)
        {
            return;
        }
        match vote_withholding::required_permission(&self.raw, &message) {
            Some(permission) => {
                let request =
                    self.vote_gate.park(GatedStep::Message(Box::new(message)), permission);
                effects.push(NodeEffect::Gate(request));
            }
            None => self.step_message(message, effects),
        }
    }

    /// Passes a message to raft-rs.
    fn step_message(&mut self, mut message: Message, effects: &mut Vec<NodeEffect>) {
        let kind = message.get_msg_type();
        let (from, term) = (message.from, message.term);
        let sender_last_log = LogPosition { term: message.log_term, index: message.index };
        // A heartbeat's commit index never exceeds what the follower has acknowledged.
        self.log_regressed |=
            kind == MessageType::MsgHeartbeat && message.commit > self.position().index;
        let backed_off = kind == MessageType::MsgRequestPreVote
            && self.election_backoff.should_delay_campaign(self.ticks, from, &self.raw.raft);
        if self.log_regressed || backed_off || self.should_ignore_message(&message) {
            return;
        }
        let is_append_ack = kind == MessageType::MsgAppendResponse && !message.reject;
        if is_append_ack
            && self.is_leader()
            && term == self.raw.raft.term
            && message.index > self.position().index
        {
            self.followers_ahead.insert(NodeId(from), term);
            return;
        }
        if kind == MessageType::MsgAppend {
            self.leader_commit = self.leader_commit.max(message.commit);
        }
        let vote_lost = slow_vote_handling::is_vote_lost(&self.raw.raft, &message);
        if self.raw.raft.prs().get(from).is_some() {
            self.peer_seen_ticks.insert(from, self.ticks);
            if is_append_ack {
                self.election_backoff.record_ack(self.ticks, from, message.index);
            }
        }
        let is_transfer = message.context == raft::CAMPAIGN_TRANSFER;
        if is_vote_request(kind) && (is_transfer || sender_last_log.term > self.position().term) {
            message.priority = i64::MAX;
        }
        let rejected_before = self.queued_pre_vote_rejections();
        // Fails for a response from a removed node. Raft tolerates dropped messages.
        if let Err(error) = self.raw.step(message) {
            tracing::debug!(from, ?kind, %error, "raft message dropped");
        }
        if is_from_leader(kind) && self.raw.raft.term == term && self.raw.raft.leader_id == from {
            self.leader_seen_tick = self.ticks;
            effects.push(NodeEffect::LeaderHeard);
        }
        if vote_lost {
            self.start_election();
        }
        let rejected = self.queued_pre_vote_rejections() > rejected_before;
        if kind == MessageType::MsgRequestPreVote && rejected && sender_last_log < self.position() {
            self.campaign_if_leaderless(effects);
        }
    }

    /// Campaigns after rejecting a pre-candidate with an older log, because with the third voter dead no other node can
    /// win. Does nothing while a leader is in contact, because the pre-candidate is then just lagging or removed.
    fn campaign_if_leaderless(&mut self, effects: &mut Vec<NodeEffect>) {
        let leader_silent = self.ticks >= self.leader_seen_tick + LEADER_SILENT_TICKS;
        if self.leader().is_none() || leader_silent {
            self.campaign_through_gate(effects);
        }
    }

    /// Starts a pre-vote. A sole voter would win immediately, so its campaign goes through the vote gate.
    fn campaign(&mut self, effects: &mut Vec<NodeEffect>) {
        if self.raw.raft.prs().is_singleton() {
            self.campaign_through_gate(effects);
        } else if self.raw.raft.state == StateRole::Candidate {
            slow_vote_handling::probe_missing_votes(&mut self.raw.raft);
        } else {
            self.start_election();
        }
    }

    /// Parks a campaign at the vote gate.
    fn campaign_through_gate(&mut self, effects: &mut Vec<NodeEffect>) {
        let raft = &self.raw.raft;
        if !self.may_campaign() || matches!(raft.state, StateRole::Leader | StateRole::Candidate) {
            return;
        }
        let permission = VotePermission {
            candidate: self.id,
            term: raft.term + 1,
            binding: raft.prs().is_singleton(),
        };
        let request = self.vote_gate.park(GatedStep::Campaign, permission);
        effects.push(NodeEffect::Gate(request));
    }

    /// Performs the parked step that the vote gate has passed.
    fn run_gated_step(&mut self, ticket: u64, effects: &mut Vec<NodeEffect>) {
        match self.vote_gate.take_passed_step(ticket, self.raw.raft.term) {
            None => {}
            Some(GatedStep::Campaign) => self.start_election(),
            Some(GatedStep::Message(message)) => {
                if message.get_msg_type() == MessageType::MsgTimeoutNow {
                    self.become_follower_for_transfer(&message);
                }
                self.step_message(*message, effects);
            }
        }
    }

    /// Becomes a follower on a TimeoutNow from the current term's leader, because raft-rs ignores that message during a
    /// campaign.
    fn become_follower_for_transfer(&mut self, timeout_now: &Message) {
        let raft = &mut self.raw.raft;
        if raft.term == timeout_now.term && raft.state != StateRole::Leader {
            raft.become_follower(timeout_now.term, timeout_now.from);
        }
    }

    fn start_election(&mut self) {
        if self.may_campaign()
            && let Err(error) = self.raw.campaign()
        {
            tracing::debug!(%error, "Raft election not started");
        }
    }

    fn propose(&mut self, request: u64, data: Vec<u8>, effects: &mut Vec<NodeEffect>) {
        assert!(!data.is_empty(), "an empty entry is a new leader's first");
        // A raft-rs 0.7 follower would forward the proposal, and this node could not track its outcome.
        if !self.is_leader() {
            let leader = self.leader();
            effects.push(NodeEffect::Refused { request, why: Refusal::NotLeader(leader) });
            return;
        }
        // An entry that a sole voter commits after a promotion could be missing on a node that already votes.
        if self.raw.raft.raft_log.applied() < self.sole_promotion_index {
            effects.push(NodeEffect::Refused { request, why: Refusal::Busy });
            return;
        }
        match self.raw.propose(Vec::new(), data) {
            Ok(()) => self.track_proposal(request, ProposalKind::Command),
            Err(_) => effects.push(NodeEffect::Refused { request, why: Refusal::Busy }),
        }
    }

    fn propose_conf_change(&mut self, request: u64, change: Change, effects: &mut Vec<NodeEffect>) {
        let refuse = |reason| NodeEffect::Refused { request, why: reason };
        if !self.is_leader() {
            effects.push(refuse(Refusal::NotLeader(self.leader())));
            return;
        }
        let (kind, id) = match change {
            Change::AddLearner(id) | Change::Demote(id) => (ConfChangeType::AddLearnerNode, id),
            Change::Promote(id) => (ConfChangeType::AddNode, id),
            Change::Remove(id) => (ConfChangeType::RemoveNode, id),
            Change::HandOver(to) => {
                self.hand_over(self.raw.raft.term, to);
                effects.push(NodeEffect::Configured { request });
                return;
            }
        };
        // raft-rs would let a demoted leader keep leading, and would replace a second pending change with an empty
        // entry.
        let removes_own_vote = id == self.id && kind != ConfChangeType::AddNode;
        let is_promotion = kind == ConfChangeType::AddNode;
        if removes_own_vote
            || self.raw.raft.has_pending_conf()
            || (is_promotion && self.partner_down.is_some())
        {
            effects.push(refuse(Refusal::Configuration));
            return;
        }
        let change =
            ConfChange { change_type: kind.into(), node_id: id.0, ..ConfChange::default() };
        match self.raw.propose_conf_change(Vec::new(), change) {
            Ok(()) => {
                if is_promotion && self.is_sole_voter() {
                    self.sole_promotion_index = self.position().index;
                }
                self.track_proposal(request, ProposalKind::ConfChange);
            }
            Err(_) => effects.push(refuse(Refusal::Busy)),
        }
    }

    fn track_proposal(&mut self, request: u64, kind: ProposalKind) {
        let raft = &self.raw.raft;
        self.pending_proposals.push(raft.raft_log.last_index(), raft.term, request, kind);
        self.election_backoff.record_append(self.ticks, raft.raft_log.last_index());
    }

    fn hand_over(&mut self, term: u64, to: NodeId) {
        if self.is_leader() && self.raw.raft.term == term {
            self.raw.transfer_leader(to.0);
            self.election_backoff.record_handover(self.ticks, term, to.0);
            self.handover_term = Some(term);
            self.step_down_if_transfer_ended();
        } else {
            self.step_down(term);
        }
    }

    /// Steps down if a leadership transfer was requested and raft-rs has aborted it or never started it.
    fn step_down_if_transfer_ended(&mut self) {
        if self.raw.raft.lead_transferee.is_none()
            && let Some(term) = self.handover_term.take()
        {
            self.step_down(term);
        }
    }

    fn step_down(&mut self, term: u64) {
        let raft = &mut self.raw.raft;
        if raft.term == term && raft.state != StateRole::Follower {
            raft.become_follower(term, raft::INVALID_ID);
        }
    }

    fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// Returns whether `id` is this node or has recently sent a message.
    fn is_recently_active(&self, id: NodeId) -> bool {
        id == self.id
            || self
                .peer_seen_ticks
                .get(&id.0)
                .is_some_and(|at| at + PEER_ACTIVE_TICKS >= self.ticks)
    }

    fn leader(&self) -> Option<NodeId> {
        let id = self.raw.raft.leader_id;
        (id != raft::INVALID_ID).then_some(NodeId(id))
    }

    /// Counts the pre-vote rejections that are queued for sending.
    fn queued_pre_vote_rejections(&self) -> usize {
        let is_rejection = |message: &&Message| {
            message.get_msg_type() == MessageType::MsgRequestPreVoteResponse && message.reject
        };
        self.raw.raft.msgs.iter().filter(is_rejection).count()
    }

    fn try_flush(
        &mut self,
        effects: &mut Vec<NodeEffect>,
        mut send: Option<&mut EarlySend<'_>>,
    ) -> Result<(), StoreError> {
        while self.raw.has_ready() {
            self.handle_ready(effects, send.as_deref_mut())?;
            self.advance_declaration()?;
        }
        // An acknowledgement alone causes no `Ready`.
        self.advance_declaration()?;
        // A snapshot would store the configuration without its declaration.
        if let Some((index, data, keep)) = self.pending_snapshot.take()
            && index == self.raw.raft.raft_log.applied()
            && self.partner_down.is_none_or(|it| it.is_stored)
        {
            self.compact(index, data, keep)?;
            while self.raw.has_ready() {
                self.handle_ready(effects, send.as_deref_mut())?;
            }
        }
        // No leader can tell the loser of a fork what it had committed, so that must be stored before the response.
        let may_fork = self.partner_down.is_some_and(|it| it.is_stored);
        if self
            .unsaved_since_tick
            .is_some_and(|since| may_fork || self.ticks >= since + COMMIT_PERSIST_DELAY_TICKS)
        {
            self.persist(Batch::default())?;
        }
        if !self.is_leader() {
            let log = &self.raw.raft.raft_log;
            for request in
                self.pending_proposals.take_overwritten(|index, term| log.match_term(index, term))
            {
                effects.push(NodeEffect::Lost { request });
            }
        }
        if !self.raw.mut_store().take_wanted().is_empty() {
            effects.push(NodeEffect::SnapshotWanted);
        }
        self.update_may_lead_alone();
        self.publish_status(effects);
        Ok(())
    }

    /// Processes one raft-rs `Ready`. The node must not be stepped, proposed to or ticked meanwhile.
    fn handle_ready(
        &mut self,
        effects: &mut Vec<NodeEffect>,
        send: Option<&mut EarlySend<'_>>,
    ) -> Result<(), StoreError> {
        let mut ready = self.raw.ready();
        let messages = ready.take_messages();
        self.send_messages(messages, effects);
        if let Some(send) = send.filter(|_| !ready.entries().is_empty()) {
            self.send_before_write(effects, send)?;
        }

        let snapshot = (!ready.snapshot().is_empty()).then(|| ready.snapshot().clone());
        let snapshot_index = snapshot.as_ref().map(|snapshot| snapshot.get_metadata().index);
        if let (Some(snapshot), Some(index)) = (&snapshot, snapshot_index) {
            self.conf_change_count += 1;
            for request in self.pending_proposals.take_covered_by_snapshot(index) {
                effects.push(NodeEffect::Lost { request });
            }
            effects.push(NodeEffect::Restore { index, data: snapshot.data.clone() });
        }
        let entries = ready.take_entries();
        if self.must_write_hard_state(&ready) || !entries.is_empty() || snapshot.is_some() {
            self.persist(Batch { snapshot, entries, ..Batch::default() })?;
        } else if ready.hs().is_some() && !ready.must_sync() {
            self.unsaved_since_tick.get_or_insert(self.ticks);
        }
        let messages = ready.take_persisted_messages();
        self.send_messages(messages, effects);

        let mut committed = ready.take_committed_entries();
        let mut light_ready = self.raw.advance_append(ready);
        if let Some(index) = snapshot_index {
            self.raw.advance_apply_to(index);
        }
        if light_ready.commit_index().is_some() {
            self.unsaved_since_tick.get_or_insert(self.ticks);
        }
        let messages = light_ready.take_messages();
        self.send_messages(messages, effects);
        committed.append(&mut light_ready.take_committed_entries());
        self.apply_entries(committed, effects)
    }

    /// Persists `batch` together with the current hard state and applied index.
    fn persist(&mut self, mut batch: Batch) -> Result<(), StoreError> {
        self.add_declaration_to(&mut batch);
        batch.hard_state = Some(self.raw.raft.hard_state());
        if batch.snapshot.is_none() {
            batch.applied = Some(self.raw.raft.raft_log.applied());
        }
        self.write_with_retry(|store| store.write(&batch))?;
        (self.unsaved_since_tick, self.is_term_unsaved) = (None, false);
        Ok(())
    }

    /// Retries `write` until it succeeds or `on_write_failure` returns `false`.
    fn write_with_retry(
        &mut self,
        write: impl Fn(&mut S) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        self.wrote_in_flush = true;
        let store = self.raw.mut_store();
        let Err(mut error) = write(store) else { return Ok(()) };
        while (self.on_write_failure)(Some(&error)) {
            match store.reopen().and_then(|()| write(store)) {
                Ok(()) => {
                    (self.on_write_failure)(None);
                    return Ok(());
                }
                Err(retry_error) => error = retry_error,
            }
        }
        Err(error)
    }

    fn apply_entries(
        &mut self,
        entries: Vec<Entry>,
        effects: &mut Vec<NodeEffect>,
    ) -> Result<(), StoreError> {
        let Some(last) = entries.last().map(|entry| entry.index) else { return Ok(()) };
        for entry in entries {
            let kind = entry.get_entry_type();
            let (request_id, lost) = self.pending_proposals.resolve_committed(
                entry.index,
                entry.term,
                if kind == EntryType::EntryNormal {
                    ProposalKind::Command
                } else {
                    ProposalKind::ConfChange
                },
            );
            effects.extend(lost.into_iter().map(|request| NodeEffect::Lost { request }));
            match kind {
                EntryType::EntryNormal if entry.data.is_empty() => {}
                EntryType::EntryNormal => effects.push(NodeEffect::Apply(Committed {
                    index: entry.index,
                    term: entry.term,
                    data: entry.data,
                    request: request_id,
                })),
                EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                    let accepted = self.apply_conf_change_entry(&entry)?;
                    effects.extend(request_id.map(|request| {
                        if accepted {
                            NodeEffect::Configured { request }
                        } else {
                            NodeEffect::Refused { request, why: Refusal::Configuration }
                        }
                    }));
                }
            }
        }
        self.raw.advance_apply_to(last);
        // A node can be elected with its own demotion in its log, and raft-rs would let it keep leading.
        if self.is_leader() && !self.raw.raft.promotable() {
            self.handover_term = Some(self.raw.raft.term);
        }
        self.unsaved_since_tick.get_or_insert(self.ticks);
        Ok(())
    }

    /// Applies a configuration change and persists it together with its index, so that it is never applied twice.
    /// Returns whether the current configuration allowed the change; the result is the same on every node.
    fn apply_conf_change_entry(&mut self, entry: &Entry) -> Result<bool, StoreError> {
        let applied = if entry.get_entry_type() == EntryType::EntryConfChange {
            let change = ConfChange::decode(entry.data.as_slice());
            change.map(|change| self.raw.apply_conf_change(&change))
        } else {
            let change = ConfChangeV2::decode(entry.data.as_slice());
            change.map(|change| self.raw.apply_conf_change(&change))
        };
        let conf_state = match applied {
            Ok(Ok(conf_state)) => Some(conf_state),
            Ok(Err(error)) => {
                tracing::warn!(index = entry.index, %error, "Raft membership change refused");
                None
            }
            Err(error) => {
                tracing::error!(index = entry.index, %error, "cannot decode a Raft membership change");
                None
            }
        };
        let accepted = conf_state.is_some();
        let batch = Batch {
            hard_state: Some(self.raw.raft.hard_state()),
            applied: Some(entry.index),
            conf_state,
            ..Batch::default()
        };
        self.write_with_retry(|store| store.write(&batch))?;
        self.conf_change_count += 1;
        Ok(accepted)
    }

    fn compact(&mut self, index: u64, data: Vec<u8>, keep: u64) -> Result<(), StoreError> {
        // Persist the applied index first, or a crash would leave a snapshot that is ahead of it.
        self.persist(Batch::default())?;
        let raft = &self.raw.raft;
        let mut snapshot = Snapshot { data, ..Snapshot::default() };
        let meta = snapshot.mut_metadata();
        meta.index = index;
        meta.term = raft.raft_log.term(index).map_err(into_store_error)?;
        meta.set_conf_state(raft.prs().conf().to_conf_state());
        self.write_with_retry(|store| store.compact(&snapshot, keep))?;
        if self.is_leader() {
            // These followers needed a snapshot before it was available.
            for id in self.followers_needing_snapshot(index, keep) {
                self.raw.raft.send_append(id);
            }
        }
        Ok(())
    }

    /// Returns the followers whose logs end before the first entry that is kept.
    fn followers_needing_snapshot(&self, index: u64, keep: u64) -> Vec<u64> {
        let prs = self.raw.raft.prs().iter();
        let first_kept = index.saturating_sub(keep);
        prs.filter(|(id, progress)| **id != self.id.0 && progress.matched < first_kept)
            .map(|(id, _)| *id)
            .collect()
    }

    fn send_messages(&mut self, messages: Vec<Message>, effects: &mut Vec<NodeEffect>) {
        let learners = self.raw.raft.prs().conf().learners();
        for mut message in messages {
            if idle::is_unneeded_response(&message) {
                continue;
            }
            let kind = message.get_msg_type();
            if kind == MessageType::MsgHeartbeat
                && learners.len() > LEARNER_THROTTLE_THRESHOLD
                && learners.contains(&message.to)
            {
                // Stagger by node ID, so that not all learners get a heartbeat at once.
                let interval = self.heartbeat_interval();
                if !(self.ticks / interval + message.to)
                    .is_multiple_of(THROTTLED_HEARTBEAT_TICKS / interval)
                {
                    continue;
                }
            }
            if kind == MessageType::MsgHeartbeat {
                self.waive_response_if_idle(&mut message);
            }
            if kind == MessageType::MsgSnapshot {
                let length = message.get_snapshot().data.len() as u64;
                let timeout_ticks = SNAPSHOT_TIMEOUT_TICKS + length / SNAPSHOT_BYTES_PER_TICK;
                self.snapshot_deadlines.insert(message.to, self.ticks + timeout_ticks);
            }
            effects.push(NodeEffect::Send(message));
        }
    }
}
