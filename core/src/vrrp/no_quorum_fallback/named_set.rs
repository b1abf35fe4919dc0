//! The transitions that only a group of a named failover set makes (ADR 0016).

use super::phase::{Phase, TakeoverReason};
use super::{Effect, Fallback};
use crate::time::Mono;

impl Fallback {
    pub(super) const fn is_in_named_set(&self) -> bool {
        self.takeover_policy.standby_position.is_some()
    }

    /// Handles a heartbeat from another holder of the set. Unlike a leader's, it never makes a master release.
    pub(crate) fn on_set_heartbeat(&mut self, now: Mono) -> Option<Effect> {
        self.on_quorum_seen(now);
        self.holder.timer_restarts = 0;
        self.prepare_early_takeover(now)
    }

    /// Claims without probing, because no other machine can have the addresses. Returns `None` if this node is master
    /// already, or may not hold.
    pub(crate) fn adopt(&mut self, now: Mono) -> Option<Effect> {
        if self.is_master() || !self.may_take_over() {
            return None;
        }
        self.become_master(now, false)
    }

    /// Starts to probe without waiting for adverts, because this node is responsible for the set.
    pub(crate) fn take_over_now(&mut self, now: Mono) -> Option<Effect> {
        if self.phase != Phase::Idle || !self.may_take_over() || now < self.takeover_delayed_until {
            return None;
        }
        self.begin_takeover(now, TakeoverReason::PriorityZero)
    }

    /// Leaves the group to other routers until the given time.
    pub(crate) const fn delay_takeover(&mut self, until: Mono) {
        self.takeover_delayed_until = until;
    }
}
