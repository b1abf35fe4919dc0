//! What goes into a [`Node`](super::Node), and what it wants done.

use lvsmesh_core::lease::GateRequest;
use lvsmesh_core::membership::Change;
use lvsmesh_core::model::NodeId;
use raft::eraftpb::Message;

use crate::raft::status::RaftStatus;

/// One tick of [`NodeInput::Tick`], in milliseconds.
pub const TICK_MS: u64 = 10;

/// Something that happened outside the node.
#[derive(Clone, Debug, PartialEq)]
pub enum NodeInput {
    /// [`TICK_MS`] have passed.
    Tick,
    /// A peer's message arrived.
    Message(Box<Message>),
    /// Append this to the log, if this node leads.
    Propose {
        /// Comes back in [`NodeEffect::Apply`], [`NodeEffect::Lost`] or [`NodeEffect::Refused`].
        request: u64,
        /// Never empty: an empty entry is a new leader's first.
        data: Vec<u8>,
    },
    /// Change the configuration, if this node leads.
    Change {
        /// Comes back in [`NodeEffect::Configured`], [`NodeEffect::Lost`] or [`NodeEffect::Refused`].
        request: u64,
        /// One step.
        change: Change,
    },
    /// Ask the other voters whether they would elect this node. A fleet of one voter elects itself, and that goes through the gate.
    Campaign,
    /// Take the step that waits under this ticket.
    Pass(u64),
    /// Forget the step that waits under this ticket.
    Drop(u64),
    /// Lead or campaign no more in this term.
    StepDown {
        /// Nothing happens if the node is in another one.
        term: u64,
    },
    /// Hand the leadership of this term to this voter, and lead it no more: at once if that is no voter, else when it has taken over or, unless
    /// it does within 300 ms, then. No proposals are taken meanwhile.
    HandOver {
        /// Nothing happens if the node does not lead in it; if it campaigns in it, it steps down.
        term: u64,
        /// The successor.
        to: NodeId,
    },
    /// Voters with a higher priority and a log as new as the candidate's refuse their votes, unless it was told to campaign by the leader.
    SetPriority(i64),
    /// The state machine as of the newest applied entry: stored, and the log before it dropped. Ignored if more was applied meanwhile, so it has
    /// to be the first input after the effects that led to it.
    Snapshot {
        /// The newest entry that it contains.
        index: u64,
        /// Its encoding.
        data: Vec<u8>,
        /// How many entries before it stay, for followers that lag a little.
        keep: u64,
    },
    /// This entry is committed, as an earlier run knew. Ignored unless the log has it.
    Committed {
        /// Its index.
        index: u64,
        /// Its term.
        term: u64,
    },
    /// Messages to this node are lost: what is in flight to it must be sent again.
    Unreachable(NodeId),
}

/// Something that the caller must now do, in the order given.
#[derive(Clone, Debug, PartialEq)]
pub enum NodeEffect {
    /// Send a message; losing it is legal.
    Send(Message),
    /// Ask the lease whether this step may be taken; answer [`NodeInput::Pass`] or [`NodeInput::Drop`].
    Gate(GateRequest),
    /// Replace the state machine.
    Restore {
        /// The newest entry that it contains.
        index: u64,
        /// Its encoding.
        data: Vec<u8>,
    },
    /// Apply a committed entry.
    Apply(Committed),
    /// A configuration change was applied, by this node's own request. What it led to is in the next [`NodeEffect::View`].
    Configured {
        /// Of the [`NodeInput::Change`].
        request: u64,
    },
    /// This node's log no longer has what was asked for: another leader's entry is in its place. It was almost certainly never committed; whoever
    /// repeats it must look first.
    Lost {
        /// Of the proposal or change.
        request: u64,
    },
    /// The proposal or change was refused before it was tried.
    Refused {
        /// Of the proposal or change.
        request: u64,
        why: Refusal,
    },
    /// The leader of the current term was heard from.
    LeaderHeard,
    /// The view changed.
    View(RaftStatus),
    /// A follower needs a snapshot newer than the stored one: answer [`NodeInput::Snapshot`].
    SnapshotWanted,
}

/// A committed entry with content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// What was proposed.
    pub data: Vec<u8>,
    /// Of the [`NodeInput::Propose`], if this node proposed it since it started.
    pub request: Option<u64>,
}

/// Why a proposal was not tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Another node leads, or none does.
    NotLeader(Option<NodeId>),
    /// Leadership is being handed over, or too much waits to be committed.
    Busy,
    /// Another configuration change is not applied yet, or this one makes no sense in the present configuration.
    Configuration,
}
