//! Holds a group without a lease, by driving [`lvsmesh_core::vrrp::no_quorum_fallback`] (ADR 0009).

use std::net::IpAddr;

use lvsmesh_core::failover::Penalty;
use lvsmesh_core::time::Mono;
use lvsmesh_core::vrrp::address_conflicts::AddressConflicts;
use lvsmesh_core::vrrp::no_quorum_fallback::{Effect, Input};
use lvsmesh_core::vrrp::{Advert, PRIORITY_GOODBYE};

use super::no_quorum_policy::NodeFallbackConfig;
use super::send_context::GroupContext;
use super::state::{Group, OtherMasters};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AdvertSender {
    Member,
    Foreign,
}

impl Group {
    /// Passes one input to the no-quorum state machine and performs its effect.
    pub(crate) fn step_no_quorum_fallback(&mut self, input: Input, context: &mut GroupContext<'_>) {
        let effect = self.no_quorum_fallback.step(context.clock.now(), input);
        self.perform_fallback_effect(effect, context);
    }

    fn perform_fallback_effect(&mut self, effect: Option<Effect>, context: &mut GroupContext<'_>) {
        match effect {
            None => {}
            Some(Effect::Claim) => {
                let priority = self.no_quorum_fallback.config().priority;
                let Ok(segment) = &mut self.segment else { return };
                segment.set_advert_priority(&self.vip, priority);
                tracing::warn!(vip = %self.vip.name, priority, "holding the VIPs without a quorum");
                if self.is_claimed() {
                    self.reassert_claim(context.clock.now());
                    self.perform_due_actions(context);
                } else {
                    context.counters.claims.add();
                    context.counters.takeovers.add();
                    self.claim_vips(context);
                }
            }
            Some(Effect::Silence) => {
                tracing::warn!(vip = %self.vip.name, "released the VIPs that were held without a quorum");
                context.counters.releases.add();
                self.release_vips(context);
            }
            Some(Effect::Reassert) => {
                self.reassert_claim(context.clock.now());
                self.perform_due_actions(context);
            }
            // A local program has the address. The local kernel would not answer a probe, so report it directly.
            Some(Effect::Ask { addresses: true }) if self.local_conflict_address.is_some() => {
                self.step_no_quorum_fallback(Input::Sighted, context);
            }
            Some(Effect::Ask { addresses }) => self.send_fallback_probes(addresses),
            Some(Effect::Preempt) => {
                let Ok(segment) = &mut self.segment else { return };
                segment.set_advert_priority(&self.vip, self.no_quorum_fallback.config().priority);
                if segment.send_advert().is_ok() {
                    context.counters.adverts_sent.add();
                }
                let probe_vips = true;
                self.send_fallback_probes(probe_vips);
            }
        }
    }

    /// Probes the arbiters, and optionally the VIPs. Probes claim nothing, so they need no lease.
    fn send_fallback_probes(&mut self, probe_vips: bool) {
        if probe_vips {
            self.address_conflicts.record_probe_round();
        }
        let Ok(segment) = &self.segment else { return };
        let vips = self.vip.advertised().iter().filter(|_| probe_vips);
        let outcome = vips
            .map(|vip| segment.send_address_probe(*vip))
            .chain([segment.probe_arbiters()])
            .fold(Ok(()), Result::and);
        if let Err(error) = outcome {
            tracing::debug!(vip = %self.vip.name, %error, "cannot send an ARP or NDP probe");
        }
    }

    /// Records an advert from another master. Each new split brain makes a holder repeat its MASTER notification once.
    pub(crate) fn record_other_master(&mut self, now: Mono) {
        let OtherMasters { split_brain_count, last_advert_at } = self.other_masters;
        let is_new = last_advert_at.is_none_or(|last| !self.is_advert_recent(now, last));
        self.other_masters = OtherMasters {
            split_brain_count: split_brain_count + u64::from(is_new),
            last_advert_at: Some(now),
        };
    }

    /// Passes an advert from any sender to the no-quorum state machine.
    pub(super) fn pass_advert_to_fallback(
        &mut self,
        advert: &Advert,
        source: IpAddr,
        sender: AdvertSender,
        context: &mut GroupContext<'_>,
    ) {
        let priority = advert.priority;
        let from_member = sender == AdvertSender::Member;
        if priority != PRIORITY_GOODBYE {
            self.record_other_master(context.clock.now());
        }
        if from_member {
            self.last_member_advert_at =
                (priority != PRIORITY_GOODBYE).then(|| context.clock.now());
        }
        if !self.is_claimed() {
            // The address claims recorded so far came from that master, so they are not conflicts.
            self.address_conflicts = AddressConflicts::default();
        }
        let input = if priority == PRIORITY_GOODBYE {
            Input::Goodbye
        } else if from_member && priority <= Penalty::ceiling(self.vip.vrrp.priority) {
            Input::HeardUnfit { priority, source }
        } else {
            Input::Heard { priority, source }
        };
        if self.no_quorum_fallback.is_master()
            && (priority, source)
                > (
                    self.no_quorum_fallback.config().priority,
                    self.no_quorum_fallback.config().source,
                )
            && let Ok(segment) = &self.segment
        {
            // One last advert makes the winner of a split brain repeat its announcements and its MASTER notification.
            let _sent = segment.send_advert();
        }
        self.step_no_quorum_fallback(input, context);
    }

    /// Applies a changed no-quorum configuration, including this node's advert priority and eligibility.
    pub(crate) fn apply_fallback_config(
        &mut self,
        node_config: &NodeFallbackConfig,
        context: &mut GroupContext<'_>,
    ) {
        let now = context.clock.now();
        let group_config =
            node_config.fallback_config_for_group(&self.vip, self.segment.as_ref().ok());
        self.apply_takeover_policy(node_config, now);
        // A new priority needs only an advert. Announcements would draw clients to an unfit holder.
        let effect = self
            .no_quorum_fallback
            .reconfigure(now, group_config)
            .filter(|effect| *effect != Effect::Claim);
        self.perform_fallback_effect(effect, context);
        let priority = if self.no_quorum_fallback.is_master() {
            group_config.priority
        } else {
            self.leased_advert_priority
        };
        if self
            .segment
            .as_mut()
            .is_ok_and(|segment| segment.set_advert_priority(&self.vip, priority))
            && let Some(schedule) = &mut self.send_schedule
        {
            tracing::info!(vip = %self.vip.name, priority, "changing the VRRP priority");
            schedule.advertise_now(now);
        }
        let was_down =
            std::mem::replace(&mut self.is_down, node_config.down_groups.contains(&self.vip.name));
        self.step_no_quorum_fallback(Input::Fit(node_config.is_eligible && !self.is_down), context);
        if was_down && !self.is_down {
            // The announcements were lost while the group was down.
            self.last_advert_at = now;
            self.reassert_claim(now);
        }
    }

    /// At shutdown, releases a group held without a lease, with a priority-0 advert so that others need not wait.
    pub(crate) fn release_unleased_on_shutdown(&mut self, context: &mut GroupContext<'_>) {
        if self.no_quorum_fallback.is_master()
            && let Ok(segment) = &mut self.segment
            && let Err(error) = segment.send_priority_zero_advert()
        {
            tracing::debug!(vip = %self.vip.name, %error, "cannot send the priority-0 VRRP advert");
        }
        self.step_no_quorum_fallback(Input::Fit(false), context);
    }

    /// Continues to hold without a lease if `old`, the group being replaced, did so.
    pub(super) fn inherit_fallback(&mut self, old: &mut Self, context: &mut GroupContext<'_>) {
        let config = *self.no_quorum_fallback.config();
        let mut fallback = old.no_quorum_fallback.clone();
        let _ = fallback.step(context.clock.now(), Input::Stance(self.takeover_policy));
        let effect = fallback.reconfigure(context.clock.now(), config);
        if fallback.is_master() && old.is_claimed() {
            self.no_quorum_fallback = fallback;
            self.perform_fallback_effect(effect.or(Some(Effect::Claim)), context);
        }
    }
}
