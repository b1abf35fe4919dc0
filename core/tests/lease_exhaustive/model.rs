//! The model: three nodes, a lossy network and a permissive Raft.
//!
//! A state is small because its lease state machines are interned: there are few distinct machines but many global
//! states. All times are relative to one base, so states that differ only in absolute time are equal.

mod machines;
mod state;

use std::collections::HashMap;

use lvsmesh_core::lease::{Faults, Lease};
use lvsmesh_core::time::Mono;

use self::machines::{MachineSummary, NodeInput, Outcome, node_id};
pub(crate) use self::state::{Action, PackedState, State};
use self::state::{Packet, PacketKind, RaftState};
use crate::search::FastBuildHasher;

/// The bounds and options of one search.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scope {
    pub promise_ticks: u64,
    pub lease_ticks: u64,
    /// An alternative promise and lease duration. A leader may switch to it and back at any time.
    pub alternate_duration_ticks: Option<u64>,
    pub max_messages_in_flight: usize,
    pub max_term: u8,
    pub max_crashes: u8,
    /// Whether a guard may send RELINQUISH after a crash.
    pub has_guard: bool,
    /// Injected fault: the guard sends RELINQUISH although the agent's lease stays in use.
    pub agent_survives_guard: bool,
    /// Whether a leader claims as soon as it wins a lease. It may then retry an expired lease without a time limit.
    pub leader_claims_vips: bool,
    /// Whether a lease state machine may learn of Raft's election results arbitrarily late.
    pub raft_views_may_lag: bool,
    /// Whether a lease datagram may arrive any number of times, as it does on two paths.
    pub duplicates_datagrams: bool,
    /// Injected fault: leadership transfers bypass the vote gate.
    pub transfers_bypass_the_gate: bool,
    pub faults: Faults,
}

/// The current time in every stored state.
const BASE_TIME: u64 = 100;
const DIRECTORS: usize = 2;
pub(crate) const NODES: usize = 3;
const PACKET_SLOTS: usize = 4;

/// The interned lease state machines, and their memoized transitions.
pub(crate) struct Model {
    scope: Scope,
    state_machines: Vec<Lease>,
    machine_indexes: HashMap<Lease, u16, FastBuildHasher>,
    machine_summaries: Vec<MachineSummary>,
    /// One bit for each (term, node) pair in which a lease was won.
    won_tenure_bitset: usize,
    outcome_cache: HashMap<u64, Outcome, FastBuildHasher>,
}

impl Model {
    pub(crate) fn new(scope: Scope) -> Self {
        assert!(
            scope.max_messages_in_flight <= PACKET_SLOTS,
            "a state has room for {PACKET_SLOTS} packets"
        );
        Self {
            scope,
            state_machines: Vec::new(),
            machine_indexes: HashMap::default(),
            machine_summaries: Vec::new(),
            won_tenure_bitset: 0,
            outcome_cache: HashMap::default(),
        }
    }

    pub(crate) fn initial_state(&mut self) -> State {
        let mut machine_indexes = [0; NODES];
        for (node, machine) in machine_indexes.iter_mut().enumerate() {
            let lease = self.start_machine(node, 0, Mono(0));
            *machine = self.intern(lease);
        }
        State {
            machine_indexes,
            raft_states: [RaftState::default(); NODES],
            crashed_lease_ticks: [0; NODES],
            crash_count: 0,
            packets_in_flight: [Packet::NONE; PACKET_SLOTS],
        }
    }

    /// Returns the number of nodes with a lease, and the number of Raft leaders.
    pub(crate) fn count_holders_and_leaders(&self, state: &State) -> (usize, usize) {
        let has_lease = |node: usize| {
            state.crashed_lease_ticks[node] > 0
                || self.machine_summaries[usize::from(state.machine_indexes[node])].lease_ticks_left
                    > 0
        };
        let leaders = state.raft_states.iter().filter(|raft| raft.is_leader).count();
        ((0..NODES).filter(|node| has_lease(*node)).count(), leaders)
    }

    /// Whether any node has claimed the VIPs and its lease has expired.
    pub(crate) fn has_lapsed_holder(&self, state: &State) -> bool {
        state
            .machine_indexes
            .iter()
            .any(|machine| self.machine_summaries[usize::from(*machine)].lapsed)
    }

    pub(crate) fn machine_count(&self) -> usize {
        self.state_machines.len()
    }

    /// Returns the number of distinct (node, term) pairs in which a lease was won.
    pub(crate) fn tenure_count(&self) -> usize {
        self.won_tenure_bitset.count_ones() as usize
    }

    /// Calls `visit` with every state that one action can reach from `state`.
    pub(crate) fn for_each_successor(
        &mut self,
        state: &State,
        mut visit: impl FnMut(Action, State),
    ) {
        visit(Action::Tick, self.advance_one_tick(state));
        for node in 0..NODES {
            let index = u8::try_from(node).unwrap();
            let mut visit_if_enabled = |action: Action, next: Option<State>| {
                if let Some(next) = next {
                    visit(action, next);
                }
            };
            visit_if_enabled(
                Action::Timer(index),
                self.state_after_input(state, node, NodeInput::Timer),
            );
            let has_tenure = self.machine_summaries[usize::from(state.machine_indexes[node])]
                .tenure_term
                .is_some();
            for use_alternate in self
                .scope
                .alternate_duration_ticks
                .filter(|_| has_tenure)
                .map(|_| [false, true])
                .into_iter()
                .flatten()
            {
                visit_if_enabled(
                    Action::Ask(index, use_alternate),
                    self.state_after_input(
                        state,
                        node,
                        NodeInput::SwitchDurations { use_alternate },
                    ),
                );
            }
            visit_if_enabled(
                Action::Campaign(index),
                self.campaign(state, node, PacketKind::VoteRequest),
            );
            visit_if_enabled(
                Action::Abdicate(index),
                self.state_after_input(state, node, NodeInput::Abdicate),
            );
            visit_if_enabled(
                Action::HandOver(index),
                self.state_after_input(state, node, NodeInput::HandOver),
            );
            visit_if_enabled(Action::StepDown(index), self.step_down(state, node));
            visit_if_enabled(Action::Crash(index), self.crash(state, node));
            visit_if_enabled(Action::Guarded(index), self.crash_with_guard(state, node));
            visit_if_enabled(Action::Tell(index), self.deliver_raft_view(state, node));
            visit_if_enabled(Action::Transfer(index), self.transfer_leadership(state, node));
        }
        for slot in 0..PACKET_SLOTS {
            if state.packets_in_flight[slot] == Packet::NONE {
                break;
            }
            let index = u8::try_from(slot).unwrap();
            let mut lost = *state;
            lost.packets_in_flight[slot] = Packet::NONE;
            lost.packets_in_flight.sort_unstable();
            if let Some(next) = self.deliver_packet(&lost, state.packets_in_flight[slot]) {
                visit(Action::Deliver(index), next);
            }
            let packet = state.packets_in_flight[slot];
            if self.scope.duplicates_datagrams
                && matches!(
                    packet.kind,
                    PacketKind::Hold | PacketKind::Ack | PacketKind::Relinquish
                )
                && let Some(next) = self.deliver_packet(state, packet)
            {
                visit(Action::DeliverCopy(index), next);
            }
            self.compact_sequence_numbers(&mut lost);
            visit(Action::Lose(index), lost);
        }
    }

    /// Formats an action for a counterexample trace.
    pub(crate) fn describe_action(&self, state: &State, action: Action) -> String {
        match action {
            Action::Lose(slot) | Action::Deliver(slot) | Action::DeliverCopy(slot) => {
                format!("{action:?}: {:?}", state.packets_in_flight[usize::from(slot)])
            }
            Action::Begin
            | Action::Tick
            | Action::Timer(_)
            | Action::Ask(..)
            | Action::Campaign(_)
            | Action::Abdicate(_)
            | Action::HandOver(_)
            | Action::StepDown(_)
            | Action::Crash(_)
            | Action::Guarded(_)
            | Action::Tell(_)
            | Action::Transfer(_) => format!("{action:?}"),
        }
    }

    fn advance_one_tick(&mut self, state: &State) -> State {
        let mut next = *state;
        for node in 0..NODES {
            next.machine_indexes[node] = self
                .cached_outcome(node, state.machine_indexes[node], NodeInput::Tick)
                .next_machine_index;
            next.crashed_lease_ticks[node] = state.crashed_lease_ticks[node].saturating_sub(1);
        }
        let max_age = self.max_stamp_age();
        for packet in &mut next.packets_in_flight {
            if matches!(packet.kind, PacketKind::Hold | PacketKind::Ack) {
                packet.age = (packet.age + 1).min(max_age);
            }
        }
        next.packets_in_flight.sort_unstable();
        next
    }

    /// Returns the state after one node processes an input, or `None` if the input is blocked or changes nothing.
    fn state_after_input(&mut self, state: &State, node: usize, input: NodeInput) -> Option<State> {
        let mut next = *state;
        self.step_node(&mut next, node, input)?;
        self.compact_sequence_numbers(&mut next);
        Some(next).filter(|next| next != state)
    }

    /// Starts a campaign, unless the node's own vote gate defers it, which is equivalent to campaigning later.
    fn campaign(&mut self, state: &State, node: usize, kind: PacketKind) -> Option<State> {
        let raft = state.raft_states[node];
        if raft.is_leader || raft.term >= self.scope.max_term {
            return None;
        }
        let mut next = *state;
        let (me, term) = (u8::try_from(node).unwrap(), raft.term + 1);
        if matches!(kind, PacketKind::VoteRequest) {
            self.step_node(&mut next, node, NodeInput::Gate { candidate: me, term })?;
        }
        next.raft_states[node] =
            RaftState { term, voted_for: me + 1, votes_received: 1 << node, is_leader: false };
        for to in (0..NODES).filter(|to| *to != node) {
            let to = u8::try_from(to).unwrap();
            self.send_packet(&mut next, Packet { kind, to, from: me, term, ..Packet::NONE })?;
        }
        self.sync_raft_view(&mut next, node)?;
        Some(next)
    }

    fn step_down(&mut self, state: &State, node: usize) -> Option<State> {
        let mut next = *state;
        if !std::mem::take(&mut next.raft_states[node].is_leader) {
            return None;
        }
        self.sync_raft_view(&mut next, node)?;
        Some(next)
    }

    fn crash(&mut self, state: &State, node: usize) -> Option<State> {
        if state.crash_count >= self.scope.max_crashes {
            return None;
        }
        let mut next = *state;
        next.crash_count += 1;
        next.crashed_lease_ticks[node] = state.crashed_lease_ticks[node]
            .max(self.machine_summaries[usize::from(state.machine_indexes[node])].lease_ticks_left);
        next.raft_states[node].is_leader = false;
        next.raft_states[node].votes_received = 0;
        let cause = NodeInput::Restart { term: state.raft_states[node].term };
        next.machine_indexes[node] =
            self.cached_outcome(node, state.machine_indexes[node], cause).next_machine_index;
        self.compact_sequence_numbers(&mut next);
        Some(next)
    }

    /// Crashes a node's agent and lets its guard act. The guard kills a hung agent, removes the VIPs and then sends
    /// RELINQUISH, which may arrive at any later time, even long after the agent has restarted.
    fn crash_with_guard(&mut self, state: &State, node: usize) -> Option<State> {
        if !self.scope.has_guard {
            return None;
        }
        let summary = self.machine_summaries[usize::from(state.machine_indexes[node])];
        let mut next = self.crash(state, node)?;
        if !self.scope.agent_survives_guard {
            next.crashed_lease_ticks[node] = 0;
        }
        if let Some(term) = summary.tenure_term {
            let (kind, from) = (PacketKind::Relinquish, u8::try_from(node).unwrap());
            let seq = u8::try_from(summary.last_hold_seq).unwrap();
            for to in (0..NODES).filter(|to| *to != node) {
                let to = u8::try_from(to).unwrap();
                // A packet for which there is no free slot is lost.
                let _lost = self
                    .send_packet(&mut next, Packet { kind, from, to, term, seq, ..Packet::NONE });
            }
        }
        self.compact_sequence_numbers(&mut next);
        Some(next)
    }

    fn deliver_raft_view(&mut self, state: &State, node: usize) -> Option<State> {
        if !self.scope.raft_views_may_lag {
            return None;
        }
        let RaftState { term, is_leader, .. } = state.raft_states[node];
        self.state_after_input(state, node, NodeInput::RaftView { term, leads: is_leader })
    }

    fn transfer_leadership(&mut self, state: &State, node: usize) -> Option<State> {
        if !self.scope.transfers_bypass_the_gate || !state.raft_states[node].is_leader {
            return None;
        }
        let mut next = *state;
        let from = u8::try_from(node).unwrap();
        let to = if node == 0 { 1 } else { 0 };
        let term = state.raft_states[node].term;
        self.send_packet(
            &mut next,
            Packet { kind: PacketKind::CampaignNow, from, to, term, ..Packet::NONE },
        )?;
        Some(next).filter(|next| next != state)
    }

    /// Delivers a packet, without removing it from the network. Returns `None` if the recipient ignores it or its
    /// vote gate defers it. A deferred packet is equivalent to one that arrives later.
    fn deliver_packet(&mut self, state: &State, packet: Packet) -> Option<State> {
        let mut next = *state;
        let (from, node) = (usize::from(packet.from), usize::from(packet.to));
        let raft = &mut next.raft_states[node];
        match packet.kind {
            PacketKind::Hold | PacketKind::Ack | PacketKind::Relinquish => {
                self.step_node(&mut next, node, NodeInput::Packet(packet))?;
            }
            PacketKind::VoteRequest | PacketKind::ForcedVoteRequest => {
                let can_vote = raft.voted_for == 0 || raft.voted_for == packet.from + 1;
                let grants_vote = packet.term > raft.term
                    || (packet.term == raft.term && !raft.is_leader && can_vote);
                if !grants_vote {
                    return None;
                }
                let gate = NodeInput::Gate { candidate: packet.from, term: packet.term };
                if packet.kind == PacketKind::VoteRequest {
                    self.step_node(&mut next, node, gate)?;
                }
                let (term, voted_for) = (packet.term, packet.from + 1);
                next.raft_states[node] = RaftState { term, voted_for, ..RaftState::default() };
                let (from, to) = (packet.to, packet.from);
                self.send_packet(
                    &mut next,
                    Packet { kind: PacketKind::Grant, from, to, term, ..Packet::NONE },
                )?;
            }
            PacketKind::Grant => {
                if raft.term != packet.term
                    || raft.is_leader
                    || usize::from(raft.voted_for) != node + 1
                {
                    return None;
                }
                raft.votes_received |= 1 << from;
                raft.is_leader = raft.votes_received.count_ones() >= 2;
            }
            PacketKind::CampaignNow => {
                if raft.term != packet.term {
                    return None;
                }
                next = self.campaign(&next, node, PacketKind::ForcedVoteRequest)?;
            }
            PacketKind::None => return None,
        }
        self.sync_raft_view(&mut next, node)?;
        Some(next)
    }

    /// Steps one node's lease state machine and enqueues the packets that it sends. Returns `None` if the network is
    /// full, or if the vote gate defers the input.
    fn step_node(&mut self, state: &mut State, node: usize, input: NodeInput) -> Option<()> {
        let outcome = self.cached_outcome(node, state.machine_indexes[node], input);
        if matches!(input, NodeInput::Gate { .. }) && !outcome.vote_was_allowed {
            return None;
        }
        state.machine_indexes[node] = outcome.next_machine_index;
        for packet in outcome.sent_packets.into_iter().take_while(|packet| *packet != Packet::NONE)
        {
            self.send_packet(state, packet)?;
        }
        let raft = &mut state.raft_states[node];
        if outcome.step_down_term == Some(raft.term) && raft.is_leader {
            raft.is_leader = false;
            if !self.scope.raft_views_may_lag {
                let term = raft.term;
                self.step_node(state, node, NodeInput::RaftView { term, leads: false })?;
            }
        }
        Some(())
    }

    /// Passes a changed Raft state to the lease state machine, unless views lag, and compacts the state.
    fn sync_raft_view(&mut self, state: &mut State, node: usize) -> Option<()> {
        if !self.scope.raft_views_may_lag {
            let RaftState { term, is_leader, .. } = state.raft_states[node];
            self.step_node(state, node, NodeInput::RaftView { term, leads: is_leader })?;
        }
        self.compact_sequence_numbers(state);
        Some(())
    }

    /// Puts a packet in flight. Returns `None` if the network is full, which disables the action for now.
    fn send_packet(&self, state: &mut State, packet: Packet) -> Option<()> {
        let used = state
            .packets_in_flight
            .iter()
            .position(|slot| *slot == Packet::NONE)
            .unwrap_or(PACKET_SLOTS);
        if !state.packets_in_flight[..used].contains(&packet) {
            *state.packets_in_flight[..self.scope.max_messages_in_flight].get_mut(used)? = packet;
            state.packets_in_flight.sort_unstable();
        }
        Some(())
    }

    /// Replaces each sender's sequence numbers by their ranks among those in use, because only their order matters.
    fn compact_sequence_numbers(&mut self, state: &mut State) {
        for sender in 0..NODES {
            let mut used_seqs = 0u64;
            for (node, machine) in state.machine_indexes.into_iter().enumerate() {
                let summary = &self.machine_summaries[usize::from(machine)];
                if node == sender {
                    used_seqs |= 1 << summary.last_hold_seq;
                }
                if let Some((to, seq)) = summary.promised_node_and_seq
                    && to == sender
                {
                    used_seqs |= 1 << seq;
                }
            }
            for packet in &state.packets_in_flight {
                if usize::from(packet.from) == sender && packet.has_seq() {
                    used_seqs |= 1 << packet.seq;
                }
            }
            let rank = |seq: u64| u64::from((used_seqs & ((1 << seq) - 1)).count_ones());
            if used_seqs & (used_seqs + 1) == 0 {
                continue;
            }
            for number in &mut state.machine_indexes {
                let mut lease = self.state_machines[usize::from(*number)].clone();
                lease.normalize(
                    Mono(BASE_TIME),
                    |_| {},
                    |_| {},
                    |issuer, seq| {
                        if issuer == node_id(sender) {
                            *seq = rank(*seq);
                        }
                    },
                );
                *number = self.intern(lease);
            }
            for packet in &mut state.packets_in_flight {
                if usize::from(packet.from) == sender && packet.has_seq() {
                    packet.seq = u8::try_from(rank(packet.seq.into())).unwrap();
                }
            }
        }
        state.packets_in_flight.sort_unstable();
    }
}
