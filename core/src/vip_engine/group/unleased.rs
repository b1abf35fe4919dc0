//! Holds a group without a lease, as the `no_quorum` policy allows (ADR 0009).

use std::net::IpAddr;
use std::time::Duration;

use super::Group;
use super::claim::{Awaiting, Claim};
use crate::failover::SenderId;
use crate::time::Mono;
use crate::vip_engine::context::Context;
use crate::vip_engine::effect::{AdvertKind, Event, GroupEffect};
use crate::vip_engine::groups::Tick;
use crate::vip_engine::holder_signs::HolderSign;
use crate::vrrp::PRIORITY_GOODBYE;
use crate::vrrp::address_conflicts::AddressConflicts;
use crate::vrrp::no_quorum_fallback::{Effect, Input, Policy, State};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sender {
    Member,
    Foreign,
}

const SETTINGS_CHANGED: &str = "the current settings do not allow holding them without a quorum";

/// Returns why a group is released if `input` ends its tenure without a lease.
const fn release_reason(input: Input) -> &'static str {
    match input {
        Input::Asked | Input::Contact | Input::Lease => "another director was elected",
        Input::Heard { .. } | Input::HeardUnfit { .. } => "another master advertises them",
        Input::Sighted => "another machine answers for one of the addresses",
        Input::Fit(_) => "this director is no longer eligible to hold them",
        Input::Suspended => "the machine was suspended",
        Input::Stance(_) => SETTINGS_CHANGED,
        Input::Timer
        | Input::Expired
        | Input::Arbiter
        | Input::Ready
        | Input::Goodbye
        | Input::Received(_) => "this director cannot confirm that it reaches the network",
    }
}

impl Group {
    /// Steps the no-quorum state machine and performs its effect.
    pub(in crate::vip_engine) fn step_fallback(&mut self, input: Input, context: &mut Context<'_>) {
        if matches!(input, Input::Asked | Input::Contact) {
            self.advertise_if_split_has_healed(context.now);
        }
        let effect = self.fallback.step(context.now, input);
        let is_from_other_holder = matches!(
            input,
            Input::Asked | Input::Sighted | Input::Heard { .. } | Input::HeardUnfit { .. }
        );
        if effect == Some(Effect::Silence) && is_from_other_holder && self.is_serving() {
            // One last advert makes the winner of a split brain repeat its announcements and its MASTER notification.
            context.emit(GroupEffect::Advertise(self.advert(), AdvertKind::Notice));
        }
        self.perform_fallback_effect(effect, release_reason(input), context);
    }

    /// Call it on contact with another holder. The next regular advert could leave two holders for a whole interval.
    /// Returns whether it advertises.
    pub(super) fn advertise_if_split_has_healed(&mut self, now: Mono) -> bool {
        self.fallback.is_master() && self.fallback.is_quorum_lost(now) && self.advertise_now(now)
    }

    /// `reason` is reported if the effect releases the group.
    pub(super) fn perform_fallback_effect(
        &mut self,
        effect: Option<Effect>,
        reason: &'static str,
        context: &mut Context<'_>,
    ) {
        match effect {
            None => {}
            Some(Effect::Claim) => self.serve_without_lease(context),
            Some(Effect::Silence) => {
                context.report(Event::ReleasedWithoutLease { reason });
                self.release(context);
            }
            Some(Effect::Reassert) => self.reassert(context.now),
            Some(Effect::Ask { addresses: false }) => context.emit(GroupEffect::ProbeArbiters),
            Some(Effect::Ask { addresses: true }) if self.is_claim_vetoed() => {
                self.step_fallback(Input::Sighted, context);
            }
            Some(Effect::Ask { addresses: true }) => self.probe_without_lease(context),
            Some(Effect::Preempt) => {
                context.emit(GroupEffect::Advertise(self.advert(), AdvertKind::Notice));
                self.probe_without_lease(context);
            }
        }
        if matches!(self.claim, Claim::Silent(Awaiting::Reclaim)) && !self.is_held_without_lease() {
            context.report(Event::ReleasedWithoutLease { reason });
            self.release(context);
        }
    }

    fn serve_without_lease(&mut self, context: &mut Context<'_>) {
        if self.link.is_some() {
            let (priority, is_takeover) = (self.advert_priority(), !self.is_claimed());
            context.report(Event::HeldWithoutLease { priority, is_takeover });
            self.serve(context.now);
        }
    }

    fn probe_without_lease(&mut self, context: &mut Context<'_>) {
        self.addresses.conflicts.record_probe_round();
        self.vip.probed().iter().for_each(|address| context.emit(GroupEffect::Probe(*address)));
        context.emit(GroupEffect::ProbeArbiters);
    }

    /// Keeps the group if the policy allows it. Call it only if the lease has expired and no other node can have one
    /// yet. Returns whether the group is kept.
    pub(super) fn keep_without_lease(&mut self, now: Mono) -> bool {
        let is_kept = self.is_serving() && self.fallback.step(now, Input::Expired).is_some();
        if is_kept {
            // If the caller was stalled, a foreign backup may hold by now. Its adverts would be queued.
            self.fall_silent(Awaiting::Poll { since: now });
        }
        is_kept
    }

    /// Silences a holder that has woken late, until probes show that nobody has taken over. Returns `false` if the
    /// policy does not allow that, or if the group cannot be probed.
    pub(super) fn begin_reclaim(&mut self, context: &mut Context<'_>) -> bool {
        let can_probe = self.is_claimed() && !self.vip.probed().is_empty();
        let is_reclaiming = can_probe && self.fallback.begin_reclaim(context.now).is_some();
        if is_reclaiming {
            context.report(Event::WokeLate);
            context.emit(GroupEffect::Mute);
            self.fall_silent(Awaiting::Reclaim);
            self.probe_without_lease(context);
        }
        is_reclaiming
    }

    /// Handles a wake-up that is late by `stall`, on a group without a lease. Returns whether the group has restarted
    /// its takeover timers.
    pub(in crate::vip_engine) fn on_stall(
        &mut self,
        stall: Duration,
        context: &mut Context<'_>,
    ) -> bool {
        if !self.is_held_without_lease() {
            return self.fallback.restart_timers(context.now);
        }
        // Other directors take over from a holder without a lease after two missing adverts, and a named set also
        // after a promise without heartbeats.
        if stall > self.vip.vrrp.advert_interval
            || (!self.is_in_default_set() && stall > context.settings.promise)
            || (self.fallback.is_reclaiming() && self.fallback.count_restart())
        {
            self.begin_reclaim(context);
        }
        false
    }

    pub(in crate::vip_engine) fn on_tick(&mut self, tick: Tick, context: &mut Context<'_>) {
        let Tick { polled_at, lease_input, .. } = tick;
        self.fallback.record_poll(polled_at);
        if matches!(self.claim, Claim::Silent(Awaiting::Poll { since }) if since <= polled_at) {
            self.change(context, Self::serve_without_lease);
        }
        if let Some(input) = lease_input.filter(|_| self.is_in_default_set()) {
            self.step_fallback(input, context);
        }
    }

    /// Whether repetitions of `tick`, which the group has just had, can wait until it is next changed. Under a lease
    /// they only postpone a takeover, and each advert of a group that serves is due before that.
    pub(in crate::vip_engine) fn may_rest(&self, tick: Tick) -> bool {
        let is_idle = self.fallback.state() == State::Idle;
        match tick.lease_input.filter(|_| self.is_in_default_set()) {
            None => is_idle,
            Some(input) => is_idle && input == Input::Lease && self.is_serving(),
        }
    }

    /// Applies the last of the ticks that the group has missed while it [could rest](Self::may_rest).
    pub(in crate::vip_engine) fn catch_up(&mut self, tick: Tick) {
        self.fallback.record_poll(tick.polled_at);
        if let Some(input) = tick.lease_input.filter(|_| self.is_in_default_set()) {
            let _none_while_idle = self.fallback.step(tick.now, input);
        }
    }

    /// Whether this is a group of the default set whose policy allows no takeover without a lease. While it is idle, the
    /// signs of a leader only advance its timestamps, which nothing reads before the group is next changed.
    pub(in crate::vip_engine) fn never_takes_over(&self) -> bool {
        self.is_in_default_set() && self.fallback.config().policy != Policy::Vrrp
    }

    /// Applies a sign of a leader that such a group has missed.
    pub(in crate::vip_engine) fn catch_up_with_leader(&mut self, at: Mono, input: Input) {
        let _none_while_idle = self.fallback.step(at, input);
    }

    /// Handles `Asked` or `Contact`. On an idle standby, most of them change only timestamps, and so no status.
    pub(in crate::vip_engine) fn hear_leader(&mut self, input: Input, context: &mut Context<'_>) {
        if self.fallback.state() != State::Idle {
            self.change(context, |group, context| group.step_fallback(input, context));
        } else if let effect @ Some(_) = self.fallback.step(context.now, input) {
            self.change(context, |group, context| {
                group.perform_fallback_effect(effect, release_reason(input), context);
            });
        }
    }

    /// Releases a group whose lease has expired, because another host has shown that it holds the addresses.
    pub(super) fn give_up_if_unverified(&mut self, context: &mut Context<'_>) {
        if matches!(self.claim, Claim::Silent(Awaiting::Poll { .. })) {
            let _released_below = self.fallback.become_idle(context.now);
            self.release(context);
        }
    }

    /// Passes another host's claim to the no-quorum state machine, which defends once and then releases.
    ///
    /// Between members, only the lower priority may release. If its adverts arrive, they decide. Otherwise the grace
    /// period does: it ends sooner on the lower-ranked director, and both keep announcing meanwhile.
    pub(super) fn pass_claim_to_fallback(&mut self, context: &mut Context<'_>) {
        let (now, own) = (context.now, *self.fallback.config());
        if self.fallback.is_master() {
            let outranks_member = self.routers.last_member_advert.is_some_and(|(at, member)| {
                self.is_advert_recent(now, at) && member < (own.priority, own.source)
            });
            let grace = context.settings.conflict_grace(&self.vip);
            if outranks_member
                || self.fallback.defended_at().is_some_and(|at| now.since(at) < grace)
            {
                return self.reannounce(now);
            }
        }
        self.step_fallback(Input::Sighted, context);
    }

    /// Passes an advert from any sender to the no-quorum state machine.
    pub(super) fn pass_advert_to_fallback(
        &mut self,
        (priority, source): (u8, IpAddr),
        sender: Sender,
        context: &mut Context<'_>,
    ) {
        self.give_up_if_unverified(context);
        if priority == PRIORITY_GOODBYE && self.has_changed_set {
            self.coexist.retry_occupied_addresses(context.now);
        } else if priority != PRIORITY_GOODBYE && !self.awaits_successor() {
            self.record_other_master(context.now);
        }
        if sender == Sender::Member {
            if priority != PRIORITY_GOODBYE && !self.hears_member(context.now) {
                self.start_learning(context.now);
            }
            self.routers.last_member_advert =
                (priority != PRIORITY_GOODBYE).then_some((context.now, (priority, source)));
            let (seen_at, has_released) = (context.now, priority == PRIORITY_GOODBYE);
            let expires_at = if has_released { seen_at } else { Mono(u64::MAX) };
            let holder = context.settings.peers.owner(SenderId::of_source(source));
            self.routers.last_sign =
                holder.map(|holder| HolderSign { holder, seen_at, expires_at, has_released });
        }
        if !self.is_claimed() {
            // The address claims recorded so far came from that master, so they are not conflicts.
            self.addresses.conflicts = AddressConflicts::default();
        }
        let may_be_preempted = context.settings.is_unfit_priority(&self.vip, priority)
            || (context.settings.of(&self.vip).gathers_groups
                && !self.is_claimed()
                && !self.has_changed_set);
        let input = if priority == PRIORITY_GOODBYE {
            Input::Goodbye
        } else if sender == Sender::Member && may_be_preempted {
            Input::HeardUnfit { priority, source }
        } else {
            Input::Heard { priority, source }
        };
        self.step_fallback(input, context);
    }

    /// Applies the node's settings, including its advert priority and eligibility.
    pub(in crate::vip_engine) fn apply_settings(&mut self, context: &mut Context<'_>) {
        let (now, settings, old_priority) = (context.now, context.settings, self.advert_priority());
        self.update_local_conflict(settings);
        self.follow_local_daemon(settings, now);
        self.leased_priority = settings.leased_priority(&self.vip);
        self.coexist.set_priority(self.leased_priority);
        self.step_fallback(Input::Stance(settings.takeover_policy(&self.vip)), context);
        // A new priority needs only an advert. Announcements would draw clients to an unfit holder.
        let effect = self.fallback.reconfigure(now, settings.fallback_config(&self.vip, self.link));
        let effect = effect.filter(|effect| *effect != Effect::Claim);
        self.perform_fallback_effect(effect, SETTINGS_CHANGED, context);
        if self.advert_priority() != old_priority && self.advertise_now(now) {
            context.report(Event::PriorityChanged(self.advert_priority()));
        }
        let was_down =
            std::mem::replace(&mut self.is_down, settings.down_groups.contains(&self.vip.name));
        let is_fit = settings.of(&self.vip).is_eligible && !self.is_down;
        if !is_fit && !self.is_in_default_set() {
            // No election follows, so the standbys would otherwise wait for their timers.
            self.send_priority_zero(context);
        }
        self.step_fallback(Input::Fit(is_fit), context);
        if !is_fit {
            self.finish_handover(context);
        }
        if was_down && !self.is_down {
            // The announcements were lost while the group was down.
            self.routers.up_since = now;
            self.start_learning(now);
            self.reassert(now);
        }
    }
}
