//! Whether a director's kernel keeps up with the leader's log.

use std::time::Duration;

use crate::time::Mono;

/// Maximum time that a director stays ready while it has no leader or lags behind the leader. Longer than an election.
pub const MAX_STALENESS: Duration = Duration::from_secs(10);

/// Tracks how recently the kernel state matched the leader's log.
#[derive(Clone, Copy, Debug)]
pub struct Freshness {
    started_at: Mono,
    leader_contact_at: Option<Mono>,
    /// A log index that the kernel has not reached yet, and when the leader reported it as applied.
    awaited_log_index: Option<(u64, Mono)>,
    /// The kernel has all log entries that the leader had applied up to this time.
    up_to_date_at: Option<Mono>,
}

impl Freshness {
    /// Creates the tracker for an agent that starts at `now`.
    #[must_use]
    pub const fn new(now: Mono) -> Self {
        Self {
            started_at: now,
            leader_contact_at: None,
            awaited_log_index: None,
            up_to_date_at: None,
        }
    }

    /// Records that a leader with a quorum has applied the log up to `index`.
    pub fn record_leader_index(&mut self, now: Mono, index: u64) {
        self.leader_contact_at = Some(now);
        // A fleet that was recovered from one node may have a shorter log.
        self.awaited_log_index =
            self.awaited_log_index.filter(|(target, _)| *target <= index).or(Some((index, now)));
    }

    /// Records that the reconciler has finished a round for the log up to `index`.
    pub fn reconciled(&mut self, index: u64) {
        if let Some((_, reported_at)) =
            self.awaited_log_index.take_if(|(target, _)| *target <= index)
        {
            self.up_to_date_at = Some(reported_at);
        }
    }

    /// Whether no leader with a quorum has responded for [`MAX_STALENESS`].
    #[must_use]
    pub fn has_lost_leader(&self, now: Mono) -> bool {
        now.since(self.leader_contact_at.unwrap_or(self.started_at)) >= MAX_STALENESS
    }

    /// Returns why the kernel state may be out of date, if it may be.
    #[must_use]
    pub fn stale_reason(&self, now: Mono) -> Option<&'static str> {
        if self.has_lost_leader(now) {
            return Some("it cannot reach a leader that has a quorum");
        }
        (now.since(self.up_to_date_at.unwrap_or(self.started_at)) >= MAX_STALENESS)
            .then_some("it has not applied the latest changes to its kernel")
    }

    /// Whether the kernel has caught up with a leader since the agent started.
    #[must_use]
    pub const fn has_caught_up(&self) -> bool {
        self.up_to_date_at.is_some()
    }
}
