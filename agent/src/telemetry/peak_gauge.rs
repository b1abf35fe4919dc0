//! A gauge of the maximum recent duration. Reading does not reset it, so it supports any number of readers.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lvsmesh_core::time::{Mono, nanos};
use lvsmesh_kernel::clock::raw_now;

const MINUTE_NS: u64 = 60_000_000_000;
const MINUTES_KEPT: u8 = 60;

/// The maximum duration in each minute of the last hour. Supports a single writer, which never blocks.
#[derive(Debug)]
pub struct Peak(Box<[Slot]>);

impl Default for Peak {
    fn default() -> Self {
        Self((0..MINUTES_KEPT).map(|_| Slot::default()).collect())
    }
}

#[derive(Debug, Default)]
struct Slot {
    minute: AtomicU64,
    max_ns: AtomicU64,
}

impl Peak {
    pub(crate) fn record(&self, duration: Duration) {
        self.record_at(raw_now(), duration);
    }

    /// Returns the maximum in the current and the previous minute.
    pub fn get(&self) -> Duration {
        self.get_at(raw_now(), 2)
    }

    pub(crate) fn in_last_hour(&self) -> Duration {
        self.get_at(raw_now(), MINUTES_KEPT)
    }

    fn record_at(&self, now: Mono, duration: Duration) {
        let minute = now.0 / MINUTE_NS;
        let slot = &self.0[usize::try_from(minute % u64::from(MINUTES_KEPT)).unwrap_or(0)];
        if slot.minute.load(Ordering::Relaxed) != minute {
            slot.max_ns.store(0, Ordering::Relaxed);
            slot.minute.store(minute, Ordering::Relaxed);
        }
        slot.max_ns.fetch_max(nanos(duration), Ordering::Relaxed);
    }

    /// Returns the maximum in the last `minutes`, counting the current one.
    fn get_at(&self, now: Mono, minutes: u8) -> Duration {
        let recent = self.0.iter().filter(|slot| {
            slot.minute.load(Ordering::Relaxed) + u64::from(minutes) > now.0 / MINUTE_NS
        });
        Duration::from_nanos(
            recent.map(|slot| slot.max_ns.load(Ordering::Relaxed)).max().unwrap_or(0),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peak_is_reported_for_one_to_two_minutes() {
        let (peak, at) = (Peak::default(), |second: u64| Mono(second * 1_000_000_000));
        peak.record_at(at(59), Duration::from_secs(3));
        peak.record_at(at(61), Duration::from_secs(1));
        assert_eq!([119, 120, 180].map(|second| peak.get_at(at(second), 2).as_secs()), [3, 1, 0]);
        peak.record_at(at(121), Duration::from_secs(2));
        assert_eq!(peak.get_at(at(122), 2).as_secs(), 2);
    }

    #[test]
    fn peak_is_kept_for_an_hour() {
        let (peak, at) = (Peak::default(), |minute: u64| Mono(minute * MINUTE_NS));
        peak.record_at(at(5), Duration::from_secs(3));
        for minute in 6..=70 {
            peak.record_at(at(minute), Duration::from_secs(1));
            let expected = if minute < 65 { 3 } else { 1 };
            assert_eq!(peak.get_at(at(minute), MINUTES_KEPT).as_secs(), expected, "{minute}");
        }
        assert_eq!(peak.get_at(at(130), MINUTES_KEPT), Duration::ZERO);
    }
}
