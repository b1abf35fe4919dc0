//! Chooses the promise duration P where it adapts. This cannot affect safety, because each ACK counts with the
//! durations of its own HOLD (ADR 0002 rule 10, `requested_lease_durations`).
//!
//! A failed holder is detected when the promises expire, so P is the only parameter. It should be short for a quick
//! failover, but long enough to tolerate scheduling and network delays. The signal is the time left on a lease when it
//! is renewed.
//!
//! An expiry alone is ignored, because a cut link looks the same and a longer P would not help. It counts only if this
//! node was late, or if the ACKs arrive afterwards. A lease won with another P is ignored too.

use std::time::Duration;

use super::timing::{Adaptive, Span};
use crate::time::Mono;

/// A renewal is late if less than this percentage of the lease remains.
const LATE_RENEWAL_PERCENT: u32 = 35;

/// An ACK that arrives after expiry is late if its round trip took this percentage of the lease or more. With such
/// round trips, leases expire between renewals.
pub(super) const LATE_ACK_PERCENT: u32 = 100 - LATE_RENEWAL_PERCENT;

/// Two late renewals within this window, and at least one lease apart, lengthen the promise.
const LATE_RENEWAL_WINDOW: Duration = Duration::from_secs(10);

/// Why the promise last grew.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum GrowthCause {
    #[default]
    LateAcks,
    /// This node's lease thread ran late.
    Stall,
    /// Another holder requested the longer promise.
    OtherHolder,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct RenewalHistory {
    /// When the current lease was granted, if the last heartbeat found it nearly expired and not yet renewed.
    expiring_lease_granted_at: Option<Mono>,
    /// Time of the last late renewal that has not yet led to a longer promise.
    last_late_renewal_at: Option<Mono>,
    /// Start of the window over which `max_lease_age` is measured. `None`: it starts at the next heartbeat.
    window_started_at: Option<Mono>,
    /// Highest age of the lease at any heartbeat in the current window.
    max_lease_age: Duration,
    /// The last term in which the lease expired or was never won.
    pub(super) last_expired_term: u64,
    /// The last term whose expiry lengthened the promise. One delay makes many ACKs late, so each term counts once.
    last_lengthened_term: u64,
    /// When a heartbeat of this node was last so late that it may explain a late renewal.
    pub(super) last_stall_at: Option<Mono>,
    pub(super) growth_cause: GrowthCause,
}

impl RenewalHistory {
    /// Records the age of the lease at a heartbeat. Returns the new durations to request, if they change.
    pub(super) fn record_heartbeat(
        &mut self,
        now: Mono,
        (granted_at, expires_at): (Mono, Mono),
        span: Span,
        limits: Adaptive,
    ) -> Option<Span> {
        let window_start = *self.window_started_at.get_or_insert(now);
        self.max_lease_age = self.max_lease_age.max(now.since(granted_at));
        if expires_at.remaining(now) < span.lease * LATE_RENEWAL_PERCENT / 100 {
            let previous_grant = self.expiring_lease_granted_at.replace(granted_at);
            let renewed = previous_grant.is_some_and(|previous_grant| previous_grant < granted_at);
            return if renewed { self.record_late_renewal(now, span, limits) } else { None };
        }
        if self.expiring_lease_granted_at.take().is_some() {
            return self.record_late_renewal(now, span, limits);
        }
        let shorter = Span::from_promise(shorten(span.promise).max(limits.floor));
        let is_quiet_period_over = window_start.after(limits.quiet) <= now;
        if !is_quiet_period_over || span.promise <= limits.floor {
            return None;
        }
        let has_headroom = self.max_lease_age <= shorter.lease / 2;
        self.reset_lease_age_window();
        has_headroom.then_some(shorter)
    }

    fn record_late_renewal(&mut self, now: Mono, span: Span, limits: Adaptive) -> Option<Span> {
        self.reset_lease_age_window();
        let Some(previous_at) = self.last_late_renewal_at else {
            self.last_late_renewal_at = Some(now);
            return None;
        };
        if now < previous_at.after(span.lease) {
            // Both late renewals belong to one disturbance.
            return None;
        }
        self.last_late_renewal_at = Some(now);
        if now <= previous_at.after(LATE_RENEWAL_WINDOW) {
            self.lengthen_promise(now, span, limits)
        } else {
            None
        }
    }

    /// Records that a delay, not a cut link, made the lease of `term` expire. Returns the new durations, if any.
    pub(super) fn record_expiry_caused_by_delay(
        &mut self,
        now: Mono,
        term: u64,
        span: Span,
        limits: Adaptive,
    ) -> Option<Span> {
        let previous_term = std::mem::replace(&mut self.last_lengthened_term, term);
        if previous_term < term { self.lengthen_promise(now, span, limits) } else { None }
    }

    /// Follows the promise that another holder requests, so that a failover does not lose what that holder has learnt.
    /// A longer one is adopted at once. This node's own shrinks towards a shorter one at the usual rate.
    pub(super) fn follow_holder(
        &mut self,
        now: Mono,
        requested: Duration,
        span: Span,
        limits: Adaptive,
    ) -> Option<Span> {
        let requested = requested.clamp(limits.floor, limits.ceiling);
        if requested >= span.promise {
            self.reset_lease_age_window();
            if requested == span.promise {
                return None;
            }
            self.growth_cause = GrowthCause::OtherHolder;
            return Some(Span::from_promise(requested));
        }
        self.window_started_at.get_or_insert(now);
        self.window_started_at.take_if(|start| start.after(limits.quiet) <= now)?;
        Some(Span::from_promise(shorten(span.promise).max(requested)))
    }

    fn lengthen_promise(&mut self, now: Mono, span: Span, limits: Adaptive) -> Option<Span> {
        (self.expiring_lease_granted_at, self.last_late_renewal_at) = (None, None);
        self.reset_lease_age_window();
        let has_stalled = self.last_stall_at.is_some_and(|at| now.since(at) <= LATE_RENEWAL_WINDOW);
        self.growth_cause = if has_stalled { GrowthCause::Stall } else { GrowthCause::LateAcks };
        let longer = (span.promise * 3 / 2).min(limits.ceiling);
        (longer > span.promise).then(|| Span::from_promise(longer))
    }

    fn reset_lease_age_window(&mut self) {
        (self.window_started_at, self.max_lease_age) = (None, Duration::ZERO);
    }

    /// Records that an expired lease was renewed, so that another expiry in the same term counts again.
    pub(super) fn record_renewal_after_expiry(&mut self) {
        (self.last_expired_term, self.last_lengthened_term) = (0, 0);
    }

    /// Discards the lease ages measured in earlier tenures.
    pub(super) fn begin_tenure(&mut self) {
        self.reset_lease_age_window();
        self.expiring_lease_granted_at = None;
    }

    /// Records that the lease of `term` expired or was never won.
    pub(super) fn record_expiry(&mut self, term: u64) {
        self.last_expired_term = term;
    }
}

/// Returns the promise after one quiet period.
fn shorten(promise: Duration) -> Duration {
    promise * 9 / 10
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Mono;

    const LIMITS: Adaptive = Adaptive::WIDEST;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Simulates one heartbeat for each lease age (ms). Returns the final durations and the number of changes.
    fn run_heartbeats(ages: impl IntoIterator<Item = u64>, mut span: Span) -> (Span, usize) {
        let mut history = RenewalHistory::default();
        let (mut now, mut changes) = (Mono(10_000_000_000), 0);
        for age in ages {
            now = now.after(span.beat);
            let granted_at = now.before(ms(age));
            if let Some(next) = history.record_heartbeat(
                now,
                (granted_at, granted_at.after(span.lease)),
                span,
                LIMITS,
            ) {
                span = next;
                changes += 1;
            }
        }
        (span, changes)
    }

    #[test]
    fn only_two_late_renewals_within_ten_seconds_lengthen_the_promise() {
        let span = Span::from_promise(ms(200));
        // With L = 170 ms, a renewal is late from an age of 111 ms.
        assert_eq!(run_heartbeats([25, 120, 25, 25], span), (span, 0));
        assert_eq!(
            run_heartbeats([25, 115, 140, 165, 25], span),
            (span, 0),
            "one late renewal, seen thrice"
        );
        assert_eq!(run_heartbeats([25, 110, 25, 110, 25, 110, 25], span), (span, 0));
        let quick = [120, 25, 120, 25, 25, 25];
        assert_eq!(run_heartbeats(quick, span), (span, 0), "one disturbance");
        let apart = [120].into_iter().chain(std::iter::repeat_n(25, 8)).chain([120, 25]);
        assert_eq!(run_heartbeats(apart, span), (Span::from_promise(ms(300)), 1));
        let apart = [120].into_iter().chain(std::iter::repeat_n(25, 500)).chain([120, 25]);
        assert_eq!(run_heartbeats(apart, span), (span, 0), "12.5 s apart");
    }

    #[test]
    fn constant_high_latency_lengthens_the_promise_until_renewals_are_on_time() {
        let (span, _) =
            run_heartbeats(std::iter::repeat_n(150, 1_000), Span::from_promise(ms(200)));
        assert_eq!(span, Span::from_promise(ms(300)), "150 of 260 ms are early enough");
    }

    #[test]
    fn cut_link_does_not_lengthen_the_promise() {
        let span = Span::from_promise(ms(200));
        assert_eq!(run_heartbeats([25, 50, 75, 100, 125, 150, 175, 200], span), (span, 0));
    }

    #[test]
    fn promise_never_grows_beyond_the_configured_maximum() {
        let late = [1_999, 25].into_iter().cycle().take(100);
        // An age of 1999 ms is late even for the longest lease, 1790 ms.
        let (span, changes) = run_heartbeats(late, Span::from_promise(ms(200)));
        assert_eq!(span, Span::from_promise(ms(2000)));
        assert_eq!(changes, 6, "200, 300, 450, 675, 1012.5, 1518.75, 2000");
    }

    #[test]
    fn promise_shrinks_towards_the_minimum_after_each_ten_minutes_of_early_renewals() {
        let minutes = |minutes: u64, age: u64| {
            let beats = 60_000 * minutes / 25;
            std::iter::repeat_n(age, usize::try_from(beats).unwrap())
        };
        let span = Span::from_promise(ms(200));
        assert_eq!(run_heartbeats(minutes(9, 30), span), (span, 0));
        assert_eq!(run_heartbeats(minutes(11, 30), span), (Span::from_promise(ms(180)), 1));
        let (span, changes) = run_heartbeats(minutes(400, 30), span);
        assert_eq!((span, changes), (Span::from_promise(ms(100)), 7));
    }

    #[test]
    fn lease_duration_stays_at_least_twice_the_longest_time_between_renewals() {
        let minutes = 60_000 * 300 / 12;
        // An occasional age of 60 ms requires L of at least 120 ms, and so P of at least 145 ms.
        let ages = (0..minutes).map(|beat| if beat % 4_000 == 0 { 60 } else { 25 });
        let (span, _) = run_heartbeats(ages, Span::from_promise(ms(200)));
        assert!(span.lease >= ms(120) && span.lease < ms(135), "{span:?}");
    }

    #[test]
    fn expiry_caused_by_delay_lengthens_the_promise_once_per_term() {
        let mut history = RenewalHistory::default();
        let span = Span::from_promise(ms(200));
        assert_eq!(
            history.record_expiry_caused_by_delay(Mono(0), 7, span, LIMITS),
            Some(Span::from_promise(ms(300)))
        );
        assert_eq!(
            history.record_expiry_caused_by_delay(Mono(0), 7, span, LIMITS),
            None,
            "once for all that came late"
        );
        assert_eq!(
            history.record_expiry_caused_by_delay(
                Mono(0),
                8,
                Span::from_promise(LIMITS.ceiling),
                LIMITS
            ),
            None
        );
    }
}
