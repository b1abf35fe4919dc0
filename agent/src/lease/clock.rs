//! The lease thread's clock, with suspend detection.

use std::io;
use std::time::Duration;

use lvsmesh_core::time::Mono;
use lvsmesh_kernel::clock::raw_now;
use nix::time::{ClockId, clock_gettime};

/// Growth of `CLOCK_BOOTTIME - CLOCK_MONOTONIC` that counts as a suspend, rather than as jitter between readings.
const SUSPEND_THRESHOLD: Duration = Duration::from_millis(1);

/// Reads `CLOCK_MONOTONIC_RAW`, and detects suspends, during which that clock stops.
#[derive(Debug)]
pub(super) struct Clock {
    last_reading: Mono,
    /// Upper bound of the machine's total suspend time at the last check.
    max_suspend_time: Duration,
}

impl Clock {
    pub(super) fn new() -> io::Result<Self> {
        let (_, max_suspend_time) = suspend_time_bounds()?;
        Ok(Self { last_reading: raw_now(), max_suspend_time })
    }

    #[expect(clippy::unused_self, reason = "whoever has a clock has looked at it once")]
    pub(super) fn now(&self) -> Mono {
        raw_now()
    }

    /// Returns the time for a lease check. After a suspend there is none, until the next loop iteration has released
    /// all groups.
    pub(super) fn now_unless_suspended(&self) -> Option<Mono> {
        (!self.was_suspended()).then(|| self.now())
    }

    /// Whether the machine was suspended since the last [`Self::take_clock_discontinuity`], without resetting that
    /// state.
    fn was_suspended(&self) -> bool {
        suspend_time_bounds().map_or(true, |(lower_bound, _)| {
            lower_bound > self.max_suspend_time + SUSPEND_THRESHOLD
        })
    }

    /// Returns whether the machine was suspended or the clock went backwards since the last call.
    pub(super) fn take_clock_discontinuity(&mut self) -> bool {
        let now = self.now();
        let went_backwards = now < self.last_reading;
        self.last_reading = now;
        let Ok((lower_bound, upper_bound)) = suspend_time_bounds() else { return true };
        let jumped = went_backwards || lower_bound > self.max_suspend_time + SUSPEND_THRESHOLD;
        // Without a jump, keep the tightest upper bound.
        self.max_suspend_time =
            if jumped { upper_bound } else { self.max_suspend_time.min(upper_bound) };
        jumped
    }
}

/// Returns lower and upper bounds of the suspend time since boot, valid even if the thread is preempted meanwhile.
fn suspend_time_bounds() -> io::Result<(Duration, Duration)> {
    let before = Duration::from(clock_gettime(ClockId::CLOCK_MONOTONIC)?);
    let boot = Duration::from(clock_gettime(ClockId::CLOCK_BOOTTIME)?);
    let after = Duration::from(clock_gettime(ClockId::CLOCK_MONOTONIC)?);
    Ok((boot.saturating_sub(after), boot.saturating_sub(before)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_is_monotonic_and_reports_no_false_suspend() {
        let mut clock = Clock::new().unwrap();
        let mut last = clock.now();
        for _ in 0..10_000 {
            assert!(!clock.was_suspended());
            assert!(!clock.take_clock_discontinuity());
            let now = clock.now();
            assert!(now >= last);
            last = now;
        }
    }

    #[test]
    fn backward_jump_is_reported_once() {
        let mut clock = Clock::new().unwrap();
        clock.last_reading = clock.now().after(Duration::from_secs(3600));
        assert!(clock.take_clock_discontinuity());
        assert!(!clock.take_clock_discontinuity());
    }
}
