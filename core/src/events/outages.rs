//! Remembers for how long each failover set has been without a holder.
//!
//! The loss becomes an event only after the time that a takeover may need, and often under a new leader. Without a
//! leader, it becomes one only when it ends. Every voter therefore keeps the times, whether or not it leads.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::node_monitor::NO_HOLDER_TIMEOUT;
use crate::model::{SetName, text};
use crate::time::Mono;
use crate::time::millis;

/// Time within which a new holder asks about the outage that it has ended. Slow commits and queries can delay it.
const QUESTION_TIMEOUT: Duration = Duration::from_mins(1);

/// What one sample shows of a failover set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sighting {
    /// This node holds the set.
    Own,
    /// Another machine does.
    Other,
    /// No holder is in sight. Has the names of the voters that are not heard.
    Nobody(BTreeSet<String>),
}

/// A time without a holder, which a node has seen from its start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outage {
    pub length: Duration,
    /// The names of the voters that were not heard at some time during the outage.
    pub missing_voters: BTreeSet<String>,
}

impl Outage {
    /// Whether the outage is longer than the gap of a takeover.
    #[must_use]
    pub fn is_event(&self) -> bool {
        self.length >= NO_HOLDER_TIMEOUT
    }

    /// Says who was missing in an outage that has lasted until `unix_ms`, and when it began. `None` is one whose start
    /// nobody has seen.
    #[must_use]
    pub fn describe_start(outage: Option<&Self>, unix_ms: u64) -> String {
        let Some(Self { length, missing_voters }) = outage else {
            return "it is unknown when the outage began".to_owned();
        };
        let length_ms = millis(*length);
        let start =
            format!("the outage began at {}", text::time(unix_ms.saturating_sub(length_ms)));
        match Vec::from_iter(missing_voters.iter().map(String::as_str)).as_slice() {
            [] => start,
            [voter] => format!("voter {voter} was missing; {start}"),
            voters => format!("voters {} were missing; {start}", voters.join(", ")),
        }
    }

    /// Says how long an outage has lasted. `None` is one whose start nobody has seen.
    #[must_use]
    pub fn describe_length(outage: Option<&Self>) -> String {
        let Some(Self { length, .. }) = outage else {
            return "it is unknown how long the outage lasted".to_owned();
        };
        let seconds = Duration::from_secs(length.as_secs().max(1));
        format!("the outage lasted {}", text::duration(seconds))
    }
}

/// The latest time without a holder of each failover set, as this node has seen it.
#[derive(Clone, Debug, Default)]
pub struct Outages(BTreeMap<SetName, Gap>);

/// The default is the gap in which a node begins to watch.
#[derive(Clone, Debug, Default)]
struct Gap {
    /// `None` if the gap began while this node did not watch, as before its start or in a freeze.
    start: Option<Mono>,
    end: Option<Mono>,
    last_sample: Mono,
    missing_voters: BTreeSet<String>,
    /// Whether this node has ended the gap by holding the set, and has yet to record that.
    is_own_end_pending: bool,
}

impl Outages {
    /// Records a sample, which covers every set.
    pub fn record(&mut self, now: Mono, sightings: BTreeMap<SetName, Sighting>) {
        self.0.retain(|set, _| sightings.contains_key(set));
        for (set, sighting) in sightings {
            let gap = self.0.entry(set).or_default();
            match (sighting, gap.end) {
                (Sighting::Nobody(missing), None) => gap.missing_voters.extend(missing),
                (Sighting::Nobody(missing_voters), Some(_)) => {
                    let start = (now.since(gap.last_sample) < NO_HOLDER_TIMEOUT).then_some(now);
                    *gap = Gap { start, missing_voters, ..Gap::default() };
                }
                (Sighting::Own, None) => (gap.end, gap.is_own_end_pending) = (Some(now), true),
                (Sighting::Other, None) => gap.end = Some(now),
                (Sighting::Own | Sighting::Other, Some(_)) => {}
            }
            gap.last_sample = now;
        }
    }

    #[must_use]
    pub fn is_ongoing(&self, set: &SetName) -> bool {
        self.0.get(set).is_some_and(|gap| gap.end.is_none())
    }

    /// Returns the set's current or last outage, or `None` if this node has not seen its start.
    #[must_use]
    pub fn latest(&self, set: &SetName, now: Mono) -> Option<Outage> {
        let Gap { start, end, missing_voters, .. } = self.0.get(set)?;
        let length = end.unwrap_or(now).since((*start)?);
        Some(Outage { length, missing_voters: missing_voters.clone() })
    }

    /// Like [`Self::latest`], for a new holder that asks about the time before its claim. If this node has seen a
    /// holder all that time, the outage has no length.
    #[must_use]
    pub fn recent(&self, set: &SetName, now: Mono) -> Option<Outage> {
        let is_old = self.0.get(set)?.end.is_some_and(|end| now.since(end) >= QUESTION_TIMEOUT);
        if is_old { Some(Outage::default()) } else { self.latest(set, now) }
    }

    /// Returns true once after this node has ended the set's latest outage by holding it.
    pub fn take_own_end(&mut self, set: &SetName) -> bool {
        self.0.get_mut(set).is_some_and(|gap| std::mem::take(&mut gap.is_own_end_pending))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SET: &SetName = &SetName::DEFAULT;

    fn at(second: u64) -> Mono {
        Mono(second * 1_000_000_000)
    }

    fn nobody(missing: &[&str]) -> Sighting {
        Sighting::Nobody(missing.iter().map(ToString::to_string).collect())
    }

    fn after(samples: &[(u64, Sighting)]) -> Outages {
        let mut outages = Outages::default();
        for (second, sighting) in samples {
            outages.record(at(*second), [(SetName::DEFAULT, sighting.clone())].into());
        }
        outages
    }

    fn describe(outages: &Outages, second: u64) -> [String; 2] {
        let outage = outages.latest(SET, at(second));
        [
            Outage::describe_start(outage.as_ref(), second * 1000),
            Outage::describe_length(outage.as_ref()),
        ]
    }

    #[test]
    fn outage_has_its_start_its_length_and_every_voter_that_was_missing() {
        let outages = after(&[
            (1, nobody(&["a"])),
            (2, Sighting::Other),
            (3, nobody(&["b"])),
            (5, nobody(&["b", "c"])),
            (48, nobody(&[])),
            (49, Sighting::Own),
        ]);
        let start = "voters b, c were missing; the outage began at 1970-01-01T00:00:03Z";
        assert_eq!(describe(&outages, 49), [start, "the outage lasted 46s"]);
    }

    #[test]
    fn outage_in_which_the_agent_has_started_or_was_frozen_is_unknown() {
        let expected =
            ["it is unknown when the outage began", "it is unknown how long the outage lasted"];
        assert_eq!(describe(&after(&[(1, nobody(&["a"])), (9, Sighting::Own)]), 9), expected);
        assert!(after(&[(1, Sighting::Own)]).take_own_end(SET));
        let frozen = after(&[(1, Sighting::Own), (61, nobody(&[])), (62, Sighting::Own)]);
        assert_eq!(describe(&frozen, 62), expected);
    }

    #[test]
    fn only_the_node_that_ends_an_outage_records_it_and_only_once() {
        let begun = [(1, Sighting::Other), (2, nobody(&[]))];
        let mut own = after(&[&begun[..], &[(9, Sighting::Own), (10, Sighting::Own)]].concat());
        assert_eq!([(); 2].map(|()| own.take_own_end(SET)), [true, false]);
        let mut later = after(&[&begun[..], &[(9, Sighting::Other), (20, Sighting::Own)]].concat());
        assert!(!later.take_own_end(SET));
    }

    #[test]
    fn new_holder_is_told_only_of_an_outage_that_it_may_have_ended() {
        let is_event =
            |outages: &Outages, second| Some(outages.recent(SET, at(second))?.is_event());
        let ongoing = after(&[(1, Sighting::Other), (2, nobody(&[]))]);
        assert_eq!([3, 7].map(|second| is_event(&ongoing, second)), [Some(false), Some(true)]);
        let ended = after(&[(1, Sighting::Other), (2, nobody(&[])), (9, Sighting::Other)]);
        assert_eq!([20, 70].map(|second| is_event(&ended, second)), [Some(true), Some(false)]);
        let restarted = after(&[(1, nobody(&[])), (9, Sighting::Other)]);
        assert_eq!([20, 70].map(|second| is_event(&restarted, second)), [None, Some(false)]);
    }
}
