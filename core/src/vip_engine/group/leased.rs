//! Holds a group under a lease, beside foreign VRRP masters (ADR 0007).

use super::Group;
use super::claim::{Awaiting, Claim};
use crate::time::Mono;
use crate::vip_engine::context::Context;
use crate::vip_engine::effect::{AdvertKind, Event, GroupEffect};
use crate::vip_engine::tenure::LeaseEnd;
use crate::vrrp::foreign_master_coexistence::{Effect, Input, State};
use crate::vrrp::no_quorum_fallback::{Input as FallbackInput, Policy};

impl Group {
    /// Claims the group under a new or renewed lease, unless a foreign master prevents it. `is_alone` is true if no
    /// other director can hold without a lease.
    pub(in crate::vip_engine) fn on_lease_acquired(
        &mut self,
        is_alone: bool,
        context: &mut Context<'_>,
    ) {
        let now = context.now;
        if self.fallback.is_master() {
            self.coexist.mark_already_active();
        }
        if self.coexist.state() == State::NoLease {
            self.fall_silent(Awaiting::LeasedClaim);
        }
        self.step_fallback(FallbackInput::Lease, context);
        self.leased_since.get_or_insert(now);
        // Under `vrrp-fallback`, a member may acknowledge heartbeats and still hold the group.
        let may_be_contested = context.settings.default_set.policy == Policy::Vrrp;
        if may_be_contested || self.is_claim_vetoed() {
            self.coexist.require_probes();
        }
        let is_contested =
            may_be_contested && self.coexist.foreign(now).is_some_and(|master| master.member);

        self.step_coexist(Input::Acquired { alone: is_alone && !is_contested }, context);
        let state = self.coexist.state();
        if self.foreign_master(now).is_some()
            && matches!(state, State::Yielding | State::Contesting)
        {
            context.report(Event::BlockedByForeignMaster(state));
        }
    }

    /// Handles an expired lease that may still be renewed. A VRRP backup outside the fleet may take the VIPs meanwhile;
    /// after a renewal it is treated like any foreign master.
    pub(in crate::vip_engine) fn on_lease_lapsed(&mut self, now: Mono) {
        let had_foreign_master = self.is_serving() && self.coexist.foreign(now).is_some();
        let _never_an_effect = self.coexist.step(now, Input::Lost);
        if had_foreign_master {
            self.coexist.mark_already_active();
        }
        self.fall_silent(Awaiting::LeasedClaim);
    }

    pub(in crate::vip_engine) fn on_lease_ended(
        &mut self,
        end: LeaseEnd,
        context: &mut Context<'_>,
    ) {
        if end == LeaseEnd::Planned {
            self.send_priority_zero(context);
        }
        let _never_an_effect = self.coexist.step(context.now, Input::Lost);
        self.leased_since = None;
        let is_kept = match end {
            LeaseEnd::JustExpired => self.keep_without_lease(context.now),
            LeaseEnd::LongExpired => self.begin_reclaim(context),
            LeaseEnd::Planned | LeaseEnd::Lost => false,
        };
        if !is_kept {
            self.release(context);
        }
    }

    /// Releases a group that is being removed.
    pub(in crate::vip_engine) fn resign(&mut self, context: &mut Context<'_>) {
        self.on_lease_ended(LeaseEnd::Planned, context);
        self.routers.last_member_advert = None;
    }

    /// Steps the coexistence state machine and performs its effect. Returns whether there was one.
    pub(super) fn step_coexist(&mut self, input: Input, context: &mut Context<'_>) -> bool {
        let now = context.now;
        let effect = self.coexist.step(now, input);
        match effect {
            None => {}
            Some(Effect::Claim) if self.is_in_default_set() => self.serve(now),
            Some(Effect::Claim) => self.win_contest(context),
            Some(Effect::Reassert) => self.reassert(now),
            Some(Effect::Ask { advert }) => self.probe_under_lease(advert, context),
            Some(Effect::Silence) => {
                let is_foreign = self.foreign_master(now).is_some();
                context.report(if is_foreign {
                    Event::YieldedToForeignMaster
                } else {
                    Event::Preempted
                });
                self.release(context);
            }
        }
        let is_other_host_present = match self.coexist.state() {
            State::Yielding => true,
            State::Contesting => self.coexist.foreign(now).is_some(),
            State::NoLease | State::Checking | State::Active => false,
        };
        if is_other_host_present && matches!(self.claim, Claim::Silent(Awaiting::LeasedClaim)) {
            self.release(context);
        }
        effect.is_some()
    }

    /// Probes the advertised VIPs to detect a foreign master. If `with_advert`, sends an advert first.
    fn probe_under_lease(&mut self, with_advert: bool, context: &mut Context<'_>) {
        if self.is_claim_vetoed() {
            self.addresses.last_claim = None;
            self.step_coexist(Input::Sighted, context);
            return;
        }
        if with_advert {
            let kind =
                if self.is_in_default_set() { AdvertKind::Contest } else { AdvertKind::Notice };
            context.emit(GroupEffect::Advertise(self.advert(), kind));
        }
        self.addresses.conflicts.record_probe_round();
        self.vip.probed().iter().for_each(|address| context.emit(GroupEffect::Probe(*address)));
    }
}
