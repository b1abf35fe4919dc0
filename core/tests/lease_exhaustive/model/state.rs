//! The global state of the model, and its packed form for storing millions of states.

use super::{NODES, PACKET_SLOTS};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct State {
    /// Index of each node's interned lease state machine.
    pub(super) machine_indexes: [u16; NODES],
    pub(super) raft_states: [RaftState; NODES],
    /// For each node, the ticks left on the lease of a crashed run.
    pub(super) crashed_lease_ticks: [u8; NODES],
    pub(super) crash_count: u8,
    /// Sorted; unused slots are `Packet::NONE`.
    pub(super) packets_in_flight: [Packet; PACKET_SLOTS],
}

/// The election state of one Raft node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct RaftState {
    pub(super) term: u8,
    /// Index plus one of the node that this node voted for, or 0 if it has not voted.
    pub(super) voted_for: u8,
    /// Bit set of the nodes that voted for this node in this term.
    pub(super) votes_received: u8,
    pub(super) is_leader: bool,
}

/// A message in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Packet {
    pub(super) kind: PacketKind,
    pub(super) from: u8,
    pub(super) to: u8,
    pub(super) term: u8,
    /// Sequence number of a HOLD or RELINQUISH. Only the order of one sender's numbers matters.
    pub(super) seq: u8,
    /// For a HOLD or ACK, the ticks since the HOLD was sent; at most 7.
    pub(super) age: u8,
    /// Whether a HOLD requests the scope's alternative durations.
    pub(super) uses_alternate_durations: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum PacketKind {
    Hold,
    Ack,
    Relinquish,
    VoteRequest,
    ForcedVoteRequest,
    Grant,
    CampaignNow,
    /// No packet; sorts last.
    None,
}

impl PacketKind {
    const ALL: [Self; 8] = [
        Self::Hold,
        Self::Ack,
        Self::Relinquish,
        Self::VoteRequest,
        Self::ForcedVoteRequest,
        Self::Grant,
        Self::CampaignNow,
        Self::None,
    ];
}

impl Packet {
    pub(super) const NONE: Self = Self {
        kind: PacketKind::None,
        from: 0,
        to: 0,
        term: 0,
        seq: 0,
        age: 0,
        uses_alternate_durations: false,
    };
}

pub(crate) type PackedState = [u64; 3];

impl State {
    pub(crate) fn pack(&self) -> PackedState {
        let fold =
            |bits: u32, fields: &[u64]| fields.iter().fold(0, |all, field| all << bits | field);
        let machines = self.machine_indexes.map(u64::from);
        let rafts = self.raft_states.map(|raft| {
            let RaftState { term, voted_for, votes_received, is_leader } = raft;
            fold(3, &[term.into(), voted_for.into(), votes_received.into(), is_leader.into()])
        });
        let crashed_leases = self.crashed_lease_ticks.map(u64::from);
        let packets = self.packets_in_flight.map(|packet| u64::from(packet.pack()));
        [
            fold(16, &machines) << 16 | fold(4, &crashed_leases) << 4 | u64::from(self.crash_count),
            fold(12, &rafts),
            fold(16, &packets),
        ]
    }

    #[allow(clippy::cast_possible_truncation, reason = "the masks keep what was put in")]
    pub(crate) fn unpack(packed: PackedState) -> Self {
        let field =
            |word: usize, shift: usize, bits: u32| (packed[word] >> shift) & ((1 << bits) - 1);
        let mut state = Self {
            machine_indexes: [0; NODES],
            raft_states: [RaftState::default(); NODES],
            crashed_lease_ticks: [0; NODES],
            crash_count: field(0, 0, 4) as u8,
            packets_in_flight: [Packet::NONE; PACKET_SLOTS],
        };
        for node in 0..NODES {
            let from_end = NODES - 1 - node;
            state.machine_indexes[node] = field(0, 16 + 16 * from_end, 16) as u16;
            state.crashed_lease_ticks[node] = field(0, 4 + 4 * from_end, 4) as u8;
            let raft_field = |part: usize| field(1, 12 * from_end + 3 * part, 3) as u8;
            state.raft_states[node] = RaftState {
                term: raft_field(3),
                voted_for: raft_field(2),
                votes_received: raft_field(1),
                is_leader: raft_field(0) > 0,
            };
        }
        for (slot, packet) in state.packets_in_flight.iter_mut().enumerate() {
            *packet = Packet::unpack(field(2, 16 * (PACKET_SLOTS - 1 - slot), 16) as u16);
        }
        state
    }
}

impl Packet {
    pub(super) fn pack(&self) -> u16 {
        let kind = PacketKind::ALL.iter().position(|kind| *kind == self.kind).unwrap();
        let fields = [self.from, self.to, self.term].map(u16::from);
        let header =
            fields.into_iter().fold(u16::try_from(kind).unwrap(), |all, field| all << 2 | field);
        header << 7
            | u16::from(self.seq) << 4
            | u16::from(self.uses_alternate_durations) << 3
            | u16::from(self.age)
    }

    #[allow(clippy::cast_possible_truncation, reason = "the masks keep what was put in")]
    pub(super) fn unpack(packed: u16) -> Self {
        let field = |shift: u16, bits: u16| ((packed >> shift) & ((1 << bits) - 1)) as u8;
        let kind = PacketKind::ALL[usize::from(field(13, 3))];
        let [from, to, term] = [field(11, 2), field(9, 2), field(7, 2)];
        Self {
            kind,
            from,
            to,
            term,
            seq: field(4, 3),
            age: field(0, 3),
            uses_alternate_durations: field(3, 1) > 0,
        }
    }
}

/// A transition of the model. The `u8` is a node index, or a packet slot for `Lose` and the deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Begin,
    Tick,
    Timer(u8),
    /// The node switches to the alternative durations (`true`) or back to the default ones.
    Ask(u8, bool),
    Campaign(u8),
    Abdicate(u8),
    /// The leader releases its lease, but stays leader until the handover completes.
    HandOver(u8),
    /// Raft steps down on its own.
    StepDown(u8),
    Crash(u8),
    /// The agent crashes, and its guard sends RELINQUISH.
    Guarded(u8),
    /// The lease state machine receives its node's current Raft view.
    Tell(u8),
    /// The leader orders the other director to campaign immediately.
    Transfer(u8),
    Lose(u8),
    Deliver(u8),
    /// Delivers a packet, which stays in flight.
    DeliverCopy(u8),
}

impl Packet {
    pub(super) fn has_seq(&self) -> bool {
        matches!(self.kind, PacketKind::Hold | PacketKind::Relinquish)
    }
}
