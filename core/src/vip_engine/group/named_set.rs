//! A group's part in a named failover set: handovers, contests with foreign masters, and changes of set (ADR 0016).

use super::Group;
use super::claim::{Awaiting, Claim};
use crate::lease::wire::fleet_hash;
use crate::time::Mono;
use crate::vip_engine::context::Context;
use crate::vip_engine::effect::GroupEffect;
use crate::vrrp::foreign_master_coexistence::{Input, State};

impl Group {
    #[must_use]
    pub fn is_in_default_set(&self) -> bool {
        self.vip.failover_set.is_default()
    }

    /// Whether the group makes this node a holder of its named set.
    pub(in crate::vip_engine) fn counts_as_held(&self) -> bool {
        self.is_held_without_lease() || self.is_claimed()
    }

    /// Whether this node could serve the group, but does not hold it.
    pub(in crate::vip_engine) fn is_claimable(&self) -> bool {
        !self.counts_as_held() && self.link.is_some() && self.fallback.may_take_over()
    }

    /// Whether the group has changed its set, and another member advertises it. On the set's holder, that is the
    /// previous holder, which has not applied the change.
    #[must_use]
    pub fn awaits_previous_holder(&self, now: Mono) -> bool {
        self.has_changed_set && !self.is_claimed() && self.hears_member(now)
    }

    pub(super) const fn awaits_successor(&self) -> bool {
        matches!(self.claim, Claim::Silent(Awaiting::Successor))
    }

    pub(in crate::vip_engine) fn on_set_heartbeat(&mut self, context: &mut Context<'_>) {
        if self.advertise_if_split_has_healed(context.now) {
            // No election follows, so only an address conflict can decide if adverts are blocked.
            self.reannounce(context.now);
        }
        let effect = self.fallback.on_set_heartbeat(context.now);
        self.perform_fallback_effect(effect, "another director holds the failover set", context);
    }

    /// Claims the group without probing, if this node may hold it.
    fn adopt(&mut self, context: &mut Context<'_>) {
        let effect = self.link.and_then(|_| self.fallback.adopt(context.now));
        self.perform_fallback_effect(effect, "another director holds the failover set", context);
    }

    /// Probes at once, if that can show that the group has no holder.
    pub(in crate::vip_engine) fn take_over_now(&mut self, context: &mut Context<'_>) {
        if !self.vip.probed().is_empty()
            && !self.is_claim_vetoed()
            && self.foreign_master(context.now).is_none()
        {
            let effect = self.fallback.take_over_now(context.now);
            self.perform_fallback_effect(
                effect,
                "another director holds the failover set",
                context,
            );
        }
    }

    /// Returns the group's bit in the mask of unserved groups. Groups may share a bit, which only costs probes.
    fn mask_bit(&self) -> u64 {
        1 << (fleet_hash(&self.vip.name) % 64)
    }

    /// Falls silent, but keeps the addresses and so keeps forwarding. Returns the group's mask bit if another machine
    /// may have one of its addresses, and otherwise 0.
    pub(in crate::vip_engine) fn yield_to_successor(&mut self, context: &mut Context<'_>) -> u64 {
        let serves_all =
            self.is_serving() && self.vip.addresses.iter().all(|address| self.may_use(*address));
        let _silenced_below = self.fallback.become_idle(context.now);
        if self.is_claimed() {
            context.emit(GroupEffect::Mute);
            // Only a later advert shows that the successor has claimed.
            self.routers.last_member_advert = None;
        }
        self.fall_silent(Awaiting::Successor);
        if serves_all { 0 } else { self.mask_bit() }
    }

    /// Takes the group from a holder that has fallen silent. `unserved` is that holder's mask.
    pub(in crate::vip_engine) fn succeed_holder(
        &mut self,
        unserved: u64,
        context: &mut Context<'_>,
    ) {
        let was_served = unserved & self.mask_bit() == 0;
        if self.fallback.is_master() {
            if was_served {
                self.reannounce(context.now);
            }
        } else if was_served && !self.is_claim_vetoed() {
            // Its adverts have stopped, and must not look like those of a second holder.
            self.routers.last_member_advert = None;
            self.adopt(context);
        } else {
            self.take_over_now(context);
        }
    }

    pub(in crate::vip_engine) fn finish_handover(&mut self, context: &mut Context<'_>) {
        if self.awaits_successor() {
            self.release(context);
        }
    }

    /// Resumes serving, unless the successor's adverts show that only its heartbeats were lost. Returns whether they
    /// do.
    pub(in crate::vip_engine) fn time_out_handover(&mut self, context: &mut Context<'_>) -> bool {
        let is_replaced = self.awaits_successor() && self.hears_member(context.now);
        if self.awaits_successor() && !is_replaced {
            self.adopt(context);
        }
        self.finish_handover(context);
        is_replaced
    }

    /// Starts or ends a contest with a foreign master under `coexist: contest`. Returns whether the group needs the
    /// IPVS table for one.
    pub(in crate::vip_engine) fn update_contest(
        &mut self,
        may_contest: bool,
        is_table_ready: bool,
        context: &mut Context<'_>,
    ) -> bool {
        let now = context.now;
        let is_allowed = may_contest
            && self.is_claimable()
            && !self.is_claim_vetoed()
            && !self.hears_member(now);
        match self.coexist.state() {
            State::Contesting | State::Checking if is_allowed => true,
            State::Contesting | State::Checking | State::Yielding | State::Active => {
                self.step_coexist(Input::Lost, context);
                false
            }
            State::NoLease => {
                // Each standby leaves two advert intervals to the one before it.
                let position = context.settings.of(&self.vip).standby_position();
                let turn_at = self
                    .routers
                    .up_since
                    .after(self.vip.vrrp.advert_interval * 2 * u32::from(position));
                let is_due = is_allowed
                    && now >= turn_at
                    && self
                        .foreign_master(now)
                        .is_some_and(|it| self.coexist.should_contest(now, it));
                if is_due && is_table_ready {
                    self.step_coexist(Input::Acquired { alone: true }, context);
                }
                is_due
            }
        }
    }

    pub(super) fn win_contest(&mut self, context: &mut Context<'_>) {
        self.step_coexist(Input::Lost, context);
        self.adopt(context);
    }

    /// If the group is in a named set, gives a foreign backup time to take over, and returns `true`. Standbys wait too,
    /// or they would act on the holder's priority-0 advert first.
    pub(super) fn begin_named_hand_back(&mut self, now: Mono) -> bool {
        let hands_back = !self.is_in_default_set();
        if hands_back {
            let delay = self.coexist.master_down_interval(self.vip.vrrp.advert_interval);
            self.fallback.delay_takeover(now.after(delay));
        }
        hands_back
    }

    /// Keeps a served group whose set has changed, if this node may hold it there. Otherwise releases it.
    pub(super) fn enter_new_set(&mut self, has_lease: bool, context: &mut Context<'_>) {
        if self.is_serving() && has_lease {
            return self.coexist.mark_already_active();
        }
        if self.is_serving() && !self.is_in_default_set() {
            self.adopt(context);
        }
        if !self.fallback.is_master() {
            self.send_priority_zero(context);
            self.release(context);
        }
    }
}
