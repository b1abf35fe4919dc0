//! Tells the lease thread's removals of VIPs from those of other programs.
//!
//! The kernel's event does not name the author. By the time that the reconciler reads it, the thread may have added the
//! address again, as for a renamed group.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How long a removal waits for its event. None comes if the address had expired, or if events were lost.
const MAX_EVENT_DELAY: Duration = Duration::from_secs(10);

/// For each address: when the thread made the removals whose events have not been read.
#[derive(Debug, Default)]
pub(crate) struct OwnRemovals(Mutex<BTreeMap<IpAddr, Vec<Instant>>>);

impl OwnRemovals {
    /// Must be called before the address is removed.
    pub(crate) fn record(&self, address: IpAddr, now: Instant) {
        let mut removals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let times = removals.entry(address).or_default();
        times.retain(|time| now < *time + MAX_EVENT_DELAY);
        times.push(now);
    }

    /// Returns whether a recorded removal explains an event for `address`. Each explains one event.
    pub(crate) fn take(&self, address: IpAddr, now: Instant) -> bool {
        let mut removals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut times = removals.remove(&address).unwrap_or_default();
        times.retain(|time| now < *time + MAX_EVENT_DELAY);
        let is_explained = times.pop().is_some();
        if !times.is_empty() {
            removals.insert(address, times);
        }
        is_explained
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_removal_explains_one_timely_event_of_its_address() {
        let removals = OwnRemovals::default();
        let address = IpAddr::from([192, 0, 2, 1]);
        let now = Instant::now();
        removals.record(address, now);
        removals.record(address, now);
        assert!(!removals.take([192, 0, 2, 2].into(), now));
        assert_eq!([(); 3].map(|()| removals.take(address, now)), [true, true, false]);

        removals.record(address, now);
        assert!(!removals.take(address, now + MAX_EVENT_DELAY));
    }
}
