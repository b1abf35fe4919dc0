//! Claims a group and releases it: its addresses or its responder, the gate, and what the guard knows of them.

use std::collections::BTreeSet;

use super::send_context::Resources;
use super::state::Group;
use crate::lease::advert_schedule::Schedule;

impl Group {
    pub(super) fn attach(&mut self, tools: &mut Resources<'_>) {
        let Ok(segment) = &self.segment else { return };
        // The guard first, before the kernel has the addresses and before anything is announced.
        if let Some(guard) = tools.guard {
            guard.hold(segment.held());
            guard.announced(&self.vip.name, segment.farewell(&self.vip));
        }
        let (ifindex, things) = (segment.interface.index, segment.claims(&self.vip));
        let until = tools.until(&self.fallback);
        self.armed = tools.gates.arm(self.armed.take(), until, ifindex, things, tools.guard);
        let now = tools.clock.now();
        let (interval, garp) = (self.vip.vrrp.advert_interval, self.vip.garp);
        let refreshing = segment.responder.is_none();
        self.schedule = Some(Schedule::new(now, interval, garp, refreshing));
        if let Some(responder) = &segment.responder
            && let Err(error) = responder.listen()
        {
            let trouble = format!("cannot listen for ARP and NDP requests: {error}");
            self.complain(&trouble, tools);
            self.trouble = Some(trouble);
        }
        self.emit(tools);
    }

    pub(super) fn detach(&mut self, tools: &mut Resources<'_>) {
        self.announcing = None;
        if self.schedule.take().is_none() {
            return self.retire(tools);
        }
        // The gate first: from here on the kernel lets nothing out.
        if let Some(armed) = &self.armed {
            tools.gates.close(armed);
        }
        if let Some(guard) = tools.guard {
            guard.quiet(&self.vip.name);
        }
        let responder = self.segment.as_ref().ok().and_then(|segment| segment.responder.as_ref());
        let Some(responder) = responder else { return self.clear(tools) };
        // An error does no harm, because a released group answers no question.
        if let Err(error) = responder.ignore() {
            tracing::debug!(vip = %self.vip.name, %error, "cannot stop receiving ARP or NDP requests for the released VIPs; they will not be answered");
        }
        let vips = &self.vip.addresses;
        tools.outlook.send_if_modified(|outlook| {
            let before = outlook.answering.len();
            outlook.answering.retain(|address| !vips.contains(address));
            outlook.answering.len() != before
        });
        self.disarm(tools);
    }

    /// Removes what is left of an earlier claim: addresses that could not be removed then, or those of a group that this one has replaced.
    pub(crate) fn retire(&mut self, tools: &mut Resources<'_>) {
        if self.armed.is_none() || self.is_attached() || self.is_checking() {
            return;
        }
        if self.segment.as_ref().is_ok_and(|segment| segment.responder.is_none()) {
            self.clear(tools);
        } else {
            self.disarm(tools);
        }
    }

    /// Takes the gate away, when nothing of the group is left in the kernel.
    pub(super) fn disarm(&mut self, tools: &mut Resources<'_>) {
        if let Some(armed) = self.armed.take() {
            tools.gates.disarm(armed);
        }
    }

    /// Moves the gate's deadline to the present end of the lease.
    pub(crate) fn keep_open(&self, tools: &Resources<'_>) {
        if let Some(armed) = self.armed.as_ref().filter(|_| self.is_attached())
            && let Some(until) = tools.until(&self.fallback)
        {
            tools.gates.open(armed, until);
        }
    }

    /// Arms the group after the gate was attached to its interface.
    pub(crate) fn rearm(&mut self, ifindex: u32, tools: &mut Resources<'_>) {
        let Ok(segment) = &self.segment else { return };
        if segment.interface.index == ifindex && self.is_attached() && self.armed.is_none() {
            // With its deadline from the start, because the group is in use.
            let things = segment.claims(&self.vip);
            let until = tools.until(&self.fallback);
            self.armed = tools.gates.arm(None, until, ifindex, things, tools.guard);
        }
    }

    /// Has the gate attached to the group's interface.
    pub(crate) fn prepare(&self, tools: &mut Resources<'_>) {
        if let Ok(segment) = &self.segment {
            tools.gates.prepare(segment.interface.index);
        }
    }

    /// Removes the group's addresses from its interface, whoever put them there.
    pub(crate) fn clear(&mut self, tools: &mut Resources<'_>) {
        let Ok(segment) = &mut self.segment else { return };
        let mut left = BTreeSet::new();
        for address in &mut segment.addresses {
            if !tools.remove(address) {
                left.insert(address.address());
            }
        }
        if let Some(guard) = tools.guard {
            guard.drop(segment.held().filter(|held| !left.contains(&held.address)));
        }
        // The kernel answers for addresses that are still there, so the gate has to keep them silent.
        if left.is_empty() {
            self.disarm(tools);
        }
    }
}
