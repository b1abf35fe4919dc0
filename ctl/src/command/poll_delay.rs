//! The pauses of a command that polls.

use std::time::Duration;

/// Starts short, because most work is done within milliseconds, and doubles up to a limit.
#[derive(Debug)]
pub(crate) struct PollDelay {
    next: Duration,
    limit: Duration,
}

impl Default for PollDelay {
    fn default() -> Self {
        Self { next: Duration::from_millis(5), limit: Duration::from_millis(500) }
    }
}

impl PollDelay {
    /// For polls that run health checks or list connections.
    pub(crate) const fn for_costly_polls() -> Self {
        Self { next: Duration::from_millis(50), limit: Duration::from_secs(1) }
    }

    pub(crate) async fn sleep(&mut self) {
        tokio::time::sleep(self.next).await;
        self.next = self.limit.min(self.next * 2);
    }
}
