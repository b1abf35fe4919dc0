//! A group that holds a lease, beside foreign VRRP masters: the machine of [`lvsmesh_core::vrrp::foreign_master_coexistence`], and what it asks for.

use lvsmesh_core::vrrp::foreign_master_coexistence::{Effect, Foreign, Input, State};
use lvsmesh_core::vrrp::no_quorum_fallback;

use super::send_context::Resources;
use super::state::Group;

impl Group {
    /// There is a lease: claims, unless a foreign master is in the way.
    pub(crate) fn acquired(&mut self, alone: bool, tools: &mut Resources<'_>) {
        let now = tools.clock.now();
        let held = self.fallback.is_master();
        if held {
            self.coexist.goes_on();
        }
        let _ = self.fallback.step(now, no_quorum_fallback::Input::Lease);
        self.held_since = self.held_since.or(Some(now));
        if self.lodged.is_some() && !self.is_attached() {
            // The other program is on this machine, so a question on the segment would find nobody.
            self.coexist.doubt();
        }
        if let Ok(segment) = &mut self.segment {
            segment.speak_as(&self.vip, self.priority);
        }
        // Under `vrrp-fallback` a member may acknowledge heartbeats and still hold.
        let contested = self.fallback.terms().policy == no_quorum_fallback::Policy::Vrrp;
        if contested {
            self.coexist.doubt();
        }
        let alone = alone
            && !(contested && self.coexist.foreign(now).is_some_and(|foreign| foreign.member));
        let effect = self.coexist.step(now, Input::Acquired { alone });
        if self.is_attached() && self.coexist.state() != State::Active {
            self.detach(tools);
        }
        self.perform(effect, tools);
        let foreign = self.coexist.foreign(now).is_some_and(|foreign| !foreign.member);
        if foreign && matches!(self.coexist.state(), State::Yielding | State::Contesting) {
            let state = self.coexist.state().name();
            tracing::warn!(vip = %self.vip.name, state, "an external VRRP master is active; keeping the lease but not claiming the VIPs");
        }
    }

    /// The lease has run out, and another is asked for. A foreign backup may take the addresses meanwhile; after the renewal it is treated as at any claim.
    pub(crate) fn lapsed(&mut self, tools: &mut Resources<'_>) {
        let now = tools.clock.now();
        let beside = self.is_attached() && self.coexist.foreign(now).is_some();
        let _ = self.coexist.step(now, Input::Lost);
        if beside {
            self.coexist.goes_on();
        }
    }

    /// Releases the group. `goodbye`: the lease still runs, so foreign backups are told that they can take over.
    pub(crate) fn lost(&mut self, goodbye: bool, tools: &mut Resources<'_>) {
        if goodbye
            && self.is_attached()
            && let Ok(segment) = &mut self.segment
            && let Err(error) = segment.say_goodbye()
        {
            tracing::debug!(vip = %self.vip.name, %error, "cannot send the priority-0 VRRP advert");
        }
        let _ = self.coexist.step(tools.clock.now(), Input::Lost);
        self.held_since = None;
        self.detach(tools);
    }

    pub(super) fn heard(&mut self, foreign: Foreign, tools: &mut Resources<'_>) {
        tools.counters.foreign_adverts.add();
        if self.logged.insert(foreign.source) {
            tracing::warn!(
                vip = %self.vip.name,
                source = %foreign.source,
                priority = foreign.priority,
                "received a VRRP advert from outside the fleet"
            );
        }
        let effect = self.coexist.step(tools.clock.now(), Input::Heard(foreign));
        self.perform(effect, tools);
    }

    pub(super) fn perform(&mut self, effect: Option<Effect>, tools: &mut Resources<'_>) {
        match effect {
            None => {}
            Some(Effect::Claim) => self.attach(tools),
            Some(Effect::Silence) => {
                if self.coexist.foreign(tools.clock.now()).is_some_and(|foreign| foreign.member) {
                    tracing::warn!(vip = %self.vip.name, "preempted by a healthier director");
                } else {
                    let message =
                        "yielding to an external VRRP master until it stops sending adverts";
                    tracing::warn!(vip = %self.vip.name, "{message}");
                }
                self.detach(tools);
            }
            Some(Effect::Reassert) => {
                self.reassert(tools.clock.now());
                self.emit(tools);
            }
            Some(Effect::Ask { advert }) => self.ask(advert, tools),
        }
    }

    /// Asks who has the addresses that adverts name. A foreign master has all of them or none.
    fn ask(&mut self, advert: bool, tools: &mut Resources<'_>) {
        if self.lodged.is_some() {
            self.sighting = None;
            let effect = self.coexist.step(tools.clock.now(), Input::Sighted);
            debug_assert_eq!(effect, None, "who asks has claimed nothing");
            return;
        }
        let Ok(segment) = &self.segment else { return };
        if advert && tools.may_emit(&self.fallback, self.armed.as_ref()) {
            match segment.advertise() {
                Ok(()) => tools.counters.adverts_sent.add(),
                Err(error) => {
                    tracing::debug!(vip = %self.vip.name, %error, "cannot send a VRRP advert");
                }
            }
        }
        self.conflicts.probed();
        for address in self.vip.probed() {
            if !tools.may_emit(&self.fallback, self.armed.as_ref()) {
                return;
            }
            if let Err(error) = segment.ask(*address) {
                tracing::debug!(vip = %self.vip.name, %address, %error, "cannot send an ARP or NDP probe");
            }
        }
    }
}
