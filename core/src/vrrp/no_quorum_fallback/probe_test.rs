//! Tests whether a live holder answers this standby's probes in time. Only then do unanswered probes prove it dead.

use std::time::Duration;

use crate::time::Mono;

/// Consecutive replies that prove the holder answers probes. A single one may be a coincidental gratuitous ARP.
const REQUIRED_REPLIES: u8 = 2;
/// Interval between test probes until it is known whether the holder answers.
const INITIAL_PROBE_INTERVAL: Duration = Duration::from_millis(450);
/// Interval between test probes once it is known whether the holder answers.
const STEADY_PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// Consecutive unanswered probes after which the test has failed.
const MAX_MISSES: u8 = 10;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct ProbeTest {
    probe_sent_at: Option<Mono>,
    /// When the outstanding probe times out.
    reply_deadline: Option<Mono>,
    consecutive_replies: u8,
    consecutive_misses: u8,
}

impl ProbeTest {
    pub(super) const fn has_passed(&self) -> bool {
        self.consecutive_replies >= REQUIRED_REPLIES
    }

    pub(super) fn is_pending(&self, now: Mono) -> bool {
        self.reply_deadline.is_some_and(|deadline| now <= deadline)
    }

    /// Starts a probe if one is due, and returns whether to send it. Called at each heartbeat.
    pub(super) fn start_probe_if_due(&mut self, now: Mono, timeout: Duration) -> bool {
        if self.reply_deadline.take_if(|deadline| now > *deadline).is_some() {
            (self.consecutive_replies, self.consecutive_misses) =
                (0, self.consecutive_misses.saturating_add(1));
        }
        let interval = if self.has_passed() || self.consecutive_misses >= MAX_MISSES {
            STEADY_PROBE_INTERVAL
        } else {
            INITIAL_PROBE_INTERVAL
        };
        let due = self.probe_sent_at.is_none_or(|sent_at| now.since(sent_at) >= interval);
        if due {
            (self.probe_sent_at, self.reply_deadline) = (Some(now), Some(now.after(timeout)));
        }
        due
    }

    pub(super) fn record_reply(&mut self, now: Mono) {
        if self.is_pending(now) {
            (self.reply_deadline, self.consecutive_replies, self.consecutive_misses) =
                (None, self.consecutive_replies.saturating_add(1), 0);
        }
    }
}
