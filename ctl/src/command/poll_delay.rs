//! The pauses of a command that polls.

use std::time::Duration;

const FIRST_DELAY: Duration = Duration::from_millis(5);
const MAX_DELAY: Duration = Duration::from_millis(500);

/// Starts short, because most work is done within milliseconds, and doubles.
#[derive(Debug)]
pub(crate) struct PollDelay(Duration);

impl Default for PollDelay {
    fn default() -> Self {
        Self(FIRST_DELAY)
    }
}

impl PollDelay {
    pub(crate) async fn sleep(&mut self) {
        tokio::time::sleep(self.0).await;
        self.0 = MAX_DELAY.min(self.0 * 2);
    }
}
