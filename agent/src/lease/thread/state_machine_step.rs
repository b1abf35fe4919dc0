//! One step of the lease machine, and what it asks for.

use std::time::Duration;

use lvsmesh_core::lease::wire::{MAX_LEN, RelinquishSender};
use lvsmesh_core::lease::{Effect, Input, Loss, Message, Span, Standing};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::time::Mono;

use super::state::Thread;
use crate::lease::status::Tenure;
use crate::lease::vip_group::Group;
use crate::raft::Directive;

/// Added to the rank of a node that hears another member hold without a lease, or has not listened for long enough. It then campaigns ten promises later
/// (`Timing::stagger_step`), so that the holder is elected. Otherwise two nodes that come back together would elect one of themselves, and move the VIPs
/// for nothing. They do not wait for ever, because the holder's log may be behind.
const STANDS_BACK: u8 = 200;

impl Thread {
    /// One step of the machine, and what it asks for.
    pub(super) fn step(&mut self, input: Input) {
        let now = self.clock.now();
        let (until, bound_before) = (self.lease.lease_until(), self.lease.bound_until());
        // If the lease has ended, its status at that moment.
        let before = self.lease.status(until.map_or(now, |until| until.min(now)));
        let mut effects = std::mem::take(&mut self.effects);
        self.lease.step(now, input, &mut effects);
        self.shown.counters.lease_until.set(self.lease.lease_until());
        let status = self.lease.status(now);
        if let Some(page) = self.shown.page {
            // Before this step's HOLD is sent. VIPs that are still held after the end of a tenure are about to be released, or stay without a lease; for these the
            // guard goes on with the last lease's length.
            if status.phase.is_some() || !self.hold.holding {
                page.set_lease(status.in_force.lease);
            }
            page.set_tenure(status.phase.map(|_| (status.epoch, status.last_seq)));
        }
        self.say_span(before.span, status.span);
        // After giving up a lease, this node is bound until its addresses are gone, which happens below.
        let bound = self.keep_bound(bound_before, self.hold.holding);
        self.give_way(&effects);
        for effect in &effects {
            self.perform(*effect, (until, before.in_force), bound);
        }
        self.effects = effects;
    }

    /// Logs and counts the length of the promises that are asked for.
    fn say_span(&self, before: Span, now: Span) {
        self.shown.counters.promise.set(now.promise);
        if now != before {
            tracing::info!(promise = ?now.promise, lease = ?now.lease, beat = ?now.beat, before = ?before.promise, "changing the lease duration");
        }
    }

    /// The end of the lease before this step, and the span that was in force. `bound`: promises are on record.
    fn perform(&mut self, effect: Effect, (until, span): (Option<Mono>, Span), bound: bool) {
        match effect {
            Effect::Send { message: Message::Ack { .. }, .. } if !bound => {}
            Effect::Send { to, message } => self.send(to, &message),
            Effect::Pass(ticket) if !bound => (self.shown.tell)(Directive::Drop(ticket)),
            Effect::Pass(ticket) => (self.shown.tell)(Directive::Pass(ticket)),
            Effect::Drop(ticket) => (self.shown.tell)(Directive::Drop(ticket)),
            Effect::Campaign => (self.shown.tell)(Directive::Campaign),
            Effect::StepDown { term } => (self.shown.tell)(Directive::StepDown { term }),
            Effect::HandOver { term, to } => (self.shown.tell)(Directive::HandOver { term, to }),
            Effect::Prepare { epoch } => {
                self.shown.stopwatch.won(self.clock.now());
                tracing::info!(epoch, "lease acquired; programming the IPVS table");
                self.shown.tenure.send_replace(Tenure::Preparing { epoch });
            }
            Effect::Claim { epoch, .. } => self.claim(epoch, bound),
            // Nothing to do: each emission checks the lease itself.
            Effect::Extend { .. } => {}
            Effect::Lapse => {
                self.hold.lapsed = until;
                self.with_groups(Group::lapsed);
            }
            Effect::Resume { .. } => self.resume(),
            Effect::Release { epoch, why } => {
                let silent = self.silence().unwrap_or_default();
                tracing::info!(epoch, held = self.hold.holding, ?silent, "lease lost: {why}");
                let now = self.clock.now();
                let clean = why == Loss::Abdicated && until.is_some_and(|until| now < until);
                // Until then none of the promises can have ended, so nobody else can have been elected.
                let mut spare = span.longest_lease().saturating_sub(span.lease);
                if self.fleet.voters.len() == 2 {
                    // The other voter cannot be elected alone, and probes before it takes over.
                    spare += span.promise / 2;
                }
                let in_time = until.is_some_and(|until| now < until.after(spare));
                self.let_go(clean, why == Loss::Expired && in_time);
            }
        }
    }

    fn send(&mut self, to: NodeId, message: &Message) {
        let Some(address) = self.wire.peers.get(&to) else { return };
        let mut buffer = [0; MAX_LEN];
        let Some(length) = self.wire.seal.write(message, &mut buffer) else { return };
        // As if it were lost, which the protocol is made for.
        match self.wire.socket.send_to(&buffer[..length], address) {
            Ok(_) => self.shown.counters.datagrams_sent.add(),
            Err(error) => tracing::trace!(%to, %error, "cannot send a lease heartbeat"),
        }
    }

    fn claim(&mut self, epoch: u64, bound: bool) {
        // For the next run, which then knows that this one may have left VIPs. If that fails, VIPs are claimed nevertheless, because they expire by themselves.
        if bound {
            self.keep_bound(Mono(0), true);
        }
        self.set_holding(true);
        self.hold.leased = true;
        self.shown.counters.claims.add();
        self.shown.stopwatch.claimed(self.clock.now());
        let alone = self.is_alone();
        self.with_groups(|group, tools| group.acquired(alone, tools));
        self.hold.unsaid = Some(epoch);
        self.publish();
        self.say_holding();
        tracing::info!(epoch, groups = self.groups.len(), "holding");
    }

    /// The lease had run out and is renewed.
    fn resume(&mut self) {
        let silent = self.silence().unwrap_or_default();
        tracing::info!(?silent, "the lease expired and was renewed; keeping the VIPs");
        self.shown.counters.lapses.add();
        // A backup may have taken over meanwhile. Its adverts must count as earlier than this claim.
        self.listen();
        let alone = self.is_alone();
        self.with_groups(|group, tools| group.acquired(alone, tools));
        self.publish();
    }

    /// For how long this node was silent because its lease had run out.
    fn silence(&mut self) -> Option<Duration> {
        let now = self.clock.now();
        self.hold.lapsed.take().map(|since| now.since(since))
    }

    /// Publishes that this node holds, once no group waits for answers any more. So whoever asked for a move finds the VIPs there.
    pub(super) fn say_holding(&mut self) {
        if !self.groups.iter().any(Group::is_checking)
            && let Some(epoch) = self.hold.unsaid.take()
        {
            self.shown.tenure.send_replace(Tenure::Holding { epoch });
        }
    }

    /// Publishes the moments of a failover to this node, once its last announcement has left.
    pub(super) fn say_takeover(&mut self) {
        if self.shown.stopwatch.is_announcing() && !self.groups.iter().any(Group::is_claiming) {
            let last = self.kernel.announced.values().max().copied();
            self.shown.takeover.send_replace(self.shown.stopwatch.finish(last));
        }
    }

    /// Releases the VIPs, because the lease is over. `orphaned`: it was not renewed, and nobody else can have one yet, so that a policy may let this node hold on.
    pub(super) fn let_go(&mut self, goodbye: bool, orphaned: bool) {
        self.hold.unsaid = None;
        if std::mem::take(&mut self.hold.leased) {
            self.shown.counters.releases.add();
            let members = std::mem::take(&mut self.fleet.members);
            self.with_groups(|group, tools| {
                if !(orphaned && group.expired(&members, tools)) {
                    group.lost(goodbye, tools);
                }
            });
            self.fleet.members = members;
        }
        // Last: when the reconciler sees this on a node with both roles, it removes the table, and the VIPs must be gone before.
        self.settle();
        self.publish();
    }

    /// Counts a promise that ended early, because its holder or the holder's guard has said so.
    pub(super) fn freed(&mut self, from: NodeId, term: u64, by: RelinquishSender) {
        if self.promised_to(from) {
            return;
        }
        self.shown.stopwatch.released(self.clock.now());
        let guards = by == RelinquishSender::Guard;
        tracing::info!(holder = %from, term, by_its_guard = guards, "the holder released its lease; an election can start");
        self.shown.counters.promises_voided.add();
        if guards {
            self.shown.counters.promises_voided_by_guards.add();
        }
    }

    /// Tells the lease machine this node's rank. A node that holds without a lease comes first, so that it gets the next one.
    pub(super) fn prefer(&mut self) {
        let now = self.clock.now();
        let rank = if self.groups.iter().any(Group::is_held_without) {
            0
        } else if self.groups.iter().any(|group| group.hears_another(now)) {
            self.fleet.standing.rank.saturating_add(STANDS_BACK)
        } else {
            self.fleet.standing.rank
        };
        let standing = Standing {
            rank,
            eligible: self.fleet.standing.eligible && !self.fleet.terms.posture.defers,
            ..self.fleet.standing
        };
        if self.fleet.told != standing {
            self.fleet.told = standing;
            self.step(Input::Standing(standing));
        }
    }
}
