//! Decides when to send a notification to a target, and up to which event.
//!
//! Events that occur close together are batched into one message. Failed deliveries are retried with exponential
//! backoff.

use std::time::Duration;

use crate::time::Mono;

/// How long a target's events are batched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchTiming {
    /// A batch is sent after this time without a new event.
    pub quiet: Duration,
    /// Maximum time that the first event of a batch waits, even if events keep arriving.
    pub longest: Duration,
    /// Minimum interval between messages.
    pub apart: Duration,
}

impl BatchTiming {
    /// Timing for mail. Long enough to batch related events: a failed director is reported some seconds after the VIPs
    /// move, and a failed rack within one round of health checks.
    pub const MAIL: Self = Self {
        quiet: Duration::from_secs(10),
        longest: Duration::from_secs(30),
        apart: Duration::from_mins(1),
    };

    /// Timing for webhooks, whose receivers can handle more frequent messages.
    pub const WEBHOOK: Self = Self {
        quiet: Duration::from_secs(1),
        longest: Duration::from_secs(5),
        apart: Duration::from_secs(2),
    };

    /// `DingTalk` blocks a robot for ten minutes after 20 messages in a minute. A rejected message is posted twice.
    pub const DINGTALK: Self = Self { apart: Duration::from_secs(7), ..Self::WEBHOOK };
}

/// Delay after the first failure. Doubles with each further failure.
const INITIAL_BACKOFF: Duration = Duration::from_secs(5);
const MAX_BACKOFF: Duration = Duration::from_mins(5);

/// Number of failed attempts after which a message goes only to the recipients that accept it.
const ATTEMPTS_FOR_ALL_RECIPIENTS: u32 = 2;

/// The next step for a target's sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchAction {
    /// Wait for a new event.
    Wait,
    /// Wait for a new event, or until this time.
    Until(Mono),
    /// Send a message that ends with this event number.
    Send(u64),
}

/// Batching and retry state for one target. Not replicated, so a new leader may send slightly early.
#[derive(Clone, Debug)]
pub struct Batcher {
    timing: BatchTiming,
    pending_events: Option<PendingEvents>,
    last_sent_at: Option<Mono>,
    consecutive_failures: u32,
    last_failed_at: Mono,
}

#[derive(Clone, Copy, Debug)]
struct PendingEvents {
    newest_event_number: u64,
    first_seen_at: Mono,
    newest_seen_at: Mono,
}

impl Batcher {
    #[must_use]
    pub const fn new(timing: BatchTiming) -> Self {
        Self {
            timing,
            pending_events: None,
            last_sent_at: None,
            consecutive_failures: 0,
            last_failed_at: Mono(0),
        }
    }

    /// Returns the next action. `last` is the newest event number, and `done` the last one delivered. `begun` is the
    /// last event of a message that was sent but may not have arrived, or 0 if there is none.
    pub fn next_action(&mut self, now: Mono, last: u64, done: u64, begun: u64) -> BatchAction {
        if last <= done {
            self.pending_events = None;
            return BatchAction::Wait;
        }
        let pending = match self.pending_events {
            Some(pending) if pending.newest_event_number == last => pending,
            Some(pending) => {
                PendingEvents { newest_event_number: last, newest_seen_at: now, ..pending }
            }
            None => {
                PendingEvents { newest_event_number: last, first_seen_at: now, newest_seen_at: now }
            }
        };
        self.pending_events = Some(pending);
        let failures = self.consecutive_failures;
        if failures > 0 {
            let backoff =
                INITIAL_BACKOFF.saturating_mul(1 << (failures - 1).min(16)).min(MAX_BACKOFF);
            let retry_at = self.last_failed_at.after(backoff);
            if now < retry_at {
                return BatchAction::Until(retry_at);
            }
        }
        if begun > done {
            return BatchAction::Send(begun);
        }
        let BatchTiming { quiet, longest, apart } = self.timing;
        let due = pending.newest_seen_at.after(quiet).min(pending.first_seen_at.after(longest));
        let due = self.last_sent_at.map_or(due, |sent| due.max(sent.after(apart)));
        if now < due { BatchAction::Until(due) } else { BatchAction::Send(last) }
    }

    /// Whether a recipient that defers the next attempt makes it fail for the other recipients too.
    #[must_use]
    pub const fn waits_for_all_recipients(&self) -> bool {
        self.consecutive_failures < ATTEMPTS_FOR_ALL_RECIPIENTS
    }

    /// Records a successful delivery.
    pub fn sent(&mut self, now: Mono) {
        self.last_sent_at = Some(now);
        self.pending_events = None;
        self.consecutive_failures = 0;
    }

    /// Records a failed or unconfirmed delivery.
    pub fn failed(&mut self, now: Mono) {
        self.consecutive_failures = self.consecutive_failures.saturating_add(1);
        self.last_failed_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    enum Input {
        /// The newest event has this number.
        Newest(u64),
        /// A message up to this event was delivered.
        Arrives(u64),
        /// A message up to this event failed.
        Fails(u64),
    }
    use Input::{Arrives, Fails, Newest};

    #[test]
    fn events_are_batched_and_failures_retried_with_backoff() {
        let at = |second: u64| Mono(second * 1_000_000_000);
        let until = |second| BatchAction::Until(at(second));
        #[rustfmt::skip]
        let steps = [
            // s    input           expected action
            (0,     Newest(0),        BatchAction::Wait),
            (10,    Newest(1),        until(20)),
            (13,    Newest(90),       until(23)),
            (16,    Newest(100),      until(26)),
            (26,    Newest(100),      BatchAction::Send(100)),
            (26,    Arrives(100),   BatchAction::Wait),
            // Delayed by the minimum interval between messages.
            (30,    Newest(101),      until(86)),
            (86,    Newest(102),      BatchAction::Send(102)),
            (93,    Fails(102),     until(98)),
            (98,    Newest(103),      BatchAction::Send(102)),
            (99,    Fails(102),     until(109)),
            (110,   Fails(102),     until(130)),
            (131,   Arrives(102),   until(191)),
            (191,   Newest(103),      BatchAction::Send(103)),
            (191,   Arrives(103),   BatchAction::Wait),
            // Continuous events are sent after the maximum wait.
            (300,   Newest(104),      until(310)),
            (309,   Newest(105),      until(319)),
            (318,   Newest(106),      until(328)),
            (327,   Newest(107),      until(330)),
            (330,   Newest(108),      BatchAction::Send(108)),
        ];
        let mut batcher = Batcher::new(BatchTiming::MAIL);
        let (mut last, mut done, mut begun) = (0, 0, 0);
        for (second, input, expected) in steps {
            match input {
                Newest(number) => last = number,
                Arrives(upto) => {
                    (done, begun) = (upto, upto);
                    batcher.sent(at(second));
                }
                Fails(upto) => {
                    begun = upto;
                    batcher.failed(at(second));
                }
            }
            assert_eq!(
                batcher.next_action(at(second), last, done, begun),
                expected,
                "after {second} s"
            );
        }
    }

    #[test]
    fn new_leader_resends_unconfirmed_batch() {
        let mut batcher = Batcher::new(BatchTiming::MAIL);
        assert_eq!(batcher.next_action(Mono(0), 9, 3, 7), BatchAction::Send(7));
        for failures in 1..40 {
            batcher.failed(Mono(0));
            let backoff = Duration::from_secs(5 << (failures - 1).min(6)).min(MAX_BACKOFF);
            assert_eq!(
                batcher.next_action(Mono(0), 9, 3, 7),
                BatchAction::Until(Mono(0).after(backoff))
            );
        }
    }
}
