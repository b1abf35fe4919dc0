//! Limits the connections of callers without credentials, and shares them fairly between source addresses.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::rate_limit::source_key;

/// Maximum lifetime of a connection whose caller has shown no credentials.
pub(crate) const ANONYMOUS_LIFETIME: Duration = Duration::from_mins(1);

#[derive(Debug)]
pub(crate) struct ConnectionSlots {
    capacity: usize,
    /// Each source's slots, oldest first.
    by_source: BTreeMap<IpAddr, Vec<Weak<CancellationToken>>>,
}

/// The right to one connection. Dropping it frees the slot.
#[derive(Debug)]
pub(crate) struct Slot(Arc<CancellationToken>);

impl ConnectionSlots {
    pub(crate) const fn new(capacity: usize) -> Self {
        Self { capacity, by_source: BTreeMap::new() }
    }

    /// Returns a free slot. If there is none, revokes the oldest slot of a source that has at least two more than
    /// `from`, so that a few sources cannot lock all others out.
    pub(crate) fn acquire(&mut self, from: IpAddr) -> Option<Slot> {
        self.by_source.retain(|_, slots| {
            slots.retain(|slot| slot.strong_count() > 0);
            !slots.is_empty()
        });
        let source = source_key(from);
        if self.by_source.values().map(Vec::len).sum::<usize>() >= self.capacity {
            let own_count = self.by_source.get(&source).map_or(0, Vec::len);
            let busiest = self.by_source.values_mut().max_by_key(|slots| slots.len());
            let oldest = busiest.filter(|slots| slots.len() >= own_count + 2)?.remove(0);
            if let Some(token) = oldest.upgrade() {
                token.cancel();
            }
        }
        let slot = Slot(Arc::default());
        self.by_source.entry(source).or_default().push(Arc::downgrade(&slot.0));
        Some(slot)
    }
}

impl Slot {
    /// Completes when the slot has gone to another source. The connection must then be closed.
    pub(crate) async fn revoked(&self) {
        self.0.cancelled().await;
    }

    /// Keeps the slot until it is revoked, or for [`ANONYMOUS_LIFETIME`].
    pub(crate) async fn expired(self) {
        let _elapsed = tokio::time::timeout(ANONYMOUS_LIFETIME, self.revoked()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(number: u8) -> IpAddr {
        [192, 0, 2, number].into()
    }

    #[test]
    fn busiest_source_is_refused_and_loses_its_oldest_slots_to_others() {
        let mut slots = ConnectionSlots::new(3);
        let first = [(); 3].map(|()| slots.acquire(host(1)).unwrap());
        assert!(slots.acquire(host(1)).is_none());
        let second = slots.acquire(host(2)).unwrap();
        assert!(slots.acquire(host(2)).is_none());
        let _third = slots.acquire(host(3)).unwrap();
        assert!(slots.acquire(host(4)).is_none(), "a source keeps its only connection");
        assert_eq!(first.each_ref().map(|slot| slot.0.is_cancelled()), [true, true, false]);
        drop(second);
        assert!(slots.acquire(host(4)).is_some());
    }
}
