//! Sends a claimed group's adverts, announcements and ARP or NDP replies. [`GroupContext::may_emit`] is checked
//! immediately before each packet.

use crate::lease::advert_schedule::DueActions;

use super::send_context::GroupContext;
use super::state::{Group, PendingAnnouncement};

/// Limit on ARP and NDP requests handled in one loop iteration, so that a flood cannot delay adverts.
const MAX_REQUESTS_PER_ITERATION: usize = 32;

impl Group {
    /// Performs the address refreshes, adverts and announcements that are due.
    pub(super) fn perform_due_actions(&mut self, context: &mut GroupContext<'_>) {
        let (Some(schedule), Ok(segment)) = (&mut self.send_schedule, &mut self.segment) else {
            return;
        };
        if self.no_quorum_fallback.is_master()
            && !self.no_quorum_fallback.may_emit(context.clock.now())
        {
            // The actions stay due until the next iteration, which first reads from the segment.
            return;
        }
        let due =
            schedule.take_due_actions(context.clock.now(), self.pending_announcement.is_some());
        let mut failure = None;
        if due.refresh_addresses {
            // Never due with `attach: responder`.
            self.address_refresh_error = None;
            for address in segment
                .addresses
                .iter_mut()
                .filter(|it| !self.address_conflicts.contains(it.address()))
            {
                if !context.may_emit(&self.no_quorum_fallback, self.filter_registration.as_ref()) {
                    return;
                }
                match context.address_manager.claim(address, self.filter_registration.is_some()) {
                    Ok(()) => context.counters.address_refreshes.add(),
                    Err(error) => failure = Some(format!("adding {}: {error}", address.address())),
                }
            }
            self.address_refresh_error.clone_from(&failure);
        }
        if due.send_advert {
            if !context.may_emit(&self.no_quorum_fallback, self.filter_registration.as_ref()) {
                return;
            }
            self.last_advert_at = context.clock.now();
            match segment.send_holder_advert() {
                Ok(()) => context.counters.adverts_sent.add(),
                Err(error) => failure = Some(format!("sending an advert: {error}")),
            }
        }
        if due.send_announcement {
            self.pending_announcement =
                Some(PendingAnnouncement { next_address_index: 0, due_at: context.clock.now() });
        }
        let is_announcement_due =
            self.pending_announcement.is_some_and(|pending| pending.due_at <= context.clock.now());
        if is_announcement_due && let Some(fault) = self.continue_announcement(context) {
            failure = Some(fault);
        }
        if due == DueActions::default() && !is_announcement_due {
            return;
        }
        if let Some(failure) = &failure {
            self.report_send_error(failure, context);
        }
        self.last_send_error = failure;
    }

    /// Announces the remaining VIPs, as fast as the interface's GARP interval allows. Returns the last error.
    fn continue_announcement(&mut self, context: &mut GroupContext<'_>) -> Option<String> {
        let Ok(segment) = &self.segment else { return None };
        let min_interval = self.vip.garp.interval;
        let mut failure = None;
        while let Some(PendingAnnouncement { next_address_index, .. }) =
            self.pending_announcement.take()
        {
            let Some(address) = segment.addresses.get(next_address_index) else { break };
            if self.address_conflicts.contains(address.address()) {
                self.pending_announcement = Some(PendingAnnouncement {
                    next_address_index: next_address_index + 1,
                    due_at: context.clock.now(),
                });
                continue;
            }
            let now = context.clock.now();
            let last_sent_at = context.last_announced_at_by_ifindex.get(&segment.interface.index);
            let next_allowed_at =
                last_sent_at.map_or(now, |last_sent_at| last_sent_at.after(min_interval));
            if !min_interval.is_zero() && next_allowed_at > now {
                self.pending_announcement =
                    Some(PendingAnnouncement { next_address_index, due_at: next_allowed_at });
                break;
            }
            if !context.may_emit(&self.no_quorum_fallback, self.filter_registration.as_ref()) {
                break;
            }
            match segment.send_announcement(next_address_index) {
                Ok(()) => context.counters.garps_sent.add(),
                Err(error) => failure = Some(format!("announcing {}: {error}", address.address())),
            }
            context.last_announced_at_by_ifindex.insert(segment.interface.index, now);
            self.pending_announcement = Some(PendingAnnouncement {
                next_address_index: next_address_index + 1,
                due_at: now,
            });
        }
        failure
    }

    /// Counts an emission error, and logs it unless it repeats the previous one.
    pub(super) fn report_send_error(&self, message: &str, context: &GroupContext<'_>) {
        context.counters.emission_errors.add();
        if self.last_send_error.as_deref() != Some(message) {
            tracing::error!(vip = %self.vip.name, interface = %self.vip.interface, error = %message, "cannot claim or announce a VIP, or answer ARP or NDP requests for it");
        }
    }

    /// Answers ARP and NDP requests for the VIPs. Requests beyond the limit wait for the next iteration.
    pub(crate) fn answer_arp_and_ndp_requests(&mut self, context: &mut GroupContext<'_>) {
        let (true, Ok(segment)) = (self.is_claimed(), &self.segment) else { return };
        let Some(responder) = &segment.responder else { return };
        let mut budget = MAX_REQUESTS_PER_ITERATION;
        let mut failure = None;
        while budget > 0 {
            let sent = match responder.next_reply(&mut budget, &self.address_conflicts) {
                Ok(None) => break,
                Ok(Some(reply)) => {
                    if !context
                        .may_emit(&self.no_quorum_fallback, self.filter_registration.as_ref())
                    {
                        return;
                    }
                    responder.send(&reply)
                }
                Err(error) => Err(error),
            };
            match sent {
                Ok(()) => context.counters.answers_sent.add(),
                Err(error) => failure = Some(format!("answering for the VIPs: {error}")),
            }
        }
        if let Some(failure) = failure {
            self.report_send_error(&failure, context);
            self.last_send_error = Some(failure);
        }
    }
}
