//! The monotonic clocks for lease deadlines, and the wall clock for display.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lvsmesh_core::time::millis;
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
    millis(since_epoch)
}

/// Reads `CLOCK_BOOTTIME`: the time since boot, including suspension, slewed by NTP.
///
/// # Panics
///
/// If the kernel is older than Linux 2.6.39.
#[must_use]
pub(crate) fn boot_now() -> Duration {
    read_clock(ClockId::CLOCK_BOOTTIME)
}

/// Returns the CPU time that the calling thread has used.
#[must_use]
pub fn thread_cpu_time() -> Duration {
    read_clock(ClockId::CLOCK_THREAD_CPUTIME_ID)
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
}
