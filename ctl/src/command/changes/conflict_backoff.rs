//! Spaces out the retries of an edit that conflicts with concurrent changes.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

/// Attempts that are made however short the timeout is.
const MIN_ATTEMPTS: u32 = 5;
const FIRST_WINDOW_MS: u64 = 50;
const MAX_WINDOW_MS: u64 = 1000;

/// Exponential backoff with full jitter, so that commands that start together do not collide again.
#[derive(Debug)]
pub(crate) struct ConflictBackoff {
    /// Only the delays count against the timeout, because an attempt may try the change or ask a question.
    remaining: Duration,
    attempts: u32,
    window_ms: u64,
}

impl ConflictBackoff {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { remaining: timeout, attempts: 0, window_ms: FIRST_WINDOW_MS }
    }

    /// Records a conflict. Returns the delay before the next attempt, or `None` to give up.
    pub(crate) fn next_delay(&mut self) -> Option<Duration> {
        self.attempts += 1;
        let remaining = self.remaining;
        let delay =
            Duration::from_millis(RandomState::new().hash_one(self.attempts) % self.window_ms);
        self.remaining = remaining.saturating_sub(delay);
        self.window_ms = (2 * self.window_ms).min(MAX_WINDOW_MS);
        (self.attempts < MIN_ATTEMPTS || !remaining.is_zero()).then_some(delay.min(remaining))
    }
}
