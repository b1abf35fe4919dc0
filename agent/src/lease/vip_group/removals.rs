//! Removes addresses from their interfaces, over several iterations if the kernel is slow.
//!
//! An address may wait only while the egress filter blocks it, so that a release is complete or fenced before the lease
//! is given up. It then belongs to no group, and the guard still knows it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::time::Mono;
use lvsmesh_kernel::vip_netlink_socket::PreparedAddress;

use super::GroupContext;
use crate::crash_guard;
use crate::lease::work_budget::Work;

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The blocked addresses that are still on an interface.
#[derive(Debug, Default)]
pub(in crate::lease) struct PendingRemovals {
    by_address: BTreeMap<IpAddr, PreparedAddress>,
    retry_at: Mono,
}

impl PendingRemovals {
    /// Returns when the next removal is due, if any is pending.
    pub(in crate::lease) fn deadline(&self) -> Option<Mono> {
        (!self.is_empty()).then_some(self.retry_at)
    }

    pub(in crate::lease) fn is_empty(&self) -> bool {
        self.by_address.is_empty()
    }

    pub(in crate::lease) fn contains(&self, address: IpAddr) -> bool {
        self.by_address.contains_key(&address)
    }

    pub(in crate::lease) fn ifindexes(&self) -> BTreeSet<u32> {
        self.by_address.values().map(PreparedAddress::ifindex).collect()
    }
}

impl GroupContext<'_> {
    /// Removes an address, which needs no lease. Returns whether it is gone.
    pub(super) fn remove_now(&mut self, prepared: &mut PreparedAddress) -> bool {
        let vip = crash_guard::Vip { ifindex: prepared.ifindex(), address: prepared.address() };
        let started_at = self.clock.now();
        let outcome = self.address_manager.release(prepared);
        self.budget.spend(Work::Addresses, self.clock.now().since(started_at));
        if let Err(error) = outcome {
            tracing::error!(vip = %vip.address, %error, "cannot remove a VIP");
            return false;
        }
        self.guard.inspect(|guard| guard.unregister_vips([vip]));
        true
    }

    /// Removes an address, or blocks it and leaves it to a later iteration. Returns whether either has succeeded.
    pub(super) fn remove_or_block(&mut self, prepared: &mut PreparedAddress) -> bool {
        let ifindex = prepared.ifindex();
        let address = prepared.address();
        let can_wait = !self.budget.has_time_for(Work::Addresses)
            && !self.removals.contains(address)
            && self.egress_filter.block_address(ifindex, address);
        if !can_wait {
            return self.remove_now(prepared);
        }
        self.address_manager.stop_renewing((ifindex, address));
        self.removals.by_address.insert(address, prepared.clone());
        true
    }

    /// Settles the pending removal of an address that is about to be added. Returns the address if it is on that
    /// interface, where it stays.
    pub(super) fn reclaim(&mut self, ifindex: u32, address: IpAddr) -> Option<PreparedAddress> {
        if self.removals.by_address.get(&address)?.ifindex() != ifindex {
            self.finish_removal(address);
            return None;
        }
        self.egress_filter.unblock_address(ifindex, address);
        // No event follows, so the record would explain another program's removal.
        self.counters.own_removals.take(address, std::time::Instant::now());
        self.removals.by_address.remove(&address)
    }

    fn finish_removal(&mut self, address: IpAddr) {
        let Some(mut prepared) = self.removals.by_address.remove(&address) else { return };
        if self.remove_now(&mut prepared) {
            self.egress_filter.unblock_address(prepared.ifindex(), address);
        } else {
            self.removals.by_address.insert(address, prepared);
            self.removals.retry_at = self.clock.now().after(RETRY_DELAY);
        }
    }

    /// Removes pending addresses while this iteration has time.
    pub(in crate::lease) fn continue_removals(&mut self) {
        while let Some(&address) = self.removals.by_address.keys().next()
            && self.budget.has_time_for(Work::Addresses)
            && self.removals.retry_at <= self.clock.now()
        {
            self.finish_removal(address);
        }
    }
}
