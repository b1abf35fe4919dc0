//! A group without a lease, under a policy that lets it hold all the same: the machine of [`lvsmesh_core::vrrp::no_quorum_fallback`], and what it asks for.

use std::net::IpAddr;

use lvsmesh_core::failover::Penalty;
use lvsmesh_core::time::Mono;
use lvsmesh_core::vrrp::address_conflicts::AddressConflicts;
use lvsmesh_core::vrrp::no_quorum_fallback::{Effect, Input};
use lvsmesh_core::vrrp::{Advert, PRIORITY_GOODBYE};

use super::no_quorum_policy::NodeTerms;
use super::send_context::Resources;
use super::state::Group;

impl Group {
    /// One step of the machine, and its effect.
    pub(crate) fn step_fallback(&mut self, input: Input, tools: &mut Resources<'_>) {
        let effect = self.fallback.step(tools.clock.now(), input);
        self.perform_fallback(effect, tools);
    }

    fn perform_fallback(&mut self, effect: Option<Effect>, tools: &mut Resources<'_>) {
        match effect {
            None => {}
            Some(Effect::Claim) => {
                let priority = self.fallback.terms().priority;
                let Ok(segment) = &mut self.segment else { return };
                segment.speak_as(&self.vip, priority);
                tracing::warn!(vip = %self.vip.name, priority, "holding the VIPs without a quorum");
                if self.is_attached() {
                    self.reassert(tools.clock.now());
                    self.emit(tools);
                } else {
                    tools.counters.claims.add();
                    tools.counters.takeovers.add();
                    self.attach(tools);
                }
            }
            Some(Effect::Silence) => {
                tracing::warn!(vip = %self.vip.name, "released the VIPs that were held without a quorum");
                tools.counters.releases.add();
                self.detach(tools);
            }
            Some(Effect::Reassert) => {
                self.reassert(tools.clock.now());
                self.emit(tools);
            }
            // No need to ask: another program on this machine has the address, and its kernel would not answer.
            Some(Effect::Ask { addresses: true }) if self.lodged.is_some() => {
                self.step_fallback(Input::Sighted, tools);
            }
            Some(Effect::Ask { addresses }) => self.ask_around(addresses),
            Some(Effect::Preempt) => {
                let Ok(segment) = &mut self.segment else { return };
                segment.speak_as(&self.vip, self.fallback.terms().priority);
                if segment.advertise().is_ok() {
                    tools.counters.adverts_sent.add();
                }
                self.ask_around(true);
            }
        }
    }

    /// Asks who has the addresses, and whether the arbiters are there. Questions claim nothing, so they need no lease.
    fn ask_around(&mut self, addresses: bool) {
        if addresses {
            self.conflicts.probed();
        }
        let Ok(segment) = &self.segment else { return };
        let vips = self.vip.advertised().iter().filter(|_| addresses);
        let outcome = vips
            .map(|vip| segment.ask(*vip))
            .chain([segment.ask_arbiters()])
            .fold(Ok(()), Result::and);
        if let Err(error) = outcome {
            tracing::debug!(vip = %self.vip.name, %error, "cannot send an ARP or NDP probe");
        }
    }

    /// Makes a holder repeat its MASTER notice, once for each split.
    pub(crate) fn note_other_master(&mut self, now: Mono) {
        let (count, last) = self.other_masters;
        let is_new = last.is_none_or(|last| !self.is_recent(now, last));
        self.other_masters = (count + u64::from(is_new), Some(now));
    }

    /// Tells the machine about an advert, whoever sent it.
    pub(super) fn fallback_heard(
        &mut self,
        advert: &Advert,
        source: IpAddr,
        member: bool,
        tools: &mut Resources<'_>,
    ) {
        let priority = advert.priority;
        if priority != PRIORITY_GOODBYE {
            self.note_other_master(tools.clock.now());
        }
        if member {
            self.member_heard = (priority != PRIORITY_GOODBYE).then(|| tools.clock.now());
        }
        if !self.is_attached() {
            // The claims so far were that holder's.
            self.conflicts = AddressConflicts::default();
        }
        let input = if priority == PRIORITY_GOODBYE {
            Input::Goodbye
        } else if member && priority <= Penalty::ceiling(self.vip.vrrp.priority) {
            Input::HeardUnfit { priority, source }
        } else {
            Input::Heard { priority, source }
        };
        if self.fallback.is_master()
            && (priority, source) > (self.fallback.terms().priority, self.fallback.terms().source)
            && let Ok(segment) = &self.segment
        {
            // A last advert makes the winner of a split repeat its announcements and its MASTER notice.
            let _sent = segment.advertise();
        }
        self.step_fallback(input, tools);
    }

    /// Takes what this node may do without a quorum.
    pub(crate) fn allow(&mut self, node_terms: &NodeTerms, tools: &mut Resources<'_>) {
        let now = tools.clock.now();
        let terms = node_terms.for_group(&self.vip, self.segment.as_ref().ok());
        self.take_posture(node_terms, now);
        // A new priority needs only an advert. Announcements would draw clients to an unfit holder.
        let effect = self.fallback.change(now, terms).filter(|effect| *effect != Effect::Claim);
        self.perform_fallback(effect, tools);
        let priority = if self.fallback.is_master() { terms.priority } else { self.priority };
        if self.segment.as_mut().is_ok_and(|segment| segment.speak_as(&self.vip, priority))
            && let Some(schedule) = &mut self.schedule
        {
            tracing::info!(vip = %self.vip.name, priority, "changing the VRRP priority");
            schedule.advertise(now);
        }
        let was_down = std::mem::replace(&mut self.down, node_terms.down.contains(&self.vip.name));
        self.step_fallback(Input::Fit(node_terms.fit && !self.down), tools);
        if was_down && !self.down {
            // The network has missed the announcements.
            self.advertised = now;
            self.reassert(now);
        }
    }

    /// Releases a group that is held without a lease, because this node stops. Tells the others, so that they need not wait.
    pub(crate) fn resign(&mut self, tools: &mut Resources<'_>) {
        if self.fallback.is_master()
            && let Ok(segment) = &mut self.segment
            && let Err(error) = segment.say_goodbye()
        {
            tracing::debug!(vip = %self.vip.name, %error, "cannot send the priority-0 VRRP advert");
        }
        self.step_fallback(Input::Fit(false), tools);
    }

    /// Goes on without a lease as the group did that this one replaces.
    pub(super) fn take_over_fallback(&mut self, old: &mut Self, tools: &mut Resources<'_>) {
        let terms = *self.fallback.terms();
        let mut fallback = old.fallback.clone();
        let _ = fallback.step(tools.clock.now(), Input::Stance(self.stance));
        let effect = fallback.change(tools.clock.now(), terms);
        if fallback.is_master() && old.is_attached() {
            self.fallback = fallback;
            self.perform_fallback(effect.or(Some(Effect::Claim)), tools);
        }
    }
}
