//! One Raft node, without threads, clocks or sockets: `step(input) -> effects`.
//!
//! *In*: peers' messages, proposals, the lease's directives, ticks. *Out*: messages, entries to apply, steps that need the lease's permission, a view.
//!
//! Three things differ from Raft as the thesis has it:
//!
//! - **Nobody campaigns by a timer.** The lease machine says when; a follower's ticks are not passed on to raft-rs at all.
//! - **Every step that could elect a leader waits for the lease.** Requests for votes, the last pre-vote before a candidacy, an order to campaign at
//!   once: each is parked under a ticket, asked for with [`NodeEffect::Gate`], and taken when [`NodeInput::Pass`] names it.
//! - **A newer log beats priority, and so does an order.** raft-rs lets a voter of higher priority refuse a candidate whose last entry is of a newer
//!   term but has no higher index; if the third voter is dead, nobody could ever be elected. And it lets one refuse the candidate that the leader
//!   has just told to take over, who would then have deposed the leader for nothing.
//!
//! What happens to one `Ready`, in this order: the leader's messages go out; snapshot, entries and hard state become durable in one write; only
//! then a follower's or candidate's messages go out (they are promises about what is durable); committed entries become effects.

mod election_backoff;
mod force_remove_voter;
mod inputs_and_effects;
mod logging;
mod message_kind;
mod pending_proposals;
mod replay;
mod slow_vote_handling;
mod sole_voter;
#[cfg(test)]
mod tests;
mod view;
mod vote_withholding;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lvsmesh_core::membership::Change;
use lvsmesh_core::model::NodeId;
use prost::Message as _;
use raft::eraftpb::{
    ConfChange, ConfChangeType, ConfChangeV2, Entry, EntryType, Message, MessageType, Snapshot,
};
use raft::{RawNode, SnapshotStatus, StateRole};

pub(crate) use self::replay::unreadable;
use super::status::RaftStatus;
use super::storage::{Batch, LogStore, StoreError};
pub use inputs_and_effects::{Committed, NodeEffect, NodeInput, Refusal, TICK_MS};
pub(crate) use message_kind::has_leader_message;
use message_kind::{is_for_peers, is_from_leader, is_vote_request};
use pending_proposals::{Kind, Pending};
use vote_withholding::{Gate, Step};

/// A leader tells followers this often how far the log is committed. Not a sign of life: the lease has its own.
const HEARTBEAT_TICKS: usize = 10;
/// A hand-over of leadership has failed after this.
const TRANSFER_TICKS: usize = 30;
/// With more learners than this, only one heartbeat in [`LEARNER_HEARTBEATS`] goes to each: they get entries as soon as those are committed, and
/// heartbeats only repair what was lost.
const FEW_LEARNERS: usize = 20;
const LEARNER_HEARTBEATS: u64 = 10;
/// A follower that has not confirmed a snapshot after this is sent another.
const SNAPSHOT_TICKS: u64 = 500;
/// And so many bytes of it are given another tick: 1 Mbit/s. A connection that is lost says so, but a slow one would carry every further copy as well.
const SNAPSHOT_BYTES: u64 = 1_250;
/// A leader that was not heard from for two heartbeats may be dead.
const LEADER_SILENT_TICKS: u64 = 2 * HEARTBEAT_TICKS as u64;
/// A leader counts a voter as behind it for so long after its last message. Heartbeats ask for one every [`HEARTBEAT_TICKS`].
const BACKED_TICKS: u64 = 20 * HEARTBEAT_TICKS as u64;
/// How long commit and applied index may stay in memory only. Both can be learned again from the leader; on disk they let a node that boots alone
/// act on what it had applied.
const COMMIT_TICKS: u64 = 10;

/// Entries in flight to one follower.
const MAX_INFLIGHT: usize = 64;
/// Bytes in one append message; a larger entry travels alone.
const MAX_APPEND_BYTES: u64 = 256 << 10;
/// Bytes proposed and not committed; proposals above it are refused.
const MAX_UNCOMMITTED_BYTES: u64 = 16 << 20;
/// Bytes of committed entries handed out at once.
const MAX_APPLY_BYTES: u64 = 1 << 20;

/// Role, term, leader, commit index, applied index, number of configuration changes.
type Seen = Option<(StateRole, u64, u64, u64, u64, u64)>;

/// Told of each failed attempt to write, and with `None` when the write has succeeded after all. It waits, and returns whether to try again.
pub type OnFailure = Box<dyn FnMut(Option<&StoreError>) -> bool + Send>;

/// One Raft node.
pub struct Node<S: LogStore> {
    raw: RawNode<S>,
    id: NodeId,
    gate: Gate,
    pending: Pending,
    view: RaftStatus,
    ticks: u64,
    /// The tick at which the leader was last heard from.
    heard: u64,
    /// The tick of the last message of each node that the configuration knows.
    answered: BTreeMap<u64, u64>,
    /// Snapshots on their way: to whom, and the tick at which to give up.
    snapshots: BTreeMap<u64, u64>,
    /// A [`NodeInput::Snapshot`] that is not stored yet.
    snapshot: Option<(u64, Vec<u8>, u64)>,
    /// How often the configuration has changed.
    configurations: u64,
    /// What the published view depends on, but for `matched`, which is looked at once a tick.
    seen: Seen,
    /// The tick since which commit or applied index are ahead of the store.
    unsaved_since: Option<u64>,
    /// The term whose leadership is being handed over.
    leaving: Option<u64>,
    truce: election_backoff::ElectionBackoff,
    /// Something was written since [`Node::flushed`].
    wrote: bool,
    given_up: bool,
    /// The leader has shown that the log lacks entries that this node had acknowledged.
    regressed: bool,
    /// The fleet's other directors, if this node is one.
    other_directors: BTreeSet<NodeId>,
    /// As the only voter, it may elect itself.
    may_lead_alone: bool,
    /// Its agent is stopping.
    stopping: bool,
    /// Followers that acknowledged entries that this node lacks, with the term in which it led.
    ahead: BTreeMap<NodeId, u64>,
    /// The highest commit index that a leader has sent.
    leader_commit: u64,
    on_failure: OnFailure,
}

impl<S: LogStore> std::fmt::Debug for Node<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node").field("view", &self.view).finish_non_exhaustive()
    }
}

impl<S: LogStore> Node<S> {
    /// Starts from what a store holds. The effects restore the state machine as it was: the stored snapshot, then every entry that is known to be
    /// applied. What is committed beyond that follows with the first input.
    ///
    /// # Errors
    ///
    /// If the store belongs to no node, or cannot be read.
    pub fn new(store: S, priority: i64) -> Result<(Self, Vec<NodeEffect>), StoreError> {
        let (id, mut effects) = replay::replay(&store)?;
        let config = raft::Config {
            id: id.0,
            applied: store.applied(),
            election_tick: TRANSFER_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            // Never reached, because only a leader's ticks are passed on. Equal bounds, so that raft-rs draws no random number.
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
        let raw = RawNode::new(&config, store, &logging::logger()).map_err(unreadable)?;
        let mut node = Self {
            raw,
            id,
            gate: Gate::default(),
            pending: Pending::default(),
            view: RaftStatus::default(),
            ticks: 0,
            heard: 0,
            answered: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            snapshot: None,
            configurations: 0,
            seen: Seen::default(),
            unsaved_since: None,
            leaving: None,
            truce: election_backoff::ElectionBackoff::default(),
            wrote: false,
            given_up: false,
            regressed: false,
            other_directors: BTreeSet::new(),
            may_lead_alone: false,
            stopping: false,
            ahead: BTreeMap::new(),
            leader_commit: 0,
            on_failure: Box::new(|_| false),
        };
        node.flush(&mut effects)?;
        Ok((node, effects))
    }

    /// Has failed writes retried. To Raft that is one slow write: nothing that depends on it is sent before it has succeeded.
    pub fn retry_writes(&mut self, on_failure: OnFailure) {
        self.on_failure = on_failure;
    }

    /// Takes one input to its end: [`Node::feed`], then [`Node::flush`].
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

    /// Takes an input without making anything durable. Several may be fed before one [`Node::flush`], and share its write.
    pub fn feed(&mut self, input: NodeInput, effects: &mut Vec<NodeEffect>) {
        match input {
            NodeInput::Tick => self.tick(),
            NodeInput::Message(message) => self.message(*message, effects),
            NodeInput::Propose { request, data } => self.propose(request, data, effects),
            NodeInput::Change { request, change } => self.change(request, change, effects),
            NodeInput::Campaign if self.truce.delays(self.ticks, self.id.0, &self.raw.raft) => {}
            NodeInput::Campaign => self.campaign(effects),
            NodeInput::Pass(ticket) => self.pass(ticket, effects),
            NodeInput::Drop(ticket) => self.gate.drop(ticket),
            NodeInput::StepDown { term } => self.step_down(term),
            NodeInput::HandOver { term, to } => self.hand_over(term, to),
            NodeInput::SetPriority(_) if self.stopping => {}
            NodeInput::SetPriority(priority) => self.raw.set_priority(priority),
            NodeInput::Snapshot { index, data, keep } => self.snapshot = Some((index, data, keep)),
            NodeInput::Committed { index, term } => {
                if index <= self.last_log().1 {
                    self.raw.raft.raft_log.maybe_commit(index, term);
                }
            }
            NodeInput::Unreachable(id) => self.unreachable(id.0),
        }
    }

    /// Makes durable what the inputs led to, and says what is to be done about it.
    ///
    /// # Errors
    ///
    /// If the store fails. What was not yet said is lost with it, which Raft allows; this node takes no further step.
    pub fn flush(&mut self, effects: &mut Vec<NodeEffect>) -> Result<(), StoreError> {
        if self.given_up {
            return Err(StoreError::GivenUp { path: self.raw.store().path().to_owned() });
        }
        let result = match self.regressed {
            true => Err(StoreError::Regressed { path: self.raw.store().path().to_owned() }),
            false => self.try_flush(effects),
        };
        self.given_up = result.is_err();
        result
    }

    /// Ends the node: makes durable what could wait until now, so that it starts where it stopped without hearing from anyone.
    ///
    /// # Errors
    ///
    /// If the store fails; nothing that was promised is lost.
    pub fn close(mut self) -> Result<(), StoreError> {
        if self.unsaved_since.is_some() && !self.given_up {
            self.save(Batch::default())?;
        }
        Ok(())
    }

    /// Says how long the last [`Node::flush`] took. To be called before the next input.
    pub fn flushed(&mut self, took: Duration) {
        if std::mem::take(&mut self.wrote) {
            self.truce.wrote(self.ticks, took, self.raw.raft.term);
        }
    }

    /// Writes to the log without changing it, which shows whether the disk works. To be called after [`Node::flush`].
    ///
    /// # Errors
    ///
    /// As [`Node::flush`].
    pub fn sync(&mut self) -> Result<(), StoreError> {
        self.save(Batch::default()).inspect_err(|_| self.given_up = true)
    }

    /// From now on this node never campaigns, and its priority is no reason to refuse a vote.
    pub fn stop_campaigning(&mut self) {
        self.stopping = true;
        self.raw.set_priority(i64::MIN);
        if matches!(self.raw.raft.state, StateRole::PreCandidate | StateRole::Candidate) {
            self.step_down(self.raw.raft.term);
        }
    }

    /// Whether a live leader is still sending committed entries that this node has not applied.
    pub(super) fn is_catching_up(&self) -> bool {
        self.view.applied < self.leader_commit && self.ticks < self.heard + BACKED_TICKS
    }

    /// The newest view.
    #[must_use]
    pub fn view(&self) -> &RaftStatus {
        &self.view
    }

    /// The store, for tests and simulations to look into.
    #[must_use]
    pub fn store(&self) -> &S {
        self.raw.store()
    }

    fn tick(&mut self) {
        self.ticks += 1;
        if self.leads() {
            self.raw.tick();
            self.seen = Seen::default();
        }
        self.leave();
        let overdue: Vec<u64> = self
            .snapshots
            .iter()
            .filter(|(_, deadline)| **deadline <= self.ticks)
            .map(|(id, _)| *id)
            .collect();
        for id in overdue {
            self.snapshots.remove(&id);
            self.raw.report_snapshot(id, SnapshotStatus::Failure);
        }
    }

    fn unreachable(&mut self, id: u64) {
        self.raw.report_unreachable(id);
        if self.snapshots.remove(&id).is_some() {
            self.raw.report_snapshot(id, SnapshotStatus::Failure);
        }
    }

    fn message(&mut self, message: Message, effects: &mut Vec<NodeEffect>) {
        // A kind of a later version reads as `MsgHup` here, which is not for peers either; `get_msg_type` would panic.
        if message.to != self.id.0 || !is_for_peers(message.msg_type()) || self.ignores(&message) {
            return;
        }
        match vote_withholding::asks_for(&self.raw, &message) {
            Some((candidate, term, binding)) => {
                let request =
                    self.gate.park(Step::Message(Box::new(message)), candidate, term, binding);
                effects.push(NodeEffect::Gate(request));
            }
            None => self.take(message, effects),
        }
    }

    /// Hands a message to raft-rs.
    fn take(&mut self, mut message: Message, effects: &mut Vec<NodeEffect>) {
        let kind = message.get_msg_type();
        let (from, term) = (message.from, message.term);
        let asked = (message.log_term, message.index);
        // A heartbeat's commit index is at most what its receiver has acknowledged.
        self.regressed |= kind == MessageType::MsgHeartbeat && message.commit > self.last_log().1;
        let rival = kind == MessageType::MsgRequestPreVote
            && self.truce.delays(self.ticks, from, &self.raw.raft);
        if self.regressed || rival || self.ignores(&message) {
            return;
        }
        let acknowledges = kind == MessageType::MsgAppendResponse && !message.reject;
        if acknowledges
            && self.leads()
            && term == self.raw.raft.term
            && message.index > self.last_log().1
        {
            self.ahead.insert(NodeId(from), term);
            return;
        }
        if kind == MessageType::MsgAppend {
            self.leader_commit = self.leader_commit.max(message.commit);
        }
        let unanswered = slow_vote_handling::is_unanswered(&self.raw.raft, &message);
        if self.raw.raft.prs().get(from).is_some() {
            self.answered.insert(from, self.ticks);
            if acknowledges {
                self.truce.acknowledged(self.ticks, from, message.index);
            }
        }
        let ordered = message.context == raft::CAMPAIGN_TRANSFER;
        if is_vote_request(kind) && (ordered || asked.0 > self.last_log().0) {
            message.priority = i64::MAX;
        }
        let rejected_before = self.rejections();
        // It fails for a response of a node that was removed, and a dropped message is legal.
        if let Err(error) = self.raw.step(message) {
            tracing::debug!(from, ?kind, %error, "raft message dropped");
        }
        if is_from_leader(kind) && self.raw.raft.term == term && self.raw.raft.leader_id == from {
            self.heard = self.ticks;
            effects.push(NodeEffect::LeaderHeard);
        }
        if unanswered {
            self.hup();
        }
        let rejected = self.rejections() > rejected_before;
        if kind == MessageType::MsgRequestPreVote && rejected && asked < self.last_log() {
            self.stand_in(effects);
        }
    }

    /// Campaigns in place of a node that would lead if its log were not older than ours: with the third voter dead, nobody else can. Not while a
    /// leader is heard: then it is the one that lags, or that was removed, who is wrong.
    fn stand_in(&mut self, effects: &mut Vec<NodeEffect>) {
        let silent = self.ticks >= self.heard + LEADER_SILENT_TICKS;
        if self.leader().is_none() || silent {
            self.campaign_through_gate(effects);
        }
    }

    /// Asks the other voters whether they would elect this node. A lone voter would be elected by that, so it needs the lease's permission first.
    fn campaign(&mut self, effects: &mut Vec<NodeEffect>) {
        if self.raw.raft.prs().is_singleton() {
            self.campaign_through_gate(effects);
        } else if self.raw.raft.state == StateRole::Candidate {
            slow_vote_handling::probe(&mut self.raw.raft);
        } else {
            self.hup();
        }
    }

    /// Campaigns once the lease permits it.
    fn campaign_through_gate(&mut self, effects: &mut Vec<NodeEffect>) {
        let raft = &self.raw.raft;
        if !self.may_campaign() || matches!(raft.state, StateRole::Leader | StateRole::Candidate) {
            return;
        }
        let (term, binding) = (raft.term + 1, raft.prs().is_singleton());
        let request = self.gate.park(Step::Campaign, self.id, term, binding);
        effects.push(NodeEffect::Gate(request));
    }

    /// Takes a step that the lease has permitted.
    fn pass(&mut self, ticket: u64, effects: &mut Vec<NodeEffect>) {
        match self.gate.take(ticket, self.raw.raft.term) {
            None => {}
            Some(Step::Campaign) => self.hup(),
            Some(Step::Message(message)) => {
                if message.get_msg_type() == MessageType::MsgTimeoutNow {
                    self.follow(&message);
                }
                self.take(*message, effects);
            }
        }
    }

    /// Gives up a campaign of this term in favour of one that the term's leader has ordered: raft-rs would rather ignore the order.
    fn follow(&mut self, order: &Message) {
        let raft = &mut self.raw.raft;
        if raft.term == order.term && raft.state != StateRole::Leader {
            raft.become_follower(order.term, order.from);
        }
    }

    fn hup(&mut self) {
        if self.may_campaign()
            && let Err(error) = self.raw.campaign()
        {
            tracing::debug!(%error, "Raft election not started");
        }
    }

    fn propose(&mut self, request: u64, data: Vec<u8>, effects: &mut Vec<NodeEffect>) {
        assert!(!data.is_empty(), "an empty entry is a new leader's first");
        // A follower of raft-rs 0.7 would forward it, and nobody here would learn what became of it.
        if !self.leads() {
            let leader = self.leader();
            effects.push(NodeEffect::Refused { request, why: Refusal::NotLeader(leader) });
            return;
        }
        match self.raw.propose(Vec::new(), data) {
            Ok(()) => self.note_pending(request, Kind::Proposal),
            Err(_) => effects.push(NodeEffect::Refused { request, why: Refusal::Busy }),
        }
    }

    fn change(&mut self, request: u64, change: Change, effects: &mut Vec<NodeEffect>) {
        let refuse = |why| NodeEffect::Refused { request, why };
        if !self.leads() {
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
        // raft-rs would let a leader without a vote go on leading, and would replace a second pending change by an empty entry.
        let own_vote = id == self.id && kind != ConfChangeType::AddNode;
        if own_vote || self.raw.raft.has_pending_conf() {
            effects.push(refuse(Refusal::Configuration));
            return;
        }
        let change =
            ConfChange { change_type: kind.into(), node_id: id.0, ..ConfChange::default() };
        match self.raw.propose_conf_change(Vec::new(), change) {
            Ok(()) => self.note_pending(request, Kind::Change),
            Err(_) => effects.push(refuse(Refusal::Busy)),
        }
    }

    fn note_pending(&mut self, request: u64, kind: Kind) {
        let raft = &self.raw.raft;
        self.pending.push(raft.raft_log.last_index(), raft.term, request, kind);
        self.truce.appended(self.ticks, raft.raft_log.last_index());
    }

    fn hand_over(&mut self, term: u64, to: NodeId) {
        if self.leads() && self.raw.raft.term == term {
            self.raw.transfer_leader(to.0);
            self.truce.hand_over(self.ticks, term, to.0);
            self.leaving = Some(term);
            self.leave();
        } else {
            self.step_down(term);
        }
    }

    /// Steps down from a leadership that is being handed over once raft-rs has given up on that, or never took it up.
    fn leave(&mut self) {
        if self.raw.raft.lead_transferee.is_none()
            && let Some(term) = self.leaving.take()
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

    fn leads(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// Whether this node, or one that was heard from lately.
    fn is_heard(&self, id: NodeId) -> bool {
        id == self.id || self.answered.get(&id.0).is_some_and(|at| at + BACKED_TICKS >= self.ticks)
    }

    fn leader(&self) -> Option<NodeId> {
        let id = self.raw.raft.leader_id;
        (id != raft::INVALID_ID).then_some(NodeId(id))
    }

    /// Term and index of the last entry, in the order in which Raft compares logs.
    fn last_log(&self) -> (u64, u64) {
        let log = &self.raw.raft.raft_log;
        (log.last_term(), log.last_index())
    }

    /// Refusals of pre-votes that wait to be sent.
    fn rejections(&self) -> usize {
        let refused = |message: &&Message| {
            message.get_msg_type() == MessageType::MsgRequestPreVoteResponse && message.reject
        };
        self.raw.raft.msgs.iter().filter(refused).count()
    }

    fn try_flush(&mut self, effects: &mut Vec<NodeEffect>) -> Result<(), StoreError> {
        while self.raw.has_ready() {
            self.ready(effects)?;
        }
        if let Some((index, data, keep)) = self.snapshot.take()
            && index == self.raw.raft.raft_log.applied()
        {
            self.compact(index, data, keep)?;
            while self.raw.has_ready() {
                self.ready(effects)?;
            }
        }
        if self.unsaved_since.is_some_and(|since| self.ticks >= since + COMMIT_TICKS) {
            self.save(Batch::default())?;
        }
        if !self.leads() {
            let log = &self.raw.raft.raft_log;
            for request in self.pending.overwritten(|index, term| log.match_term(index, term)) {
                effects.push(NodeEffect::Lost { request });
            }
        }
        if !self.raw.mut_store().take_wanted().is_empty() {
            effects.push(NodeEffect::SnapshotWanted);
        }
        self.update_sole_voter();
        self.publish(effects);
        Ok(())
    }

    /// One round of raft-rs's protocol with its user. Nothing is stepped, proposed or ticked within it.
    fn ready(&mut self, effects: &mut Vec<NodeEffect>) -> Result<(), StoreError> {
        let mut ready = self.raw.ready();
        let messages = ready.take_messages();
        self.send(messages, effects);

        let snapshot = (!ready.snapshot().is_empty()).then(|| ready.snapshot().clone());
        let restored = snapshot.as_ref().map(|snapshot| snapshot.get_metadata().index);
        if let (Some(snapshot), Some(index)) = (&snapshot, restored) {
            self.configurations += 1;
            for request in self.pending.covered(index) {
                effects.push(NodeEffect::Lost { request });
            }
            effects.push(NodeEffect::Restore { index, data: snapshot.data.clone() });
        }
        let entries = ready.take_entries();
        if ready.must_sync() || !entries.is_empty() || snapshot.is_some() {
            self.save(Batch { snapshot, entries, ..Batch::default() })?;
        } else if ready.hs().is_some() {
            self.unsaved_since.get_or_insert(self.ticks);
        }
        let messages = ready.take_persisted_messages();
        self.send(messages, effects);

        let mut committed = ready.take_committed_entries();
        let mut light = self.raw.advance_append(ready);
        if let Some(index) = restored {
            self.raw.advance_apply_to(index);
        }
        if light.commit_index().is_some() {
            self.unsaved_since.get_or_insert(self.ticks);
        }
        let messages = light.take_messages();
        self.send(messages, effects);
        committed.append(&mut light.take_committed_entries());
        self.apply(committed, effects)
    }

    /// Makes a batch durable, with the newest hard state and applied index.
    fn save(&mut self, mut batch: Batch) -> Result<(), StoreError> {
        batch.hard_state = Some(self.raw.raft.hard_state());
        if batch.snapshot.is_none() {
            batch.applied = Some(self.raw.raft.raft_log.applied());
        }
        self.durably(|store| store.write(&batch))?;
        self.unsaved_since = None;
        Ok(())
    }

    /// Repeats a write until it succeeds, or until `on_failure` gives up.
    fn durably(
        &mut self,
        write: impl Fn(&mut S) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        self.wrote = true;
        let store = self.raw.mut_store();
        let Err(mut error) = write(store) else { return Ok(()) };
        while (self.on_failure)(Some(&error)) {
            match store.reopen().and_then(|()| write(store)) {
                Ok(()) => {
                    (self.on_failure)(None);
                    return Ok(());
                }
                Err(again) => error = again,
            }
        }
        Err(error)
    }

    fn apply(
        &mut self,
        entries: Vec<Entry>,
        effects: &mut Vec<NodeEffect>,
    ) -> Result<(), StoreError> {
        let Some(last) = entries.last().map(|entry| entry.index) else { return Ok(()) };
        for entry in entries {
            let kind = entry.get_entry_type();
            let (settled, lost) = self.pending.settle(
                entry.index,
                entry.term,
                if kind == EntryType::EntryNormal { Kind::Proposal } else { Kind::Change },
            );
            effects.extend(lost.into_iter().map(|request| NodeEffect::Lost { request }));
            match kind {
                EntryType::EntryNormal if entry.data.is_empty() => {}
                EntryType::EntryNormal => effects.push(NodeEffect::Apply(Committed {
                    index: entry.index,
                    term: entry.term,
                    data: entry.data,
                    request: settled,
                })),
                EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                    let taken = self.configure(&entry)?;
                    effects.extend(settled.map(|request| {
                        if taken {
                            NodeEffect::Configured { request }
                        } else {
                            NodeEffect::Refused { request, why: Refusal::Configuration }
                        }
                    }));
                }
            }
        }
        self.raw.advance_apply_to(last);
        // A node can be elected with its own demotion in its log, and raft-rs would let it go on leading.
        if self.leads() && !self.raw.raft.promotable() {
            self.leaving = Some(self.raw.raft.term);
        }
        self.unsaved_since.get_or_insert(self.ticks);
        Ok(())
    }

    /// Applies a configuration change and makes it durable together with its index, so that it is never applied twice. Returns whether the present
    /// configuration allowed it, which is the same on every node.
    fn configure(&mut self, entry: &Entry) -> Result<bool, StoreError> {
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
        let taken = conf_state.is_some();
        let batch = Batch {
            hard_state: Some(self.raw.raft.hard_state()),
            applied: Some(entry.index),
            conf_state,
            ..Batch::default()
        };
        self.durably(|store| store.write(&batch))?;
        self.configurations += 1;
        Ok(taken)
    }

    fn compact(&mut self, index: u64, data: Vec<u8>, keep: u64) -> Result<(), StoreError> {
        // The store's applied index must reach the snapshot's, or a crash between the two would leave a log that contradicts itself.
        self.save(Batch::default())?;
        let raft = &self.raw.raft;
        let mut snapshot = Snapshot { data, ..Snapshot::default() };
        let meta = snapshot.mut_metadata();
        meta.index = index;
        meta.term = raft.raft_log.term(index).map_err(unreadable)?;
        meta.set_conf_state(raft.prs().conf().to_conf_state());
        self.durably(|store| store.compact(&snapshot, keep))?;
        if self.leads() {
            // These followers asked for a snapshot before it was there.
            for id in self.behind(index, keep) {
                self.raw.raft.send_append(id);
            }
        }
        Ok(())
    }

    /// Followers whose logs end before the first entry that is kept.
    fn behind(&self, index: u64, keep: u64) -> Vec<u64> {
        let prs = self.raw.raft.prs().iter();
        let first = index.saturating_sub(keep);
        prs.filter(|(id, progress)| **id != self.id.0 && progress.matched < first)
            .map(|(id, _)| *id)
            .collect()
    }

    fn send(&mut self, messages: Vec<Message>, effects: &mut Vec<NodeEffect>) {
        let learners = self.raw.raft.prs().conf().learners();
        for message in messages {
            let kind = message.get_msg_type();
            if kind == MessageType::MsgHeartbeat
                && learners.len() > FEW_LEARNERS
                && learners.contains(&message.to)
            {
                // Spread over time, so that not all learners get theirs at once.
                if !(self.ticks / HEARTBEAT_TICKS as u64 + message.to)
                    .is_multiple_of(LEARNER_HEARTBEATS)
                {
                    continue;
                }
            }
            if kind == MessageType::MsgSnapshot {
                let length = message.get_snapshot().data.len() as u64;
                let patience = SNAPSHOT_TICKS + length / SNAPSHOT_BYTES;
                self.snapshots.insert(message.to, self.ticks + patience);
            }
            effects.push(NodeEffect::Send(message));
        }
    }
}
