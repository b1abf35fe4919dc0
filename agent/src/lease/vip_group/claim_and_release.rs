//! Claims and releases a VIP group: its addresses or responder, its egress filter state, and its guard registration.

use std::collections::BTreeSet;

use super::send_context::GroupContext;
use super::state::Group;
use crate::lease::advert_schedule::Schedule;

impl Group {
    pub(super) fn claim_vips(&mut self, context: &mut GroupContext<'_>) {
        let Ok(segment) = &self.segment else { return };
        // Register with the guard before the kernel has the addresses and before anything is announced.
        if let Some(guard) = context.guard {
            guard.register_vips(segment.interface_vips());
            guard.register_adverts(&self.vip.name, segment.priority_zero_adverts(&self.vip));
        }
        let (ifindex, entries) = (segment.interface.index, segment.filter_entries(&self.vip));
        let until = context.emit_deadline(&self.fallback);
        self.armed_filter = context.egress_filter.arm(
            self.armed_filter.take(),
            until,
            ifindex,
            entries,
            context.guard,
        );
        let now = context.clock.now();
        let (interval, garp) = (self.vip.vrrp.advert_interval, self.vip.garp);
        let needs_address_refresh = segment.responder.is_none();
        self.schedule = Some(Schedule::new(now, interval, garp, needs_address_refresh));
        if let Some(responder) = &segment.responder
            && let Err(error) = responder.start_receiving()
        {
            let message = format!("cannot listen for ARP and NDP requests: {error}");
            self.report_error(&message, context);
            self.last_error = Some(message);
        }
        self.emit_due(context);
    }

    pub(super) fn release_vips(&mut self, context: &mut GroupContext<'_>) {
        self.pending_announcement = None;
        if self.schedule.take().is_none() {
            return self.remove_leftovers(context);
        }
        // Expire the filter's deadline first, so that the kernel drops all further announcements.
        if let Some(armed) = &self.armed_filter {
            context.egress_filter.expire_deadline(armed);
        }
        if let Some(guard) = context.guard {
            guard.unregister_adverts(&self.vip.name);
        }
        let responder = self.segment.as_ref().ok().and_then(|segment| segment.responder.as_ref());
        let Some(responder) = responder else { return self.remove_addresses(context) };
        // An error is harmless, because a released group answers no requests.
        if let Err(error) = responder.stop_receiving() {
            tracing::debug!(vip = %self.vip.name, %error, "cannot stop receiving ARP or NDP requests for the released VIPs; they will not be answered");
        }
        let vips = &self.vip.addresses;
        context.status.send_if_modified(|status| {
            let before = status.answering.len();
            status.answering.retain(|address| !vips.contains(address));
            status.answering.len() != before
        });
        self.disarm_filter(context);
    }

    /// Removes what remains of an earlier claim: addresses whose removal failed, or those of a replaced group.
    pub(crate) fn remove_leftovers(&mut self, context: &mut GroupContext<'_>) {
        if self.armed_filter.is_none() || self.is_claimed() || self.is_probing_with_lease() {
            return;
        }
        if self.segment.as_ref().is_ok_and(|segment| segment.responder.is_none()) {
            self.remove_addresses(context);
        } else {
            self.disarm_filter(context);
        }
    }

    /// Removes the group from the egress filter. Call it only when none of its addresses is left on the interface.
    pub(super) fn disarm_filter(&mut self, context: &mut GroupContext<'_>) {
        if let Some(armed) = self.armed_filter.take() {
            context.egress_filter.disarm(armed);
        }
    }

    /// Moves the egress filter's deadline to the time until which the group may currently emit.
    pub(crate) fn extend_filter_deadline(&self, context: &GroupContext<'_>) {
        if let Some(armed) = self.armed_filter.as_ref().filter(|_| self.is_claimed())
            && let Some(until) = context.emit_deadline(&self.fallback)
        {
            context.egress_filter.set_deadline(armed, until);
        }
    }

    /// Arms an already claimed group after the egress filter was attached to its interface.
    pub(crate) fn arm_filter_if_claimed(&mut self, ifindex: u32, context: &mut GroupContext<'_>) {
        let Ok(segment) = &self.segment else { return };
        if segment.interface.index == ifindex && self.is_claimed() && self.armed_filter.is_none() {
            // Set the deadline before the entries, because the group is already in use.
            let entries = segment.filter_entries(&self.vip);
            let until = context.emit_deadline(&self.fallback);
            self.armed_filter =
                context.egress_filter.arm(None, until, ifindex, entries, context.guard);
        }
    }

    /// Requests that the egress filter be attached to the group's interface.
    pub(crate) fn request_filter(&self, context: &mut GroupContext<'_>) {
        if let Ok(segment) = &self.segment {
            context.egress_filter.request_attach(segment.interface.index);
        }
    }

    /// Removes the group's addresses from its interface, whichever program added them.
    pub(crate) fn remove_addresses(&mut self, context: &mut GroupContext<'_>) {
        let Ok(segment) = &mut self.segment else { return };
        let mut not_removed = BTreeSet::new();
        for address in &mut segment.addresses {
            if !context.remove_address(address) {
                not_removed.insert(address.address());
            }
        }
        if let Some(guard) = context.guard {
            guard.unregister_vips(
                segment.interface_vips().filter(|vip| !not_removed.contains(&vip.address)),
            );
        }
        // The kernel answers for any address that remains, so the egress filter must then stay armed.
        if not_removed.is_empty() {
            self.disarm_filter(context);
        }
    }
}
