//! The holder's side of a copy of its table: which rows to send, when the copy is complete, and how often to repeat it.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Record;

/// Limits the agent's memory for one copy to about 30 MB.
const MAX_ENTRIES: usize = 2_000_000;
const MAX_PASSES: u32 = 12;
/// Once a listing is known to skip rows, so many passes in a row must find nothing. Adjacent rows are skipped together,
/// so a pass that skips a twentieth of the table also misses all of the last few rows in one of twenty copies.
const CLEAN_PASSES_AFTER_SKIPS: u32 = 3;

const MIN_PERIOD: Duration = Duration::from_mins(1);
/// The periodic copies take at most this part of the time.
const PERIOD_FACTOR: u32 = 50;
/// The same for the copies that follow gaps.
const RETRY_FACTOR: u32 = 4;
/// The slack for a copy that takes longer than the last.
const SLACK: Duration = Duration::from_secs(30);

/// One copy of the table.
///
/// The kernel resumes a listing by position, so it skips rows while others expire. The table is therefore read until a
/// pass finds nothing that neither an earlier pass nor the stream has carried.
#[derive(Debug, Default)]
pub struct TableCopy {
    /// The entries that the standby has got since the copy began.
    carried: BTreeSet<u64>,
    /// The lasting entries that this pass was the first to send, unless the stream has carried them since.
    discovered: BTreeSet<u64>,
    passes: u32,
    /// The number of the last pass that has discovered an entry.
    last_discovery: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PassResult {
    Complete,
    Repeat,
    /// The table is too large, or changes too quickly.
    Failed,
}

impl TableCopy {
    /// Notes a record that the stream has carried.
    pub fn note_streamed(&mut self, record: &Record) {
        let key = record.key();
        self.discovered.remove(&key);
        if !self.is_full() {
            self.carried.insert(key);
        }
    }

    /// Whether to send a row. One that the stream has carried may be older than that record.
    pub fn should_send(&mut self, row: &Record) -> bool {
        let key = row.key();
        let is_new = !self.is_full() && self.carried.insert(key);
        // The stream leaves out UDP flows with one packet, so a later pass always finds new ones.
        let is_evidence = row.is_active() || row.is_template() || self.passes == 0;
        if is_new && is_evidence {
            self.discovered.insert(key);
        }
        is_new
    }

    #[must_use]
    pub fn is_full(&self) -> bool {
        self.carried.len() >= MAX_ENTRIES
    }

    /// Judges a pass. The stream must have been flushed since the pass read its last row.
    pub fn finish_pass(&mut self) -> PassResult {
        self.passes += 1;
        if !std::mem::take(&mut self.discovered).is_empty() {
            self.last_discovery = self.passes;
        }
        let clean_passes_needed =
            if self.last_discovery > 1 { CLEAN_PASSES_AFTER_SKIPS } else { 1 };
        if self.is_full() || self.last_discovery >= MAX_PASSES {
            PassResult::Failed
        } else if self.passes - self.last_discovery < clean_passes_needed {
            PassResult::Repeat
        } else {
            PassResult::Complete
        }
    }
}

/// The timing that follows from how long the last copy took.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pace {
    pub last_copy: Duration,
}

impl Pace {
    /// The time until the next periodic copy. That renews the entries which only the replies of NAT keep alive, and
    /// ends those whose end the stream did not show.
    #[must_use]
    pub fn period(self) -> Duration {
        (self.last_copy * PERIOD_FACTOR).max(MIN_PERIOD)
    }

    /// The least time until a copy that a gap calls for.
    #[must_use]
    pub fn pause(self) -> Duration {
        self.last_copy * RETRY_FACTOR
    }

    /// Makes the entry of a row outlast the next periodic copy.
    pub fn prolong_row(self, row: &mut Record) {
        row.prolong(self.period() + SLACK);
    }

    /// Does the same for a record of the stream, but at most doubles its timeout, so that many short flows do not take
    /// much more memory than on the holder.
    pub fn prolong_streamed(self, record: &mut Record) {
        record.prolong((self.period() + SLACK).min(Duration::from_secs(record.timeout.into())));
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{connection, flow};
    use super::*;

    #[test]
    fn table_is_read_until_a_pass_finds_nothing_new() {
        let mut copy = TableCopy::default();
        let mut pass = |ports: &[u16]| {
            let sent = ports.iter().filter(|port| copy.should_send(&connection(**port, 3))).count();
            (sent, copy.finish_pass())
        };
        assert_eq!(pass(&[1, 2]), (2, PassResult::Repeat));
        assert_eq!(pass(&[2]), (0, PassResult::Complete));
    }

    #[test]
    fn one_clean_pass_is_not_enough_once_a_pass_has_skipped_rows() {
        let mut copy = TableCopy::default();
        let mut pass = |ports: &[u16]| {
            let sent = ports.iter().filter(|port| copy.should_send(&connection(**port, 3))).count();
            (sent, copy.finish_pass())
        };
        assert_eq!(pass(&[1]), (1, PassResult::Repeat));
        assert_eq!(pass(&[1, 2]), (1, PassResult::Repeat));
        assert_eq!(pass(&[1, 2]), (0, PassResult::Repeat));
        assert_eq!(pass(&[1, 2, 3]), (1, PassResult::Repeat));
        let results = [(); 3].map(|()| pass(&[1, 2, 3]).1);
        assert_eq!(results, [PassResult::Repeat, PassResult::Repeat, PassResult::Complete]);
    }

    #[test]
    fn row_does_not_overwrite_the_streams_record() {
        let mut copy = TableCopy::default();
        copy.note_streamed(&connection(1, 3).ending());
        assert!(!copy.should_send(&connection(1, 3)));
    }

    #[test]
    fn new_connections_and_flows_do_not_keep_a_copy_from_ending() {
        let mut copy = TableCopy::default();
        assert!(copy.should_send(&flow(1, 3)));
        assert_eq!(copy.finish_pass(), PassResult::Repeat);
        assert!(copy.should_send(&flow(2, 3)) && copy.should_send(&connection(3, 3)));
        copy.note_streamed(&connection(3, 3));
        assert_eq!(copy.finish_pass(), PassResult::Complete);
    }

    #[test]
    fn copy_that_keeps_finding_rows_fails() {
        let mut copy = TableCopy::default();
        let mut results = (1..100).map(|port| {
            copy.should_send(&connection(port, 3));
            copy.finish_pass()
        });
        assert_eq!(results.find(|it| *it != PassResult::Repeat), Some(PassResult::Failed));
    }

    #[test]
    fn open_entries_outlast_the_next_copy_and_closing_ones_do_not() {
        let pace = Pace { last_copy: Duration::from_secs(10) };
        let (mut open, mut closed, mut short) =
            (connection(1, 3), connection(1, 3).ending(), flow(1, 3));
        short.timeout = 5;
        pace.prolong_row(&mut open);
        pace.prolong_row(&mut closed);
        pace.prolong_streamed(&mut short);
        assert_eq!([open.timeout, closed.timeout, short.timeout], [900 + 500 + 30, 1, 10]);
    }
}
