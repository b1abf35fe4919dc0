//! A claimed group's packets: adverts, announcements, answers. [`Resources::may_emit`] is asked immediately before each.

use crate::lease::advert_schedule::Due;

use super::send_context::Resources;
use super::state::Group;

/// Questions that are looked at in one go, so that a flood of them cannot keep the thread from its adverts.
const ANSWERS_AT_ONCE: usize = 32;

impl Group {
    /// Refreshes addresses, advertises and announces, as far as that is due.
    pub(super) fn emit(&mut self, tools: &mut Resources<'_>) {
        let (Some(schedule), Ok(segment)) = (&mut self.schedule, &mut self.segment) else { return };
        if self.fallback.is_master() && !self.fallback.may_emit(tools.clock.now()) {
            // It stays due until the next round, which listens to the segment first.
            return;
        }
        let due = schedule.take(tools.clock.now(), self.announcing.is_some());
        let mut trouble = None;
        if due.refresh {
            // Never due if the agent answers for the VIPs.
            self.refused = None;
            for address in
                segment.addresses.iter_mut().filter(|it| !self.conflicts.contains(it.address()))
            {
                if !tools.may_emit(&self.fallback, self.armed.as_ref()) {
                    return;
                }
                match tools.routes.claim(address, self.armed.is_some()) {
                    Ok(()) => tools.counters.address_refreshes.add(),
                    Err(error) => trouble = Some(format!("adding {}: {error}", address.address())),
                }
            }
            self.refused.clone_from(&trouble);
        }
        if due.advert {
            if !tools.may_emit(&self.fallback, self.armed.as_ref()) {
                return;
            }
            self.advertised = tools.clock.now();
            match segment.advertise_claim() {
                Ok(()) => tools.counters.adverts_sent.add(),
                Err(error) => trouble = Some(format!("sending an advert: {error}")),
            }
        }
        if due.announcement {
            self.announcing = Some((0, tools.clock.now()));
        }
        let announced = self.announcing.is_some_and(|(_, at)| at <= tools.clock.now());
        if announced && let Some(fault) = self.announce(tools) {
            trouble = Some(fault);
        }
        if due == Due::default() && !announced {
            return;
        }
        if let Some(trouble) = &trouble {
            self.complain(trouble, tools);
        }
        self.trouble = trouble;
    }

    /// Goes on with the announcement that is under way, as fast as the interface's limit permits. Returns what went wrong.
    fn announce(&mut self, tools: &mut Resources<'_>) -> Option<String> {
        let Ok(segment) = &self.segment else { return None };
        let pace = self.vip.garp.interval;
        let mut trouble = None;
        while let Some((index, _)) = self.announcing.take() {
            let Some(address) = segment.addresses.get(index) else { break };
            if self.conflicts.contains(address.address()) {
                self.announcing = Some((index + 1, tools.clock.now()));
                continue;
            }
            let now = tools.clock.now();
            let last = tools.announced.get(&segment.interface.index);
            let free = last.map_or(now, |last| last.after(pace));
            if !pace.is_zero() && free > now {
                self.announcing = Some((index, free));
                break;
            }
            if !tools.may_emit(&self.fallback, self.armed.as_ref()) {
                break;
            }
            match segment.announce(index) {
                Ok(()) => tools.counters.garps_sent.add(),
                Err(error) => trouble = Some(format!("announcing {}: {error}", address.address())),
            }
            tools.announced.insert(segment.interface.index, now);
            self.announcing = Some((index + 1, now));
        }
        trouble
    }

    /// Counts a failure, and logs it unless it is the same as before.
    pub(super) fn complain(&self, trouble: &str, tools: &Resources<'_>) {
        tools.counters.emission_errors.add();
        if self.trouble.as_deref() != Some(trouble) {
            tracing::error!(vip = %self.vip.name, interface = %self.vip.interface, error = %trouble, "cannot claim or announce a VIP, or answer ARP or NDP requests for it");
        }
    }

    /// Answers questions for the VIPs. Those beyond the limit wait for the next round.
    pub(crate) fn answer(&mut self, tools: &mut Resources<'_>) {
        let (true, Ok(segment)) = (self.is_attached(), &self.segment) else { return };
        let Some(responder) = &segment.responder else { return };
        let mut budget = ANSWERS_AT_ONCE;
        let mut trouble = None;
        while budget > 0 {
            let sent = match responder.next(&mut budget, &self.conflicts) {
                Ok(None) => break,
                Ok(Some(answer)) => {
                    if !tools.may_emit(&self.fallback, self.armed.as_ref()) {
                        return;
                    }
                    responder.send(&answer)
                }
                Err(error) => Err(error),
            };
            match sent {
                Ok(()) => tools.counters.answers_sent.add(),
                Err(error) => trouble = Some(format!("answering for the VIPs: {error}")),
            }
        }
        if let Some(trouble) = trouble {
            self.complain(&trouble, tools);
            self.trouble = Some(trouble);
        }
    }
}
