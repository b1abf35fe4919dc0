//! Steps the engine and performs its effects.

use std::time::Duration;

use lvsmesh_core::lease::wire::MAX_LEN;
use lvsmesh_core::lease::{Effect as LeaseEffect, Message, Span};
use lvsmesh_core::model::{NodeId, SetName};
use lvsmesh_core::time::Mono;
use lvsmesh_core::vip_engine::{Effect, Group, GroupEffect, Input};

use super::state::LeaseThread;
use crate::lease::format_vips;
use crate::lease::status::{LeaseStatus, Tenure};
use crate::raft::Directive;
use crate::watch_channel::send_if_changed;

/// The state before a step, against which its effects are logged and counted.
#[derive(Clone, Copy)]
struct Before {
    lease_until: Option<Mono>,
    holds_default_set: bool,
    holds_any_set: bool,
}

impl LeaseThread {
    /// Steps the engine, updates the guard and the promise record, and then performs the effects.
    pub(super) fn step(&mut self, input: Input) {
        let (now, lease) = (self.clock.now(), self.engine.lease());
        let (previous_bound, previous_span) = (lease.bound_until(), lease.span());
        let before = Before {
            lease_until: lease.lease_until(),
            holds_default_set: self.holds_default_set(),
            holds_any_set: self.engine.is_holding(),
        };
        let mut effects = Vec::new();
        self.engine.step(now, input, &mut effects);
        let status = self.engine.lease().status(now);
        self.outputs.counters.lease_expires_at.set(status.until);
        if let Some(page) = self.outputs.guard_memory {
            // Update the guard before this step's HOLD is sent. VIPs that are still claimed after a tenure are about to
            // be released, or are kept without a lease. For those, the guard keeps the last lease duration.
            // The holder of only named sets loops at the rate of the current duration.
            if status.phase.is_some() || !before.holds_default_set {
                page.set_lease(status.in_force.lease);
            }
            page.set_tenure(status.phase.map(|_| (status.epoch, status.last_seq)));
        }
        self.report_lease_durations(previous_span, status.span);
        // After giving up a lease, this node stays bound until its addresses are removed, which happens below.
        let is_persisted = self.persist_promise_record(previous_bound, before.holds_any_set);
        self.probed_arbiters.clear();
        let is_claim_or_release = |effect: &Effect| {
            matches!(effect, Effect::Group(_, GroupEffect::Claim | GroupEffect::Release))
        };
        if effects.iter().any(is_claim_or_release) {
            self.update_responders();
        }
        let (mut tenures, mut ended_moves) = (Vec::new(), Vec::new());
        for effect in effects {
            match effect {
                Effect::Lease(effect) => {
                    // The reconciler must learn that a tenure has ended before a successor does.
                    self.publish_tenures(std::mem::take(&mut tenures));
                    self.perform_lease_effect(effect, before, is_persisted);
                }
                Effect::Group(id, effect) => {
                    self.record_group_effect(id, &effect);
                    self.with_group(id, |group, context| group.perform(effect, context));
                }
                Effect::Holding(is_holding) => self.set_holding(is_holding),
                Effect::Tenure(set, tenure) => tenures.push((set, tenure)),
                Effect::Heartbeat(to, heartbeat) => self.send_set_heartbeat(to, &heartbeat),
                Effect::MoveEnded { set, result, .. } => ended_moves.push((set, result)),
                Effect::StatusChanged => self.outputs.is_status_outdated = true,
            }
        }
        // These come last, so that the status is built once, and is current when a move's requester wakes.
        self.publish_tenures(tenures);
        for (set, result) in ended_moves {
            self.end_move(&set, result);
        }
        if !self.withheld.is_empty() {
            let withheld = std::mem::take(&mut self.withheld);
            self.step(Input::Withheld(withheld));
        }
    }

    fn holds_default_set(&self) -> bool {
        self.engine.is_holding()
            && (self.engine.has_lease()
                || self.engine.default_groups().any(Group::is_held_without_lease))
    }

    /// Updates the promise duration gauge, and logs a change of the requested durations.
    fn report_lease_durations(&mut self, previous: Span, current: Span) {
        self.outputs.counters.promise.set(current.promise);
        if current != previous {
            self.outputs.is_status_outdated = true;
            tracing::info!(promise = ?current.promise, lease = ?current.lease, beat = ?current.beat, before = ?previous.promise, "changing the lease duration");
        }
    }

    /// Unless the promise record `is_persisted`, ACKs and votes are suppressed (ADR 0002 rule 7).
    fn perform_lease_effect(&mut self, effect: LeaseEffect, before: Before, is_persisted: bool) {
        let direct = &self.outputs.directive_sink;
        match effect {
            LeaseEffect::Send { message: Message::Ack { .. }, .. } if !is_persisted => {}
            LeaseEffect::Send { to, message } => self.send_message(to, &message),
            LeaseEffect::Pass(ticket) if is_persisted => direct(Directive::Pass(ticket)),
            LeaseEffect::Pass(ticket) | LeaseEffect::Drop(ticket) => {
                direct(Directive::Drop(ticket));
            }
            LeaseEffect::Campaign => direct(Directive::Campaign),
            LeaseEffect::StepDown { term } => direct(Directive::StepDown { term }),
            LeaseEffect::HandOver { term, to } => direct(Directive::HandOver { term, to }),
            LeaseEffect::Prepare { epoch } => {
                tracing::info!(epoch, "lease acquired; programming the IPVS table");
            }
            LeaseEffect::Claim { epoch, .. } => {
                let reason = "this director was elected and has the lease";
                tracing::info!(
                    epoch,
                    groups = self.engine.default_groups().count(),
                    vips = self.formatted_vips(&SetName::DEFAULT),
                    reason,
                    "holding"
                );
                self.record_lease_change(None);
            }
            // Nothing to do: each emission checks the lease itself.
            LeaseEffect::Extend { .. } => {}
            LeaseEffect::Lapse => self.outputs.lapsed_since = before.lease_until,
            LeaseEffect::Resume { .. } => {
                let silent = self.take_time_since_lease_expiry();
                tracing::info!(?silent, "the lease expired and was renewed; keeping the VIPs");
                self.outputs.counters.lapses.add();
            }
            LeaseEffect::Release { epoch, why } => {
                self.record_lease_change(Some(why));
                let silent = self.take_time_since_lease_expiry();
                tracing::info!(
                    epoch,
                    held = before.holds_default_set,
                    ?silent,
                    vips = self.formatted_vips(&SetName::DEFAULT),
                    "lease lost: {why}"
                );
            }
        }
    }

    pub(super) fn formatted_vips(&self, set: &SetName) -> String {
        let vips = self.groups.values().map(|group| &group.vip);
        format_vips(vips.filter(|vip| vip.failover_set == *set))
    }

    /// Returns how long ago the lease expired, if a renewal was pending, and clears that state.
    fn take_time_since_lease_expiry(&mut self) -> Duration {
        let Some(since) = self.outputs.lapsed_since.take() else { return Duration::ZERO };
        self.clock.now().since(since)
    }

    fn send_message(&mut self, to: NodeId, message: &Message) {
        let mut buffer = [0; MAX_LEN];
        let Some(length) = self.transport.authenticator.write_lease_message(message, &mut buffer)
        else {
            return;
        };
        if self.send_datagram(to, &buffer[..length]) {
            self.outputs.counters.datagrams_sent.add();
        }
    }

    fn set_holding(&mut self, is_holding: bool) {
        // Record for the next run that VIPs may be left. On failure claim anyway, because the addresses expire.
        self.persist_promise_record(Mono(0), is_holding);
        if let Some(page) = self.outputs.guard_memory {
            page.set_holding(is_holding);
        }
        if let (true, Some(guard)) = (is_holding, &self.kernel.guard) {
            guard.start_hang_detection();
        }
    }

    fn publish_tenures(&mut self, changes: Vec<(SetName, Tenure)>) {
        for (set, tenure) in changes {
            self.record_tenure(&set, tenure);
            self.publish_status_if_changed();
            if set.is_default() {
                self.outputs.tenure_tx.send_replace(tenure);
            } else {
                self.publish_named_tenure(set, tenure);
            }
        }
    }

    pub(super) fn publish_status_if_changed(&mut self) {
        if !std::mem::take(&mut self.outputs.is_status_outdated) {
            return;
        }
        let now = self.clock.now();
        let is_waiting_to_vote = now < self.engine.lease().status(now).silent_until;
        let sets = self.engine.named_sets().map(|(set, status)| (set.clone(), status)).collect();
        let mut new_status = LeaseStatus { is_waiting_to_vote, sets, ..LeaseStatus::default() };
        self.for_each_group(|group, context| group.add_to_status(now, context, &mut new_status));
        new_status.faults.extend(self.engine.expiry_warning(now, &self.timing));
        new_status.filter_load_fault = self.kernel.egress_filter.load_fault();
        new_status.lengthened_promise = self.engine.lengthened_promise_note(&self.timing);
        send_if_changed(&self.outputs.status_tx, new_status);
    }
}
