//! Configuration of the lease state machine.

use std::time::Duration;

use super::{Span, Timing};
use crate::model::NodeId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseConfig {
    pub id: NodeId,
    /// The VIP group that the lease covers. Messages for other groups are ignored.
    pub group: u32,
    pub timing: Timing,
    /// Raft's *persisted* term at startup. HOLDs of older terms are refused, even after a restart (ADR 0002 rule 7).
    pub term: u64,
    /// Has no effect without the `fault-injection` feature.
    pub faults: Faults,
}

impl LeaseConfig {
    /// Creates the configuration for group 0, the only group in use.
    #[must_use]
    pub fn new(id: NodeId, timing: Timing, term: u64) -> Self {
        Self { id, group: 0, timing, term, faults: Faults::default() }
    }

    /// Returns the injected faults, or none in a build without the `fault-injection` feature.
    pub(super) fn injected_faults(&self) -> Faults {
        if cfg!(feature = "fault-injection") { self.faults } else { Faults::default() }
    }

    /// Returns the lease duration for `span`: how long the holder may rely on a voter's promise.
    pub(super) fn lease_duration(&self, span: Span) -> Duration {
        if self.injected_faults().lease_outlives_promise { span.promise * 2 } else { span.lease }
    }
}

/// Fault injection for tests: each flag disables one safety rule, to show that the tests detect its absence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "each is one rule left out, and they are independent"
)]
pub struct Faults {
    /// The holder relies on a promise for longer than the promise lasts.
    pub lease_outlives_promise: bool,
    /// The holder counts the lease from the arrival of the ACK instead of the HOLD's stamp.
    pub lease_from_arrival: bool,
    /// A restarted voter votes without waiting for its earlier promises to expire.
    pub silence_ignored: bool,
    /// A voter votes for itself while its promise to another node is valid.
    pub campaign_under_promise: bool,
    /// The holder sends RELINQUISH but keeps holding.
    pub kept_after_relinquishing: bool,
    /// A RELINQUISH also cancels promises for HOLDs that were sent after it.
    pub relinquish_unfenced: bool,
    /// A node may hold again in a term that it gave up.
    pub term_reused: bool,
    /// The vote gate passes every request.
    pub gate_open: bool,
    /// The holder emits without checking whether its lease has expired.
    pub emission_unchecked: bool,
    /// An ACK counts with the currently requested lease duration instead of that of its HOLD.
    pub worth_of_present_span: bool,
    /// Older promises are not capped when the holder requests a shorter one.
    pub shorter_uncapped: bool,
    /// A leader without a lease keeps sending HOLDs after it has voted for another node.
    pub outvoted_unnoticed: bool,
}
