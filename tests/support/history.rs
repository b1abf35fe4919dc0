//! Checks what clients have seen of a fleet's revisions against the fleet's history.
//!
//! The document is a register, and every write stores a value of its own. Revisions number the writes that took effect,
//! so the checker need not search for a linearization.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

/// The result of a write, as its client reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Acknowledged {
        revision: u64,
    },
    /// The write never takes effect.
    Refused,
    /// The write may take effect once, at any later time.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// Unique among the writes.
    pub value: u32,
    pub expected_revision: Option<u64>,
    pub outcome: Outcome,
    /// From the request to the result, since the start of the run.
    pub interval: Range<Duration>,
    /// The client and its output, for a failure's message.
    pub description: String,
}

/// A revision and the value that it stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    pub revision: u64,
    pub value: u32,
}

/// A successful read of the current revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Read {
    pub entry: Entry,
    /// Whether the response warned that a newer revision may exist.
    pub is_marked_stale: bool,
    pub interval: Range<Duration>,
    pub description: String,
}

/// The record of one run.
#[derive(Clone, Debug, Default)]
pub struct History {
    pub writes: Vec<Write>,
    pub reads: Vec<Read>,
    /// Every entry that an agent has listed in its history, including after the last write.
    pub log: BTreeSet<Entry>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Violation {
    /// The log lacks a revision, so it cannot show which writes took effect.
    MissingRevision(u64),
    TwoWinners {
        revision: u64,
        values: BTreeSet<u32>,
    },
    NeverWritten(Entry),
    AcknowledgedButLost(Write),
    RefusedButApplied {
        write: Write,
        revision: u64,
    },
    AppliedTwice {
        write: Write,
        revisions: Vec<u64>,
    },
    /// The write did not directly follow its expected revision.
    ExpectedRevisionIgnored {
        write: Write,
        revision: u64,
    },
    /// The write precedes a revision that a client had seen before the write started.
    AppliedInThePast {
        write: Write,
        revision: u64,
        seen: u64,
    },
    /// An unmarked read is older than a revision that a client had seen before the read started.
    StaleRead {
        read: Read,
        seen: u64,
    },
}

impl History {
    /// Returns every violation of the fleet's promises.
    #[must_use]
    pub fn violations(&self) -> Vec<Violation> {
        let mut violations = self.log_violations();
        violations.extend(self.writes.iter().filter_map(|write| self.write_violation(write)));
        violations.extend(self.reads.iter().filter_map(|read| self.read_violation(read)));
        violations
    }

    /// Returns the revisions in the log that store `value`.
    #[must_use]
    pub fn revisions_of(&self, value: u32) -> Vec<u64> {
        self.log.iter().filter(|entry| entry.value == value).map(|entry| entry.revision).collect()
    }

    /// Yields each entry that a client has seen, with the time of the response. A read that is marked as stale counts,
    /// because it too returns only what is committed.
    fn observations(&self) -> impl Iterator<Item = (Entry, Duration)> {
        let acknowledged = self.writes.iter().filter_map(|write| {
            let Outcome::Acknowledged { revision } = write.outcome else { return None };
            Some((Entry { revision, value: write.value }, write.interval.end))
        });
        acknowledged.chain(self.reads.iter().map(|read| (read.entry, read.interval.end)))
    }

    fn newest_revision_seen_before(&self, time: Duration) -> u64 {
        let earlier = self.observations().filter(|(_, seen_at)| *seen_at < time);
        earlier.map(|(entry, _)| entry.revision).max().unwrap_or(0)
    }

    fn log_violations(&self) -> Vec<Violation> {
        let mut winners: BTreeMap<u64, BTreeSet<u32>> = BTreeMap::new();
        for entry in self.observations().map(|(entry, _)| entry).chain(self.log.iter().copied()) {
            winners.entry(entry.revision).or_default().insert(entry.value);
        }
        let newest = winners.keys().copied().max().unwrap_or(0);
        let listed: BTreeSet<u64> = self.log.iter().map(|entry| entry.revision).collect();
        let written: BTreeSet<u32> = self.writes.iter().map(|write| write.value).collect();
        let missing = (1..=newest).filter(|revision| !listed.contains(revision));
        let contested = winners.into_iter().filter(|(_, values)| values.len() > 1);
        let invented = self.log.iter().copied().filter(|entry| !written.contains(&entry.value));
        missing
            .map(Violation::MissingRevision)
            .chain(contested.map(|(revision, values)| Violation::TwoWinners { revision, values }))
            .chain(invented.map(Violation::NeverWritten))
            .collect()
    }

    fn write_violation(&self, write: &Write) -> Option<Violation> {
        let revisions = self.revisions_of(write.value);
        let write = write.clone();
        if let Outcome::Acknowledged { revision } = write.outcome
            && !revisions.contains(&revision)
        {
            return Some(Violation::AcknowledgedButLost(write));
        }
        let revision = *revisions.first()?;
        let seen = self.newest_revision_seen_before(write.interval.start);
        if write.outcome == Outcome::Refused {
            Some(Violation::RefusedButApplied { write, revision })
        } else if revisions.len() > 1 {
            Some(Violation::AppliedTwice { write, revisions })
        } else if write.expected_revision.is_some_and(|expected| expected + 1 != revision) {
            Some(Violation::ExpectedRevisionIgnored { write, revision })
        } else {
            (revision <= seen).then_some(Violation::AppliedInThePast { write, revision, seen })
        }
    }

    fn read_violation(&self, read: &Read) -> Option<Violation> {
        let seen = self.newest_revision_seen_before(read.interval.start);
        let is_stale = !read.is_marked_stale && read.entry.revision < seen;
        is_stale.then(|| Violation::StaleRead { read: read.clone(), seen })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(range: Range<u64>) -> Range<Duration> {
        Duration::from_secs(range.start)..Duration::from_secs(range.end)
    }

    fn write(value: u32, outcome: Outcome, interval: Range<u64>) -> Write {
        let interval = seconds(interval);
        Write { value, expected_revision: None, outcome, interval, description: String::new() }
    }

    fn acknowledged(value: u32, revision: u64, interval: Range<u64>) -> Write {
        write(value, Outcome::Acknowledged { revision }, interval)
    }

    fn read(revision: u64, value: u32, interval: Range<u64>) -> Read {
        let entry = Entry { revision, value };
        Read {
            entry,
            is_marked_stale: false,
            interval: seconds(interval),
            description: String::new(),
        }
    }

    /// Checks a history that starts with value 10 in revision 1. `log` has the later revisions and their values.
    fn check(writes: &[&Write], reads: &[&Read], log: &[(u64, u32)]) -> Vec<Violation> {
        let first = acknowledged(10, 1, 0..1);
        let log = [(1, 10)].iter().chain(log);
        let history = History {
            writes: writes.iter().copied().cloned().chain([first]).collect(),
            reads: reads.iter().copied().cloned().collect(),
            log: log.map(|&(revision, value)| Entry { revision, value }).collect(),
        };
        history.violations()
    }

    #[test]
    fn concurrent_operations_may_take_effect_in_any_order() {
        let writes = [&acknowledged(20, 3, 2..6), &acknowledged(30, 2, 3..7)];
        let reads = [&read(1, 10, 5..9), &read(3, 20, 4..5)];
        assert_eq!(check(&writes, &reads, &[(2, 30), (3, 20)]), []);
    }

    #[test]
    fn unknown_write_may_take_effect_late_or_never() {
        let writes = [&write(20, Outcome::Unknown, 2..3), &acknowledged(30, 2, 4..5)];
        assert_eq!(check(&writes, &[], &[(2, 30)]), []);
        assert_eq!(check(&writes, &[], &[(2, 30), (3, 20)]), []);
    }

    #[test]
    fn unknown_write_must_not_take_effect_twice() {
        let write = write(20, Outcome::Unknown, 2..3);
        let found = check(&[&write], &[], &[(2, 20), (3, 20)]);
        assert_eq!(found, [Violation::AppliedTwice { write, revisions: vec![2, 3] }]);
    }

    #[test]
    fn refused_write_must_not_take_effect() {
        let write = write(20, Outcome::Refused, 2..3);
        assert_eq!(check(&[&write], &[], &[]), []);
        let found = check(&[&write], &[], &[(2, 20)]);
        assert_eq!(found, [Violation::RefusedButApplied { write, revision: 2 }]);
    }

    #[test]
    fn acknowledged_write_must_be_in_the_log() {
        let write = acknowledged(20, 2, 2..3);
        let found = check(&[&write], &[], &[]);
        assert_eq!(found, [Violation::MissingRevision(2), Violation::AcknowledgedButLost(write)]);
    }

    #[test]
    fn second_winner_is_found_in_an_acknowledgement_a_read_or_the_log() {
        let winner = acknowledged(20, 2, 2..5);
        let loser = write(30, Outcome::Unknown, 2..5);
        let expected = Violation::TwoWinners { revision: 2, values: [20, 30].into() };
        for found in [
            check(&[&winner, &acknowledged(30, 2, 2..5)], &[], &[(2, 20)]),
            check(&[&winner, &loser], &[&read(2, 30, 3..4)], &[(2, 20)]),
            check(&[&winner, &loser], &[], &[(2, 20), (2, 30)]),
        ] {
            assert_eq!(found.first(), Some(&expected));
        }
    }

    #[test]
    fn log_must_have_every_revision_and_only_written_values() {
        let invented = Violation::NeverWritten(Entry { revision: 3, value: 30 });
        assert_eq!(check(&[], &[], &[(3, 30)]), [Violation::MissingRevision(2), invented]);
    }

    #[test]
    fn conditional_write_must_follow_its_expected_revision() {
        let first = Write { expected_revision: Some(1), ..acknowledged(20, 2, 2..5) };
        let write = Write { expected_revision: Some(1), ..acknowledged(30, 3, 2..5) };
        let found = check(&[&first, &write], &[], &[(2, 20), (3, 30)]);
        assert_eq!(found, [Violation::ExpectedRevisionIgnored { write, revision: 3 }]);
    }

    #[test]
    fn write_must_follow_the_revisions_seen_before_it() {
        let write = acknowledged(30, 2, 4..5);
        let found = check(&[&acknowledged(20, 3, 2..3), &write], &[], &[(2, 30), (3, 20)]);
        assert_eq!(found, [Violation::AppliedInThePast { write, revision: 2, seen: 3 }]);
    }

    #[test]
    fn read_that_misses_an_acknowledged_write_must_be_marked() {
        let writes = [&acknowledged(20, 2, 2..3)];
        let read = read(1, 10, 4..5);
        assert_eq!(
            check(&writes, &[&Read { is_marked_stale: true, ..read.clone() }], &[(2, 20)]),
            []
        );
        let found = check(&writes, &[&read], &[(2, 20)]);
        assert_eq!(found, [Violation::StaleRead { read, seen: 2 }]);
    }

    #[test]
    fn read_must_not_be_older_than_an_earlier_read() {
        let earlier = Read { is_marked_stale: true, ..read(2, 20, 3..4) };
        let read = read(1, 10, 5..6);
        let found = check(&[&write(20, Outcome::Unknown, 2..9)], &[&earlier, &read], &[(2, 20)]);
        assert_eq!(found, [Violation::StaleRead { read, seen: 2 }]);
    }
}
