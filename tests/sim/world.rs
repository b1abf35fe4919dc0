//! The discrete-event simulation: a global true time, five machines, the network between them, and injected faults.

pub(crate) mod adaptive;
mod agent_tasks;
mod client_requests;
pub(crate) mod confirmations;
mod controllers;
mod evidence;
pub(crate) mod false_alarms;
mod groups;
pub(crate) mod holders;
mod hosts;
pub(crate) mod liveness;
mod moves;
pub(crate) mod node_down;
mod operations_and_faults;
pub(crate) mod operator_reports;
pub(crate) mod pairs;
pub(crate) mod plans;
pub(crate) mod restores;
pub(crate) mod second_path;
mod segments;
mod sets;
mod slow_kernel;
mod threads;
pub(crate) mod twins;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::time::Duration;

use lvsmesh_agent::raft::node::{NodeEffect, NodeInput};
use lvsmesh_agent::raft::storage::{Disk, StoreError};
use lvsmesh_core::fleet::peer_paths::{Call, Offer};
use lvsmesh_core::lease::{Adaptive, Faults, Input, Profile, Span, Timing};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::state::State;
use lvsmesh_core::time::Mono;
use lvsmesh_core::vip_engine::Input as EngineInput;
use lvsmesh_tests::split_brain::MARKER;
use raft::eraftpb::Message;

use crate::check::InvariantChecker;
use crate::clients::Clients;
use crate::faults::{self, Fault};
use crate::fleet;
use crate::kernel::Kernel;
use crate::network::Network;
use crate::node::{Clock, DiskBug, Machine};
use crate::rng::Rng;
use crate::rollback_checker::RollbackChecker;
use crate::site::NETWORK_COUNT;
pub(crate) use agent_tasks::DisabledRule;
use agent_tasks::LivenessState;
use moves::PlannedMoves;
use second_path::{DatagramKind, SecondPath};
use segments::Segments;

/// True time in nanoseconds since the simulation's start.
pub(crate) type Time = u64;

pub(crate) const MS: Time = 1_000_000;
pub(crate) const NODE_COUNT: usize = 5;

/// Time by which all faults have ended. The slowest recovery is from a lost snapshot confirmation, because the leader
/// resends the snapshot only after five seconds.
pub(crate) const HEALED_AT: Time = 4_500 * MS;
/// Time after which operators start no more changes or moves.
const CHANGES_END_AT: Time = 8_500 * MS;
/// End of the simulation. By then every node must have the newest revision, and a director must hold.
pub(crate) const END_AT: Time = 10_000 * MS;

/// Time at which planned moves of the VIPs begin. All faults have healed by then, and a node that is still catching up
/// is not chosen as successor.
const MOVES_START_AT: Time = 6_500 * MS;

const RAFT_TICK: Time = 10 * MS;
const ENTRIES_PER_SNAPSHOT: u64 = 40;

/// The seed and the injected bugs of one run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunConfig {
    pub(crate) seed: u64,
    /// Bugs injected into the lease state machines.
    pub(crate) faults: Faults,
    pub(crate) disk_bug: DiskBug,
    /// Injected bug: leaders answer reads without a lease.
    pub(crate) reads_without_lease: bool,
    /// Injected bug: clients use a new idempotency key for each retry.
    pub(crate) rekeys_retries: bool,
    /// Whether to print a trace of the run.
    pub(crate) trace: bool,
}

/// Description of a violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Violation(String);

impl Violation {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self(message.into())
    }

    pub(crate) fn from_store_error(error: &StoreError) -> Self {
        Self(format!("a store cannot be opened: {error}"))
    }
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// Statistics of a completed run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    pub(crate) events: u64,
    /// Number of times that a node claimed the VIPs.
    pub(crate) claims: u64,
    pub(crate) terms: u64,
    pub(crate) entries: u64,
    pub(crate) answered_reads: u64,
    pub(crate) retries: u64,
    /// Changes awaiting confirmation that were confirmed.
    pub(crate) confirmed: u64,
    pub(crate) rolled_back: u64,
    pub(crate) crashes: u64,
    /// Crashes of a leader that had sent entries, but not written them.
    pub(crate) crashes_between_send_and_write: u64,
    /// Nanoseconds from `HEALED_AT` until a director held.
    pub(crate) recovery_time: Time,
    /// Planned moves completed after the faults healed.
    pub(crate) moves: u64,
    /// Planned moves that ended on a director other than the requested one.
    pub(crate) diverted_moves: u64,
    /// Duration of the slowest planned move, in nanoseconds.
    pub(crate) slowest_move: Time,
    /// Number of times that a node increased its requested promise duration.
    pub(crate) promise_increases: u64,
    pub(crate) promise_decreases: u64,
    /// Hash of the time and the holder after every event, for checking determinism.
    pub(crate) digest: u64,
}

#[derive(Clone, Debug)]
enum Event {
    Datagram {
        to: usize,
        kind: DatagramKind,
        datagram: Vec<u8>,
    },
    RaftMessage {
        to: usize,
        message: Box<Message>,
    },
    /// The sender notices that its Raft stream to another node broke.
    StreamBroken {
        from: usize,
        to: usize,
    },
    LeaseWakeup {
        node: usize,
        incarnation: u64,
    },
    RaftWakeup {
        node: usize,
        incarnation: u64,
    },
    LeaseTimer {
        node: usize,
        incarnation: u64,
        at: Time,
    },
    RaftTick {
        node: usize,
        incarnation: u64,
    },
    RaftWriteCompleted {
        node: usize,
        incarnation: u64,
        effects: Vec<NodeEffect>,
    },
    /// The reconciler has programmed a table, and tells the engine.
    TableReady {
        node: usize,
        incarnation: u64,
        input: Box<EngineInput>,
    },
    PathTick {
        node: usize,
        incarnation: u64,
    },
    PathCallEnded {
        node: usize,
        incarnation: u64,
        call: Call,
        offer: Option<Offer>,
    },
    /// A fault of the second network begins or ends.
    SpareFault {
        fault: Fault,
        is_active: bool,
    },
    InstallGroups {
        node: usize,
        incarnation: u64,
    },
    HostSends {
        generation: u64,
    },
    ProposeChange,
    Read,
    StepClient,
    StepAutoRollback,
    ChangePromiseDuration,
    StepMembership,
    PlannedMove,
    FaultBegins(Fault),
    FaultEnds(Fault),
    StartAgent {
        node: usize,
    },
    Heal,
}

pub(crate) struct World {
    now: Time,
    /// Scheduled events as (due time, key in `events`), earliest first.
    queue: BinaryHeap<Reverse<(Time, u64)>>,
    events: BTreeMap<u64, Event>,
    sequence: u64,
    rng: Rng,
    pub(crate) machines: Vec<Machine>,
    network: Network,
    /// Set only in runs with two networks between the agents.
    second_path: Option<SecondPath>,
    segments: Segments,
    checker: InvariantChecker,
    clients: Clients,
    rollback_checker: RollbackChecker,
    /// For each sender, a bitmask of receivers whose stream has broken without the sender noticing yet.
    broken_streams: [u8; NODE_COUNT],
    /// For each machine, the events that arrived while it was paused.
    backlog: Vec<Vec<Event>>,
    /// Probability, per thousand, that a thread wakes up late.
    late_wakeup_permille: u64,
    last_request_id: u64,
    /// Multiplier for the interval between changes. With few changes, a node that was partitioned can still be elected.
    change_interval_factor: u64,
    planned_moves: PlannedMoves,
    /// In runs with lasting accidents.
    has_confirmations: bool,
    /// Set only in runs with lasting accidents.
    liveness_state: Option<LivenessState>,
    /// Set only in runs with named failover sets.
    named_sets: Option<sets::NamedSets>,
    /// Set only in runs with clean stops and restored disks.
    pair_state: Option<restores::PairState>,
    fork: node_down::Fork,
    reads_without_lease: bool,
    /// Whether a clock has stood still, against which a lease cannot protect (ADR 0002).
    has_clock_stopped: bool,
    trace: bool,
    summary: Summary,
}

/// Returns the lease timing for a seed. Every third fleet uses adaptive timing, tuned so that promises both grow and
/// shrink within ten seconds. Its nodes also get random durations from [`Event::ChangePromiseDuration`]. Some others
/// have a promise that grows under load. The slower profiles need longer runs: see [`holders`].
fn timing_for_seed(seed: u64) -> Timing {
    let limits = Adaptive {
        floor: Duration::from_millis(100),
        ceiling: Duration::from_millis(600),
        quiet: Duration::from_millis(150),
    };
    let adaptive = seed.is_multiple_of(3).then_some(limits);
    let profile = if seed % 6 == 1 { Profile::Fast } else { Profile::Default };
    Timing { adaptive, grows_under_load: seed % 6 == 2, ..profile.timing() }
}

pub(crate) fn run_simulation(config: RunConfig) -> Result<Summary, Violation> {
    let mut world = World::new(config);
    world.initialize()?;
    let result = world.run();
    result
        .map_err(|Violation(message)| Violation(format!("after {} ms: {message}", world.now / MS)))
}

/// Like [`run_simulation`], and the leader's next write also fails every half second, which stops its agent.
pub(crate) fn run_with_failing_leaders(config: RunConfig) -> Result<Summary, Violation> {
    let mut world = World::new(config);
    world.initialize()?;
    world.change_interval_factor = 1;
    for half_seconds in 1..8 {
        world.run_until(half_seconds * 500 * MS)?;
        for node in world.leaders() {
            world.begin_fault(Fault::Disk { node, synced: half_seconds % 2 == 0 })?;
        }
    }
    world.run()
}

impl World {
    fn new(config: RunConfig) -> Self {
        let mut rng = Rng::new(config.seed);
        let machines = (0..NODE_COUNT)
            .map(|node| Machine {
                id: NodeId(node as u64 + 1),
                clock: Clock {
                    offset: rng.in_range(10_000_000_000..1_000_000_000_000),
                    rate: rng.in_range(980_000..1_020_001),
                },
                disk: Disk::default(),
                promise_record: Some(Mono(0)),
                is_recorded_as_holding: false,
                kernel: Kernel::new(node, !config.seed.is_multiple_of(4)),
                incarnation: 0,
                agent: None,
                orphaned_leases: Vec::new(),
                paused: false,
                has_carrier: true,
                lease_timing: timing_for_seed(config.seed),
                faults: config.faults,
                disk_bug: config.disk_bug,
            })
            .collect();
        let clients = Clients::new(config.seed, config.rekeys_retries);
        Self {
            now: 0,
            queue: BinaryHeap::new(),
            events: BTreeMap::new(),
            sequence: 0,
            machines,
            network: Network::default(),
            second_path: None,
            segments: Segments { has_gateway: true, ..Segments::default() },
            checker: InvariantChecker::default(),
            rollback_checker: RollbackChecker::default(),
            broken_streams: [0; NODE_COUNT],
            backlog: vec![Vec::new(); NODE_COUNT],
            late_wakeup_permille: 0,
            last_request_id: 0,
            change_interval_factor: if rng.chance_permille(500) || clients.single_client {
                20
            } else {
                1
            },
            clients,
            rng,
            planned_moves: PlannedMoves::default(),
            has_confirmations: true,
            liveness_state: None,
            named_sets: None,
            pair_state: None,
            fork: node_down::Fork::default(),
            reads_without_lease: config.reads_without_lease,
            has_clock_stopped: false,
            trace: config.trace,
            summary: Summary::default(),
        }
    }

    fn initialize(&mut self) -> Result<(), Violation> {
        let state = fleet::state_with_random_members(&mut self.rng);
        let disks: Vec<Disk> = self.machines.iter().map(|machine| machine.disk.clone()).collect();
        let all_joined = self.rng.chance_permille(700);
        fleet::write_initial_logs(&disks, &state, all_joined);
        self.segments.directors = state.members().filter(|member| member.is_director()).count();
        self.create_random_groups(NETWORK_COUNT);
        for node in 0..NODE_COUNT {
            self.start_agent(node)?;
        }
        for (at, fault, until) in faults::random_schedule(&mut self.rng) {
            self.schedule(at, Event::FaultBegins(fault));
            self.schedule(until, Event::FaultEnds(fault));
        }
        self.schedule(HEALED_AT, Event::Heal);
        self.schedule(50 * MS, Event::ProposeChange);
        self.schedule(60 * MS, Event::Read);
        self.schedule(80 * MS, Event::StepClient);
        self.schedule(90 * MS, Event::StepAutoRollback);
        if self.machines.iter().any(|machine| machine.lease_timing.adaptive.is_some()) {
            self.schedule(70 * MS, Event::ChangePromiseDuration);
        }
        self.schedule(100 * MS, Event::StepMembership);
        self.schedule(MOVES_START_AT, Event::PlannedMove);
        Ok(())
    }

    fn run_until(&mut self, end: Time) -> Result<(), Violation> {
        while let Some(&Reverse((time, sequence))) =
            self.queue.peek().filter(|next| next.0.0 <= end)
        {
            self.queue.pop();
            self.now = time;
            let event = self.events.remove(&sequence).expect("every queued event is kept");
            self.summary.events += 1;
            self.handle_event(event)?;
            let checked = self.check_invariants();
            self.fork.excuse(checked)?;
        }
        self.now = end;
        Ok(())
    }

    fn run(&mut self) -> Result<Summary, Violation> {
        self.run_until(END_AT)?;
        self.checker.check_final_state(&self.machines, END_AT)?;
        self.check_final_holder()?;
        self.rollback_checker.check_final_state()?;
        self.clients.check_linearizability()?;
        self.summary.retries = self.clients.retry_count;
        self.summary.confirmed = self.rollback_checker.confirmed;
        self.summary.rolled_back = self.rollback_checker.rolled_back;
        self.summary.terms = self.checker.term_count();
        self.summary.entries = self.checker.entry_count();
        self.summary.answered_reads = self.checker.read_count();
        Ok(self.summary)
    }

    /// Checks that the holder serves every address, unless it may be waiting for a previous run's addresses to expire.
    fn check_final_holder(&self) -> Result<(), Violation> {
        let is_waiting = |group: &usize| {
            let holders = self.machines.iter().filter(|it| it.may_emit(self.now));
            let mut installed =
                holders.filter_map(|it| it.agent.as_ref()?.installed_groups.get(group));
            installed.any(|(_, link)| link.is_none())
        };
        match self.groups().find(|group| self.sole_holder(*group).is_none() && !is_waiting(group)) {
            Some(group) => {
                Err(Violation(format!("group {group} is not served, long after all was mended")))
            }
            None => Ok(()),
        }
    }

    fn schedule(&mut self, at: Time, event: Event) {
        self.sequence += 1;
        self.queue.push(Reverse((at.max(self.now), self.sequence)));
        self.events.insert(self.sequence, event);
    }

    fn trace_event(&self, node: usize, message: impl FnOnce() -> String) {
        if self.trace {
            let (ms, us) = (self.now / MS, self.now % MS / 1000);
            println!("{ms:>6}.{us:03} node {}: {}", node + 1, message());
        }
    }

    /// Checks the invariants that must hold after every event, and updates the summary.
    fn check_invariants(&mut self) -> Result<(), Violation> {
        let emitting: Vec<usize> =
            (0..NODE_COUNT).filter(|node| self.machines[*node].may_emit(self.now)).collect();
        if let [first, second, ..] = emitting[..]
            && !self.has_clock_stopped
        {
            let message = format!("{MARKER}: nodes {} and {} may both emit", first + 1, second + 1);
            return Err(Violation(message));
        }
        if !self.has_clock_stopped {
            self.check_single_answer()?;
        }
        if self.now >= HEALED_AT && self.summary.recovery_time == 0 && !emitting.is_empty() {
            self.summary.recovery_time = self.now - HEALED_AT + 1;
        }
        self.check_planned_move()?;
        let holder_id = emitting.first().map_or(0, |node| *node as u64 + 1);
        let digest = (self.summary.digest ^ holder_id).wrapping_mul(0x0100_0000_01b3);
        self.summary.digest = digest ^ self.now;
        Ok(())
    }

    // ---- events ----

    fn handle_event(&mut self, event: Event) -> Result<(), Violation> {
        if let Event::RaftMessage { to, message } = &event
            && self.machines[*to].agent.is_none()
        {
            self.break_stream(node_index(NodeId(message.from)), *to);
        }
        if let Some((node, run)) = self.event_target(&event) {
            if self.machines[node].agent.is_none()
                || run.is_some_and(|run| run != self.machines[node].incarnation)
            {
                return Ok(());
            }
            if self.machines[node].paused {
                self.backlog[node].push(event);
                return Ok(());
            }
        }
        match event {
            Event::Datagram { to, kind, datagram } => self.receive_datagram(to, kind, &datagram),
            Event::RaftMessage { to, message } => {
                self.queue_raft_input(to, NodeInput::Message(message));
            }
            Event::StreamBroken { from, to } => {
                self.broken_streams[from] &= !(1 << to);
                self.queue_raft_input(from, NodeInput::Unreachable(self.machines[to].id));
            }
            Event::LeaseWakeup { node, .. } => self.run_lease_thread(node)?,
            Event::RaftWakeup { node, .. } => self.run_raft_thread(node)?,
            Event::LeaseTimer { node, at, .. } => {
                let agent = self.machines[node].agent.as_mut().expect("checked above");
                if agent.next_timer_at == at {
                    agent.next_timer_at = Time::MAX;
                }
                self.wake_lease_thread(node);
            }
            Event::RaftTick { node, incarnation } => {
                self.schedule(self.now + RAFT_TICK, Event::RaftTick { node, incarnation });
                // A thread that is blocked on its disk for long does not catch up on ticks.
                let agent = self.machines[node].agent.as_ref().expect("checked above");
                if agent.busy_until < self.now + 100 * MS {
                    self.queue_raft_input(node, NodeInput::Tick);
                }
            }
            Event::RaftWriteCompleted { node, effects, .. } => {
                self.handle_raft_effects(node, effects)?;
            }
            Event::TableReady { node, input, .. } => self.queue_engine_input(node, *input),
            Event::PathTick { node, .. } => self.tick_peer_paths(node),
            Event::PathCallEnded { node, call, offer, .. } => {
                self.end_path_call(node, call, offer.as_ref());
            }
            Event::SpareFault { fault, is_active } => self.set_spare_fault(fault, is_active)?,
            Event::InstallGroups { node, .. } => self.install_groups(node),
            Event::HostSends { generation } => self.send_from_host(generation),
            Event::ProposeChange => self.propose_random_change(),
            Event::Read => self.read_from_leaders()?,
            Event::StepClient => self.send_next_client_request(),
            Event::StepAutoRollback => self.step_auto_rollback(),
            Event::ChangePromiseDuration => self.request_random_promise_duration(),
            Event::StepMembership => self.step_membership(),
            Event::PlannedMove => self.start_planned_move(),
            Event::FaultBegins(fault) => self.begin_fault(fault)?,
            Event::FaultEnds(fault) => self.end_fault(fault)?,
            Event::StartAgent { node } => {
                if self.machines[node].agent.is_none() {
                    self.start_agent(node)?;
                }
            }
            Event::Heal => self.heal_all_nodes()?,
        }
        Ok(())
    }

    /// Returns the node that an event is for and the incarnation that it requires, or `None` for a global event.
    fn event_target(&self, event: &Event) -> Option<(usize, Option<u64>)> {
        match event {
            Event::Datagram { to, .. } | Event::RaftMessage { to, .. } => Some((*to, None)),
            Event::LeaseWakeup { node, incarnation }
            | Event::RaftWakeup { node, incarnation }
            | Event::LeaseTimer { node, incarnation, .. }
            | Event::RaftTick { node, incarnation }
            | Event::PathTick { node, incarnation }
            | Event::PathCallEnded { node, incarnation, .. }
            | Event::InstallGroups { node, incarnation }
            | Event::RaftWriteCompleted { node, incarnation, .. }
            | Event::TableReady { node, incarnation, .. } => Some((*node, Some(*incarnation))),
            // Whichever agent is running by then notices the broken stream.
            Event::StreamBroken { .. }
            | Event::HostSends { .. }
            | Event::ProposeChange
            | Event::Read
            | Event::StepClient
            | Event::StepAutoRollback
            | Event::ChangePromiseDuration
            | Event::StepMembership
            | Event::PlannedMove
            | Event::FaultBegins(_)
            | Event::FaultEnds(_)
            | Event::SpareFault { .. }
            | Event::StartAgent { .. }
            | Event::Heal => None,
        }
    }

    fn request_random_promise_duration(&mut self) {
        let node = self.rng.index(NODE_COUNT);
        let promise = Duration::from_millis(self.rng.in_range(60..600));
        self.queue_lease_input(node, Input::Ask(Span::from_promise(promise)));
        let next = self.now + self.rng.in_range(10 * MS..200 * MS);
        self.schedule(next, Event::ChangePromiseDuration);
    }

    fn start_agent(&mut self, node: usize) -> Result<(), Violation> {
        let effects = self.machines[node].start(self.now)?;
        self.trace_event(node, || "agent started".to_owned());
        let incarnation = self.machines[node].incarnation;
        let first_tick_at = self.now + self.rng.in_range(0..RAFT_TICK);
        self.schedule(first_tick_at, Event::RaftTick { node, incarnation });
        self.checker.record_restart(node);
        self.start_agent_tasks(node);
        self.start_peer_paths(node);
        self.configure_groups(node);
        self.handle_raft_effects(node, effects)?;
        self.initialize_sole_voter(node)?;
        let machine = &mut self.machines[node];
        let status = machine.agent.as_ref().expect("just started").raft.view().clone();
        let agent = machine.agent.as_mut().expect("just started");
        agent.queue_raft_status(&status);
        agent.queue_election_priority(machine.id, machine.has_carrier);
        self.wake_lease_thread(node);
        Ok(())
    }

    fn kill_agent(&mut self, node: usize) {
        if self.machines[node].agent.is_some() {
            self.trace_event(node, || "agent killed".to_owned());
            self.summary.crashes += 1;
            self.machines[node].kill();
            self.backlog[node].clear();
            for peer in (0..NODE_COUNT).filter(|peer| *peer != node) {
                self.break_stream(peer, node);
            }
        }
    }

    /// Breaks a Raft stream. Raft messages travel in streams, so a lost message implies a broken stream, which the
    /// sender notices after a delay.
    fn break_stream(&mut self, from: usize, to: usize) {
        if self.broken_streams[from] & 1 << to == 0 {
            self.broken_streams[from] |= 1 << to;
            let at = self.now + self.rng.in_range(5 * MS..200 * MS);
            self.schedule(at, Event::StreamBroken { from, to });
        }
    }
}

pub(crate) fn replicated_state(machine: &Machine) -> Option<&State> {
    machine.agent.as_ref().map(|agent| &agent.state)
}

fn node_index(id: NodeId) -> usize {
    usize::try_from(id.0 - 1).unwrap()
}
