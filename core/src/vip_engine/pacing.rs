//! Limits the work of one step, so that the caller renews the lease while it handles thousands of addresses.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::time::Mono;

/// Maximum number of addresses that one step adds or renews. The addresses of one group fit.
pub(super) const MAX_ADDRESSES_PER_STEP: usize = 256;
/// Maximum number of announcements, and of probes for single addresses, in one step.
pub(super) const MAX_PACKETS_PER_STEP: usize = 128;

/// What the groups have used of the current step, and when they last sent on each interface.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    address_count: usize,
    packet_count: usize,
    last_sent_at_by_ifindex: BTreeMap<u32, Mono>,
}

impl Pacing {
    pub(super) const fn begin_step(&mut self) {
        self.address_count = 0;
        self.packet_count = 0;
    }

    pub(super) const fn has_room(&self) -> bool {
        self.address_count < MAX_ADDRESSES_PER_STEP && self.packet_count < MAX_PACKETS_PER_STEP
    }

    /// Counts an address, and returns whether it fits into this step.
    pub(super) const fn take_address(&mut self) -> bool {
        self.address_count += 1;
        self.address_count <= MAX_ADDRESSES_PER_STEP
    }

    /// Counts a packet, and returns whether it fits into this step.
    pub(super) const fn take_packet(&mut self) -> bool {
        self.packet_count += 1;
        self.packet_count <= MAX_PACKETS_PER_STEP
    }

    /// Like [`Self::take_packet`], and keeps `interval` between the packets of an interface. The error is the time of
    /// the next attempt.
    pub(super) fn take_spaced_packet(
        &mut self,
        now: Mono,
        ifindex: u32,
        interval: Duration,
    ) -> Result<(), Mono> {
        let last_sent_at = self.last_sent_at_by_ifindex.get(&ifindex);
        let due_at = last_sent_at.map_or(now, |last| last.after(interval)).max(now);
        if due_at > now || !self.take_packet() {
            return Err(due_at);
        }
        self.last_sent_at_by_ifindex.insert(ifindex, now);
        Ok(())
    }
}
