//! Detects which interfaces receive any frames. That is the only evidence of connectivity when a gateway does not
//! respond.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::model::Vip;
use lvsmesh_core::time::Mono;
use lvsmesh_core::vrrp::no_quorum_fallback::RX_EVIDENCE_TTL;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_kernel::interface::received_packets;

#[derive(Debug, Default)]
pub(super) struct ReceiveMonitor {
    /// By VIP group: its interface's packet counter, and when that last changed.
    rx_counters: BTreeMap<String, (u64, Mono)>,
    polled_at: Mono,
}

impl ReceiveMonitor {
    /// Returns the VIP groups whose interfaces have received frames since the previous poll, and the time of that poll.
    pub(super) fn poll_counters(&mut self, groups: &[Vip]) -> (BTreeSet<String>, Mono) {
        let (now, previous) = (raw_now(), std::mem::take(&mut self.rx_counters));
        let packets = groups.first().and_then(|_| received_packets().ok()).unwrap_or_default();
        let mut receiving = BTreeSet::new();
        for vip in groups {
            let Some(&count) = packets.get(&vip.interface) else { continue };
            let (previous_count, changed_at) =
                previous.get(&vip.name).copied().unwrap_or((count, now));
            receiving.extend((count > previous_count).then(|| vip.name.clone()));
            let changed_at = if count == previous_count { changed_at } else { now };
            self.rx_counters.insert(vip.name.clone(), (count, changed_at));
        }
        (receiving, std::mem::replace(&mut self.polled_at, now))
    }

    pub(super) fn has_no_recent_rx(&self, group: &str) -> bool {
        self.rx_counters
            .get(group)
            .is_some_and(|(_, changed_at)| self.polled_at.since(*changed_at) > RX_EVIDENCE_TTL)
    }
}
