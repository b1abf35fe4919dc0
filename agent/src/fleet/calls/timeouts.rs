//! Timeouts for calls to other nodes.

use std::time::Duration;

use lvsmesh_core::lease::Timing;

/// Timeouts derived from the lease timing, which reflects the latency of the machines and the network.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    /// Maximum time to wait for a leader: enough for several elections, but short enough that a user waits for the "no
    /// quorum" error.
    pub leader: Duration,
    /// Timeout of a status request to one node. A status query of the fleet waits for the slowest node.
    pub answer: Duration,
    /// Minimum time between two changes of the voters: two heartbeat intervals, so that the lease is renewed in
    /// between. A lease does not survive two changes without a renewal.
    pub settle: Duration,
}

impl From<&Timing> for Timeouts {
    fn from(timing: &Timing) -> Self {
        let longest = timing.longest();
        Self {
            leader: Duration::from_secs(4) + longest.promise * 3,
            answer: Duration::from_secs(1).max(longest.promise * 2),
            settle: longest.beat * 2,
        }
    }
}
