//! Tests whether a live holder answers this standby's probes in time. Only then do unanswered probes prove it dead.

use std::time::Duration;

use crate::time::Mono;

/// Consecutive replies needed to pass. A single reply may be a coincidental gratuitous ARP.
const REQUIRED_REPLIES: u8 = 2;
/// Probe interval until the test has passed or failed.
const INITIAL_PROBE_INTERVAL: Duration = Duration::from_millis(450);
/// Probe interval once the test has passed or failed.
const STEADY_PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// Consecutive unanswered probes after which the test has failed.
const MAX_MISSES: u8 = 10;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct ProbeTest {
    sent_at: Option<Mono>,
    /// When the outstanding probe times out.
    reply_deadline: Option<Mono>,
    replies: u8,
    misses: u8,
}

impl ProbeTest {
    pub(super) const fn has_passed(&self) -> bool {
        self.replies >= REQUIRED_REPLIES
    }

    pub(super) fn is_pending(&self, now: Mono) -> bool {
        self.reply_deadline.is_some_and(|deadline| now <= deadline)
    }

    /// Starts a probe if one is due, and returns whether to send it. Called at each heartbeat.
    pub(super) fn start_probe_if_due(&mut self, now: Mono, timeout: Duration) -> bool {
        if self.reply_deadline.take_if(|deadline| now > *deadline).is_some() {
            (self.replies, self.misses) = (0, self.misses.saturating_add(1));
        }
        let interval = if self.has_passed() || self.misses >= MAX_MISSES {
            STEADY_PROBE_INTERVAL
        } else {
            INITIAL_PROBE_INTERVAL
        };
        let due = self.sent_at.is_none_or(|sent_at| now.since(sent_at) >= interval);
        if due {
            (self.sent_at, self.reply_deadline) = (Some(now), Some(now.after(timeout)));
        }
        due
    }

    pub(super) fn record_reply(&mut self, now: Mono) {
        if self.is_pending(now) {
            (self.reply_deadline, self.replies, self.misses) =
                (None, self.replies.saturating_add(1), 0);
        }
    }
}
