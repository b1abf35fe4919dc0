//! Memory shared by agent and guard for fast-changing values. It outlives the agent, and writes need no system call.

use std::io;
use std::path::Path;
use std::time::Duration;

use lvsmesh_kernel::raw::SharedWords;

const SHARED_MEMORY_FILE: &str = "guard.page";

const TERM_INDEX: usize = 0;
const LAST_SEQ_INDEX: usize = 1;
const HOLDING_INDEX: usize = 2;
const ITERATIONS_INDEX: usize = 3;
const LEASE_DURATION_INDEX: usize = 4;

/// The memory page in which the lease thread publishes its tenure and liveness to the guard.
#[derive(Clone, Copy, Debug)]
pub struct SharedMemory(SharedWords);

impl SharedMemory {
    /// Creates the shared memory. The agent calls this once no older guard is running.
    pub(super) fn create(run_dir: &Path) -> io::Result<Self> {
        SharedWords::create(&run_dir.join(SHARED_MEMORY_FILE)).map(Self)
    }

    pub(super) fn open(run_dir: &Path) -> io::Result<Self> {
        SharedWords::open(&run_dir.join(SHARED_MEMORY_FILE)).map(Self)
    }

    /// Sets the term of the current tenure and the sequence number of its newest HOLD, or `None` if there is nothing to
    /// relinquish. Call it before sending that HOLD.
    ///
    /// The agent may die between the two writes. Sequence numbers increase across all terms of a run. So a new number
    /// with an old term affects only a tenure that has ended, while a new term with an old number would cancel nothing.
    /// The number is written first, so that only the former can occur.
    pub(crate) fn set_tenure(&self, tenure: Option<(u64, u64)>) {
        match tenure {
            Some((term, last_seq)) => {
                self.0.set(LAST_SEQ_INDEX, last_seq);
                self.0.set(TERM_INDEX, term);
            }
            None => self.0.set(TERM_INDEX, 0),
        }
    }

    /// Returns the current tenure's Raft term and the sequence number of its newest HOLD, if there is a tenure.
    pub(super) fn tenure(&self) -> Option<(u64, u64)> {
        let term = self.0.get(TERM_INDEX);
        (term != 0).then(|| (term, self.0.get(LAST_SEQ_INDEX)))
    }

    /// Sets whether the VIPs are claimed. The guard checks for a hung lease thread only while they are.
    pub(crate) fn set_holding(&self, holding: bool) {
        self.0.set(HOLDING_INDEX, holding.into());
    }

    pub(super) fn is_holding(&self) -> bool {
        self.0.get(HOLDING_INDEX) != 0
    }

    /// Sets the lease duration; a holder that hangs for this long has lost its lease. Call it before sending a HOLD.
    pub(crate) fn set_lease(&self, lease: Duration) {
        self.0.set(LEASE_DURATION_INDEX, u64::try_from(lease.as_nanos()).unwrap_or(u64::MAX));
    }

    /// Returns the duration stored by [`set_lease`](Self::set_lease), or `None` before its first call.
    pub(super) fn lease_duration(&self) -> Option<Duration> {
        Some(Duration::from_nanos(self.0.get(LEASE_DURATION_INDEX)))
            .filter(|lease| !lease.is_zero())
    }

    pub(crate) fn count_loop_iteration(&self) {
        self.0.set(ITERATIONS_INDEX, self.0.get(ITERATIONS_INDEX).wrapping_add(1));
    }

    pub(super) fn loop_iteration_count(&self) -> u64 {
        self.0.get(ITERATIONS_INDEX)
    }
}

/// Detects a hung lease thread by polling the shared memory.
#[derive(Debug, Default)]
pub(super) struct HangDetector {
    last_iteration_count: u64,
    consecutive_stalled_checks: u32,
}

/// Number of consecutive checks without a loop iteration after which the lease thread counts as hung. Counting checks
/// instead of time avoids a false alarm when the guard itself is starved of CPU.
pub(super) const CHECKS_UNTIL_HUNG: u32 = 8;

impl HangDetector {
    /// Samples the lease thread's iteration count. Returns whether it has been stuck for [`CHECKS_UNTIL_HUNG`] calls.
    pub(super) fn check_for_hang(&mut self, page: &SharedMemory) -> bool {
        let iterations = page.loop_iteration_count();
        if iterations != self.last_iteration_count || !page.is_holding() {
            *self = Self { last_iteration_count: iterations, consecutive_stalled_checks: 0 };
        } else {
            self.consecutive_stalled_checks += 1;
        }
        self.consecutive_stalled_checks >= CHECKS_UNTIL_HUNG
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn temp_shared_memory() -> SharedMemory {
        SharedMemory::create(tempfile::tempdir().unwrap().path()).unwrap()
    }

    #[test]
    fn values_are_visible_through_a_second_mapping() {
        let directory = tempfile::tempdir().unwrap();
        let (page, other) = (
            SharedMemory::create(directory.path()).unwrap(),
            SharedMemory::open(directory.path()).unwrap(),
        );
        assert_eq!(other.tenure(), None);
        page.set_tenure(Some((7, 31)));
        page.set_holding(true);
        assert_eq!((other.tenure(), other.is_holding()), (Some((7, 31)), true));
        assert_eq!(other.lease_duration(), None);
        page.set_lease(Duration::from_millis(170));
        assert_eq!(other.lease_duration(), Some(Duration::from_millis(170)));
        page.set_tenure(None);
        page.set_holding(false);
        assert_eq!((other.tenure(), other.is_holding()), (None, false));
    }

    #[test]
    fn hang_is_detected_only_when_lease_loop_stalls_while_holding_vips() {
        let page = temp_shared_memory();
        let mut detector = HangDetector::default();
        for _ in 0..100 {
            assert!(!detector.check_for_hang(&page), "it holds nothing");
        }
        page.set_holding(true);
        for _ in 0..100 {
            page.count_loop_iteration();
            assert!(!detector.check_for_hang(&page), "it moves");
        }
        for _ in 1..CHECKS_UNTIL_HUNG {
            assert!(!detector.check_for_hang(&page), "not for long enough");
        }
        assert!(detector.check_for_hang(&page));
        page.count_loop_iteration();
        assert!(!detector.check_for_hang(&page), "it moves again");
    }
}
