//! The longest of recent durations, for a gauge that any number of readers may read.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lvsmesh_core::time::{Mono, nanos};
use lvsmesh_kernel::clock::raw_now;

const MINUTE_NS: u64 = 60_000_000_000;

/// The longest in this minute and the one before. One thread writes, and never waits.
#[derive(Debug, Default)]
pub struct Peak([Slot; 2]);

#[derive(Debug, Default)]
struct Slot {
    minute: AtomicU64,
    longest: AtomicU64,
}

impl Peak {
    pub(crate) fn note(&self, took: Duration) {
        self.note_at(raw_now(), took);
    }

    pub fn get(&self) -> Duration {
        self.get_at(raw_now())
    }

    fn note_at(&self, now: Mono, took: Duration) {
        let minute = now.0 / MINUTE_NS;
        let slot = &self.0[usize::from(minute % 2 == 1)];
        if slot.minute.load(Ordering::Relaxed) != minute {
            slot.longest.store(0, Ordering::Relaxed);
            slot.minute.store(minute, Ordering::Relaxed);
        }
        slot.longest.fetch_max(nanos(took), Ordering::Relaxed);
    }

    fn get_at(&self, now: Mono) -> Duration {
        let recent = self
            .0
            .iter()
            .filter(|slot| slot.minute.load(Ordering::Relaxed) + 1 >= now.0 / MINUTE_NS);
        Duration::from_nanos(
            recent.map(|slot| slot.longest.load(Ordering::Relaxed)).max().unwrap_or(0),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peak_is_shown_for_at_least_a_minute_and_at_most_two() {
        let (peak, at) = (Peak::default(), |second: u64| Mono(second * 1_000_000_000));
        peak.note_at(at(59), Duration::from_secs(3));
        peak.note_at(at(61), Duration::from_secs(1));
        assert_eq!([119, 120, 180].map(|second| peak.get_at(at(second)).as_secs()), [3, 1, 0]);
        peak.note_at(at(121), Duration::from_secs(2));
        assert_eq!(peak.get_at(at(122)).as_secs(), 2);
    }
}
