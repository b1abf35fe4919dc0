//! A gauge of the maximum recent duration. Reading does not reset it, so it supports any number of readers.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lvsmesh_core::time::{Mono, nanos};
use lvsmesh_kernel::clock::raw_now;

const MINUTE_NS: u64 = 60_000_000_000;

/// Maximum duration in the current and the previous minute. Supports a single writer, which never blocks.
#[derive(Debug, Default)]
pub struct Peak([Slot; 2]);

#[derive(Debug, Default)]
struct Slot {
    minute: AtomicU64,
    max_ns: AtomicU64,
}

impl Peak {
    pub(crate) fn record(&self, duration: Duration) {
        self.record_at(raw_now(), duration);
    }

    pub fn get(&self) -> Duration {
        self.get_at(raw_now())
    }

    fn record_at(&self, now: Mono, duration: Duration) {
        let minute = now.0 / MINUTE_NS;
        let slot = &self.0[usize::from(minute % 2 == 1)];
        if slot.minute.load(Ordering::Relaxed) != minute {
            slot.max_ns.store(0, Ordering::Relaxed);
            slot.minute.store(minute, Ordering::Relaxed);
        }
        slot.max_ns.fetch_max(nanos(duration), Ordering::Relaxed);
    }

    fn get_at(&self, now: Mono) -> Duration {
        let recent = self
            .0
            .iter()
            .filter(|slot| slot.minute.load(Ordering::Relaxed) + 1 >= now.0 / MINUTE_NS);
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
        assert_eq!([119, 120, 180].map(|second| peak.get_at(at(second)).as_secs()), [3, 1, 0]);
        peak.record_at(at(121), Duration::from_secs(2));
        assert_eq!(peak.get_at(at(122)).as_secs(), 2);
    }
}
