//! Timestamps of the steps of a failover, as observed by the new holder and by the old one.
//!
//! The lease thread only records them. Another task turns them into a trace afterwards.

use lvsmesh_core::lease::Loss;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::time::Mono;
use lvsmesh_core::vip_engine::{Event, GroupEffect, HolderSign};

/// The timestamps of one failover to this node, in chronological order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Takeover {
    /// The previous holder.
    pub from: NodeId,
    /// Whether the previous holder or its guard released the VIPs. Otherwise its heartbeats just stopped.
    pub released: bool,
    /// When the previous holder's last heartbeat arrived.
    pub beat: Mono,
    /// When this node's promise to the previous holder ended.
    pub free: Mono,
    /// When this node had won the lease, or began to take over without one.
    pub won: Mono,
    /// When this node's IPVS table was programmed and it claimed the VIPs.
    pub claimed: Mono,
    /// When the claim's first gratuitous ARP or neighbour advertisement was sent.
    pub announced: Mono,
}

/// The end of one of this node's tenures.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Release {
    pub(crate) held_since: Mono,
    /// When and why the lease ended. The node may have held the VIPs without it for a while.
    pub(crate) lease_loss: Option<(Mono, Loss)>,
    /// Why the node released VIPs that it held without a lease.
    pub(crate) reason: Option<&'static str>,
    pub(crate) released_at: Mono,
}

/// Collects a [`Release`]. The engine reports the end of a tenure and its reasons in any order within one turn.
#[derive(Debug, Default)]
pub(super) struct ReleaseRecorder {
    current: Release,
    /// The start and end of a tenure that has ended in this turn.
    ended: Option<(Mono, Mono)>,
}

impl ReleaseRecorder {
    pub(super) fn record_start(&mut self, now: Mono) {
        self.current.held_since = now;
        if self.ended.is_none() {
            self.forget_reasons();
        }
    }

    pub(super) const fn record_end(&mut self, now: Mono) {
        self.ended = Some((self.current.held_since, now));
    }

    pub(super) const fn record_lease_loss(&mut self, ended_at: Mono, loss: Loss) {
        self.current.lease_loss = Some((ended_at, loss));
    }

    pub(super) const fn forget_reasons(&mut self) {
        (self.current.lease_loss, self.current.reason) = (None, None);
    }

    pub(super) const fn record_effect(&mut self, effect: &GroupEffect) {
        if let GroupEffect::Report(Event::ReleasedWithoutLease { reason }) = effect {
            self.current.reason = Some(*reason);
        }
    }

    pub(super) fn finish(&mut self) -> Option<Release> {
        let (held_since, released_at) = self.ended.take()?;
        let release = Release { held_since, released_at, ..self.current };
        self.forget_reasons();
        Some(release)
    }
}

/// Follows this node's part in one failover set, whatever the policy.
#[derive(Debug, Default)]
pub(super) struct TakeoverRecorder {
    pub(super) release: ReleaseRecorder,
    is_holder: bool,
    released_at: Mono,
    /// The previous holder's last sign, from the start of a tenure until its first announcement.
    predecessor: Option<HolderSign>,
    prepared_at: Option<Mono>,
    claimed_at: Option<Mono>,
    announced_at: Option<Mono>,
}

impl TakeoverRecorder {
    pub(super) const fn is_holder(&self) -> bool {
        self.is_holder
    }

    pub(super) const fn is_taking_over(&self) -> bool {
        self.predecessor.is_some()
    }

    pub(super) fn record_preparing(&mut self, now: Mono) {
        self.prepared_at.get_or_insert(now);
    }

    /// It is a failover only if another director has held the set since this one did.
    pub(super) fn record_holding(&mut self, now: Mono, other_holder: Option<HolderSign>) {
        self.release.record_start(now);
        (self.is_holder, self.predecessor) =
            (true, other_holder.filter(|it| it.seen_at > self.released_at));
    }

    /// Ends a tenure, or an attempt to begin one.
    pub(super) fn reset(&mut self, now: Mono) {
        if self.is_holder {
            self.release.record_end(now);
        }
        *self = Self {
            release: std::mem::take(&mut self.release),
            released_at: if self.is_holder { now } else { self.released_at },
            ..Self::default()
        };
    }

    pub(super) fn record_effect(&mut self, effect: &GroupEffect, now: impl FnOnce() -> Mono) {
        self.release.record_effect(effect);
        if *effect == GroupEffect::Claim {
            self.claimed_at.get_or_insert_with(now);
        } else if matches!(effect, GroupEffect::Announce(_)) {
            self.announced_at.get_or_insert_with(now);
        }
    }

    pub(super) fn finish(&mut self, now: Mono) -> Option<Takeover> {
        let HolderSign { holder, seen_at, expires_at, has_released } = self.predecessor.take()?;
        let announced = self.announced_at.unwrap_or(now);
        let claimed = self.claimed_at.unwrap_or(now).min(announced);
        // The successor of a planned move may prepare while the holder still serves.
        let won = self.prepared_at.unwrap_or(now).max(seen_at).min(claimed);
        let (beat, free) = (seen_at.min(won), expires_at.min(won));
        Some(Takeover { from: holder, released: has_released, beat, free, won, claimed, announced })
    }
}
