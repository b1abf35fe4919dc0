//! Saves wake-ups while HOLDs flow, because the thread then wakes at every heartbeat anyway.

use std::time::Duration;

use lvsmesh_core::time::Mono;

use super::state::LeaseThread;
use crate::raft::Directive;

/// With a longer heartbeat interval, nothing waits for the next one.
const MAX_DELAY: Duration = Duration::from_millis(50);

impl LeaseThread {
    /// Tells the senders of commands and the Raft thread whether HOLDs flow.
    pub(super) fn publish_rhythm(&mut self, now: Mono) {
        let lease = self.engine.lease();
        let interval = lease.heartbeat_interval(now);
        self.command_receiver
            .set_rhythm(interval.is_some(), interval.is_some_and(|it| it <= MAX_DELAY));
        let is_steady = lease.is_steady(now) && self.engine.named_sets().next().is_none();
        if std::mem::replace(&mut self.timers.is_steady, is_steady) != is_steady {
            (self.outputs.directive_sink)(Directive::Steady(is_steady));
        }
    }

    /// Whether datagrams can wait for this holder's next heartbeat. After a stall, the first ACK that it reads must
    /// renew the lease before that counts as expired, so one other voter must make a majority.
    pub(super) fn may_read_datagrams_later(&self, now: Mono) -> bool {
        let span = self.engine.lease().status(now).in_force;
        let is_young = |until: Mono| until.remaining(now) + span.beat * 3 / 2 > span.lease;
        span.beat <= MAX_DELAY
            && self.fleet.voters.len() <= 3
            && self.engine.named_sets().next().is_none()
            && self.engine.lease().may_emit(now)
            && self.engine.leased_until(now).is_some_and(is_young)
    }
}
