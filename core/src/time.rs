//! Monotonic time. This crate reads no clock: the caller passes in nanoseconds of `CLOCK_MONOTONIC_RAW`.

use std::time::Duration;

/// An instant of one machine's `CLOCK_MONOTONIC_RAW`, in nanoseconds.
///
/// The clock is not slewed by NTP, stops during suspend, and is not comparable between machines. Exhaustive tests use
/// small tick counts instead of nanoseconds, so only the conversions from [`Duration`] assume a unit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mono(pub u64);

impl Mono {
    /// Returns the instant `duration` later, saturating at 584 years of uptime.
    #[must_use]
    pub fn after(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(nanos(duration)))
    }

    /// Returns the instant `duration` earlier, saturating at boot.
    #[must_use]
    pub fn before(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(nanos(duration)))
    }

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// Returns the time from `now` until this instant, or zero if it has passed.
    #[must_use]
    pub fn remaining(self, now: Self) -> Duration {
        self.since(now)
    }
}

/// Converts `duration` to nanoseconds, saturating at 584 years.
#[must_use]
pub fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Returns the whole milliseconds of `duration`, saturating.
#[must_use]
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
