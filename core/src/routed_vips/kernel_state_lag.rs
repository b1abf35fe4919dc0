//! Whether a director's kernel keeps up with the leader's log.

use std::time::Duration;

use crate::time::Mono;

/// How long a director may be without a leader, or behind it, and stay ready. An election takes less.
pub const PATIENCE: Duration = Duration::from_secs(10);

/// What the leader and the reconciler last reported.
#[derive(Clone, Copy, Debug)]
pub struct Freshness {
    started: Mono,
    heard: Option<Mono>,
    /// A log index that the leader had applied at that time, and the kernel has not reached yet.
    goal: Option<(u64, Mono)>,
    /// The kernel has everything that the leader had then.
    current: Option<Mono>,
}

impl Freshness {
    /// For an agent that starts now.
    #[must_use]
    pub const fn new(now: Mono) -> Self {
        Self { started: now, heard: None, goal: None, current: None }
    }

    /// A leader with a majority has applied the log up to `index`.
    pub fn heard(&mut self, now: Mono, index: u64) {
        self.heard = Some(now);
        // A fleet that was recovered from one node may have a shorter log.
        self.goal = self.goal.filter(|(goal, _)| *goal <= index).or(Some((index, now)));
    }

    /// The reconciler has finished a round for the log up to `index`.
    pub fn reconciled(&mut self, index: u64) {
        if let Some((_, at)) = self.goal.take_if(|(goal, _)| *goal <= index) {
            self.current = Some(at);
        }
    }

    /// Whether no leader with a majority has answered for [`PATIENCE`].
    #[must_use]
    pub fn has_lost_log(&self, now: Mono) -> bool {
        now.since(self.heard.unwrap_or(self.started)) >= PATIENCE
    }

    /// Why the kernel may be out of date.
    #[must_use]
    pub fn doubt(&self, now: Mono) -> Option<&'static str> {
        if self.has_lost_log(now) {
            return Some("it cannot reach a leader that has a quorum");
        }
        (now.since(self.current.unwrap_or(self.started)) >= PATIENCE)
            .then_some("it has not applied the latest changes to its kernel")
    }

    /// Whether the kernel has caught up with a leader since the agent started.
    #[must_use]
    pub const fn has_caught_up(&self) -> bool {
        self.current.is_some()
    }
}
