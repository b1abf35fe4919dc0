//! Timing of the lease protocol: the promise duration P, the lease duration L and the heartbeat interval.
//!
//! A promise lasts for P on the voter's clock. A lease lasts for L on the holder's clock, counted from *before* the
//! HOLD was sent. The promise outlasts the lease if `L / (1 - d) + a <= P / (1 + d)`, where `d` is the maximum rate
//! error of either clock and `a` the maximum delay from reading the clock to emitting. By default `L = 0.9 P - 10 ms`,
//! which leaves 20 ms for `a` with `d` = 2 % and P = 200 ms. [`Span::checked`] enforces all constraints.

use std::time::Duration;

use crate::model::keyword_enum;
use crate::time::millis;

/// The longest promise that a voter makes. A restarted voter without a promise record waits this long before it votes.
pub(crate) const PROMISE_MAX: Duration = Duration::from_millis(2000);

/// The shortest promise that may be requested. Its 44 ms lease leaves 34 ms before the release may begin: four
/// heartbeats of 7.5 ms, plus a round trip.
pub(crate) const PROMISE_MIN: Duration = Duration::from_millis(60);

/// Time reserved for removing a VIP before the lease expires. A netlink call on a busy machine can take 10 ms.
const RELEASE_MARGIN: Duration = Duration::from_millis(10);

/// Maximum rate error of a clock, in percent.
const MAX_CLOCK_DRIFT_PERCENT: u32 = 2;

/// Maximum delay between checking the lease against the clock and emitting.
const MAX_EMISSION_DELAY: Duration = Duration::from_millis(10);

keyword_enum!(
    /// A timing preset. All nodes should use the same one, but a voter grants any requested promise up to
    /// [`PROMISE_MAX`]. The profiles are ordered from the fastest to the slowest, and named as in `agent.toml`.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum Profile {
        /// 100 ms promises, for real-time scheduling and a quiet network.
        Fast = "fast",
        /// 200 ms promises.
        #[default]
        Default = "default",
        /// 600 ms promises, with no special demands on the machine.
        Relaxed = "relaxed",
        /// 2 s promises, for stretched network segments and emulated machines.
        Wan = "wan",
    }
);

impl Profile {
    /// Returns the profile's promise duration, lease duration and heartbeat interval.
    #[must_use]
    pub const fn span(self) -> Span {
        let (promise, beat, lease) = match self {
            Self::Fast => (100, 15, 80),
            Self::Default => (200, 25, 170),
            Self::Relaxed => (600, 75, 530),
            Self::Wan => (2000, 250, 1790),
        };
        Span {
            promise: Duration::from_millis(promise),
            lease: Duration::from_millis(lease),
            beat: Duration::from_millis(beat),
        }
    }

    /// Returns all timers of the profile.
    #[must_use]
    pub fn timing(self) -> Timing {
        Timing::from_span(self.span())
    }

    /// Returns the fastest profile that tolerates a stall of the holder, if any does.
    #[must_use]
    pub fn tolerating(stall: Duration) -> Option<Self> {
        Self::ALL.into_iter().find(|profile| stall <= profile.span().stall_tolerance())
    }
}

/// The durations of the lease protocol: promise (P), lease (L) and heartbeat interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Span {
    /// Promise duration P, which each voter counts from its receipt of the HOLD.
    pub promise: Duration,
    /// Lease duration L, which the holder counts from before it sent the HOLD. Shorter than `promise`.
    pub lease: Duration,
    /// Heartbeat interval: the time between two HOLDs of an eligible leader.
    pub beat: Duration,
}

/// A timing constraint that a [`Span`] violates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleBroken {
    #[error(
        "invalid promise {promise:?}: expected {PROMISE_MIN:?} to {PROMISE_MAX:?}; this is the failover timeout, and must leave time for three heartbeats and the removal of a VIP"
    )]
    Promise { promise: Duration },
    /// With clock drift, the lease could outlast the promise.
    #[error(
        "a lease of {lease:?} could outlive a promise of {promise:?}: with {MAX_CLOCK_DRIFT_PERCENT} % clock drift and a send delay of {MAX_EMISSION_DELAY:?}, the maximum is {most:?}"
    )]
    Lease {
        lease: Duration,
        promise: Duration,
        /// The longest valid lease duration, rounded down to milliseconds.
        most: Duration,
    },
    /// Fewer than four heartbeats fit into the lease before the release margin.
    #[error(
        "a heartbeat interval of {beat:?} is too long for a lease of {lease:?}: the holder must tolerate three lost heartbeats before it starts to release the VIPs ({RELEASE_MARGIN:?} before the lease expires), so the maximum is {most:?}"
    )]
    Beat {
        beat: Duration,
        lease: Duration,
        /// The longest valid heartbeat interval, rounded down to milliseconds.
        most: Duration,
    },
    /// The heartbeat interval is so short that it would overload the network and the voters.
    #[error("invalid heartbeat interval {beat:?}: expected at least 2ms")]
    Restless { beat: Duration },
}

impl Span {
    /// Derives the defaults from the promise duration P: a lease of `0.9 P - 10 ms`, and a heartbeat every P/8.
    #[must_use]
    pub fn from_promise(promise: Duration) -> Self {
        let lease = (promise * 9 / 10).saturating_sub(Duration::from_millis(10));
        Self { promise, lease, beat: promise / 8 }
    }

    /// Returns the durations unchanged if they satisfy all timing constraints.
    ///
    /// # Errors
    ///
    /// The first constraint that they violate.
    pub fn checked(self) -> Result<Self, RuleBroken> {
        let Self { promise, lease, beat } = self;
        if promise < PROMISE_MIN || promise > PROMISE_MAX {
            return Err(RuleBroken::Promise { promise });
        }
        let limit = self.longest_lease();
        if lease > limit {
            return Err(RuleBroken::Lease { lease, promise, most: truncate_to_millis(limit) });
        }
        let limit = lease.saturating_sub(RELEASE_MARGIN) / 4;
        if beat > limit {
            return Err(RuleBroken::Beat { beat, lease, most: truncate_to_millis(limit) });
        }
        if beat < Duration::from_millis(2) {
            return Err(RuleBroken::Restless { beat });
        }
        Ok(self)
    }

    /// Returns the longest safe lease L for the promise P: `L / (1 - drift) + send delay <= P / (1 + drift)`. For this
    /// long after a HOLD was sent, its promises cannot have expired.
    #[must_use]
    pub(crate) fn longest_lease(self) -> Duration {
        let safe_real_time = (self.promise * 100 / (100 + MAX_CLOCK_DRIFT_PERCENT))
            .saturating_sub(MAX_EMISSION_DELAY);
        safe_real_time * (100 - MAX_CLOCK_DRIFT_PERCENT) / 100
    }

    /// Returns how late the holder's next heartbeat may be before the holder starts to release the VIPs.
    #[must_use]
    pub fn stall_tolerance(self) -> Duration {
        self.lease.saturating_sub(self.beat + RELEASE_MARGIN)
    }

    /// The time that must remain on a lease to claim the VIPs. With less, the leader waits for the next renewal.
    pub(super) fn min_lease_left_to_claim(self) -> Duration {
        self.lease / 4
    }
}

fn truncate_to_millis(duration: Duration) -> Duration {
    Duration::from_millis(millis(duration))
}

/// Limits of the adaptive profile, in which the holder adjusts the promise duration to how late its renewals are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Adaptive {
    /// Minimum promise duration.
    pub floor: Duration,
    /// Maximum promise duration.
    pub ceiling: Duration,
    /// How long all renewals must have been early before the holder tries a shorter promise.
    pub quiet: Duration,
}

impl Adaptive {
    /// The range from the fast profile's promise to [`PROMISE_MAX`].
    pub const WIDEST: Self = Self {
        floor: Duration::from_millis(100),
        ceiling: PROMISE_MAX,
        quiet: Duration::from_mins(10),
    };

    /// The range of [`Timing::grows_under_load`]: from the default profile's promise, three steps up. The low ceiling
    /// limits how long a sick holder can linger.
    const UNDER_LOAD: Self = Self {
        floor: Profile::Default.span().promise,
        ceiling: Duration::from_millis(675),
        quiet: Self::WIDEST.quiet,
    };
}

/// All timers of the lease protocol. Only `span` and `promise_max` affect safety; the others affect speed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timing {
    /// The initial durations. They change only with `adaptive` or `grows_under_load`.
    pub span: Span,
    /// If set, the holder adapts the promise duration within these limits.
    pub adaptive: Option<Adaptive>,
    /// Whether the promise grows after late renewals while there are at least three voters. Unlike with `adaptive`,
    /// timeouts and takeover timers stay those of `span`.
    pub grows_under_load: bool,
    /// The longest promise that this node makes. A HOLD that requests more is refused.
    pub promise_max: Duration,
    /// How long before its expiry an unrenewed lease is released. [`super::Input::ReleaseMargin`] overrides it.
    pub release_margin: Duration,
    /// Claim timeout: a leader that has not claimed the VIPs this long after winning a lease steps down.
    pub patience: Duration,
    /// Extra time to renew an expired lease, beyond promise minus lease duration. Zero except in the exhaustive search.
    pub grace: Duration,
    /// Delay from the expiry of a promise to the campaign of the most preferred director.
    pub stagger_first: Duration,
    /// Additional campaign delay for each rank.
    pub stagger_step: Duration,
    /// Additional campaign delay for a witness or another ineligible node.
    pub stagger_witness: Duration,
    /// Initial backoff after a failed campaign.
    pub retry: Duration,
    /// Retransmission interval of RELINQUISH, which is not acknowledged. A loss delays the successor by up to a
    /// promise.
    pub relinquish_every: Duration,
    /// Total number of times that a RELINQUISH is sent; at least 1.
    pub relinquish_times: u8,
}

impl Timing {
    /// Derives the default timers from the promise duration of `span`.
    #[must_use]
    pub fn from_span(span: Span) -> Self {
        let promise = span.promise;
        Self {
            span,
            adaptive: None,
            grows_under_load: false,
            promise_max: PROMISE_MAX,
            release_margin: RELEASE_MARGIN,
            patience: promise * 10,
            grace: Duration::ZERO,
            stagger_first: promise / 100,
            stagger_step: promise / 20,
            stagger_witness: promise * 3 / 10,
            retry: promise / 5,
            relinquish_every: promise / 100,
            relinquish_times: 10,
        }
    }

    /// Returns the limits within which the promise adapts in a fleet with that many voters, if it does.
    pub(crate) fn adaptive_limits(&self, voters: usize) -> Option<Adaptive> {
        // A standby of a pair takes over after one promise, so both must know its length.
        self.adaptive.or((self.grows_under_load && voters >= 3).then_some(Adaptive::UNDER_LOAD))
    }

    /// Returns the durations on which timeouts are based: those of `span`, or the longest of `adaptive`.
    #[must_use]
    pub fn longest(&self) -> Span {
        self.adaptive.map_or(self.span, |adaptive| Span::from_promise(adaptive.ceiling))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The documented promise duration, heartbeat interval and lease duration of each profile, in milliseconds.
    const DOCUMENTED_PROFILES: [(Profile, u64, u64, u64); 4] = [
        (Profile::Fast, 100, 15, 80),
        (Profile::Default, 200, 25, 170),
        (Profile::Relaxed, 600, 75, 530),
        (Profile::Wan, 2000, 250, 1790),
    ];

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn profiles_match_the_documented_table() {
        for (profile, promise, beat, lease) in DOCUMENTED_PROFILES {
            let span = profile.span();
            assert_eq!(span, Span { promise: ms(promise), lease: ms(lease), beat: ms(beat) });
            assert_eq!(span.lease, Span::from_promise(span.promise).lease, "{profile:?}");
            assert_eq!(Profile::named(profile.name()), Some(profile));
        }
        assert_eq!(Profile::named("quick"), None);
    }

    #[test]
    fn stall_is_matched_with_the_fastest_profile_that_tolerates_it() {
        let tolerances = Profile::ALL.map(|profile| profile.span().stall_tolerance());
        assert_eq!(tolerances, [55, 135, 445, 1530].map(ms));
        for (stall, expected) in [
            (0, Some(Profile::Fast)),
            (135, Some(Profile::Default)),
            (136, Some(Profile::Relaxed)),
            (1530, Some(Profile::Wan)),
            (1531, None),
        ] {
            assert_eq!(Profile::tolerating(ms(stall)), expected, "{stall} ms");
        }
    }

    #[test]
    fn lease_expires_before_its_promises_with_two_percent_clock_drift() {
        let profiles = Profile::ALL.map(Profile::span).into_iter();
        for span in profiles.chain((60..=2000).map(|promise| Span::from_promise(ms(promise)))) {
            let lease_at_most = span.lease.as_secs_f64() / 0.98;
            let promise_at_least = span.promise.as_secs_f64() / 1.02;
            assert!(lease_at_most + 0.010 <= promise_at_least, "{span:?}");
            let longest_at_most = span.longest_lease().as_secs_f64() / 0.98;
            assert!(longest_at_most + 0.010 <= promise_at_least + 1e-8, "{span:?}");
            assert!(span.lease <= span.longest_lease(), "{span:?}");
            assert!(span.beat * 4 <= span.lease, "{span:?}: three beats may be lost");
            assert_eq!(span.checked(), Ok(span), "what the formula gives is allowed");
        }
    }

    #[test]
    fn invalid_durations_are_rejected_with_the_violated_constraint() {
        let error_for = |promise, lease, beat| {
            let span = Span { promise: ms(promise), lease: ms(lease), beat: ms(beat) };
            span.checked().unwrap_err().to_string()
        };
        insta::assert_snapshot!(error_for(59, 40, 7), @"invalid promise 59ms: expected 60ms to 2s; this is the failover timeout, and must leave time for three heartbeats and the removal of a VIP");
        insta::assert_snapshot!(error_for(2001, 40, 7), @"invalid promise 2.001s: expected 60ms to 2s; this is the failover timeout, and must leave time for three heartbeats and the removal of a VIP");
        insta::assert_snapshot!(error_for(200, 190, 25), @"a lease of 190ms could outlive a promise of 200ms: with 2 % clock drift and a send delay of 10ms, the maximum is 182ms");
        insta::assert_snapshot!(error_for(200, 170, 41), @"a heartbeat interval of 41ms is too long for a lease of 170ms: the holder must tolerate three lost heartbeats before it starts to release the VIPs (10ms before the lease expires), so the maximum is 40ms");
        insta::assert_snapshot!(error_for(200, 170, 1), @"invalid heartbeat interval 1ms: expected at least 2ms");
    }

    #[test]
    fn maximum_lease_in_the_error_is_the_longest_valid_one() {
        for promise in 60..=2000 {
            let span = Span::from_promise(ms(promise));
            let Err(RuleBroken::Lease { most, .. }) =
                (Span { lease: span.promise, ..span }).checked()
            else {
                panic!("a lease as long as its promise is refused");
            };
            let longest = Span { lease: most, ..span };
            assert_eq!(longest.checked(), Ok(longest));
            let too_long = Span { lease: most + ms(1), ..span };
            assert!(too_long.checked().is_err(), "{too_long:?}");
        }
    }
}
