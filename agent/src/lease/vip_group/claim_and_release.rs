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
            guard.register_vips(segment.vips_added_to_interface());
            guard.register_priority_zero_adverts(
                &self.vip.name,
                segment.priority_zero_adverts(&self.vip),
            );
        }
        let (ifindex, entries) = (segment.interface.index, segment.filter_entries(&self.vip));
        let until = context.may_emit_until(&self.no_quorum_fallback);
        self.filter_registration = context.egress_filter.register_group(
            self.filter_registration.take(),
            until,
            ifindex,
            entries,
            context.guard,
        );
        let now = context.clock.now();
        let (interval, garp) = (self.vip.vrrp.advert_interval, self.vip.garp);
        let needs_address_refresh = segment.responder.is_none();
        self.send_schedule = Some(Schedule::new(now, interval, garp, needs_address_refresh));
        if let Some(responder) = &segment.responder
            && let Err(error) = responder.start_receiving()
        {
            let message = format!("cannot listen for ARP and NDP requests: {error}");
            self.report_send_error(&message, context);
            self.last_send_error = Some(message);
        }
        self.perform_due_actions(context);
    }

    pub(super) fn release_vips(&mut self, context: &mut GroupContext<'_>) {
        self.pending_announcement = None;
        if self.send_schedule.take().is_none() {
            return self.remove_leftover_addresses(context);
        }
        // Expire the filter's deadline first, so that the kernel drops all further announcements.
        if let Some(armed) = &self.filter_registration {
            context.egress_filter.expire_deadline(armed);
        }
        if let Some(guard) = context.guard {
            guard.unregister_priority_zero_adverts(&self.vip.name);
        }
        let responder = self.segment.as_ref().ok().and_then(|segment| segment.responder.as_ref());
        let Some(responder) = responder else { return self.remove_addresses(context) };
        // An error is harmless, because a released group answers no requests.
        if let Err(error) = responder.stop_receiving() {
            tracing::debug!(vip = %self.vip.name, %error, "cannot stop receiving ARP or NDP requests for the released VIPs; they will not be answered");
        }
        let vips = &self.vip.addresses;
        context.status_tx.send_if_modified(|status| {
            let before = status.answering.len();
            status.answering.retain(|address| !vips.contains(address));
            status.answering.len() != before
        });
        self.unregister_from_filter(context);
    }

    /// Removes what remains of an earlier claim: addresses whose removal failed, or those of a replaced group.
    pub(crate) fn remove_leftover_addresses(&mut self, context: &mut GroupContext<'_>) {
        if self.filter_registration.is_none() || self.is_claimed() || self.is_probing_with_lease() {
            return;
        }
        if self.segment.as_ref().is_ok_and(|segment| segment.responder.is_none()) {
            self.remove_addresses(context);
        } else {
            self.unregister_from_filter(context);
        }
    }

    /// Removes the group from the egress filter. Call it only when none of its addresses is left on the interface.
    pub(super) fn unregister_from_filter(&mut self, context: &mut GroupContext<'_>) {
        if let Some(armed) = self.filter_registration.take() {
            context.egress_filter.unregister_group(armed);
        }
    }

    /// Sets the egress filter's deadline to the end of the group's permission to send adverts and announcements.
    pub(crate) fn extend_filter_deadline(&self, context: &GroupContext<'_>) {
        if let Some(armed) = self.filter_registration.as_ref().filter(|_| self.is_claimed())
            && let Some(until) = context.may_emit_until(&self.no_quorum_fallback)
        {
            context.egress_filter.set_deadline(armed, until);
        }
    }

    /// Registers an already claimed group in the egress filter, after the filter was attached to its interface.
    pub(crate) fn register_in_filter_if_claimed(
        &mut self,
        ifindex: u32,
        context: &mut GroupContext<'_>,
    ) {
        let Ok(segment) = &self.segment else { return };
        if segment.interface.index == ifindex
            && self.is_claimed()
            && self.filter_registration.is_none()
        {
            // Set the deadline before the entries, because the group is already in use.
            let entries = segment.filter_entries(&self.vip);
            let until = context.may_emit_until(&self.no_quorum_fallback);
            self.filter_registration =
                context.egress_filter.register_group(None, until, ifindex, entries, context.guard);
        }
    }

    pub(crate) fn request_filter_attachment(&self, context: &mut GroupContext<'_>) {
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
                segment.vips_added_to_interface().filter(|vip| !not_removed.contains(&vip.address)),
            );
        }
        // The kernel answers for any address that remains, so the egress filter must then stay armed.
        if not_removed.is_empty() {
            self.unregister_from_filter(context);
        }
    }
}
