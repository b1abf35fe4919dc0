//! Tracks the durations that HOLDs requested, because each ACK counts with those of its own HOLD (ADR 0002 rule 10).

use super::voters::VoterSet;
use super::{LeaseConfig, Span};
use crate::time::Mono;

/// The lease durations that the leader's HOLDs request now and requested before. ACKs for older HOLDs are ignored.
///
/// A HOLD with a shorter promise duration shortens a voter's promise at a time that the holder cannot know. So from the
/// first such HOLD on, older promises count no longer than a promise for that HOLD would. A longer duration has no
/// effect until it is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct RequestedDurations {
    /// The durations of the newest HOLD, or of the first HOLD if none was sent yet.
    pub(super) current_durations: Span,
    /// Timestamp of the first HOLD that requested `current_durations`.
    current_durations_since: Mono,
    /// The durations before the last change, and the stamp of the first HOLD that requested them.
    previous_durations: Option<(Span, Mono)>,
    last_hold_at: Option<Mono>,
}

impl RequestedDurations {
    pub(super) fn new(now: Mono, current_durations: Span) -> Self {
        Self {
            current_durations,
            current_durations_since: now,
            previous_durations: None,
            last_hold_at: None,
        }
    }

    /// Returns the stamp of the first HOLD that requested the current durations.
    pub(super) fn current_durations_since(&self) -> Mono {
        self.current_durations_since
    }

    pub(super) fn has_sent_hold(&self) -> bool {
        self.last_hold_at.is_some()
    }

    /// Records a HOLD that is about to be sent with the stamp `now`, and switches to the `desired` durations if
    /// possible. If they are shorter, returns the time at which all older promises must be capped.
    pub(super) fn record_hold(
        &mut self,
        now: Mono,
        desired: Span,
        config: &LeaseConfig,
    ) -> Option<Mono> {
        // HOLDs with the same stamp must have the same durations, because their ACKs are indistinguishable.
        let is_new_stamp = self.last_hold_at.is_none_or(|last| last < now);
        let is_shorter = desired.promise < self.current_durations.promise
            || desired.lease < self.current_durations.lease;
        let mut cap = None;
        if desired != self.current_durations && is_new_stamp {
            self.previous_durations =
                self.last_hold_at.map(|_| (self.current_durations, self.current_durations_since));
            (self.current_durations, self.current_durations_since) = (desired, now);
            let needs_cap = is_shorter && !config.injected_faults().shorter_uncapped;
            cap = needs_cap.then(|| now.after(config.lease_duration(desired)));
        }
        self.last_hold_at = Some(now);
        cap
    }

    /// Returns the lease expiry that an ACK grants for the HOLD sent at `stamp`, or `None` if that HOLD is too old.
    pub(super) fn ack_valid_until(&self, stamp: Mono, config: &LeaseConfig) -> Option<Mono> {
        let current_lease = config.lease_duration(self.current_durations);
        if stamp >= self.current_durations_since || config.injected_faults().worth_of_present_span {
            return Some(stamp.after(current_lease));
        }
        let (span, since) = self.previous_durations?;
        let uncapped_until = stamp.after(config.lease_duration(span));
        let uncapped = config.injected_faults().shorter_uncapped;
        let cap = if uncapped {
            uncapped_until
        } else {
            self.current_durations_since.after(current_lease)
        };
        (stamp >= since).then_some(uncapped_until.min(cap))
    }

    /// Returns the shortest durations that the current lease may be based on.
    pub(super) fn shortest_durations_in_force(&self, now: Mono) -> Span {
        let may_still_count =
            |(span, _): &(Span, Mono)| now < self.current_durations_since.after(span.lease);
        let previous = self
            .previous_durations
            .filter(may_still_count)
            .map_or(self.current_durations, |(span, _)| span);
        if previous.lease < self.current_durations.lease {
            previous
        } else {
            self.current_durations
        }
    }

    /// Canonicalizes the state for [`Lease::normalize`](super::Lease::normalize): zeroes the stamps that no longer
    /// matter, and calls `f` on the others.
    pub(super) fn normalize(&mut self, now: Mono, f: &mut impl FnMut(&mut Mono)) {
        let since = self.current_durations_since;
        let current_lease = self.current_durations.lease;
        // Forget the previous durations once no ACK of an older HOLD could be valid under either.
        self.previous_durations = self
            .previous_durations
            .filter(|(span, _)| now < since.after(current_lease.max(span.lease)));
        if self.previous_durations.is_none() {
            self.current_durations_since = Mono(0);
        }
        self.last_hold_at = self.last_hold_at.map(|last| if last < now { Mono(0) } else { last });
        let previous_since = self.previous_durations.iter_mut().map(|(_, since)| since);
        let stamps = [&mut self.current_durations_since]
            .into_iter()
            .chain(previous_since)
            .chain(self.last_hold_at.as_mut());
        stamps.filter(|stamp| stamp.0 > 0).for_each(f);
    }
}

/// Returns the lease expiry that a majority allows, counting this node as having promised `now` (ADR 0002 rule 3).
pub(super) fn majority_lease_expiry(
    requested: &RequestedDurations,
    voters: &VoterSet,
    config: &LeaseConfig,
    now: Mono,
) -> Option<Mono> {
    voters.majority_promise_expiry(
        config.id,
        now.after(config.lease_duration(requested.current_durations)),
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::lease::Profile;
    use crate::model::NodeId;

    fn ms(millis: u64) -> Mono {
        Mono(millis * 1_000_000)
    }

    fn config() -> LeaseConfig {
        LeaseConfig::new(NodeId(1), Profile::Default.timing(), 0)
    }

    const DEFAULT: Span = Profile::Default.span();
    const FAST: Span = Profile::Fast.span();
    const RELAXED: Span = Profile::Relaxed.span();

    /// Requests `first` at 1,000 ms and `second` at 1,100 ms. Also returns the cap that the change imposes.
    fn durations_after_change(first: Span, second: Span) -> (RequestedDurations, Option<Mono>) {
        let mut requested = RequestedDurations::new(ms(1_000), first);
        assert_eq!(requested.record_hold(ms(1_000), first, &config()), None);
        let cap = requested.record_hold(ms(1_100), second, &config());
        (requested, cap)
    }

    #[test]
    fn ack_grants_the_lease_duration_that_its_heartbeat_requested() {
        let (requested, cap) = durations_after_change(DEFAULT, RELAXED);
        assert_eq!(cap, None, "nothing older is worth less");
        assert_eq!(requested.ack_valid_until(ms(1_050), &config()), Some(ms(1_050 + 170)));
        assert_eq!(requested.ack_valid_until(ms(1_100), &config()), Some(ms(1_100 + 530)));
        assert_eq!(requested.ack_valid_until(ms(999), &config()), None);
    }

    #[test]
    fn requesting_a_shorter_lease_caps_the_validity_of_older_acks() {
        let (requested, cap) = durations_after_change(RELAXED, FAST);
        assert_eq!(cap, Some(ms(1_100 + 80)));
        assert_eq!(
            requested.ack_valid_until(ms(1_050), &config()),
            cap,
            "as long as the newer one"
        );
        assert_eq!(requested.ack_valid_until(ms(1_120), &config()), Some(ms(1_120 + 80)));
    }

    #[test]
    fn longer_duration_is_in_force_only_after_shorter_leases_expire() {
        let (longer, _) = durations_after_change(DEFAULT, RELAXED);
        assert_eq!(longer.shortest_durations_in_force(ms(1_100)), DEFAULT);
        assert_eq!(longer.shortest_durations_in_force(ms(1_269)), DEFAULT);
        assert_eq!(longer.shortest_durations_in_force(ms(1_270)), RELAXED);
        let (shorter, _) = durations_after_change(RELAXED, FAST);
        assert_eq!(shorter.shortest_durations_in_force(ms(1_100)), FAST);
    }

    #[test]
    fn ack_is_ignored_when_durations_changed_twice_since_its_heartbeat() {
        let (mut requested, _) = durations_after_change(DEFAULT, RELAXED);
        requested.record_hold(ms(1_200), FAST, &config());
        assert_eq!(requested.ack_valid_until(ms(1_099), &config()), None);
        assert_eq!(requested.ack_valid_until(ms(1_100), &config()), Some(ms(1_200 + 80)));
    }

    #[test]
    fn durations_do_not_change_between_heartbeats_with_the_same_timestamp() {
        let mut requested = RequestedDurations::new(ms(1_000), DEFAULT);
        requested.record_hold(ms(1_000), DEFAULT, &config());
        assert_eq!(requested.record_hold(ms(1_000), FAST, &config()), None);
        assert_eq!(requested.current_durations, DEFAULT);
        let later = ms(1_000).after(Duration::from_nanos(1));
        assert_eq!(requested.record_hold(later, FAST, &config()), Some(later.after(FAST.lease)));
        assert_eq!(requested.current_durations, FAST);
    }
}
