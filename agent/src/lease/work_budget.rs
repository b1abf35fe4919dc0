//! Limits the time that one iteration of the lease thread spends on single addresses.
//!
//! The engine limits their number, but the time for each varies a hundredfold with the addresses that the kernel has.

use std::time::Duration;

/// The limit under a long lease. Both kinds of work must fit well into the 50 ms for which a holder without a lease may
/// send after it has read its sockets.
const MAX_LIMIT: Duration = Duration::from_millis(10);
/// Each kind of work may take this fraction of a lease, so that the next heartbeat leaves in time.
const LEASE_DIVISOR: u32 = 16;

/// The kinds of work have separate limits, so that an address is announced in the iteration that adds it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Work {
    /// Adding, renewing and removing addresses.
    Addresses,
    Announcements,
}

/// The time that the current iteration has spent.
#[derive(Debug)]
pub(super) struct WorkBudget {
    limit: Duration,
    on_addresses: Duration,
    on_announcements: Duration,
}

impl WorkBudget {
    pub(super) fn new(lease: Duration) -> Self {
        Self {
            limit: (lease / LEASE_DIVISOR).min(MAX_LIMIT),
            on_addresses: Duration::ZERO,
            on_announcements: Duration::ZERO,
        }
    }

    pub(super) fn has_time_for(&self, work: Work) -> bool {
        match work {
            Work::Addresses => self.on_addresses < self.limit,
            Work::Announcements => self.on_announcements < self.limit,
        }
    }

    pub(super) fn spend(&mut self, work: Work, time: Duration) {
        match work {
            Work::Addresses => self.on_addresses += time,
            Work::Announcements => self.on_announcements += time,
        }
    }

    pub(super) fn spent(&self) -> Duration {
        self.on_addresses + self.on_announcements
    }
}
