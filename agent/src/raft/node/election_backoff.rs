//! Keeps a node out of further elections while a slow disk delays the one that is under way. With fast disks it does nothing.
//!
//! Campaigns repeat within tens of milliseconds. If a write takes longer, rivals would depose each winner before it has a lease, and a leader that hands
//! over to a slow successor would be elected again.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use raft::{Raft, Storage};

use super::inputs_and_effects::TICK_MS;

/// Writes between a campaign and the winner's lease: its own vote, the others' votes, its first entry, and the replication of that.
const WRITES_TO_WIN: u64 = 4;

/// The longest wait for a successor, in ticks. A late acknowledgement may have had another cause than its disk.
const LONGEST_HANDOVER: u64 = 8000 / TICK_MS;

/// Of so many entries the leader remembers when it appended them.
const REMEMBERED: usize = 64;

/// All times are in ticks.
#[derive(Debug, Default)]
pub(super) struct ElectionBackoff {
    /// How long this node's last write took, and the term after it.
    last_write: (u64, u64),
    /// Index and time of the newest entries.
    appended: VecDeque<(u64, u64)>,
    /// By peer, the last of those that it has acknowledged, and how long that took.
    lags: BTreeMap<u64, (u64, u64)>,
    until: u64,
    /// The term that is being decided.
    term: u64,
    successor: Option<u64>,
}

impl ElectionBackoff {
    /// A write took so long. One slow write alone says nothing: the disk may have been frozen.
    pub(super) fn wrote(&mut self, now: u64, took: Duration, term: u64) {
        let took = u64::try_from(took.as_millis()).unwrap_or(u64::MAX) / TICK_MS;
        let (before, known) = std::mem::replace(&mut self.last_write, (took, term));
        if term > known {
            let until = now.saturating_add(took.min(before) * WRITES_TO_WIN);
            self.until = if term == self.term { self.until.max(until) } else { until };
            (self.term, self.successor) = (term, None);
        }
    }

    pub(super) fn appended(&mut self, now: u64, index: u64) {
        if self.appended.len() == REMEMBERED {
            self.appended.pop_front();
        }
        self.appended.push_back((index, now));
    }

    pub(super) fn acknowledged(&mut self, now: u64, peer: u64, index: u64) {
        let entry = self.appended.iter().rfind(|(appended, _)| *appended == index);
        if let Some((_, at)) = entry.filter(|_| self.lags.get(&peer).is_none_or(|it| it.0 != index))
        {
            self.lags.insert(peer, (index, now - at));
        }
    }

    /// The leader of that term hands over.
    pub(super) fn hand_over(&mut self, now: u64, term: u64, to: u64) {
        let lag = self.lags.get(&to).map_or(0, |(_, lag)| *lag);
        self.until = now + (lag * WRITES_TO_WIN).min(LONGEST_HANDOVER);
        (self.term, self.successor) = (term + 1, Some(to));
    }

    /// Whether a campaign of that node, which may be this one, has to wait. The truce ends early when the new leader commits.
    pub(super) fn delays<S: Storage>(&self, now: u64, candidate: u64, raft: &Raft<S>) -> bool {
        let decided = raft.term >= self.term && raft.commit_to_current_term();
        let (took, written) = self.last_write;
        let about_to_begin = took > 0 && raft.term > written;
        (now < self.until || about_to_begin) && !decided && self.successor != Some(candidate)
    }
}
