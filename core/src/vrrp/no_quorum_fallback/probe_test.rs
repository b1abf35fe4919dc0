//! Tests whether a live holder answers this standby's probes in time. Only then do unanswered probes show its death.

use std::time::Duration;

use crate::time::Mono;

/// Consecutive replies that are needed. A single one may be a gratuitous ARP that came by chance.
const REPLIES: u8 = 2;
/// Between two probes until the result is clear.
const RETRY: Duration = Duration::from_millis(450);
/// Between two probes afterwards.
const INTERVAL: Duration = Duration::from_secs(10);
/// After so many unanswered probes the result is clear too.
const MISSES: u8 = 10;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct ProbeTest {
    sent: Option<Mono>,
    /// When the unanswered probe times out.
    pending: Option<Mono>,
    replies: u8,
    misses: u8,
}

impl ProbeTest {
    pub(super) const fn has_passed(&self) -> bool {
        self.replies >= REPLIES
    }

    pub(super) fn is_pending(&self, now: Mono) -> bool {
        self.pending.is_some_and(|deadline| now <= deadline)
    }

    /// Called at each heartbeat. Returns whether to send a probe.
    pub(super) fn start(&mut self, now: Mono, timeout: Duration) -> bool {
        if self.pending.take_if(|deadline| now > *deadline).is_some() {
            (self.replies, self.misses) = (0, self.misses.saturating_add(1));
        }
        let pause = if self.has_passed() || self.misses >= MISSES { INTERVAL } else { RETRY };
        let due = self.sent.is_none_or(|sent| now.since(sent) >= pause);
        if due {
            (self.sent, self.pending) = (Some(now), Some(now.after(timeout)));
        }
        due
    }

    pub(super) fn answered(&mut self, now: Mono) {
        if self.is_pending(now) {
            (self.pending, self.replies, self.misses) = (None, self.replies.saturating_add(1), 0);
        }
    }
}
