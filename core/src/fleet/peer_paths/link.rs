//! What the probes show of one path to one peer, and when the call that tests it is due.

use std::time::Duration;

use crate::time::Mono;

/// Time without a probe after which a path is down: two probes in a row may be late, and one lost.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(600);

/// The interval between calls doubles from the first to the second, and starts again after a change.
const CALL_INTERVALS: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(10));

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Link {
    heard_at: Option<Mono>,
    /// The first and the last of the unbroken series of probes that confirm that the peer hears this node.
    confirmed: Option<(Mono, Mono)>,
    /// The incarnation that the peer last showed on this path.
    pub(super) incarnation: Option<u64>,
    pub(super) call: CallTimer,
}

impl Link {
    pub(super) fn record_probe(&mut self, now: Mono, hears_this_node: bool) {
        if hears_this_node {
            let series = self.confirmed.filter(|_| self.works(now));
            self.confirmed = Some((series.map_or(now, |(first, _)| first), now));
        }
        self.heard_at = Some(now);
    }

    /// Records that the peer no longer hears this node.
    pub(super) fn record_denial(&mut self) {
        self.confirmed = None;
    }

    pub(super) fn is_heard(&self, now: Mono) -> bool {
        self.heard_at.is_some_and(|at| now.since(at) < SILENCE_TIMEOUT)
    }

    /// Returns `true` once after the probes have stopped.
    pub(super) fn take_silence(&mut self, now: Mono) -> bool {
        !self.is_heard(now) && self.heard_at.take().is_some()
    }

    /// Whether the path works in both directions.
    pub(super) fn works(&self, now: Mono) -> bool {
        self.has_worked_for(now, Duration::ZERO)
    }

    pub(super) fn has_worked_for(&self, now: Mono, duration: Duration) -> bool {
        self.confirmed.is_some_and(|(first, last)| {
            now.since(last) < SILENCE_TIMEOUT && last.since(first) >= duration
        })
    }
}

/// Schedules a repeated call, of which at most one is in progress. The first is due at once.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CallTimer {
    started_at: Option<Mono>,
    interval: Duration,
    is_in_progress: bool,
}

impl CallTimer {
    /// Returns whether the caller must now make the call, and later [`Self::finish`] it.
    pub(super) fn start_if_due(&mut self, now: Mono) -> bool {
        let (min, max) = CALL_INTERVALS;
        let is_due = self.started_at.is_none_or(|at| now.since(at) >= self.interval.max(min));
        if self.is_in_progress || !is_due {
            return false;
        }
        let interval = (self.interval * 2).clamp(min, max);
        *self = Self { started_at: Some(now), interval, is_in_progress: true };
        true
    }

    pub(super) fn finish(&mut self) {
        self.is_in_progress = false;
    }

    /// Brings the next calls forward, because their result may have changed.
    pub(super) fn expedite(&mut self) {
        self.interval = Duration::ZERO;
    }
}
