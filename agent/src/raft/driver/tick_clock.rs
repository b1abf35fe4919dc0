//! Converts elapsed time into the node's ticks.
//!
//! Time in which the Raft thread could not run does not count. Otherwise a node would blame its peers for its own slow
//! disk or pause, and an election backoff would end during the write that it waits for.

use std::time::{Duration, Instant};

use crate::raft::node::TICK_MS;

/// Maximum number of ticks that one round of work counts as.
const MAX_TICKS_PER_ROUND: u64 = 2;

const fn duration_of(ticks: u64) -> Duration {
    Duration::from_millis(ticks * TICK_MS)
}

#[derive(Debug)]
pub(super) struct TickClock {
    /// The time up to which ticks have been taken or skipped.
    counted_until: Instant,
}

impl TickClock {
    pub(super) fn new(now: Instant) -> Self {
        Self { counted_until: now }
    }

    /// Returns when `ticks` more ticks will have elapsed.
    pub(super) fn deadline(&self, ticks: u64) -> Instant {
        self.counted_until + duration_of(ticks)
    }

    /// Takes the ticks that have elapsed. Skips those beyond `planned`, the length of the thread's sleep.
    pub(super) fn take_elapsed(&mut self, now: Instant, planned: u64) -> u64 {
        let millis = now.saturating_duration_since(self.counted_until).as_millis();
        let elapsed = u64::try_from(millis).unwrap_or(u64::MAX) / TICK_MS;
        self.counted_until = if elapsed > planned { now } else { self.deadline(elapsed) };
        elapsed.min(planned)
    }

    /// Skips the ticks that the thread missed in a round of work that took `duration`.
    pub(super) fn skip_missed(&mut self, duration: Duration) {
        self.counted_until += duration.saturating_sub(duration_of(MAX_TICKS_PER_ROUND));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn early_and_slightly_late_wakeups_do_not_shift_the_ticks() {
        let start = Instant::now();
        let mut clock = TickClock::new(start);
        assert_eq!(clock.take_elapsed(start + ms(4), 10), 0);
        assert_eq!(clock.take_elapsed(start + ms(37), 10), 3);
        clock.skip_missed(ms(5));
        assert_eq!(clock.deadline(7), start + ms(100));
        assert_eq!(clock.take_elapsed(start + ms(103), 7), 7);
        assert_eq!(clock.deadline(10), start + ms(200));
    }

    #[test]
    fn pause_counts_only_as_the_planned_sleep() {
        let start = Instant::now();
        let mut clock = TickClock::new(start);
        assert_eq!(clock.take_elapsed(start + ms(5000), 10), 10);
        assert_eq!(clock.deadline(10), start + ms(5100));
    }

    #[test]
    fn slow_write_counts_as_two_ticks() {
        let start = Instant::now();
        let mut clock = TickClock::new(start);
        clock.skip_missed(ms(3000));
        assert_eq!(clock.take_elapsed(start + ms(3000), 10), 2);
    }
}
