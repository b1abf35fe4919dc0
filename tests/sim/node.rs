//! A simulated machine: its clock, its disk, its kernel, and its agent (VIP engine, Raft node and replicated state).

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use lvsmesh_agent::controllers::election_priority::priority;
use lvsmesh_agent::raft::RaftStatus;
use lvsmesh_agent::raft::node::{Node, NodeEffect, NodeInput};
use lvsmesh_agent::raft::storage::{Disk, MemoryStore};
use lvsmesh_core::change::auto_rollback::Countdown;
use lvsmesh_core::command::{Command, Outcome};
use lvsmesh_core::kernel_target;
use lvsmesh_core::lease::{Faults, Input, Lease, LeaseConfig, RaftView, Standing, Timing};
use lvsmesh_core::model::{NodeId, Vip};
use lvsmesh_core::state::State;
use lvsmesh_core::time::Mono;
use lvsmesh_core::vip_engine::{Engine, Input as EngineInput, Link, PreviousRun};
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use lvsmesh_proto::convert::{self, DecodeError};

use crate::kernel::Kernel;
use crate::world::{Time, Violation};

/// A node's local clock, with its own offset and a rate error of up to 2 %.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    pub(crate) offset: u64,
    /// Local nanoseconds per million true nanoseconds.
    pub(crate) rate: u64,
}

impl Clock {
    pub(crate) fn local_time(&self, now: Time) -> Mono {
        let local = u128::from(now) * u128::from(self.rate) / 1_000_000;
        Mono(self.offset + u64::try_from(local).unwrap())
    }

    /// Returns the first true time at which the clock reads at least `local`, or `None` if it never will.
    pub(crate) fn true_time(&self, local: Mono) -> Option<Time> {
        let elapsed = local.0.saturating_sub(self.offset);
        let time = (u128::from(elapsed) * 1_000_000).div_ceil(u128::from(self.rate));
        u64::try_from(time).ok().filter(|_| local < Mono(u64::MAX))
    }
}

pub(crate) struct Machine {
    pub(crate) id: NodeId,
    pub(crate) clock: Clock,
    pub(crate) disk: Disk,
    /// Local time until which the node's lease promise binds it. Survives an agent restart, but not a power cut.
    pub(crate) promise_record: Option<Mono>,
    /// Whether that record says that VIPs may be left on the interfaces.
    pub(crate) is_recorded_as_holding: bool,
    pub(crate) kernel: Kernel,
    /// Incremented on every start and kill, so that events for an earlier agent process are dropped.
    pub(crate) incarnation: u64,
    pub(crate) agent: Option<Agent>,
    /// Lease state machines of killed agents, which count as emitting until their leases expire.
    pub(crate) orphaned_leases: Vec<Lease>,
    pub(crate) paused: bool,
    pub(crate) has_carrier: bool,
    pub(crate) lease_timing: Timing,
    /// Bugs injected into the lease state machine.
    pub(crate) faults: Faults,
    pub(crate) disk_bug: DiskBug,
}

/// Injected bug: data that every disk loses when its agent dies, in violation of the log store's contract.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DiskBug {
    #[default]
    None,
    /// The disk acknowledges writes without persisting them.
    LosesWrites,
    LosesLastEntry,
}

/// In-memory state of a running agent.
pub(crate) struct Agent {
    pub(crate) engine: Engine,
    pub(crate) previous_run: PreviousRun,
    /// The groups as they were last queued for the engine.
    pub(crate) installed_groups: BTreeMap<usize, (Vip, Option<Link>)>,
    pub(crate) raft: Node<MemoryStore>,
    pub(crate) state: State,
    /// Inputs queued until the lease thread wakes up.
    pub(crate) lease_inbox: VecDeque<EngineInput>,
    /// Inputs queued until the Raft thread wakes up.
    pub(crate) raft_inbox: VecDeque<NodeInput>,
    pub(crate) lease_wakeup_scheduled: bool,
    pub(crate) raft_wakeup_scheduled: bool,
    /// Time until which the Raft thread is blocked on its disk.
    pub(crate) busy_until: Time,
    /// Time of the next scheduled lease timer event, or `Time::MAX`.
    pub(crate) next_timer_at: Time,
    pub(crate) last_lease_inputs: LastLeaseInputs,
    pub(crate) entries_since_snapshot: u64,
    /// Rollback countdown of the change that is awaiting confirmation.
    pub(crate) countdown: Countdown,
}

/// The values most recently queued for the lease state machine.
#[derive(Default)]
pub(crate) struct LastLeaseInputs {
    voters: BTreeSet<NodeId>,
    /// Queued only after Raft's committed entries have been applied to the state.
    pub(crate) raft_view: RaftView,
    /// Whether the leader of that view has committed an entry of its term.
    pub(crate) has_committed: bool,
    /// What the lease thread has last told the Raft thread.
    pub(crate) is_steady: bool,
    pub(crate) standing: Standing,
    /// The eligibility and rank that the lease thread last processed. Lags `standing` until that thread wakes up.
    pub(crate) processed_standing: Standing,
    /// The policy, the rank and the other voting directors, in runs that derive them from the state.
    pub(crate) no_quorum: Option<(Policy, u8, BTreeSet<NodeId>)>,
}

/// An applied log entry and its outcome, for comparison between nodes.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct AppliedEntry {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) data: Vec<u8>,
    pub(crate) outcome: Outcome,
    pub(crate) request: Option<u64>,
}

/// Decodes a log entry. Recent results are cached, because all nodes decode the same entries and decoding dominates the
/// run time.
fn decode_command(data: &[u8]) -> Result<Command, DecodeError> {
    const MAX_CACHED_ENTRIES: usize = 256;
    thread_local! {
        static CACHE: RefCell<BTreeMap<Vec<u8>, Command>> = const { RefCell::new(BTreeMap::new()) };
    }
    CACHE.with_borrow_mut(|cache| {
        if let Some(command) = cache.get(data) {
            return Ok(command.clone());
        }
        let command = convert::decode_entry(data)?.command;
        if cache.len() >= MAX_CACHED_ENTRIES {
            cache.clear();
        }
        cache.insert(data.to_vec(), command.clone());
        Ok(command)
    })
}

impl Machine {
    /// Starts the agent from its disk. Returns the Raft node's initial effects.
    pub(crate) fn start(&mut self, now: Time) -> Result<Vec<NodeEffect>, Violation> {
        self.incarnation += 1;
        self.disk.hold_syncs(self.disk_bug == DiskBug::LosesWrites);
        let store = MemoryStore::open(&self.disk);
        let (raft, effects) =
            Node::new(store, 0).map_err(|error| Violation::from_store_error(&error))?;
        let mut config = LeaseConfig::new(self.id, self.lease_timing, raft.view().term);
        config.faults = self.faults;
        let local = self.clock.local_time(now);
        let silent_until =
            self.promise_record.unwrap_or_else(|| local.after(self.lease_timing.promise_max));
        self.agent = Some(Agent {
            engine: Engine::new(config, silent_until),
            previous_run: PreviousRun::new(local, self.is_recorded_as_holding),
            installed_groups: BTreeMap::new(),
            raft,
            state: State::default(),
            lease_inbox: VecDeque::new(),
            raft_inbox: VecDeque::new(),
            lease_wakeup_scheduled: false,
            raft_wakeup_scheduled: false,
            busy_until: now,
            next_timer_at: Time::MAX,
            last_lease_inputs: LastLeaseInputs::default(),
            entries_since_snapshot: 0,
            countdown: Countdown::default(),
        });
        self.paused = false;
        Ok(effects)
    }

    /// Kills the agent. Addresses that it claimed stay on the interfaces.
    pub(crate) fn kill(&mut self) {
        self.incarnation += 1;
        self.disk.crash();
        match self.disk_bug {
            DiskBug::None | DiskBug::LosesWrites => {}
            DiskBug::LosesLastEntry => self.disk.forget_last_entry(),
        }
        if let Some(agent) = self.agent.take() {
            self.orphaned_leases.push(agent.engine.lease().clone());
        }
    }

    /// Cuts the power: the addresses and the promise record are lost, and the clock restarts with a new offset.
    pub(crate) fn cut_power(&mut self, offset: u64) {
        self.kill();
        self.orphaned_leases.clear();
        self.kernel.clear();
        self.lose_run_directory();
        self.clock.offset = offset;
    }

    pub(crate) const fn lose_run_directory(&mut self) {
        (self.promise_record, self.is_recorded_as_holding) = (None, false);
    }

    /// Whether the running agent or an orphaned lease may answer for the VIP.
    pub(crate) fn may_emit(&self, now: Time) -> bool {
        let local = self.clock.local_time(now);
        let running = self.agent.as_ref().map(|agent| agent.engine.lease());
        running.into_iter().chain(&self.orphaned_leases).any(|lease| lease.may_emit(local))
    }
}

impl Agent {
    /// Queues Raft's applied index for the lease state machine, and the voters and the view if they changed.
    pub(crate) fn queue_raft_status(&mut self, status: &RaftStatus) {
        if self.last_lease_inputs.voters != status.lease_voters() {
            self.last_lease_inputs.voters = status.lease_voters();
            self.lease_inbox.push_back(EngineInput::Lease(Input::Voters(status.lease_voters())));
        }
        let view =
            RaftView { term: status.term, leader: status.leader, settled: status.is_up_to_date };
        self.last_lease_inputs.has_committed = status.settled;
        if self.last_lease_inputs.raft_view != view {
            self.last_lease_inputs.raft_view = view;
            self.lease_inbox.push_back(EngineInput::Lease(Input::Raft(view)));
        }
        self.lease_inbox.push_back(EngineInput::Lease(Input::Applied(status.applied)));
    }

    /// Queues this node's eligibility and election priority for both threads, if they changed.
    pub(crate) fn queue_election_priority(&mut self, id: NodeId, has_carrier: bool) {
        let (rank, witness) = kernel_target::election_rank(&self.state, id);
        let eligible = !witness && has_carrier;
        let standing = Standing { eligible, rank, witness };
        if self.last_lease_inputs.standing != standing {
            self.last_lease_inputs.standing = standing;
            self.raft_inbox.push_back(NodeInput::SetPriority(priority(standing)));
            self.lease_inbox.push_back(EngineInput::Lease(Input::Standing(standing)));
        }
    }

    pub(crate) fn restore_snapshot(&mut self, data: &[u8]) -> Result<(), Violation> {
        let to_violation = |error| Violation::new(format!("a snapshot cannot be read: {error}"));
        self.state = convert::decode_snapshot(data).map_err(to_violation)?;
        self.entries_since_snapshot = 0;
        Ok(())
    }

    pub(crate) fn apply_entry(
        &mut self,
        committed: lvsmesh_agent::raft::node::Committed,
    ) -> Result<AppliedEntry, Violation> {
        let to_violation = |error| Violation::new(format!("an entry cannot be read: {error}"));
        let command = decode_command(&committed.data).map_err(to_violation)?;
        let outcome = self.state.apply(committed.index, command);
        self.entries_since_snapshot += 1;
        let (index, term) = (committed.index, committed.term);
        Ok(AppliedEntry { index, term, data: committed.data, outcome, request: committed.request })
    }
}
