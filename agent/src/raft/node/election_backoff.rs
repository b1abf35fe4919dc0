//! Delays further elections while a slow disk is delaying the current one. Has no effect with fast disks.
//!
//! Campaigns repeat within tens of milliseconds. If a write takes longer, rivals would depose each winner before it has
//! a lease, and a leader that transfers to a slow successor would be re-elected.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use lvsmesh_core::time::millis;
use raft::{Raft, Storage};

use super::inputs_and_effects::TICK_MS;

/// Number of sequential disk writes from a campaign to the winner's lease: its own vote, the other votes, its first
/// entry, and that entry's replication.
const WRITES_PER_ELECTION: u64 = 4;

/// Maximum election backoff after a leadership transfer. A late acknowledgement is not always due to a slow disk.
const MAX_HANDOVER_BACKOFF_TICKS: u64 = 8000 / TICK_MS;

/// Number of recent entries whose append time the leader tracks.
const MAX_TRACKED_APPENDS: usize = 64;

/// Election backoff derived from disk write latency. All times are in ticks.
#[derive(Debug, Default)]
pub(super) struct ElectionBackoff {
    last_write_latency_and_term: (u64, u64),
    /// Index and append time of the newest entries.
    append_times: VecDeque<(u64, u64)>,
    /// For each peer: the index and latency of its last acknowledgement of a tracked entry.
    ack_latencies: BTreeMap<u64, (u64, u64)>,
    backoff_until: u64,
    /// The term whose election is in progress.
    election_term: u64,
    handover_target: Option<u64>,
}

impl ElectionBackoff {
    /// Records a write, and starts a backoff if it persisted a new term. Uses the faster of the last two writes,
    /// because one slow write may only be a frozen disk.
    pub(super) fn record_write(&mut self, now: u64, latency: Duration, term: u64) {
        let latency = millis(latency) / TICK_MS;
        let (previous_latency, previous_term) =
            std::mem::replace(&mut self.last_write_latency_and_term, (latency, term));
        if term > previous_term {
            let until = now.saturating_add(latency.min(previous_latency) * WRITES_PER_ELECTION);
            self.backoff_until =
                if term == self.election_term { self.backoff_until.max(until) } else { until };
            (self.election_term, self.handover_target) = (term, None);
        }
    }

    pub(super) fn record_append(&mut self, now: u64, index: u64) {
        if self.append_times.len() == MAX_TRACKED_APPENDS {
            self.append_times.pop_front();
        }
        self.append_times.push_back((index, now));
    }

    pub(super) fn record_ack(&mut self, now: u64, peer: u64, index: u64) {
        let entry = self.append_times.iter().rfind(|(appended_index, _)| *appended_index == index);
        if let Some((_, appended_at)) =
            entry.filter(|_| self.ack_latencies.get(&peer).is_none_or(|it| it.0 != index))
        {
            self.ack_latencies.insert(peer, (index, now - appended_at));
        }
    }

    /// Starts a backoff because the leader of `term` is transferring leadership to node `to`.
    pub(super) fn record_handover(&mut self, now: u64, term: u64, to: u64) {
        let ack_latency = self.ack_latencies.get(&to).map_or(0, |(_, ack_latency)| *ack_latency);
        self.backoff_until =
            now + (ack_latency * WRITES_PER_ELECTION).min(MAX_HANDOVER_BACKOFF_TICKS);
        (self.election_term, self.handover_target) = (term + 1, Some(to));
    }

    /// Returns whether a campaign by `candidate`, which may be this node, must wait. The backoff ends early when the
    /// new leader commits.
    pub(super) fn should_delay_campaign<S: Storage>(
        &self,
        now: u64,
        candidate: u64,
        raft: &Raft<S>,
    ) -> bool {
        let election_decided = raft.term >= self.election_term && raft.commit_to_current_term();
        let (latency, persisted_term) = self.last_write_latency_and_term;
        // A term that has neither a vote nor a leader is not written.
        let has_candidate = raft.vote != raft::INVALID_ID || raft.leader_id != raft::INVALID_ID;
        let term_write_pending = latency > 0 && raft.term > persisted_term && has_candidate;
        (now < self.backoff_until || term_write_pending)
            && !election_decided
            && self.handover_target != Some(candidate)
    }
}
