//! Steps the lease state machine and performs its effects.

use std::time::Duration;

use lvsmesh_core::lease::wire::{MAX_LEN, RelinquishSender};
use lvsmesh_core::lease::{Effect, Input, Loss, Message, Span, Standing};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::time::Mono;

use super::state::LeaseThread;
use crate::lease::status::Tenure;
use crate::lease::vip_group::Group;
use crate::raft::Directive;

/// Added to the rank of a node that sees another member hold without a lease, or has not yet listened long enough to
/// know. The node then campaigns ten promises later (`Timing::stagger_step`), so that the current holder is elected.
/// Otherwise two nodes that return together would elect one of themselves and move the VIPs needlessly. The delay is
/// finite because the holder's log may be behind.
const UNLEASED_HOLDER_RANK_PENALTY: u8 = 200;

#[derive(Clone, Copy, Debug)]
pub(super) enum Release {
    /// The lease is still valid, so each group sends a priority-0 advert.
    Planned,
    /// The lease expired and no other node can have one yet, so a `no_quorum` policy may keep a group.
    JustExpired,
    Immediate,
}

impl LeaseThread {
    /// Steps the lease state machine, updates the guard and the promise record, and then performs the effects.
    pub(super) fn step_lease(&mut self, input: Input) {
        let now = self.clock.now();
        let (previous_until, previous_bound) = (self.lease.lease_until(), self.lease.bound_until());
        // If the lease has already expired, use the status at its expiry.
        let previous_status =
            self.lease.status(previous_until.map_or(now, |previous_until| previous_until.min(now)));
        let mut effects = std::mem::take(&mut self.effects);
        self.lease.step(now, input, &mut effects);
        self.outputs.counters.lease_expires_at.set(self.lease.lease_until());
        let status = self.lease.status(now);
        if let Some(page) = self.outputs.guard_memory {
            // Update the guard before this step's HOLD is sent. VIPs that are still claimed after a tenure are about to
            // be released, or are kept without a lease. For those, the guard keeps the last lease duration.
            if status.phase.is_some() || !self.hold_state.is_holding {
                page.set_lease(status.in_force.lease);
            }
            page.set_tenure(status.phase.map(|_| (status.epoch, status.last_seq)));
        }
        self.report_lease_durations(previous_status.span, status.span);
        // After giving up a lease, this node stays bound until its addresses are removed, which happens below.
        let is_persisted = self.persist_promise_record(previous_bound, self.hold_state.is_holding);
        self.release_unleased_vips_before_ack(&effects);
        for effect in &effects {
            self.perform_effect(*effect, (previous_until, previous_status.in_force), is_persisted);
        }
        self.effects = effects;
    }

    /// Updates the promise duration gauge, and logs a change of the requested durations.
    fn report_lease_durations(&self, previous: Span, current: Span) {
        self.outputs.counters.promise.set(current.promise);
        if current != previous {
            tracing::info!(promise = ?current.promise, lease = ?current.lease, beat = ?current.beat, before = ?previous.promise, "changing the lease duration");
        }
    }

    /// Performs one effect. `previous_until` and `span` describe the lease before this step. Unless the promise record
    /// `is_persisted`, ACKs and votes are suppressed (ADR 0002 rule 7).
    fn perform_effect(
        &mut self,
        effect: Effect,
        (previous_until, span): (Option<Mono>, Span),
        is_persisted: bool,
    ) {
        match effect {
            Effect::Send { message: Message::Ack { .. }, .. } if !is_persisted => {}
            Effect::Send { to, message } => self.send_message(to, &message),
            Effect::Pass(ticket) if !is_persisted => {
                (self.outputs.directive_sink)(Directive::Drop(ticket));
            }
            Effect::Pass(ticket) => (self.outputs.directive_sink)(Directive::Pass(ticket)),
            Effect::Drop(ticket) => (self.outputs.directive_sink)(Directive::Drop(ticket)),
            Effect::Campaign => (self.outputs.directive_sink)(Directive::Campaign),
            Effect::StepDown { term } => {
                (self.outputs.directive_sink)(Directive::StepDown { term });
            }
            Effect::HandOver { term, to } => {
                (self.outputs.directive_sink)(Directive::HandOver { term, to });
            }
            Effect::Prepare { epoch } => {
                self.outputs.takeover_recorder.record_lease_won(self.clock.now());
                tracing::info!(epoch, "lease acquired; programming the IPVS table");
                self.outputs.tenure_tx.send_replace(Tenure::Preparing { epoch });
            }
            Effect::Claim { epoch, .. } => self.claim_vips(epoch, is_persisted),
            // Nothing to do: each emission checks the lease itself.
            Effect::Extend { .. } => {}
            Effect::Lapse => {
                self.hold_state.lapsed_since = previous_until;
                self.for_each_group(Group::on_lease_lapsed);
            }
            Effect::Resume { .. } => self.reclaim_vips_after_late_renewal(),
            Effect::Release { epoch, why } => {
                let silent = self.take_time_since_lease_expiry().unwrap_or_default();
                tracing::info!(
                    epoch,
                    held = self.hold_state.is_holding,
                    ?silent,
                    "lease lost: {why}"
                );
                let now = self.clock.now();
                let is_planned = why == Loss::Abdicated
                    && previous_until.is_some_and(|previous_until| now < previous_until);
                // For this long after expiry, no promise can have expired, so no other node can have been elected.
                let mut safe_overrun = span.longest_lease().saturating_sub(span.lease);
                if self.fleet.voters.len() == 2 {
                    // The other voter cannot be elected alone, and probes before it takes over.
                    safe_overrun += span.promise / 2;
                }
                let no_other_holder_possible = previous_until
                    .is_some_and(|previous_until| now < previous_until.after(safe_overrun));
                let release = if is_planned {
                    Release::Planned
                } else if why == Loss::Expired && no_other_holder_possible {
                    Release::JustExpired
                } else {
                    Release::Immediate
                };
                self.release_vips(release);
            }
        }
    }

    fn send_message(&mut self, to: NodeId, message: &Message) {
        let Some(address) = self.transport.member_lease_addresses.get(&to) else { return };
        let mut buffer = [0; MAX_LEN];
        let Some(length) = self.transport.authenticator.write_lease_message(message, &mut buffer)
        else {
            return;
        };
        // A failed send is like a lost datagram, which the protocol tolerates.
        match self.transport.socket.send_to(&buffer[..length], address) {
            Ok(_) => self.outputs.counters.datagrams_sent.add(),
            Err(error) => tracing::trace!(%to, %error, "cannot send a lease heartbeat"),
        }
    }

    fn claim_vips(&mut self, epoch: u64, is_persisted: bool) {
        // Record for the next run that VIPs may be left. On failure claim anyway, because the addresses expire.
        if is_persisted {
            let is_holding = true;
            self.persist_promise_record(Mono(0), is_holding);
        }
        self.set_holding_vips(true);
        self.hold_state.is_holding_with_lease = true;
        self.outputs.counters.claims.add();
        self.outputs.takeover_recorder.record_claim(self.clock.now());
        let is_only_possible_holder = self.is_only_possible_holder();
        self.for_each_group(|group, context| {
            group.on_lease_acquired(is_only_possible_holder, context);
        });
        self.hold_state.unpublished_claim_epoch = Some(epoch);
        self.publish_status();
        self.publish_holding_after_probes();
        tracing::info!(epoch, groups = self.groups.len(), "holding");
    }

    /// Claims the groups again after an expired lease was renewed.
    fn reclaim_vips_after_late_renewal(&mut self) {
        let silent = self.take_time_since_lease_expiry().unwrap_or_default();
        tracing::info!(?silent, "the lease expired and was renewed; keeping the VIPs");
        self.outputs.counters.lapses.add();
        // A foreign backup may have taken over. Read its adverts first, so that they count as before this claim.
        self.receive_group_packets();
        let is_only_possible_holder = self.is_only_possible_holder();
        self.for_each_group(|group, context| {
            group.on_lease_acquired(is_only_possible_holder, context);
        });
        self.publish_status();
    }

    /// Returns how long ago the lease expired, if a renewal was pending, and clears that state.
    fn take_time_since_lease_expiry(&mut self) -> Option<Duration> {
        let now = self.clock.now();
        self.hold_state.lapsed_since.take().map(|since| now.since(since))
    }

    /// Publishes [`Tenure::Holding`] once no group is still probing, so a VIP move completes only with the VIPs
    /// claimed.
    pub(super) fn publish_holding_after_probes(&mut self) {
        if !self.groups.iter().any(Group::is_probing_with_lease)
            && let Some(epoch) = self.hold_state.unpublished_claim_epoch.take()
        {
            self.outputs.tenure_tx.send_replace(Tenure::Holding { epoch });
        }
    }

    /// Publishes the timestamps of a failover to this node, once its last announcement has been sent.
    pub(super) fn publish_takeover_timing(&mut self) {
        if self.outputs.takeover_recorder.is_announcing()
            && !self.groups.iter().any(Group::is_claim_in_progress)
        {
            let last_announced_at =
                self.kernel.last_announced_at_by_ifindex.values().max().copied();
            self.outputs
                .takeover_tx
                .send_replace(self.outputs.takeover_recorder.finish_recording(last_announced_at));
        }
    }

    /// Releases the VIPs at the end of a tenure.
    pub(super) fn release_vips(&mut self, release: Release) {
        self.hold_state.unpublished_claim_epoch = None;
        if std::mem::take(&mut self.hold_state.is_holding_with_lease) {
            self.outputs.counters.releases.add();
            let members = std::mem::take(&mut self.fleet.member_addresses);
            self.for_each_group(|group, context| match release {
                Release::Planned => group.release_with_priority_zero(context),
                Release::JustExpired if group.try_keep_without_lease(&members, context) => {}
                Release::JustExpired | Release::Immediate => group.release_after_lease_end(context),
            });
            self.fleet.member_addresses = members;
        }
        // Publish last: on a node with both roles the reconciler then removes the IPVS table, so the VIPs must be gone.
        self.publish_unleased_tenure();
        self.publish_status();
    }

    /// Logs and counts a RELINQUISH from the holder or its guard, if it cancelled this node's promise.
    pub(super) fn record_relinquish(&mut self, from: NodeId, term: u64, by: RelinquishSender) {
        if self.has_promise_to(from) {
            return;
        }
        self.outputs.takeover_recorder.record_relinquish(self.clock.now());
        let from_guard = by == RelinquishSender::Guard;
        tracing::info!(holder = %from, term, by_its_guard = from_guard, "the holder released its lease; an election can start");
        self.outputs.counters.promises_voided.add();
        if from_guard {
            self.outputs.counters.promises_voided_by_guards.add();
        }
    }

    /// Passes this node's rank and eligibility to the lease state machine. A holder without a lease ranks first, so
    /// that it wins the next election.
    pub(super) fn update_election_rank(&mut self) {
        let now = self.clock.now();
        let rank = if self.groups.iter().any(Group::is_held_without_lease) {
            0
        } else if self.groups.iter().any(|group| group.may_have_other_unleased_holder(now)) {
            self.fleet
                .reported_eligibility_and_rank
                .rank
                .saturating_add(UNLEASED_HOLDER_RANK_PENALTY)
        } else {
            self.fleet.reported_eligibility_and_rank.rank
        };
        let standing = Standing {
            rank,
            eligible: self.fleet.reported_eligibility_and_rank.eligible
                && !self.fleet.fallback_config.failover_directives.defers,
            ..self.fleet.reported_eligibility_and_rank
        };
        if self.fleet.effective_eligibility_and_rank != standing {
            self.fleet.effective_eligibility_and_rank = standing;
            self.step_lease(Input::Standing(standing));
        }
    }
}
