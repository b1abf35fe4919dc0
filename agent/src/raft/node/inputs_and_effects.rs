//! Inputs and effects of a [`Node`](super::Node).

use lvsmesh_core::lease::GateRequest;
use lvsmesh_core::membership::Change;
use lvsmesh_core::model::NodeId;
use raft::eraftpb::Message;

use crate::raft::status::RaftStatus;

/// Duration of one [`NodeInput::Tick`] in milliseconds.
pub(crate) const TICK_MS: u64 = 10;

/// An event or command for a Raft node.
#[derive(Clone, Debug, PartialEq)]
pub enum NodeInput {
    /// [`TICK_MS`] have passed.
    Tick,
    /// A peer's message arrived.
    Message(Box<Message>),
    /// Append an entry to the log. Refused unless this node is the leader.
    Propose {
        /// Request ID, echoed in [`NodeEffect::Apply`], [`NodeEffect::Lost`] or [`NodeEffect::Refused`].
        request: u64,
        /// Must not be empty, because an empty entry is a new leader's no-op.
        data: Vec<u8>,
    },
    /// Propose a membership change. Refused unless this node is the leader.
    Change {
        /// Request ID, echoed in [`NodeEffect::Configured`], [`NodeEffect::Lost`] or [`NodeEffect::Refused`].
        request: u64,
        change: Change,
    },
    /// Start a pre-vote. A sole voter would elect itself at once, so its campaign goes through the vote gate.
    Campaign,
    /// Perform the vote or campaign that is parked at the vote gate under this ticket.
    Pass(u64),
    /// Discard the vote or campaign that is parked at the vote gate under this ticket.
    Drop(u64),
    /// Whether the lease's heartbeats show the leader to every voter, so that Raft's own may be rare.
    Steady(bool),
    /// Stop leading or campaigning in `term`. Ignored in any other term.
    StepDown { term: u64 },
    /// Transfer leadership of `term`, and refuse proposals meanwhile. The node steps down in any case: at once if `to`
    /// is not a voter, and otherwise when `to` takes over or after 300 ms.
    HandOver {
        /// The term to give up. A candidate in this term steps down; in any other term the input is ignored.
        term: u64,
        /// The successor.
        to: NodeId,
    },
    /// Set the election priority. A voter with a higher priority and an equally up-to-date log rejects the candidate,
    /// except in a leadership transfer.
    SetPriority(i64),
    /// Store a snapshot at the last applied entry and compact the log. Ignored if more entries were applied meanwhile,
    /// so it must be the first input after the effects that led to it.
    Snapshot {
        /// Index of the last entry included in the snapshot.
        index: u64,
        /// The encoded state machine.
        data: Vec<u8>,
        /// Number of entries to keep before `index`, for slightly lagging followers.
        keep: u64,
    },
    /// A previous run recorded this entry as committed. Ignored unless the log contains the entry.
    Committed { index: u64, term: u64 },
    /// Messages to this peer are being lost, so those in flight must be retransmitted.
    Unreachable(NodeId),
}

/// An action that the caller must perform, in the order returned.
#[derive(Clone, Debug, PartialEq)]
pub enum NodeEffect {
    /// Send a message, which may be lost.
    Send(Message),
    /// Submit a vote or campaign to the vote gate. Reply with [`NodeInput::Pass`] or [`NodeInput::Drop`].
    Gate(GateRequest),
    /// Replace the state machine with a snapshot.
    Restore {
        /// Index of the last entry included in the snapshot.
        index: u64,
        /// The encoded state machine.
        data: Vec<u8>,
    },
    /// Apply a committed entry.
    Apply(Committed),
    /// A configuration change that this node proposed was applied. The next [`NodeEffect::View`] has the result.
    Configured {
        /// Request ID of the [`NodeInput::Change`].
        request: u64,
    },
    /// Another leader's entry has replaced the proposed entry, which was almost certainly never committed. The caller
    /// must check that before it retries.
    Lost {
        /// Request ID of the proposal or change.
        request: u64,
    },
    /// The proposal or change was refused without being appended.
    Refused {
        /// Request ID of the proposal or change.
        request: u64,
        why: Refusal,
    },
    /// A message arrived from the leader of the current term.
    LeaderHeard,
    /// The node's status has changed.
    View(RaftStatus),
    /// A follower needs a snapshot newer than the stored one. Reply with [`NodeInput::Snapshot`].
    SnapshotWanted,
}

/// A committed, non-empty log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    pub index: u64,
    pub term: u64,
    pub data: Vec<u8>,
    /// Request ID of the [`NodeInput::Propose`], if this node proposed the entry since it started.
    pub request: Option<u64>,
}

/// The reason why a proposal was not appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// This node is not the leader. Contains the leader, if known.
    NotLeader(Option<NodeId>),
    /// A leadership transfer is in progress, or too much data is uncommitted.
    Busy,
    /// Another configuration change is pending, or this change is invalid in the current configuration.
    Configuration,
}
