//! The states of the no-quorum state machine, each with the data that exists only in that state.

use crate::time::Mono;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Phase {
    Idle,
    Probing(Attempt),
    Master(Mastership),
}

impl Phase {
    /// Returns the reason for the takeover that is in progress, if there is one.
    pub(super) const fn takeover_reason(self) -> Option<TakeoverReason> {
        match self {
            Self::Probing(attempt) => Some(attempt.reason),
            Self::Idle | Self::Master(_) => None,
        }
    }
}

/// The progress of a takeover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Attempt {
    pub(super) reason: TakeoverReason,
    pub(super) started_at: Mono,
    pub(super) next_probe_at: Mono,
    /// Probes since the last reply.
    pub(super) probes_sent: u8,
    pub(super) table_ready: bool,
    pub(super) arbiter_replied: bool,
}

/// The timers of a holder without a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Mastership {
    /// Whether the group was kept after a lease expired, rather than taken over.
    pub(super) sticky: bool,
    pub(super) next_arbiter_probe_at: Mono,
    pub(super) arbiter_replied_at: Mono,
    /// When this node last defended the addresses against another machine's claim.
    pub(super) defended_at: Option<Mono>,
}

/// The reason why a director probes the addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum TakeoverReason {
    /// The holder sent a priority-0 advert.
    PriorityZero,
    /// The holder's heartbeats have stopped.
    HeartbeatsStopped,
    /// There is no quorum, and two adverts are missing.
    NoQuorum,
    /// There may be a leader, but no router advertises.
    Abandoned,
    /// The holder is unfit.
    Preempt,
    /// This node is the holder, but was stalled for so long that another node may have taken over.
    Reclaim { sticky: bool },
}

impl TakeoverReason {
    pub(super) const fn requires_lost_quorum(self) -> bool {
        matches!(self, Self::PriorityZero | Self::HeartbeatsStopped | Self::NoQuorum)
    }
}
