//! The monotonic clocks for lease deadlines, and the wall clock for display.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lvsmesh_core::time::{Mono, nanos};
use nix::time::{ClockId, clock_gettime};

/// Reads `CLOCK_MONOTONIC_RAW`: not slewed by NTP, stops while the machine is suspended (clock_gettime(2)).
///
/// # Panics
///
/// If the kernel is older than Linux 2.6.28, which has no such clock.
#[must_use]
pub fn raw_now() -> Mono {
    Mono(nanos(read_clock(ClockId::CLOCK_MONOTONIC_RAW)))
}

/// Returns the wall-clock time in milliseconds since the Unix epoch. For display only, never for decisions.
#[must_use]
pub fn unix_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
}

/// Reads `CLOCK_BOOTTIME`: the time since boot, including suspension, slewed by NTP.
///
/// # Panics
///
/// If the kernel is older than Linux 2.6.39.
#[must_use]
pub fn boot_now() -> Duration {
    read_clock(ClockId::CLOCK_BOOTTIME)
}

/// Returns the total time suspended since boot: `CLOCK_BOOTTIME` minus `CLOCK_MONOTONIC`.
///
/// The lease clock stops during suspension, so compare this value with an earlier reading to detect one. The two clocks
/// are read in sequence, so a difference of a few milliseconds is noise.
///
/// # Panics
///
/// If the kernel is older than Linux 2.6.39.
#[must_use]
pub fn suspended_for() -> Duration {
    // In this order a delay between the reads makes the result smaller, so it cannot look like a suspension.
    let boottime = read_clock(ClockId::CLOCK_BOOTTIME);
    let monotonic = read_clock(ClockId::CLOCK_MONOTONIC);
    boottime.saturating_sub(monotonic)
}

fn read_clock(clock: ClockId) -> Duration {
    clock_gettime(clock).expect("Linux has this clock").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raw_clock_advances() {
        let first = raw_now();
        let mut last = first;
        while last == first {
            last = raw_now();
        }
        assert!(last > first);
        assert!(last.since(first) < Duration::from_secs(10), "{first:?} {last:?}: nanoseconds");
    }

    #[test]
    fn suspended_time_is_stable_between_reads() {
        let before = suspended_for();
        let after = suspended_for();
        let difference = after.abs_diff(before);
        assert!(difference < Duration::from_millis(500), "{before:?} {after:?}");
    }
}
