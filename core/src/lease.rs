//! The lease protocol, which decides until when the Raft leader may answer for the fleet's VIPs.
//!
//! *Inputs*: lease datagrams, Raft's state, vote requests and the clock. *Outputs*: datagrams, permission to vote, and
//! VIP claims and releases. Raft elects the leader. This state machine limits how long the leader may *emit* (answer
//! ARP, send adverts, keep a VIP), and prevents an election while another node's lease may be valid.
//!
//! `docs/adr/0002-lease-decides-until-when.md` has the numbered rules and the safety argument. In short:
//!
//! - A *voter* that acknowledges a HOLD promises not to elect another node for the duration P (`vote_withholding`).
//! - A *holder* relies on a majority's promises for the shorter duration L, counted from before it sent the HOLD
//!   (`holder`).
//! - When a promise expires, voters campaign. Their order and timing affect only speed, never safety
//!   (`campaign_timing`).
//!
//! One [`Lease`] plays all three roles, so that one thread decides both promises and votes and they cannot race.

mod adaptive_timing;
mod campaign_timing;
mod config;
mod effects;
mod heartbeat_loss;
mod holder;
mod requested_lease_durations;
mod state;
mod state_machine;
pub mod timing;
mod vote_withholding;
mod voters;
pub mod wire;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::model::NodeId;
use crate::time::Mono;
pub(crate) use adaptive_timing::GrowthCause;
pub use config::{Faults, LeaseConfig};
pub use effects::Effects;
pub use heartbeat_loss::{HeartbeatLoss, LinkLoss};
pub use state::{Lease, Phase, Promise};
pub use state_machine::Status;
pub use timing::{Adaptive, Profile, RuleBroken, Span, Timing};
pub use wire::Message;

/// Maximum number of voters: five, plus room for membership changes in progress. With more, no node gets a lease.
pub(crate) const VOTERS_MAX: usize = 9;

/// How long a leader may be sent [`Input::CommitPending`] in one term.
pub const MAX_FIRST_COMMIT_WAIT: Duration = Duration::from_secs(30);

/// An input to the lease state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The time returned by [`Lease::deadline`] was reached. Spurious timer inputs are harmless.
    Timer,
    /// An authenticated datagram from a fleet member arrived.
    Datagram {
        /// The sender, from the authenticated header.
        from: NodeId,
        message: Message,
    },
    /// Raft's term, leader or commit state changed.
    Raft(RaftView),
    /// Raft received an append or heartbeat from the leader. This can delay a campaign, but never extends a promise.
    LeaderHeard,
    /// The voters of the *applied* Raft configuration. Change one voter at a time, so that consecutive majorities
    /// intersect. A node that is not listed neither holds nor campaigns. It still makes promises, because its own view
    /// may be stale.
    Voters(BTreeSet<NodeId>),
    /// This node's applied log index. ACKs carry it so that the holder can choose an up-to-date successor.
    Applied(u64),
    /// This node's eligibility to hold the VIPs, or its election rank, changed.
    Standing(Standing),
    /// Raft requests permission for a step that could elect a leader, and waits for [`Effect::Pass`].
    Gate(GateRequest),
    /// The IPVS table for this epoch is programmed, so the VIPs may be claimed.
    TableReady {
        /// The epoch of the corresponding [`Effect::Prepare`].
        epoch: u64,
    },
    /// This leader has written its first entry, and a majority is reachable. It keeps its lease for another
    /// [`Timing::patience`], although it cannot claim the VIPs yet.
    CommitPending,
    /// Release the lease now, for a planned move, a clean shutdown or a lost carrier.
    Abdicate {
        /// The target of the leadership transfer; other nodes delay their campaigns. It must still win its own lease.
        successor: Option<NodeId>,
    },
    /// Sets the promise, lease and heartbeat durations from the next HOLD on. For tests; see also [`Timing::adaptive`].
    Ask(Span),
    /// Overrides [`Timing::release_margin`], the time before expiry at which an unrenewed lease is released. This only
    /// affects how long a holder waits for a late renewal. Use zero if no address must be removed from an interface,
    /// because each emission checks the lease. The holder then waits until expiry, and after that, without emitting,
    /// for as long as the promises can last.
    ReleaseMargin(Duration),
    /// The machine was suspended or its clock went backwards, which invalidates its lease.
    Suspended,
}

/// The part of Raft's state that the lease depends on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RaftView {
    pub term: u64,
    pub leader: Option<NodeId>,
    /// Whether this node is the leader *and* has applied every entry of earlier terms.
    pub settled: bool,
}

/// A node's eligibility to hold the VIPs, and its election rank.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Standing {
    /// Whether the node is a director with carrier, a computed plan, and a kernel that supports the plan.
    pub eligible: bool,
    /// Position in the campaign order. 0 is the most preferred director; witnesses come after all directors.
    pub rank: u8,
    /// Whether the node is a voting real server, which campaigns late and never holds the VIPs.
    pub witness: bool,
}

impl std::fmt::Display for Standing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match *self {
            Self { witness: true, .. } => {
                f.write_str("is a witness: it votes but never holds the VIPs")
            }
            Self { eligible: false, .. } => {
                f.write_str("is not eligible to hold the VIPs at the moment")
            }
            Self { rank: 0, .. } => f.write_str("is first in line for the VIPs"),
            // The rank is no count of directors, because a fault or a drain adds to it.
            Self { .. } => f.write_str("is eligible for the VIPs, but not first in line"),
        }
    }
}

/// Raft's request for permission to take a step that could elect a leader, such as a vote (ADR 0002 rule 2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GateRequest {
    /// Request ID chosen by the caller, and returned in [`Effect::Pass`] or [`Effect::Drop`].
    pub ticket: u64,
    /// The node that the step could elect.
    pub candidate: NodeId,
    /// The term in which the candidate would lead.
    pub term: u64,
    /// Whether the step casts a vote, including the self-vote after a won pre-vote. False for a pre-vote.
    pub binding: bool,
}

/// An action that the caller must perform. Order matters: an [`Effect::Release`] must reach the kernel before a later
/// [`Effect::Send`] of a RELINQUISH, and before a later [`Effect::Pass`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Effect {
    Send {
        to: NodeId,
        message: Message,
    },
    /// Let Raft take the step with this ticket.
    Pass(u64),
    /// Discard the step with this ticket, because it was superseded or is obsolete.
    Drop(u64),
    /// Start a Raft campaign. The self-vote after a won pre-vote must still pass the vote gate.
    Campaign,
    /// Make Raft step down as leader of `term`.
    StepDown {
        term: u64,
    },
    /// Make Raft transfer the leadership of `term` to `to`, and step down when that completes or times out.
    HandOver {
        term: u64,
        to: NodeId,
    },
    /// A lease was won: program the IPVS table, then send [`Input::TableReady`].
    Prepare {
        /// The tenure's number, which is its Raft term.
        epoch: u64,
    },
    /// Claim the VIPs: address, advert, then gratuitous ARP, each only while [`Lease::may_emit`] is true.
    Claim {
        /// The tenure's number, which is its Raft term.
        epoch: u64,
        /// Current expiry time of the lease. [`Effect::Extend`] updates it.
        until: Mono,
    },
    /// The lease was renewed, and now expires at `until`.
    Extend {
        until: Mono,
    },
    /// The lease expired and a renewal is pending. Emit nothing until [`Effect::Resume`] or [`Effect::Release`].
    Lapse,
    /// The expired lease was renewed, and no other node can have held the VIPs meanwhile. Send what was skipped.
    Resume {
        until: Mono,
    },
    /// Release the VIPs and stop emitting immediately. An unrenewed lease is released [`Timing::release_margin`] (or
    /// [`Input::ReleaseMargin`]) before it expires, or after an [`Effect::Lapse`] if the renewal fails.
    Release {
        /// The number of the tenure that ended.
        epoch: u64,
        why: Loss,
    },
}

/// Why a tenure ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Loss {
    /// No majority acknowledged a HOLD in time.
    Expired,
    /// Raft has another leader or a higher term.
    Deposed,
    /// The lease was released on request ([`Input::Abdicate`]).
    Abdicated,
    /// The machine was suspended, or its clock went backwards.
    Suspended,
    /// The node is no longer eligible, or no longer a voter.
    Ineligible,
}

impl std::fmt::Display for Loss {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Expired => "a majority did not renew it in time",
            Self::Deposed => "another node is the leader",
            Self::Abdicated => "it was handed over",
            Self::Suspended => "this machine was paused",
            Self::Ineligible => "this node is no longer eligible",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These texts are logged for operators, who do not know this module's identifiers.
    #[test]
    fn eligibility_and_rank_are_displayed_as_plain_text() {
        let display = |eligible, rank, witness| Standing { eligible, rank, witness }.to_string();
        assert_eq!(display(true, 0, false), "is first in line for the VIPs");
        assert_eq!(display(true, 6, false), "is eligible for the VIPs, but not first in line");
        assert_eq!(display(false, 0, false), "is not eligible to hold the VIPs at the moment");
        assert_eq!(display(false, 3, true), "is a witness: it votes but never holds the VIPs");
    }
}
