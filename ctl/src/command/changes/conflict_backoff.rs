//! Spaces out the retries of an edit that conflicts with concurrent changes.

use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

/// Attempts that are made even after the timeout, which a prompt or `--wait` may have used up.
const MIN_ATTEMPTS: u32 = 5;
const FIRST_WINDOW_MS: u64 = 50;
const MAX_WINDOW_MS: u64 = 1000;

/// Exponential backoff with full jitter, so that commands that start together do not collide again.
#[derive(Debug)]
pub(crate) struct ConflictBackoff {
    started_at: Instant,
    timeout: Duration,
    attempts: u32,
    window_ms: u64,
}

impl ConflictBackoff {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { started_at: Instant::now(), timeout, attempts: 0, window_ms: FIRST_WINDOW_MS }
    }

    /// Records a conflict. Returns the delay before the next attempt, or `None` to give up.
    pub(crate) fn next_delay(&mut self) -> Option<Duration> {
        self.attempts += 1;
        let remaining = self.timeout.saturating_sub(self.started_at.elapsed());
        let delay =
            Duration::from_millis(RandomState::new().hash_one(self.attempts) % self.window_ms);
        self.window_ms = (2 * self.window_ms).min(MAX_WINDOW_MS);
        (self.attempts < MIN_ATTEMPTS || !remaining.is_zero()).then_some(delay.min(remaining))
    }
}
