//! How long other nodes are waited for.

use std::time::Duration;

use lvsmesh_core::lease::Timing;

/// Derived from the lease's timing, which says how slow the machines and the network are.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// How long a leader is looked for: several elections, but not so long that nobody would wait for the answer "no quorum".
    pub leader: Duration,
    /// How long a node may take to say how it is. Everybody who asks for the status waits for the slowest.
    pub answer: Duration,
    /// Between two changes of who votes: two beats, so that the lease is renewed under the one before the next. Across two changes without a
    /// renewal between them no lease stands.
    pub settle: Duration,
}

impl From<&Timing> for Timeouts {
    fn from(timing: &Timing) -> Self {
        let span = timing.longest();
        Self {
            leader: Duration::from_secs(4) + span.promise * 3,
            answer: Duration::from_secs(1).max(span.promise * 2),
            settle: span.beat * 2,
        }
    }
}

// Names of earlier releases.
#[doc(hidden)]
pub use Timeouts as Pace;
