//! A group's kernel state: its addresses, and its registrations with the egress filter and the guard.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use lvsmesh_core::model::Attach;
use lvsmesh_core::vip_engine::Group;
use lvsmesh_kernel::egress_filter::Guarded;
use lvsmesh_kernel::vip_netlink_socket::PreparedAddress;

use super::{GroupContext, Operation, VipGroup, Withheld};
use crate::crash_guard;
use crate::lease::egress_filter::address_entry;
use crate::lease::work_budget::Work;

/// Lifetime of an address without the egress filter. It can last a second longer, as the kernel checks once a second.
const ADDRESS_LIFETIME: Duration = Duration::from_secs(2);

impl VipGroup {
    pub(super) fn claim(&mut self, context: &mut GroupContext<'_>) {
        self.register_priority_zero_adverts(context);
        self.register_in_filter(context);
    }

    pub(super) fn release(&mut self, context: &mut GroupContext<'_>) {
        // Expire the filter's deadline first, so that the kernel drops all further announcements.
        if let Some(registration) = &self.filter_registration {
            context.egress_filter.expire_deadline(registration);
        }
        if let Some(guard) = context.guard {
            guard.unregister_priority_zero_adverts(&self.vip.name);
        }
        self.errors.clear();
        self.clean_up(context);
    }

    /// Keeps the kernel from answering for the addresses: by the egress filter, or else by removing them.
    pub(super) fn mute(&mut self, context: &mut GroupContext<'_>) {
        if let Some(registration) = &self.filter_registration {
            context.egress_filter.expire_deadline(registration);
        }
        if !self.is_filtered(context) {
            self.remove_addresses(|_, _| true, context);
        }
    }

    /// Removes all addresses, and then the group from the egress filter.
    fn clean_up(&mut self, context: &mut GroupContext<'_>) {
        self.remove_addresses(|_, _| true, context);
        // The kernel answers for any address that remains, so the filter must then stay armed.
        if let Some(registration) =
            self.filter_registration.take_if(|_| self.added_addresses.is_empty())
        {
            context.egress_filter.unregister_group(registration);
        }
    }

    /// Retries a release that failed.
    pub(in crate::lease) fn remove_leftover_addresses(&mut self, context: &mut GroupContext<'_>) {
        if !self.added_addresses.is_empty() && !self.is_claimed(context) {
            self.clean_up(context);
        }
    }

    /// Removes the addresses that the current configuration does not put on the current interface.
    pub(super) fn remove_unwanted_addresses(&mut self, context: &mut GroupContext<'_>) {
        let ifindex = self.ifindex().filter(|_| self.vip.attach != Attach::Responder);
        let wanted: BTreeSet<IpAddr> = self.vip.addresses.iter().copied().collect();
        self.remove_addresses(
            |index, address| Some(index) != ifindex || !wanted.contains(&address),
            context,
        );
    }

    /// Whether this agent has put `address` on the interface.
    pub(in crate::lease) fn has_added(&self, address: IpAddr) -> bool {
        self.ifindex().is_some_and(|ifindex| self.added_addresses.contains_key(&(ifindex, address)))
    }

    pub(in crate::lease) const fn is_registered_in_filter(&self) -> bool {
        self.filter_registration.is_some()
    }

    /// Whether the egress filter keeps the kernel from answering for the addresses after the deadline.
    fn is_filtered(&self, context: &GroupContext<'_>) -> bool {
        let is_protected = |ifindex| context.egress_filter.interface_fault(ifindex).is_none();
        self.is_registered_in_filter() && self.ifindex().is_some_and(is_protected)
    }

    pub(super) fn renew_address(
        &mut self,
        address: IpAddr,
        context: &mut GroupContext<'_>,
    ) -> Result<(), Withheld> {
        let is_fresh = |ifindex| context.address_manager.skip_fenced_renewal((ifindex, address));
        if self.is_filtered(context) && self.ifindex().is_some_and(is_fresh) {
            return Ok(());
        }
        self.add_address(address, context)
    }

    pub(super) fn add_address(
        &mut self,
        address: IpAddr,
        context: &mut GroupContext<'_>,
    ) -> Result<(), Withheld> {
        let Some(ifindex) = self.ifindex() else { return Ok(()) };
        let key = (ifindex, address);
        let is_filtered = self.is_filtered(context);
        let is_renewed_in_background = is_filtered && context.address_manager.is_renewing(key);
        if !is_renewed_in_background && !context.budget.has_time_for(Work::Addresses) {
            return Err(Withheld);
        }
        self.added_addresses.extend(context.reclaim(ifindex, address).map(|it| (key, it)));
        let has_outdated_label =
            self.added_addresses.get(&key).is_some_and(|it| it.label() != self.vip.label(address));
        if has_outdated_label {
            if !context.budget.has_time_for(Work::Addresses) {
                return Err(Withheld);
            }
            // The kernel cannot change the label of an existing address.
            self.remove_addresses(|index, added| (index, added) == key, context);
        }
        self.relabelled.remove(&address);
        let network = self.interface.as_ref().map_or(address.into(), |it| it.prefixes.of(address));
        let prepare = || {
            let label = self.vip.label(address);
            PreparedAddress::with_prefix(ifindex, network, ADDRESS_LIFETIME, label)
        };
        // The guard must know the address before the kernel has it.
        self.added_addresses.entry(key).or_insert_with(|| {
            context
                .guard
                .inspect(|guard| guard.register_vips([crash_guard::Vip { ifindex, address }]));
            prepare()
        });
        let started_at = context.clock.now();
        if !self.may_emit(context) {
            return Err(Withheld);
        }
        let Some(prepared) = self.added_addresses.get_mut(&key) else { return Ok(()) };
        let has_outdated_prefix = prepared.network() != network;
        let outcome = if has_outdated_prefix {
            // Publish the replacement first, so that the reconciler does not report the removal as drift.
            context.status_tx.send_modify(|status| _ = status.relabelled.insert(address));
            let mut new = prepare();
            let replaced = context.address_manager.replace(prepared, &mut new, is_filtered);
            replaced.map(|()| *prepared = new)
        } else {
            context.address_manager.claim(prepared, is_filtered)
        };
        context.budget.spend(Work::Addresses, context.clock.now().since(started_at));
        match outcome {
            Ok(()) => {
                context.counters.address_refreshes.add();
                self.errors.remove(&Operation::AddAddress(address));
                if has_outdated_label || has_outdated_prefix {
                    self.relabelled.insert(address);
                    context.status_tx.send_modify(|status| {
                        status.attached.insert(address);
                        status.relabelled.insert(address);
                    });
                }
            }
            Err(error) => self.record_error(
                Operation::AddAddress(address),
                format!("adding {address}: {error}"),
                context,
            ),
        }
        Ok(())
    }

    /// Removes the added addresses that `is_selected` accepts, by interface index and address. That needs no lease.
    pub(super) fn remove_addresses(
        &mut self,
        is_selected: impl Fn(u32, IpAddr) -> bool,
        context: &mut GroupContext<'_>,
    ) {
        self.added_addresses.retain(|&(ifindex, address), prepared| {
            if !is_selected(ifindex, address) {
                return true;
            }
            self.relabelled.remove(&address);
            // Publish the removal first, so that the reconciler does not report it as drift.
            context.status_tx.send_if_modified(|status| status.attached.remove(&address));
            context.counters.own_removals.record(address, Instant::now());
            !context.remove_or_block(prepared)
        });
    }

    fn is_fenced(&self, context: &GroupContext<'_>) -> bool {
        context.engine.group(self.id).is_some_and(Group::is_fenced)
    }

    /// Makes the egress filter drop a standby's answers for the addresses, or pass them again.
    pub(super) fn update_fence(&mut self, context: &mut GroupContext<'_>) {
        if self.is_fenced(context) {
            self.register_in_filter(context);
        } else if !self.is_claimed(context) {
            self.clean_up(context);
        }
    }

    /// Registers an already claimed or fenced group in the egress filter, after that was attached to its interface.
    pub(in crate::lease) fn on_filter_attached(
        &mut self,
        ifindex: u32,
        context: &mut GroupContext<'_>,
    ) {
        let needs_filter = self.is_claimed(context) || self.is_fenced(context);
        if self.ifindex() == Some(ifindex) && needs_filter && !self.is_registered_in_filter() {
            self.register_in_filter(context);
            if self.is_filtered(context) {
                // A long claim would outlast the short lifetime of the addresses that it has added so far.
                for key in self.added_addresses.keys() {
                    context.address_manager.renew_in_background(*key);
                }
            }
        }
    }

    /// Registers the group's addresses, and its virtual router if it advertises. A standby may have to send adverts.
    fn register_in_filter(&mut self, context: &mut GroupContext<'_>) {
        let Some(ifindex) = self.ifindex() else { return };
        let router = self.advert_key().filter(|_| self.holder_advert(context).is_some());
        let router = router.map(|(ifindex, source)| Guarded::Router {
            ifindex,
            vrid: self.vip.vrrp.vrid,
            ipv6: source.is_ipv6(),
        });
        let addresses = self.vip.addresses.iter().map(|address| address_entry(ifindex, *address));
        let now = context.clock.now_unless_suspended();
        let until = now.and_then(|now| context.engine.may_emit_until(self.id, now));
        let (previous, entries) =
            (self.filter_registration.take(), addresses.chain(router).collect());
        self.filter_registration =
            context.egress_filter.register_group(previous, until, ifindex, entries, context.guard);
    }
}
