//! The raft thread: takes jobs from its queue, feeds them to the node, and carries out the node's effects.
//!
//! Jobs that are queued together share one write to the disk. In each round, messages go out first. Then entries are applied, and the new state and
//! status are published. Callers get their answers last, so that each can read its own write. Nothing here waits for netlink, a peer or a caller.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::RecvTimeoutError;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use lvsmesh_core::command::Outcome;
use lvsmesh_core::lease::{Input, RaftView};
use lvsmesh_core::membership::Change;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::sole_voter::LogPosition;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_kernel::raw::favour;
use raft::eraftpb::Message;
use tokio::sync::{oneshot, watch};

use super::applied_index::AppliedIndex;
use super::disk_health::{self, Writes};
use super::error::{ProposeError, RaftError};
use super::handle::RaftHandle;
use super::inbox::{Directive, Job, Outlet, Write, inbox};
use super::node::{Node, NodeEffect, NodeInput, Refusal, TICK_MS};
use super::state_machine::Machine;
use super::status::{Applied, RaftStatus};
use super::storage::{FIRST_TERM, LogStore, StoreError};

const TICK: Duration = Duration::from_millis(TICK_MS);
/// A node without a vote elects nobody and sends no heartbeats, so it takes so many ticks at a time: most machines of a large fleet are like that.
const TICKS_WITHOUT_VOTE: u32 = 100;
/// Jobs that may share one round, so that the first answer does not wait for too many others.
const MOST_AT_ONCE: usize = 1024;

/// Where messages to peers go. Called on the raft thread: must not block.
pub trait Outbound: Send + 'static {
    /// Sends messages, each to its `to`; losing any of them is legal.
    fn send(&mut self, messages: Vec<Message>);
}

/// Passes votes that need the lease's permission, terms and voters on to the lease thread. Called on the raft thread: must not block.
pub type TellLease = Box<dyn Fn(Input) + Send>;

/// When the log is compacted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Compaction {
    /// After so many entries …
    entries: u64,
    /// … or so many bytes of them.
    bytes: u64,
    /// Entries that stay for followers that lag a little.
    keep: u64,
}

impl Default for Compaction {
    fn default() -> Self {
        Self { entries: 10_000, bytes: 64 << 20, keep: 500 }
    }
}

/// Somebody who waits for an answer.
#[derive(Debug)]
enum Waiter {
    Proposal(oneshot::Sender<Result<Outcome, ProposeError>>),
    Change(oneshot::Sender<Result<(), ProposeError>>),
}

/// An answer that is held back until the state is published.
#[derive(Debug)]
enum Answer {
    Outcome(Outcome),
    Configured,
    Failed(ProposeError),
}

struct Driver<S: LogStore, O> {
    node: Node<S>,
    machine: Machine,
    applied: Option<AppliedIndex>,
    outlet: Outlet,
    outbound: O,
    lease: TellLease,
    state: watch::Sender<Applied>,
    status: watch::Sender<RaftStatus>,
    waiting: BTreeMap<u64, Waiter>,
    /// Done after the next flush.
    wanted: Vec<(Write, oneshot::Sender<bool>)>,
    told: LeaseView,
    compaction: Compaction,
    heard: Arc<AtomicU64>,
    writes: Arc<Writes>,
    /// This node is not a member any more.
    retired: bool,
    /// This node has joined, and has not published a complete state yet.
    joining: bool,
}

/// What was last sent to the lease thread.
#[derive(Debug, Default)]
struct LeaseView {
    view: RaftView,
    voters: BTreeSet<NodeId>,
    applied: u64,
}

/// Opens the node, brings its state back, and starts the thread.
pub(super) fn spawn<S>(
    store: S,
    applied: Option<AppliedIndex>,
    priority: i64,
    compaction: Compaction,
    lease: TellLease,
    outbound: impl Outbound,
) -> Result<(RaftHandle, JoinHandle<Result<(), RaftError>>), RaftError>
where
    S: LogStore + Send + 'static,
{
    let voted_before = may_have_voted(&store)?;
    let proposer = getrandom::u64().map_err(|error| RaftError::System(error.into()))?;
    let (inbox, outlet) = inbox(proposer);
    let (mut node, mut effects) = Node::new(store, priority)?;
    if let Some(committed) = applied.as_ref().and_then(AppliedIndex::recovered) {
        effects.extend(node.step(committed)?);
    }
    let (state, state_seen) = watch::channel(Applied::default());
    let (status, status_seen) = watch::channel(RaftStatus::default());
    let mut driver = Driver {
        node,
        machine: Machine::default(),
        applied,
        outlet,
        outbound,
        lease,
        state,
        status,
        waiting: BTreeMap::new(),
        wanted: Vec::new(),
        told: LeaseView::default(),
        compaction,
        heard: Arc::default(),
        writes: Arc::default(),
        retired: false,
        joining: false,
    };
    driver.replay(effects)?;
    driver.joining = driver.machine.state().applied() == 0;
    driver.node.set_directors(driver.machine.state());
    if let Some(position) = driver.applied.as_ref().and_then(|it| it.sole_voter.read()) {
        driver.node.allow_leading_alone(position);
    }
    let mut effects = Vec::new();
    driver.node.flush(&mut effects)?;
    driver.carry_out(effects)?;
    let (heard, writes) = (Arc::clone(&driver.heard), Arc::clone(&driver.writes));
    driver.node.retry_writes(Arc::clone(&writes).retrying(driver.status.clone()));
    let handle = RaftHandle::new(state_seen, status_seen, voted_before, inbox, heard, writes);
    let thread = std::thread::Builder::new()
        .name("raft".to_owned())
        .spawn(move || driver.run())
        .map_err(RaftError::System)?;
    Ok((handle, thread))
}

/// A node that has seen a later term than the fleet's first may have voted or led in it.
fn may_have_voted<S: LogStore>(store: &S) -> Result<bool, RaftError> {
    let state = store.initial_state().map_err(super::node::unreadable)?;
    Ok(state.hard_state.vote != 0 || state.hard_state.term > FIRST_TERM)
}

impl<S: LogStore, O: Outbound> Driver<S, O> {
    fn run(mut self) -> Result<(), RaftError> {
        let result = self.rounds();
        if matches!(result, Err(RaftError::Store(StoreError::Regressed { .. }))) {
            disk_health::mark_regressed(self.node.store());
        }
        match &result {
            Ok(()) => tracing::debug!("the Raft thread is stopping"),
            // The agent reports it again with a hint when it ends; this line has the time at which it happened.
            Err(error) => tracing::error!(%error, "the Raft thread failed"),
        }
        let closed = self.node.close();
        result.and(closed.map_err(RaftError::from))
    }

    fn rounds(&mut self) -> Result<(), RaftError> {
        let (mut next_tick, mut ticks) = (Instant::now() + TICK, 1);
        let mut effects = Vec::new();
        let mut favoured = false;
        loop {
            if self.node.view().votes() {
                // Otherwise a busy machine delays elections. If this is not permitted, the lease thread reports it.
                if !std::mem::replace(&mut favoured, true) {
                    let _allowed = favour().is_ok();
                }
                if ticks > 1 {
                    (next_tick, ticks) = (Instant::now() + TICK, 1);
                }
            }
            let patience = next_tick.saturating_duration_since(Instant::now());
            let mut running = true;
            match self.outlet.queue.recv_timeout(patience) {
                Ok(job) => running = self.take(job, &mut effects),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
            for _ in 1..MOST_AT_ONCE {
                if !running {
                    break;
                }
                let Ok(job) = self.outlet.queue.try_recv() else { break };
                running = self.take(job, &mut effects);
            }
            let now = Instant::now();
            if now >= next_tick {
                // A late thread does not catch up on ticks: they only pace heartbeats and repetitions.
                for _ in 0..ticks {
                    self.node.feed(NodeInput::Tick, &mut effects);
                }
                ticks = if self.node.view().votes() { 1 } else { TICKS_WITHOUT_VOTE };
                next_tick = (next_tick + TICK * ticks).max(now);
                self.waiting.retain(|_, waiter| !waiter.has_gone());
            }
            self.writes.timed(|| self.node.flush(&mut effects))?;
            self.node.flushed(now.elapsed());
            // Before the other voter learns that it may stop.
            self.record_sole_voter(self.node.sole_voter_record());
            self.carry_out(std::mem::take(&mut effects))?;
            self.write_wanted()?;
            self.compact_if_due()?;
            if !running {
                return Ok(());
            }
        }
    }

    /// Feeds one job to the node; false if it was the last.
    fn take(&mut self, job: Job, effects: &mut Vec<NodeEffect>) -> bool {
        let input = match job {
            Job::Stop => return false,
            Job::Messages(messages) => {
                self.outlet.took(messages.len());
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
                self.tell_lease(&status);
                NodeInput::StepDown { term: status.term }
            }
            // A node that was removed must not help to elect a leader.
            Job::Directive(Directive::Pass(ticket)) if self.retired => NodeInput::Drop(ticket),
            Job::Directive(Directive::Campaign) if self.retired => return true,
            Job::Directive(directive) => match directive {
                Directive::Pass(ticket) => NodeInput::Pass(ticket),
                Directive::Drop(ticket) => NodeInput::Drop(ticket),
                Directive::Campaign => NodeInput::Campaign,
                Directive::StepDown { term } => NodeInput::StepDown { term },
                Directive::HandOver { term, to } => NodeInput::HandOver { term, to },
            },
            Job::Propose { request, data, reply } => {
                self.waiting.insert(request, Waiter::Proposal(reply));
                NodeInput::Propose { request, data }
            }
            Job::Position(reply) => {
                let _heard = reply.send(self.node.position());
                return true;
            }
            Job::Consent(requester, last, reply) => {
                let decision = self.node.consent(requester, last);
                if !self.retired && (decision.is_err() || self.record_sole_voter(None)) {
                    let _heard = reply.send(decision);
                }
                return true;
            }
            Job::LeadAlone(position) => {
                // Otherwise another leader has written to the log since the question.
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
                if matches!(change, Change::Promote(_)) && !self.record_sole_voter(None) {
                    tracing::error!(
                        "cannot delete `sole-voter` in run_dir; no voter is added until it is gone"
                    );
                    let _heard = reply.send(Err(ProposeError::Busy));
                    return true;
                }
                self.waiting.insert(request, Waiter::Change(reply));
                NodeInput::Change { request, change }
            }
            Job::Write(write, reply) => {
                self.wanted.push((write, reply));
                return true;
            }
            Job::Priority(priority) => NodeInput::SetPriority(priority),
            Job::Unreachable(peer) => NodeInput::Unreachable(peer),
        };
        self.node.feed(input, effects);
        true
    }

    fn record_sole_voter(&mut self, position: Option<LogPosition>) -> bool {
        self.applied.as_mut().is_none_or(|records| records.sole_voter.set(position))
    }

    fn carry_out(&mut self, effects: Vec<NodeEffect>) -> Result<(), RaftError> {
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

        let mut answers: Vec<(u64, Answer)> = Vec::new();
        let (mut changed, mut heard, mut wanted) = (false, false, false);
        let (mut view, mut newest) = (None, None);
        for effect in rest {
            match effect {
                NodeEffect::Send(_) => {}
                NodeEffect::Gate(request) => (self.lease)(Input::Gate(request)),
                NodeEffect::LeaderHeard => heard = true,
                NodeEffect::Restore { index, data } => {
                    self.machine.restore(index, &data)?;
                    changed = true;
                }
                NodeEffect::Apply(committed) => {
                    let outcome = self.machine.apply(&committed)?;
                    newest = Some((committed.index, committed.term));
                    answers.extend(committed.request.map(|id| (id, Answer::Outcome(outcome))));
                    changed = true;
                }
                NodeEffect::Configured { request } => answers.push((request, Answer::Configured)),
                NodeEffect::Lost { request } => {
                    answers.push((request, Answer::Failed(ProposeError::Lost)));
                }
                NodeEffect::Refused { request, why } => {
                    let error = match why {
                        Refusal::NotLeader(leader) => ProposeError::NotLeader { leader },
                        Refusal::Busy => ProposeError::Busy,
                        Refusal::Configuration => ProposeError::Configuration,
                    };
                    answers.push((request, Answer::Failed(error)));
                }
                NodeEffect::View(status) => view = Some(status),
                NodeEffect::SnapshotWanted => wanted = true,
            }
        }
        if heard {
            self.heard.store(raw_now().0, Ordering::Relaxed);
            (self.lease)(Input::LeaderHeard);
        }
        if let (Some(applied), Some((index, term))) = (&self.applied, newest) {
            // Before anything acts on the new state.
            applied.record(index, term);
        }
        if changed {
            self.node.set_directors(self.machine.state());
        }
        if self.joining {
            // The kernel of a node that joins again is ahead of a partly replayed state.
            self.joining = self.machine.state().applied() == 0 || self.node.is_catching_up();
            changed = !self.joining;
        }
        if changed {
            self.state.send_replace(self.machine.published());
        }
        if let Some(status) = view {
            self.tell_lease(&status);
            self.status.send_replace(status);
        }
        for (request, answer) in answers {
            if let Some(waiter) = self.waiting.remove(&request) {
                waiter.answer(answer);
            }
        }
        if wanted { self.compact() } else { Ok(()) }
    }

    /// As [`Driver::carry_out`], for what was applied before this process started.
    fn replay(&mut self, effects: Vec<NodeEffect>) -> Result<(), RaftError> {
        let known = self.node.store().applied();
        let mut fresh = Vec::new();
        for effect in effects {
            if let NodeEffect::Restore { index, data } = &effect
                && *index <= known
            {
                self.machine.restore(*index, data)?;
            } else if let NodeEffect::Apply(committed) = &effect
                && committed.index <= known
            {
                self.machine.replay(committed)?;
            } else {
                fresh.push(effect);
            }
        }
        self.state.send_replace(self.machine.published());
        self.carry_out(fresh)
    }

    /// Tells the lease thread about voters, term, leader and applied index, where they changed.
    fn tell_lease(&mut self, status: &RaftStatus) {
        // A node that is no voter neither holds nor campaigns.
        let voters = if self.retired { BTreeSet::new() } else { status.lease_voters() };
        if self.told.voters != voters {
            self.told.voters.clone_from(&voters);
            (self.lease)(Input::Voters(voters));
        }
        let view = RaftView { term: status.term, leader: status.leader, settled: status.settled };
        if self.told.view != view {
            self.told.view = view;
            (self.lease)(Input::Raft(view));
        }
        if self.told.applied != status.applied {
            self.told.applied = status.applied;
            (self.lease)(Input::Applied(status.applied));
        }
    }

    fn write_wanted(&mut self) -> Result<(), RaftError> {
        for (write, reply) in std::mem::take(&mut self.wanted) {
            if reply.is_closed() {
                continue;
            }
            let effects = self.writes.timed(|| match write {
                Write::Sync => {
                    self.node.sync().map(|()| self.node.store().has_room().then(Vec::new))
                }
                Write::Exclude(_) | Write::ForceSoleVoter(_) if self.retired => Ok(None),
                Write::ForceSoleVoter(peer) => self.node.force_sole_voter(peer),
                Write::Exclude(peer) => self.node.exclude(peer),
            })?;
            let done = effects.is_some();
            self.carry_out(effects.unwrap_or_default())?;
            let _heard = reply.send(done);
        }
        Ok(())
    }

    fn compact_if_due(&mut self) -> Result<(), RaftError> {
        let (entries, bytes) = self.machine.since_snapshot(self.node.view().applied);
        if entries >= self.compaction.entries || bytes >= self.compaction.bytes {
            self.compact()?;
        }
        Ok(())
    }

    /// Stores a snapshot of the applied state. Called when all effects have been carried out, so it contains every applied entry.
    fn compact(&mut self) -> Result<(), RaftError> {
        let index = self.node.view().applied;
        let data = self.machine.snapshot(index);
        tracing::debug!(index, bytes = data.len(), "snapshot stored");
        let snapshot = NodeInput::Snapshot { index, data, keep: self.compaction.keep };
        let effects = self.writes.timed(|| self.node.step(snapshot))?;
        self.carry_out(effects)
    }
}

impl Waiter {
    /// Whether the caller has given up.
    fn has_gone(&self) -> bool {
        match self {
            Self::Proposal(reply) => reply.is_closed(),
            Self::Change(reply) => reply.is_closed(),
        }
    }

    fn answer(self, answer: Answer) {
        // A caller that gave up does not want to know.
        match (self, answer) {
            (Self::Proposal(reply), Answer::Outcome(outcome)) => drop(reply.send(Ok(outcome))),
            (Self::Change(reply), Answer::Configured) => drop(reply.send(Ok(()))),
            (Self::Proposal(reply), Answer::Failed(error)) => drop(reply.send(Err(error))),
            (Self::Change(reply), Answer::Failed(error)) => drop(reply.send(Err(error))),
            (Self::Proposal(_), Answer::Configured) | (Self::Change(_), Answer::Outcome(_)) => {
                unreachable!("a request is either a proposal or a change, and the node knows which")
            }
        }
    }
}
