//! The standby's side of the no-quorum state machine: when a takeover starts, and what it needs to succeed.

use std::time::Duration;

use super::phase::{Attempt, Phase, TakeoverReason};
use super::{Effect, Fallback, FallbackConfig, PROBE_COUNT, Policy, RX_EVIDENCE_TTL, Takeover};
use crate::time::Mono;

/// Minimum and maximum probe interval. The usual value is a fifth of the advert interval.
const PROBE_INTERVAL_LIMITS: (Duration, Duration) =
    (Duration::from_millis(10), Duration::from_millis(200));
/// Probe interval while the holder is releasing or silent.
const SHORT_PROBE_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum time for a preempted holder to release, and for an arbiter to answer a holder that has woken late. A failed
/// preemption is retried after five times as long.
const PREEMPT_TIMEOUT: Duration = Duration::from_secs(1);
/// Limit on consecutive restarts of the takeover timers, so that a director that keeps stalling still claims.
const MAX_TIMER_RESTARTS: u8 = 3;

impl Fallback {
    /// Restarts the takeover timers of a standby that was stalled, because the holder may have been paused at the same
    /// time. Returns whether it did.
    pub(crate) fn restart_timers(&mut self, now: Mono) -> bool {
        let restarts =
            self.config.policy == Policy::Vrrp && !self.is_master() && self.count_restart();
        if restarts {
            // An interrupted early takeover is repeated, instead of waiting for the advert timeout.
            let reason = self.phase.takeover_reason();
            self.holder.has_resigned |= reason == Some(TakeoverReason::PriorityZero);
            if reason == Some(TakeoverReason::HeartbeatsStopped) {
                self.holder.last_heartbeat_at = Some(now);
            }
            (self.phase, self.quorum_seen_at, self.holder.seen_at) = (Phase::Idle, now, now);
        }
        restarts
    }

    /// Counts a restart of the timers or probes. Returns `false` if there have been too many.
    pub(crate) const fn count_restart(&mut self) -> bool {
        self.holder.timer_restarts = self.holder.timer_restarts.saturating_add(1);
        self.holder.timer_restarts <= MAX_TIMER_RESTARTS
    }

    /// Makes a holder that has woken late gather the evidence that a new claim needs. Returns the first probe, or
    /// `None` if this node may not take over.
    pub(crate) fn begin_reclaim(&mut self, now: Mono) -> Option<Effect> {
        if !self.may_take_over() {
            return None;
        }
        let sticky = match self.phase {
            Phase::Master(master) => master.sticky,
            Phase::Idle | Phase::Probing(_) => true,
        };
        self.quorum_seen_at = now;
        self.begin_takeover(now, TakeoverReason::Reclaim { sticky })
    }

    pub(crate) const fn is_reclaiming(&self) -> bool {
        matches!(self.phase.takeover_reason(), Some(TakeoverReason::Reclaim { .. }))
    }

    pub(crate) fn may_take_over(&self) -> bool {
        self.config.policy == Policy::Vrrp && self.eligible
    }

    /// Whether there is no quorum, and a takeover depends on an arbiter's reply.
    pub(crate) fn awaits_arbiter(&self, now: Mono) -> bool {
        self.config.policy == Policy::Vrrp
            && self.needs_arbiter()
            && !self.is_master()
            && self.is_quorum_lost(now)
    }

    pub(super) const fn may_take_over_despite_leader(&self) -> bool {
        match self.takeover_policy.takeover {
            Takeover::Forbidden => false,
            Takeover::IfAdvertsStop => self.holder.last_advert.is_some(),
            Takeover::Allowed => true,
        }
    }

    /// Whether this node may preempt an unfit member that advertises `priority`.
    pub(super) fn may_preempt(&self, now: Mono, priority: u8) -> bool {
        let in_backoff =
            self.last_preemption_at.is_some_and(|at| now.since(at) < 5 * PREEMPT_TIMEOUT);
        self.may_take_over() && !in_backoff && priority < self.takeover_policy.preempts_below
    }

    /// At a heartbeat, tests whether a holder that no election would replace answers probes. If it does, its next
    /// silence is enough.
    pub(super) fn prepare_early_takeover(&mut self, now: Mono) -> Option<Effect> {
        let may_be_early = (self.takeover_policy.pair || self.is_in_named_set())
            && !self.takeover_policy.addressless
            && !self.takeover_policy.has_failing_item
            && self.may_take_over()
            && self.phase == Phase::Idle;
        self.holder.last_heartbeat_at =
            (may_be_early && self.holder.probe_test.has_passed()).then_some(now);
        let timeout = self.probe_interval(TakeoverReason::HeartbeatsStopped);
        (may_be_early && self.holder.probe_test.start_probe_if_due(now, timeout))
            .then_some(Effect::Ask { addresses: true })
    }

    /// Returns when and why to start probing for a takeover. Each director starts one probe interval after the next
    /// more preferred one, so that it receives that director's first advert.
    pub(super) fn next_takeover_attempt(&self) -> (Mono, TakeoverReason) {
        let FallbackConfig { patience: quorum_timeout, rank, interval, .. } = self.config;
        let position = u32::from(self.takeover_policy.standby_position.unwrap_or(rank));
        let stagger = self.probe_interval(TakeoverReason::NoQuorum) * position;
        let (quorum_lost_at, seen_at) =
            (self.quorum_seen_at.after(quorum_timeout), self.holder.seen_at);
        // Probing ends by the time a VRRP backup would take over.
        let silence = if self.takeover_policy.addressless {
            3 * interval
        } else if self.is_in_named_set() && self.holder.last_advert.is_none() {
            // A new set has no holder whose advert could have been lost.
            interval * 6 / 5
        } else {
            2 * interval
        };
        let mut next =
            (quorum_lost_at.max(seen_at.after(silence)).after(stagger), TakeoverReason::NoQuorum);
        let early_reason = if self.holder.has_resigned {
            Some(TakeoverReason::PriorityZero)
        } else {
            self.holder.last_heartbeat_at.map(|_| TakeoverReason::HeartbeatsStopped)
        };
        if let Some(reason) = early_reason {
            let (earliest, stagger) = if self.is_in_named_set() {
                // After a priority-0 advert, two missing heartbeats show that the holder has left the whole set.
                let divisor = if self.holder.has_resigned { 4 } else { 1 };
                let step = self.probe_interval(TakeoverReason::HeartbeatsStopped);
                (self.quorum_seen_at.after(quorum_timeout / divisor), step * position)
            } else if self.takeover_policy.pair {
                (quorum_lost_at, Duration::ZERO)
            } else {
                (quorum_lost_at, stagger)
            };
            next = next.min((earliest.max(seen_at).after(stagger), reason));
        }
        if self.may_take_over_despite_leader() {
            next = next.min((
                seen_at.after(self.advert_silence_timeout() + stagger),
                TakeoverReason::Abandoned,
            ));
        }
        next
    }

    fn probe_interval(&self, reason: TakeoverReason) -> Duration {
        let default_interval =
            (self.config.interval / 5).clamp(PROBE_INTERVAL_LIMITS.0, PROBE_INTERVAL_LIMITS.1);
        match reason {
            TakeoverReason::HeartbeatsStopped => default_interval.min(self.config.patience / 4),
            TakeoverReason::NoQuorum | TakeoverReason::Abandoned => default_interval,
            TakeoverReason::Preempt
            | TakeoverReason::PriorityZero
            | TakeoverReason::Reclaim { .. } => SHORT_PROBE_INTERVAL,
        }
    }

    pub(super) fn begin_takeover(&mut self, now: Mono, reason: TakeoverReason) -> Option<Effect> {
        let is_preempting = reason == TakeoverReason::Preempt;
        (self.holder.last_heartbeat_at, self.holder.has_resigned) = (None, false);
        self.last_preemption_at = is_preempting.then_some(now);
        self.phase = Phase::Probing(Attempt {
            reason,
            started_at: now,
            next_probe_at: now.after(self.probe_interval(reason)),
            probes_sent: u8::from(!is_preempting),
            table_ready: matches!(reason, TakeoverReason::Reclaim { .. }),
            arbiter_replied: false,
        });
        Some(Effect::Ask { addresses: true })
    }

    /// Claims, gives up, or sends the next probe.
    pub(super) fn continue_takeover(&mut self, now: Mono, mut attempt: Attempt) -> Option<Effect> {
        let is_preempting = attempt.reason == TakeoverReason::Preempt;
        let is_connected =
            attempt.arbiter_replied || self.is_connected_without_arbiter(now, attempt.reason);
        let is_unanswered = attempt.probes_sent >= PROBE_COUNT;
        if is_unanswered && is_connected && attempt.table_ready {
            return self
                .become_master(now, attempt.reason == TakeoverReason::Reclaim { sticky: true });
        }
        let has_timed_out = now.since(attempt.started_at) > PREEMPT_TIMEOUT;
        let awaits_arbiter = self.is_reclaiming() && !has_timed_out;
        if is_preempting && !attempt.table_ready {
            (attempt.started_at, self.last_preemption_at) = (now, Some(now));
        } else if (is_unanswered && !is_connected && !awaits_arbiter)
            || (attempt.probes_sent == 0 && has_timed_out)
        {
            return self.become_idle(now);
        }
        // Force the holder to release only when this node is able to claim.
        let send_advert = is_preempting && attempt.table_ready && is_connected;
        attempt.probes_sent =
            attempt.probes_sent.saturating_add(u8::from(send_advert || !is_preempting));
        attempt.next_probe_at = now.after(self.probe_interval(attempt.reason));
        self.phase = Phase::Probing(attempt);
        Some(if send_advert { Effect::Preempt } else { Effect::Ask { addresses: true } })
    }

    /// Whether this node counts as connected although no arbiter has answered.
    fn is_connected_without_arbiter(&self, now: Mono, reason: TakeoverReason) -> bool {
        // Earlier frames may predate the fault that has stopped the adverts.
        let first_missed_advert_at =
            self.holder.last_advert.map_or(Mono(0), |last| last.at.after(self.config.interval));
        let is_receiving = self
            .frame_received_since
            .is_some_and(|at| at >= first_missed_advert_at && now.since(at) <= RX_EVIDENCE_TTL);
        !self.needs_arbiter()
            && match reason {
                TakeoverReason::HeartbeatsStopped => !self.config.arbiters,
                TakeoverReason::NoQuorum | TakeoverReason::Reclaim { .. } => {
                    !self.config.arbiters || is_receiving
                }
                TakeoverReason::Abandoned => is_receiving,
                TakeoverReason::Preempt | TakeoverReason::PriorityZero => true,
            }
    }
}
