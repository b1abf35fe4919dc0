//! Interns lease state machines, and memoizes their response to each input.

use std::time::Duration;

use lvsmesh_core::lease::wire::RelinquishSender;
use lvsmesh_core::lease::{
    Effect, Effects, GateRequest, Input, Lease, LeaseConfig, Message, Phase, RaftView, Span,
    Standing, Timing,
};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::time::Mono;

use super::state::{Packet, PacketKind};
use super::{BASE_TIME, DIRECTORS, Model, NODES, Scope};

/// A compact, hashable input for one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum NodeInput {
    Timer,
    Packet(Packet),
    Gate { candidate: u8, term: u8 },
    RaftView { term: u8, leads: bool },
    Abdicate,
    HandOver,
    SwitchDurations { use_alternate: bool },
    Tick,
    Restart { term: u8 },
}

impl NodeInput {
    fn cache_key(self) -> u64 {
        match self {
            Self::Packet(packet) => packet.pack().into(),
            Self::Gate { candidate, term } => 1 << 16 | u64::from(candidate) << 8 | u64::from(term),
            Self::RaftView { term, leads } => 2 << 16 | u64::from(term) << 8 | u64::from(leads),
            Self::Restart { term } => 3 << 16 | u64::from(term),
            Self::Timer => 4 << 16,
            Self::Abdicate => 5 << 16,
            Self::Tick => 6 << 16,
            Self::HandOver => 7 << 16,
            Self::SwitchDurations { use_alternate } => 8 << 16 | u64::from(use_alternate),
        }
    }
}

/// The result of applying a [`NodeInput`] to a lease state machine.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outcome {
    pub(super) next_machine_index: u16,
    /// Unused slots are `Packet::NONE`, at the end.
    pub(super) sent_packets: [Packet; 6],
    pub(super) vote_was_allowed: bool,
    pub(super) step_down_term: Option<u8>,
}

impl Outcome {
    const EMPTY: Self = Self {
        next_machine_index: 0,
        sent_packets: [Packet::NONE; 6],
        vote_was_allowed: false,
        step_down_term: None,
    };
}

/// Cached properties of an interned lease state machine.
#[derive(Clone, Copy, Debug)]
pub(super) struct MachineSummary {
    pub(super) lease_ticks_left: u8,
    /// Whether the VIPs are claimed and the lease has expired.
    pub(super) lapsed: bool,
    pub(super) last_hold_seq: u64,
    pub(super) tenure_term: Option<u8>,
    /// The node that has this voter's promise, and the sequence number of the acknowledged HOLD.
    pub(super) promised_node_and_seq: Option<(usize, u64)>,
}

impl Model {
    /// Returns the memoized result of applying `input` to an interned state machine.
    pub(super) fn cached_outcome(
        &mut self,
        node: usize,
        machine: u16,
        input: NodeInput,
    ) -> Outcome {
        let key = u64::from(machine) << 32 | input.cache_key();
        if let Some(outcome) = self.outcome_cache.get(&key) {
            return *outcome;
        }
        let outcome = self.compute_outcome(node, machine, input);
        self.outcome_cache.insert(key, outcome);
        outcome
    }

    pub(super) fn compute_outcome(
        &mut self,
        node: usize,
        next_machine_index: u16,
        node_input: NodeInput,
    ) -> Outcome {
        let mut lease = self.state_machines[usize::from(next_machine_index)].clone();
        let mut out = Effects::new();
        let input = match node_input {
            NodeInput::Tick => {
                let oldest_stamp = BASE_TIME - u64::from(self.max_stamp_age());
                // Past deadlines are equivalent to now, and stamps that no longer count to the oldest stamp.
                lease.normalize(
                    Mono(BASE_TIME),
                    |until| until.0 = until.0.saturating_sub(1).max(BASE_TIME),
                    |stamp| stamp.0 = (stamp.0 - 1).max(oldest_stamp),
                    |_, _| {},
                );
                return self.outcome_without_effects(lease);
            }
            NodeInput::Restart { term } => {
                // The promise record survives the process.
                let restart_wait_until = lease.bound_until();
                let lease = self.start_machine(node, term, restart_wait_until);
                return self.outcome_without_effects(lease);
            }
            NodeInput::Timer => Input::Timer,
            NodeInput::Abdicate => Input::Abdicate { successor: None },
            NodeInput::HandOver => {
                Input::Abdicate { successor: Some(node_id((node + 1) % DIRECTORS)) }
            }
            NodeInput::SwitchDurations { use_alternate } => {
                Input::Ask(self.requested_durations(use_alternate))
            }
            NodeInput::RaftView { term, leads } => {
                let leader = leads.then(|| node_id(node));
                Input::Raft(RaftView {
                    term: term.into(),
                    leader,
                    settled: self.scope.leader_claims_vips,
                })
            }
            NodeInput::Gate { candidate, term } => Input::Gate(GateRequest {
                ticket: 0,
                candidate: node_id(candidate.into()),
                term: term.into(),
                binding: true,
            }),
            NodeInput::Packet(packet) => Input::Datagram {
                from: node_id(packet.from.into()),
                message: self.to_message(packet),
            },
        };
        lease.step(Mono(BASE_TIME), input, &mut out);
        let mut outcome = Outcome { next_machine_index, ..Outcome::EMPTY };
        let mut prepared_epoch = None;
        let mut sent_count = 0;
        for effect in &out {
            match *effect {
                Effect::Send { to, message } => {
                    if let Some(packet) = self.to_packet(node, to, message) {
                        outcome.sent_packets[sent_count] = packet;
                        sent_count += 1;
                    }
                }
                Effect::Pass(_) => outcome.vote_was_allowed = true,
                Effect::StepDown { term } => {
                    outcome.step_down_term = Some(u8::try_from(term).unwrap());
                }
                Effect::Prepare { epoch } => prepared_epoch = Some(epoch),
                // Raft leads on until another node is elected or it steps down. Both are separate actions.
                Effect::HandOver { .. }
                | Effect::Drop(_)
                | Effect::Campaign
                | Effect::Claim { .. }
                | Effect::Extend { .. }
                | Effect::Lapse
                | Effect::Resume { .. }
                | Effect::Release { .. } => {}
            }
        }
        if matches!(node_input, NodeInput::Gate { .. }) && !outcome.vote_was_allowed {
            // Keep the previous machine: a deferred request is modelled as still in flight.
            return outcome;
        }
        if let Some(epoch) = prepared_epoch {
            // This step can only claim, and sends nothing: the previous step has already sent the heartbeat.
            lease.step(Mono(BASE_TIME), Input::TableReady { epoch }, &mut out);
        }
        outcome.next_machine_index = self.intern(lease);
        outcome
    }

    pub(super) fn outcome_without_effects(&mut self, lease: Lease) -> Outcome {
        let next_machine_index = self.intern(lease);
        Outcome { next_machine_index, ..Outcome::EMPTY }
    }

    pub(super) fn start_machine(&self, node: usize, term: u8, restart_wait_until: Mono) -> Lease {
        let span = self.requested_durations(false);
        let timing = Timing {
            span,
            adaptive: None,
            grows_under_load: false,
            promise_max: span.promise.max(self.requested_durations(true).promise),
            release_margin: ticks(0),
            // Giving up is an explicit action in this model, so it needs no timeout.
            patience: ticks(u64::MAX),
            grace: ticks(u64::MAX),
            stagger_first: ticks(0),
            stagger_step: ticks(0),
            stagger_witness: ticks(0),
            retry: ticks(0),
            relinquish_every: ticks(1),
            relinquish_times: 1,
        };
        let mut config = LeaseConfig::new(node_id(node), timing, term.into());
        config.faults = self.scope.faults;
        let mut lease = Lease::new(config, restart_wait_until);
        let mut out = Effects::new();
        let eligible = node < DIRECTORS;
        let standing = Standing { eligible, rank: 0, witness: !eligible };
        let voters = (0..NODES).map(node_id).collect();
        lease.step(Mono(BASE_TIME), Input::Voters(voters), &mut out);
        lease.step(Mono(BASE_TIME), Input::Standing(standing), &mut out);
        lease
    }

    /// Returns the durations that a HOLD requests: the scope's default or its alternative.
    fn requested_durations(&self, use_alternate: bool) -> Span {
        let (promise, lease) = match self.scope.alternate_duration_ticks.filter(|_| use_alternate) {
            Some(use_alternate) => (use_alternate, use_alternate),
            None => (self.scope.promise_ticks, self.scope.lease_ticks),
        };
        Span { promise: ticks(promise), lease: ticks(lease), beat: ticks(1) }
    }

    /// Normalizes a state machine, interns it, and returns its index.
    pub(super) fn intern(&mut self, mut lease: Lease) -> u16 {
        let oldest_stamp = BASE_TIME - u64::from(self.max_stamp_age());
        lease.normalize(
            Mono(BASE_TIME),
            |until| until.0 = until.0.max(BASE_TIME),
            |stamp| stamp.0 = stamp.0.max(oldest_stamp),
            |_, _| {},
        );
        if let Some(machine) = self.machine_indexes.get(&lease) {
            return *machine;
        }
        let machine = u16::try_from(self.state_machines.len()).expect("few machines are distinct");
        let status = lease.status(Mono(BASE_TIME));
        let until = lease.lease_until().unwrap_or_default();
        let lease_ticks_left = u8::try_from(until.0.saturating_sub(BASE_TIME)).unwrap();
        if lease_ticks_left > 0 {
            self.won_tenure_bitset |=
                1 << (usize::try_from(status.epoch).unwrap() * NODES + node_index(lease.id()));
        }
        let promised_node_and_seq =
            lease.promise().map(|promise| (node_index(promise.to), promise.seq));
        let tenure_term = status.phase.map(|_| u8::try_from(status.epoch).unwrap());
        let lapsed = status.phase == Some(Phase::Holding) && lease_ticks_left == 0;
        self.machine_summaries.push(MachineSummary {
            lease_ticks_left,
            lapsed,
            last_hold_seq: status.last_seq,
            tenure_term,
            promised_node_and_seq,
        });
        self.state_machines.push(lease.clone());
        self.machine_indexes.insert(lease, machine);
        machine
    }

    /// Returns the age, in ticks, at which an ACK for a HOLD can no longer grant a lease.
    pub(super) fn max_stamp_age(&self) -> u8 {
        let Scope { promise_ticks, lease_ticks, alternate_duration_ticks, faults, .. } = self.scope;
        let lease_duration =
            if faults.lease_outlives_promise { promise_ticks * 2 } else { lease_ticks };
        u8::try_from(lease_duration.max(alternate_duration_ticks.unwrap_or(0))).unwrap()
    }

    /// Converts a message to a packet. NACK and BUSY are not modelled: a NACK makes the holder give up, which it may do
    /// at any time anyway, and BUSY affects only timing.
    fn to_packet(&self, node: usize, to: NodeId, message: Message) -> Option<Packet> {
        let from = u8::try_from(node).unwrap();
        let to = u8::try_from(to.0 - 1).unwrap();
        let to_u8 = |value: u64| u8::try_from(value).unwrap();
        let age = |stamp: Mono| to_u8(BASE_TIME - stamp.0);
        let empty = Packet { from, to, ..Packet::NONE };
        match message {
            Message::Hold { term, seq, stamp, promise, .. } => {
                let (kind, term, seq, age) =
                    (PacketKind::Hold, to_u8(term), to_u8(seq), age(stamp));
                let uses_alternate_durations = promise != self.requested_durations(false).promise;
                Some(Packet { kind, term, seq, age, uses_alternate_durations, ..empty })
            }
            Message::Ack { term, echo, .. } => {
                Some(Packet { kind: PacketKind::Ack, term: to_u8(term), age: age(echo), ..empty })
            }
            Message::Relinquish { term, last_seq, .. } => {
                let (kind, term, seq) = (PacketKind::Relinquish, to_u8(term), to_u8(last_seq));
                Some(Packet { kind, term, seq, ..empty })
            }
            Message::Nack { .. } | Message::Busy { .. } => None,
        }
    }

    pub(super) fn to_message(&self, packet: Packet) -> Message {
        let (group, epoch, term) = (0, packet.term.into(), packet.term.into());
        let (seq, stamp) = (packet.seq.into(), Mono(BASE_TIME - u64::from(packet.age)));
        match packet.kind {
            PacketKind::Hold => {
                let promise = self.requested_durations(packet.uses_alternate_durations).promise;
                Message::Hold { group, epoch, term, seq, stamp, promise, hint: None }
            }
            PacketKind::Ack => {
                Message::Ack { group, epoch, term, seq, echo: stamp, applied: 0, eligible: false }
            }
            PacketKind::Relinquish => {
                let (successor, by) = (None, RelinquishSender::Agent);
                Message::Relinquish { group, epoch, term, last_seq: seq, successor, by }
            }
            PacketKind::VoteRequest
            | PacketKind::ForcedVoteRequest
            | PacketKind::Grant
            | PacketKind::CampaignNow
            | PacketKind::None => unreachable!("{:?} is Raft's, not the machine's", packet.kind),
        }
    }
}

fn node_index(node: NodeId) -> usize {
    usize::try_from(node.0 - 1).unwrap()
}

fn ticks(ticks: u64) -> Duration {
    Duration::from_nanos(ticks)
}

/// Node 0 has id 1.
pub(super) fn node_id(node: usize) -> NodeId {
    NodeId(node as u64 + 1)
}
