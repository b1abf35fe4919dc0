//! When a target is told.
//!
//! *In*: the number of the last event, and what became of each message. *Out*: when to send the next one, and up to which event. Things that happen together
//! make one message; a target that takes none is tried again and again, less and less often.

use std::time::Duration;

use crate::time::Mono;

/// How long a target's events are batched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchTiming {
    /// When nothing has happened for so long, the rest belongs to the next message.
    pub quiet: Duration,
    /// However much goes on, the first event waits no longer than this.
    pub longest: Duration,
    /// Messages are at least this far apart.
    pub apart: Duration,
}

impl BatchTiming {
    /// A failed director is missed some seconds after the VIPs have moved, and a failed rack within a round of checks.
    pub const MAIL: Self = Self {
        quiet: Duration::from_secs(10),
        longest: Duration::from_secs(30),
        apart: Duration::from_secs(60),
    };

    /// Programs read faster.
    pub const WEBHOOK: Self = Self {
        quiet: Duration::from_secs(1),
        longest: Duration::from_secs(5),
        apart: Duration::from_secs(2),
    };

    /// `DingTalk` blocks a robot for ten minutes after 20 messages in a minute. A rejected message is posted twice.
    pub const DINGTALK: Self = Self { apart: Duration::from_secs(7), ..Self::WEBHOOK };
}

/// After the first failure; doubled after each further one.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
/// The longest pause.
const LONGEST_PAUSE: Duration = Duration::from_secs(300);

/// What to do about a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchAction {
    /// Nothing, until something happens.
    Wait,
    /// Nothing, until something happens or that moment has come.
    Until(Mono),
    /// Send a message that ends with the event of that number.
    Send(u64),
}

/// One target's messages, as the leader sees them. A new leader knows no more than the replicated state, and may be a little early.
#[derive(Clone, Debug)]
pub struct Batcher {
    patience: BatchTiming,
    /// Number of the newest event, and when it and the first one that waits were seen.
    waiting: Option<(u64, Mono, Mono)>,
    sent: Option<Mono>,
    /// How many attempts have failed in a row, and when the last one did.
    failed: (u32, Mono),
}

impl Batcher {
    /// Of a target that nothing was sent to lately.
    #[must_use]
    pub const fn new(patience: BatchTiming) -> Self {
        Self { patience, waiting: None, sent: None, failed: (0, Mono(0)) }
    }

    /// What to do now. `last`: number of the newest event; `done`: up to which the target was told. `begun`: up to which a message goes that was sent
    /// before and may not have arrived; 0 if there is none.
    pub fn turn(&mut self, now: Mono, last: u64, done: u64, begun: u64) -> BatchAction {
        if last <= done {
            self.waiting = None;
            return BatchAction::Wait;
        }
        let (first, newest) = match self.waiting {
            Some((known, first, newest)) if known == last => (first, newest),
            Some((_, first, _)) => (first, now),
            None => (now, now),
        };
        self.waiting = Some((last, first, newest));
        let (failures, at) = self.failed;
        if failures > 0 {
            let pause = FIRST_PAUSE.saturating_mul(1 << (failures - 1).min(16)).min(LONGEST_PAUSE);
            let next = at.after(pause);
            if now < next {
                return BatchAction::Until(next);
            }
        }
        if begun > done {
            return BatchAction::Send(begun);
        }
        let BatchTiming { quiet, longest, apart } = self.patience;
        let due = newest.after(quiet).min(first.after(longest));
        let due = self.sent.map_or(due, |sent| due.max(sent.after(apart)));
        if now < due { BatchAction::Until(due) } else { BatchAction::Send(last) }
    }

    /// Notes that a message has arrived.
    pub fn sent(&mut self, now: Mono) {
        self.sent = Some(now);
        self.waiting = None;
        self.failed = (0, now);
    }

    /// Notes that a message has not, as far as is known.
    pub fn failed(&mut self, now: Mono) {
        self.failed = (self.failed.0.saturating_add(1), now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What happens at a moment.
    enum Then {
        /// This is the newest event.
        Last(u64),
        /// A message up to that event was begun, and arrived.
        Arrives(u64),
        /// It did not.
        Fails(u64),
    }
    use Then::{Arrives, Fails, Last};

    #[test]
    fn what_happens_together_is_one_message_and_failures_are_tried_again() {
        let at = |second: u64| Mono(second * 1_000_000_000);
        let until = |second| BatchAction::Until(at(second));
        #[rustfmt::skip]
        let steps = [
            // s    what happens    what to do
            (0,     Last(0),        BatchAction::Wait),
            (10,    Last(1),        until(20)),
            (13,    Last(90),       until(23)),
            (16,    Last(100),      until(26)),
            (26,    Last(100),      BatchAction::Send(100)),
            (26,    Arrives(100),   BatchAction::Wait),
            // Too soon after that one.
            (30,    Last(101),      until(86)),
            (86,    Last(102),      BatchAction::Send(102)),
            (93,    Fails(102),     until(98)),
            (98,    Last(103),      BatchAction::Send(102)),
            (99,    Fails(102),     until(109)),
            (110,   Fails(102),     until(130)),
            (131,   Arrives(102),   until(191)),
            (191,   Last(103),      BatchAction::Send(103)),
            (191,   Arrives(103),   BatchAction::Wait),
            // It never ends.
            (300,   Last(104),      until(310)),
            (309,   Last(105),      until(319)),
            (318,   Last(106),      until(328)),
            (327,   Last(107),      until(330)),
            (330,   Last(108),      BatchAction::Send(108)),
        ];
        let mut rhythm = Batcher::new(BatchTiming::MAIL);
        let (mut last, mut done, mut begun) = (0, 0, 0);
        for (second, what, expected) in steps {
            match what {
                Last(number) => last = number,
                Arrives(upto) => {
                    (done, begun) = (upto, upto);
                    rhythm.sent(at(second));
                }
                Fails(upto) => {
                    begun = upto;
                    rhythm.failed(at(second));
                }
            }
            assert_eq!(rhythm.turn(at(second), last, done, begun), expected, "after {second} s");
        }
    }

    #[test]
    fn a_new_leader_finishes_what_another_had_begun() {
        let mut rhythm = Batcher::new(BatchTiming::MAIL);
        assert_eq!(rhythm.turn(Mono(0), 9, 3, 7), BatchAction::Send(7));
        for failures in 1..40 {
            rhythm.failed(Mono(0));
            let pause = Duration::from_secs(5 << (failures - 1).min(6)).min(LONGEST_PAUSE);
            assert_eq!(rhythm.turn(Mono(0), 9, 3, 7), BatchAction::Until(Mono(0).after(pause)));
        }
    }
}
