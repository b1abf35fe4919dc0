//! The Raft thread: takes jobs from its queue, feeds them to the node, and executes the node's effects.
//!
//! Jobs that are queued together share one disk write. Each round first sends messages, then applies entries and
//! publishes the new state and status. Replies are sent last, so that callers read their own writes. The thread never
//! waits for netlink, a peer or a caller. Between rounds it sleeps until a job arrives or the node has a tick due.

#[cfg(test)]
mod tests;
mod tick_clock;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::RecvTimeoutError;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use lvsmesh_core::command::Outcome;
use lvsmesh_core::fleet::sole_voter::LogPosition;
use lvsmesh_core::lease::{Input, RaftView};
use lvsmesh_core::membership::Change;
use lvsmesh_core::model::NodeId;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_kernel::raw::set_highest_nice_priority;
use raft::eraftpb::Message;
use tokio::sync::{oneshot, watch};

use self::tick_clock::TickClock;
use super::applied_index::AppliedIndex;
use super::disk_health::{self, WriteMonitor};
use super::error::{ProposeError, RaftError};
use super::handle::RaftHandle;
use super::inbox::{DirectWrite, Directive, InboxReceiver, Job, new_inbox};
use super::node::{Node, NodeEffect, NodeInput, Refusal};
use super::state_machine::StateMachine;
use super::status::{Applied, RaftStatus};
use super::storage::{FIRST_TERM, LogStore, StoreError};
use super::transport::MAX_BATCH_BYTES;
use crate::telemetry::event_logger::EventLogger;

/// Ticks that a non-voter processes per wakeup. It neither votes nor sends heartbeats, and most nodes of a large fleet
/// are non-voters.
const NON_VOTER_TICK_BATCH: u64 = 100;
/// Maximum number of jobs handled before one log flush. Limits the delay of the first job's reply.
const MAX_JOBS_PER_ROUND: usize = 1024;

/// Transport for outgoing Raft messages. Called on the Raft thread, so it must not block.
pub trait Outbound: Send + 'static {
    /// Sends each message to the node in its `to` field. Messages may be lost.
    fn send(&mut self, messages: Vec<Message>);
}

/// Callback that forwards vote gate requests, terms and voters to the lease thread. Must not block the Raft thread.
pub(crate) type NotifyLease = Box<dyn Fn(Input) + Send>;

/// Thresholds for log compaction. Reaching any maximum triggers a snapshot.
#[derive(Clone, Copy, Debug)]
pub(super) struct Compaction {
    max_entries: u64,
    max_bytes: u64,
    /// Bounds the CPU time of a restart, whatever the entries are.
    max_replay_time: Duration,
    /// Number of entries kept before the snapshot, for slightly lagging followers, as far as they fit into `max_bytes`.
    trailing_entries: u64,
}

impl Default for Compaction {
    fn default() -> Self {
        Self {
            max_entries: 10_000,
            max_bytes: 64 << 20,
            max_replay_time: Duration::from_secs(1),
            trailing_entries: 500,
        }
    }
}

/// The reply channel of a pending request.
#[derive(Debug)]
enum Waiter {
    Proposal(oneshot::Sender<Result<Outcome, ProposeError>>),
    Change(oneshot::Sender<Result<(), ProposeError>>),
}

/// A reply to a proposal or membership change, sent only after the resulting state is published.
#[derive(Debug)]
enum Response {
    Outcome(Outcome),
    Configured,
    Failed(ProposeError),
}

struct Driver<S: LogStore, O> {
    node: Node<S>,
    state_machine: StateMachine,
    applied_index: Option<AppliedIndex>,
    inbox: InboxReceiver,
    outbound: O,
    notify_lease: NotifyLease,
    state_tx: watch::Sender<Applied>,
    status_tx: watch::Sender<RaftStatus>,
    waiters_by_request: BTreeMap<u64, Waiter>,
    /// Writes to perform after the next flush.
    deferred_writes: Vec<(DirectWrite, oneshot::Sender<bool>)>,
    sent_to_lease_thread: LeaseThreadView,
    compaction: Compaction,
    leader_seen_at: Arc<AtomicU64>,
    write_monitor: Arc<WriteMonitor>,
    /// Whether this node has been removed from the fleet.
    retired: bool,
    /// Whether this node has joined but not yet published a complete state.
    joining: bool,
}

/// The values last sent to the lease thread.
#[derive(Debug, Default)]
struct LeaseThreadView {
    raft_view: RaftView,
    voters: BTreeSet<NodeId>,
    applied_index: u64,
}

/// Opens the node, restores its state, and starts the thread.
pub(super) fn spawn<S>(
    store: S,
    applied_index: Option<AppliedIndex>,
    priority: i64,
    compaction: Compaction,
    notify_lease: NotifyLease,
    outbound: impl Outbound,
) -> Result<(RaftHandle, JoinHandle<Result<(), RaftError>>), RaftError>
where
    S: LogStore + Send + 'static,
{
    let voted_before = may_have_voted(&store)?;
    let proposer = getrandom::u64().map_err(|error| RaftError::System(error.into()))?;
    let (sender, receiver) = new_inbox(proposer);
    let (mut node, mut effects) = Node::new(store, priority)?;
    if let Some(committed) = applied_index.as_ref().and_then(AppliedIndex::recovered_commit_input) {
        effects.extend(node.step(committed)?);
    }
    let (state_tx, state_rx) = watch::channel(Applied::default());
    let (status_tx, status_rx) = watch::channel(RaftStatus::default());
    let event_logger = EventLogger::default();
    let mut driver = Driver {
        node,
        state_machine: StateMachine::new(proposer, event_logger.clone()),
        applied_index,
        inbox: receiver,
        outbound,
        notify_lease,
        state_tx,
        status_tx,
        waiters_by_request: BTreeMap::new(),
        deferred_writes: Vec::new(),
        sent_to_lease_thread: LeaseThreadView::default(),
        compaction,
        leader_seen_at: Arc::default(),
        write_monitor: Arc::default(),
        retired: false,
        joining: false,
    };
    driver.replay_effects(effects)?;
    driver.joining = driver.state_machine.state().applied() == 0;
    driver.node.set_directors(driver.state_machine.state());
    if let Some(position) =
        driver.applied_index.as_ref().and_then(|it| it.sole_voter_record.read_position())
    {
        driver.node.allow_leading_alone(position);
    }
    let mut effects = Vec::new();
    driver.node.flush(&mut effects)?;
    driver.execute_effects(effects)?;
    let (leader_seen_at, write_monitor) =
        (Arc::clone(&driver.leader_seen_at), Arc::clone(&driver.write_monitor));
    driver.node.retry_writes(Arc::clone(&write_monitor).retry_handler(driver.status_tx.clone()));
    let handle = RaftHandle::new(
        state_rx,
        status_rx,
        voted_before,
        sender,
        leader_seen_at,
        write_monitor,
        event_logger,
    );
    let thread = std::thread::Builder::new()
        .name("raft".to_owned())
        .spawn(move || driver.run())
        .map_err(RaftError::System)?;
    Ok((handle, thread))
}

/// Returns whether this node has voted, or has seen a term after the fleet's first, in which it may have voted or led.
fn may_have_voted<S: LogStore>(store: &S) -> Result<bool, RaftError> {
    let state = store.initial_state().map_err(super::node::into_store_error)?;
    Ok(state.hard_state.vote != 0 || state.hard_state.term > FIRST_TERM)
}

impl<S: LogStore, O: Outbound> Driver<S, O> {
    fn run(mut self) -> Result<(), RaftError> {
        let result = self.run_loop();
        if matches!(result, Err(RaftError::Store(StoreError::Regressed { .. }))) {
            disk_health::mark_regressed(self.node.store());
        }
        match &result {
            Ok(()) => tracing::debug!("the Raft thread is stopping"),
            // The agent reports the error again with a hint when it exits. This line records when it happened.
            Err(error) => tracing::error!(%error, "the Raft thread failed"),
        }
        let closed = self.node.close();
        result.and(closed.map_err(RaftError::from))
    }

    fn run_loop(&mut self) -> Result<(), RaftError> {
        let mut clock = TickClock::new(Instant::now());
        let mut effects = Vec::new();
        let mut priority_raised = false;
        loop {
            let is_voter = self.node.view().is_voter();
            // Raise the thread's priority, or a busy machine delays elections. The lease thread reports if that is not
            // permitted.
            if is_voter && !std::mem::replace(&mut priority_raised, true) {
                let _allowed = set_highest_nice_priority().is_ok();
            }
            let needs_exact_ticks = is_voter || self.node.view().leading;
            let planned_ticks =
                if needs_exact_ticks { self.node.ticks_until_due() } else { NON_VOTER_TICK_BATCH };
            let deadline = clock.deadline(planned_ticks);
            let timeout = deadline.saturating_duration_since(Instant::now());
            let first_job = match self.inbox.queue.recv_timeout(timeout) {
                Ok(job) => Some(job),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            };
            let woke_at = Instant::now();
            // Ticks precede the jobs, because the node timestamps its inputs in ticks.
            if needs_exact_ticks || woke_at >= deadline {
                self.feed_ticks(clock.take_elapsed(woke_at, planned_ticks), &mut effects);
            }
            let mut running = first_job.is_none_or(|job| self.handle_job(job, &mut effects));
            for _ in 1..MAX_JOBS_PER_ROUND {
                if !running {
                    break;
                }
                let Ok(job) = self.inbox.queue.try_recv() else { break };
                running = self.handle_job(job, &mut effects);
            }
            let flush_started_at = Instant::now();
            let mut send = |messages| self.outbound.send(messages);
            self.write_monitor.time_write(|| self.node.flush_and_send(&mut effects, &mut send))?;
            self.node.record_flush_latency(flush_started_at.elapsed());
            // Must precede the messages that allow the other voter to stop.
            self.update_sole_voter_record(self.node.sole_voter_record());
            self.execute_effects(std::mem::take(&mut effects))?;
            self.perform_deferred_writes()?;
            self.compact_if_due()?;
            if !running {
                return Ok(());
            }
            clock.skip_missed(woke_at.elapsed());
        }
    }

    fn feed_ticks(&mut self, count: u64, effects: &mut Vec<NodeEffect>) {
        for _ in 0..count {
            self.node.feed(NodeInput::Tick, effects);
        }
        if count > 0 {
            self.waiters_by_request.retain(|_, waiter| !waiter.is_cancelled());
        }
    }

    /// Handles one job. Returns `false` if the thread must stop.
    fn handle_job(&mut self, job: Job, effects: &mut Vec<NodeEffect>) -> bool {
        let input = match job {
            Job::Stop => return false,
            Job::Messages(messages) => {
                self.inbox.release_message_capacity(messages.len());
                if self.retired {
                    return true;
                }
                for message in messages {
                    self.node.feed(NodeInput::Message(Box::new(message)), effects);
                }
                return true;
            }
            Job::Retire => {
                self.retired = true;
                let status = self.node.view().clone();
                self.update_lease_thread(&status);
                NodeInput::StepDown { term: status.term }
            }
            // A node that was removed must not help to elect a leader.
            Job::Directive(Directive::Pass(ticket)) if self.retired => NodeInput::Drop(ticket),
            Job::Directive(Directive::Campaign) if self.retired => return true,
            Job::Directive(directive) => match directive {
                Directive::Pass(ticket) => NodeInput::Pass(ticket),
                Directive::Drop(ticket) => NodeInput::Drop(ticket),
                Directive::Campaign => NodeInput::Campaign,
                Directive::Steady(is_steady) => NodeInput::Steady(is_steady),
                Directive::StepDown { term } => NodeInput::StepDown { term },
                Directive::HandOver { term, to } => NodeInput::HandOver { term, to },
            },
            Job::Propose { request, data, reply } => {
                self.waiters_by_request.insert(request, Waiter::Proposal(reply));
                NodeInput::Propose { request, data }
            }
            Job::GetLastLogPosition(reply) => {
                let _sent = reply.send(self.node.position());
                return true;
            }
            Job::Consent(requester, last, reply) => {
                let decision = self.node.consent(requester, last);
                if !self.retired && (decision.is_err() || self.update_sole_voter_record(None)) {
                    let _sent = reply.send(decision);
                }
                return true;
            }
            Job::LeadAlone(position) => {
                // A different position shows that another leader has written to the log since consent was requested.
                if self.node.position() == position {
                    self.node.allow_leading_alone(position);
                }
                return true;
            }
            Job::StopCampaigning => {
                self.node.stop_campaigning();
                return true;
            }
            Job::Change { request, change, reply } => {
                if matches!(change, Change::Promote(_)) && !self.update_sole_voter_record(None) {
                    tracing::error!(
                        "cannot delete `sole-voter` in run_dir; no voter is added until it is gone"
                    );
                    let _sent = reply.send(Err(ProposeError::Busy));
                    return true;
                }
                self.waiters_by_request.insert(request, Waiter::Change(reply));
                NodeInput::Change { request, change }
            }
            Job::Write(write, reply) => {
                self.deferred_writes.push((write, reply));
                return true;
            }
            Job::SetPriority(priority) => NodeInput::SetPriority(priority),
            Job::Unreachable(peer) => NodeInput::Unreachable(peer),
        };
        self.node.feed(input, effects);
        true
    }

    fn update_sole_voter_record(&mut self, position: Option<LogPosition>) -> bool {
        self.applied_index
            .as_mut()
            .is_none_or(|records| records.sole_voter_record.write_or_delete(position))
    }

    fn execute_effects(&mut self, effects: Vec<NodeEffect>) -> Result<(), RaftError> {
        let mut messages: Vec<Message> = Vec::new();
        let mut rest = Vec::with_capacity(effects.len());
        for effect in effects {
            if let NodeEffect::Send(message) = effect {
                messages.push(message);
            } else {
                rest.push(effect);
            }
        }
        if !messages.is_empty() {
            self.outbound.send(messages);
        }

        let mut responses: Vec<(u64, Response)> = Vec::new();
        let (mut state_changed, mut leader_seen, mut snapshot_wanted) = (false, false, false);
        let (mut view, mut last_applied) = (None, None);
        for effect in rest {
            match effect {
                NodeEffect::Send(_) => {}
                NodeEffect::Gate(request) => (self.notify_lease)(Input::Gate(request)),
                NodeEffect::LeaderHeard => leader_seen = true,
                NodeEffect::Restore { index, data } => {
                    self.state_machine.restore(index, &data)?;
                    state_changed = true;
                }
                NodeEffect::Apply(committed) => {
                    let outcome = self.state_machine.apply(&committed)?;
                    last_applied = Some((committed.index, committed.term));
                    responses.extend(committed.request.map(|id| (id, Response::Outcome(outcome))));
                    state_changed = true;
                }
                NodeEffect::Configured { request } => {
                    responses.push((request, Response::Configured));
                }
                NodeEffect::Lost { request } => {
                    responses.push((request, Response::Failed(ProposeError::Lost)));
                }
                NodeEffect::Refused { request, why: reason } => {
                    let error = match reason {
                        Refusal::NotLeader(leader) => ProposeError::NotLeader { leader },
                        Refusal::Busy => ProposeError::Busy,
                        Refusal::Configuration => ProposeError::Configuration,
                    };
                    responses.push((request, Response::Failed(error)));
                }
                NodeEffect::View(status) => view = Some(status),
                NodeEffect::SnapshotWanted => snapshot_wanted = true,
            }
        }
        if leader_seen {
            self.leader_seen_at.store(raw_now().0, Ordering::Relaxed);
            (self.notify_lease)(Input::LeaderHeard);
        }
        if let (Some(applied_index), Some((index, term))) = (&self.applied_index, last_applied) {
            // Record the index before anything acts on the new state.
            applied_index.record_applied(index, term);
        }
        if state_changed {
            self.node.set_directors(self.state_machine.state());
        }
        if self.joining {
            // Do not publish a partly replayed state, because the kernel of a rejoining node is ahead of it.
            self.joining = self.state_machine.state().applied() == 0 || self.node.is_catching_up();
            state_changed = !self.joining;
        }
        if state_changed {
            self.state_tx.send_replace(self.state_machine.to_applied());
        }
        if let Some(status) = view {
            self.update_lease_thread(&status);
            self.status_tx.send_replace(status);
        }
        for (request, response) in responses {
            if let Some(waiter) = self.waiters_by_request.remove(&request) {
                waiter.respond(response);
            }
        }
        if snapshot_wanted { self.compact() } else { Ok(()) }
    }

    /// Like [`Driver::execute_effects`], but replays entries that were applied before this process started.
    fn replay_effects(&mut self, effects: Vec<NodeEffect>) -> Result<(), RaftError> {
        let remaining = self.state_machine.replay(effects, self.node.store().applied())?;
        self.state_tx.send_replace(self.state_machine.to_applied());
        self.execute_effects(remaining)
    }

    /// Sends the voters, term, leader and applied index to the lease thread if they have changed.
    fn update_lease_thread(&mut self, status: &RaftStatus) {
        // A non-voter neither holds nor campaigns.
        let voters = if self.retired { BTreeSet::new() } else { status.lease_voters() };
        if self.sent_to_lease_thread.voters != voters {
            self.sent_to_lease_thread.voters.clone_from(&voters);
            (self.notify_lease)(Input::Voters(voters));
        }
        let view =
            RaftView { term: status.term, leader: status.leader, settled: status.is_up_to_date };
        if self.sent_to_lease_thread.raft_view != view {
            self.sent_to_lease_thread.raft_view = view;
            (self.notify_lease)(Input::Raft(view));
        }
        if self.sent_to_lease_thread.applied_index != status.applied {
            self.sent_to_lease_thread.applied_index = status.applied;
            (self.notify_lease)(Input::Applied(status.applied));
        }
    }

    fn perform_deferred_writes(&mut self) -> Result<(), RaftError> {
        for (write, reply) in std::mem::take(&mut self.deferred_writes) {
            if reply.is_closed() {
                continue;
            }
            let effects = self.write_monitor.time_write(|| match write {
                DirectWrite::Sync => {
                    self.node.sync().map(|()| self.node.store().has_room().then(Vec::new))
                }
                DirectWrite::Exclude(_)
                | DirectWrite::ForceSoleVoter(_)
                | DirectWrite::DeclareDown(_)
                    if self.retired =>
                {
                    Ok(None)
                }
                DirectWrite::ForceSoleVoter(peer) => self.node.force_sole_voter(peer),
                DirectWrite::DeclareDown(partner) => self.node.declare_down(partner),
                DirectWrite::Exclude(peer) => self.node.exclude(peer),
            })?;
            let done = effects.is_some();
            self.update_sole_voter_record(self.node.sole_voter_record());
            self.execute_effects(effects.unwrap_or_default())?;
            let _sent = reply.send(done);
        }
        Ok(())
    }

    fn compact_if_due(&mut self) -> Result<(), RaftError> {
        let (entries, bytes) = self.state_machine.log_size_since_snapshot(self.node.view().applied);
        if entries >= self.compaction.max_entries
            || bytes >= self.compaction.max_bytes
            || self.state_machine.has_outdated_snapshot()
            || self.state_machine.replay_time() >= self.compaction.max_replay_time
        {
            self.compact()?;
        }
        Ok(())
    }

    /// Stores a snapshot of the applied state. Must be called after all effects are executed, so that the snapshot
    /// contains every applied entry.
    fn compact(&mut self) -> Result<(), RaftError> {
        let index = self.node.view().applied;
        let data = self.state_machine.take_snapshot(index);
        tracing::debug!(index, bytes = data.len(), "snapshot stored");
        let Compaction { trailing_entries, max_bytes, .. } = self.compaction;
        // If the snapshot is too large to be sent, a follower can catch up only from the log.
        let max_bytes = if data.len() > MAX_BATCH_BYTES { u64::MAX } else { max_bytes };
        let keep = self.state_machine.retain_entries(index, trailing_entries, max_bytes);
        let snapshot = NodeInput::Snapshot { index, data, keep };
        let effects = self.write_monitor.time_write(|| self.node.step(snapshot))?;
        self.execute_effects(effects)
    }
}

impl Waiter {
    fn is_cancelled(&self) -> bool {
        match self {
            Self::Proposal(reply) => reply.is_closed(),
            Self::Change(reply) => reply.is_closed(),
        }
    }

    fn respond(self, response: Response) {
        // Sending fails only if the caller has cancelled.
        match (self, response) {
            (Self::Proposal(reply), Response::Outcome(outcome)) => drop(reply.send(Ok(outcome))),
            (Self::Change(reply), Response::Configured) => drop(reply.send(Ok(()))),
            (Self::Proposal(reply), Response::Failed(error)) => drop(reply.send(Err(error))),
            (Self::Change(reply), Response::Failed(error)) => drop(reply.send(Err(error))),
            (Self::Proposal(_), Response::Configured) | (Self::Change(_), Response::Outcome(_)) => {
                unreachable!("a request is either a proposal or a change, and the node knows which")
            }
        }
    }
}
