//! Finds out which interfaces receive any frames. That is the evidence left when a gateway is silent.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::model::Vip;
use lvsmesh_core::time::Mono;
use lvsmesh_core::vrrp::no_quorum_fallback::RX_EVIDENCE_TTL;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_kernel::interface::received_packets;

#[derive(Debug, Default)]
pub(super) struct Reception {
    /// By VIP group: its interface's packet counter, and when that last changed.
    counters: BTreeMap<String, (u64, Mono)>,
    read: Mono,
}

impl Reception {
    /// Returns the groups whose interfaces have received something, and since when.
    pub(super) fn read(&mut self, groups: &[Vip]) -> (BTreeSet<String>, Mono) {
        let (now, before) = (raw_now(), std::mem::take(&mut self.counters));
        let packets = groups.first().and_then(|_| received_packets().ok()).unwrap_or_default();
        let mut receiving = BTreeSet::new();
        for vip in groups {
            let Some(&count) = packets.get(&vip.interface) else { continue };
            let (known, since) = before.get(&vip.name).copied().unwrap_or((count, now));
            receiving.extend((count > known).then(|| vip.name.clone()));
            self.counters
                .insert(vip.name.clone(), (count, if count == known { since } else { now }));
        }
        (receiving, std::mem::replace(&mut self.read, now))
    }

    pub(super) fn is_silent(&self, group: &str) -> bool {
        self.counters
            .get(group)
            .is_some_and(|(_, changed)| self.read.since(*changed) > RX_EVIDENCE_TTL)
    }
}
