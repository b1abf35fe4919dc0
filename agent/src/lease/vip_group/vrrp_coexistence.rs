//! Holds a group with a lease beside foreign VRRP masters: drives the state machine of
//! [`lvsmesh_core::vrrp::foreign_master_coexistence`] and performs its effects (ADR 0007).

use lvsmesh_core::vrrp::foreign_master_coexistence::{Effect, Foreign, Input, State};
use lvsmesh_core::vrrp::no_quorum_fallback;

use super::send_context::GroupContext;
use super::state::Group;

impl Group {
    /// Claims the group under a new or renewed lease, unless a foreign master prevents it. `alone` is true if no other
    /// director can hold without a lease.
    pub(crate) fn on_lease_acquired(&mut self, alone: bool, context: &mut GroupContext<'_>) {
        let now = context.clock.now();
        let was_held_without_lease = self.no_quorum_fallback.is_master();
        if was_held_without_lease {
            self.vrrp_coexistence.mark_already_active();
        }
        let _ = self.no_quorum_fallback.step(now, no_quorum_fallback::Input::Lease);
        self.leased_since = self.leased_since.or(Some(now));
        if self.local_conflict_address.is_some() && !self.is_claimed() {
            // Force a check. A probe cannot find a local program, so `probe_addresses` reports it directly.
            self.vrrp_coexistence.require_probes();
        }
        if let Ok(segment) = &mut self.segment {
            segment.set_advert_priority(&self.vip, self.leased_advert_priority);
        }
        // Under `vrrp-fallback`, a member may acknowledge heartbeats and still hold the group.
        let may_be_contested =
            self.no_quorum_fallback.config().policy == no_quorum_fallback::Policy::Vrrp;
        if may_be_contested {
            self.vrrp_coexistence.require_probes();
        }
        let alone = alone
            && !(may_be_contested
                && self.vrrp_coexistence.foreign(now).is_some_and(|foreign| foreign.member));
        let effect = self.vrrp_coexistence.step(now, Input::Acquired { alone });
        if self.is_claimed() && self.vrrp_coexistence.state() != State::Active {
            self.release_vips(context);
        }
        self.perform_coexist_effect(effect, context);
        let foreign = self.vrrp_coexistence.foreign(now).is_some_and(|foreign| !foreign.member);
        if foreign && matches!(self.vrrp_coexistence.state(), State::Yielding | State::Contesting) {
            let state = self.vrrp_coexistence.state().name();
            tracing::warn!(vip = %self.vip.name, state, "an external VRRP master is active; keeping the lease but not claiming the VIPs");
        }
    }

    /// Handles an expired lease that may still be renewed. A VRRP backup outside the fleet may take the VIPs meanwhile;
    /// after a renewal it is treated like any foreign master.
    pub(crate) fn on_lease_lapsed(&mut self, context: &mut GroupContext<'_>) {
        let now = context.clock.now();
        let has_foreign_master = self.is_claimed() && self.vrrp_coexistence.foreign(now).is_some();
        let _ = self.vrrp_coexistence.step(now, Input::Lost);
        if has_foreign_master {
            self.vrrp_coexistence.mark_already_active();
        }
    }

    /// Releases the group after a priority-0 advert, so foreign backups take over immediately. Only for a valid lease.
    pub(crate) fn release_with_priority_zero(&mut self, context: &mut GroupContext<'_>) {
        if self.is_claimed()
            && let Ok(segment) = &mut self.segment
            && let Err(error) = segment.send_priority_zero_advert()
        {
            tracing::debug!(vip = %self.vip.name, %error, "cannot send the priority-0 VRRP advert");
        }
        self.release_after_lease_end(context);
    }

    pub(crate) fn release_after_lease_end(&mut self, context: &mut GroupContext<'_>) {
        let _ = self.vrrp_coexistence.step(context.clock.now(), Input::Lost);
        self.leased_since = None;
        self.release_vips(context);
    }

    pub(super) fn handle_foreign_advert(
        &mut self,
        foreign: Foreign,
        context: &mut GroupContext<'_>,
    ) {
        context.counters.foreign_adverts.add();
        if self.logged_foreign_masters.insert(foreign.source) {
            tracing::warn!(
                vip = %self.vip.name,
                source = %foreign.source,
                priority = foreign.priority,
                "received a VRRP advert from outside the fleet"
            );
        }
        let effect = self.vrrp_coexistence.step(context.clock.now(), Input::Heard(foreign));
        self.perform_coexist_effect(effect, context);
    }

    pub(super) fn perform_coexist_effect(
        &mut self,
        effect: Option<Effect>,
        context: &mut GroupContext<'_>,
    ) {
        match effect {
            None => {}
            Some(Effect::Claim) => self.claim_vips(context),
            Some(Effect::Silence) => {
                if self
                    .vrrp_coexistence
                    .foreign(context.clock.now())
                    .is_some_and(|foreign| foreign.member)
                {
                    tracing::warn!(vip = %self.vip.name, "preempted by a healthier director");
                } else {
                    let message =
                        "yielding to an external VRRP master until it stops sending adverts";
                    tracing::warn!(vip = %self.vip.name, "{message}");
                }
                self.release_vips(context);
            }
            Some(Effect::Reassert) => {
                self.reassert_claim(context.clock.now());
                self.perform_due_actions(context);
            }
            Some(Effect::Ask { advert }) => self.probe_addresses(advert, context),
        }
    }

    /// Probes the advertised VIPs with ARP or NDP to detect a foreign master. If `with_advert`, sends an advert first.
    fn probe_addresses(&mut self, with_advert: bool, context: &mut GroupContext<'_>) {
        if self.local_conflict_address.is_some() {
            self.last_foreign_claim = None;
            let effect = self.vrrp_coexistence.step(context.clock.now(), Input::Sighted);
            debug_assert_eq!(effect, None, "who asks has claimed nothing");
            return;
        }
        let Ok(segment) = &self.segment else { return };
        if with_advert
            && context.may_emit(&self.no_quorum_fallback, self.filter_registration.as_ref())
        {
            match segment.send_advert() {
                Ok(()) => context.counters.adverts_sent.add(),
                Err(error) => {
                    tracing::debug!(vip = %self.vip.name, %error, "cannot send a VRRP advert");
                }
            }
        }
        self.address_conflicts.record_probe_round();
        for address in self.vip.probed() {
            if !context.may_emit(&self.no_quorum_fallback, self.filter_registration.as_ref()) {
                return;
            }
            if let Err(error) = segment.send_address_probe(*address) {
                tracing::debug!(vip = %self.vip.name, %address, %error, "cannot send an ARP or NDP probe");
            }
        }
    }
}
