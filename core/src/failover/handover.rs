//! State machine for a planned handover. The holder releases its lease only after checking that the successor can be
//! elected at once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::view::Route;
use crate::model::NodeId;
use crate::time::Mono;

/// Maximum wait for the log entry that records the reason for the move.
const REASON_ENTRY_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum wait for the voters' test writes.
const TEST_WRITE_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum wait for the successor's log to catch up, not counting the allowance for slow disks.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// The leader's observations during a handover.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// Whether the log entry with the reason for the move, which the caller proposes first, is no longer pending.
    pub explained: bool,
    /// For each voter that has responded: whether its test write succeeded.
    pub synced: BTreeMap<NodeId, bool>,
    /// The voters that could not be asked for a test write.
    pub unreachable: BTreeSet<NodeId>,
    /// The leader's commit index.
    pub commit: u64,
    /// Each node's match index.
    pub matched: BTreeMap<NodeId, u64>,
    /// Whether the leader cannot write its log, and so replicates nothing.
    pub log_failed: bool,
}

/// The reason why a handover is refused and the holder keeps the VIPs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Test writes failed or timed out.
    #[error(
        "it cannot win an election: it and a majority of the voters must be able to write their Raft logs; check \
         their disks with `lvsctl doctor`"
    )]
    Disks,
    /// The successor's log lacks the entry with this index.
    #[error("its Raft log has not caught up to entry {0}")]
    Behind(u64),
    /// The successor, or a voter that it needs, could not be asked for a test write.
    #[error(
        "it or a majority of the voters is unreachable; `lvsctl status` names the broken links"
    )]
    Unreachable,
}

/// The caller's next action in a handover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Call [`Handover::step`] again after any progress, or at this deadline.
    Wait(Mono),
    /// Request a test write from every voter, because a frozen or full disk shows no fault until it is used.
    SyncLogs,
    /// Relinquish the lease in favour of this voter. The handover is complete.
    Abdicate(NodeId),
    /// Abort the handover. Nothing was changed.
    Refuse(Refusal),
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    RecordingReason,
    TestingDisks,
    /// Waiting for the entry with the move's reason to commit. Raft does not transfer leadership during a slow write.
    Committing,
    CatchingUp(u64),
    Done,
}

/// The state machine of one handover.
#[derive(Clone, Debug)]
pub struct Handover {
    next_leader: NodeId,
    voter_count: usize,
    should_test_disks: bool,
    phase: Phase,
    phase_started_at: Mono,
    slow_disk_allowance: Duration,
}

impl Handover {
    /// Starts a handover to `to` over `route`.
    #[must_use]
    pub const fn new(now: Mono, to: NodeId, route: Route, voter_count: usize) -> Self {
        let (next_leader, phase) = match route {
            Route::Direct => (to, Phase::RecordingReason),
            Route::Via(relay) => (relay, Phase::RecordingReason),
            Route::Election => (to, Phase::Done),
        };
        Self {
            next_leader,
            voter_count,
            should_test_disks: true,
            phase,
            phase_started_at: now,
            slow_disk_allowance: Duration::ZERO,
        }
    }

    /// Skips the test writes, for a leader that holds no VIPs or is stopping anyway.
    #[must_use]
    pub const fn without_disk_test(self) -> Self {
        Self { should_test_disks: false, slow_disk_allowance: CATCH_UP_TIMEOUT, ..self }
    }

    /// Advances the handover as far as `progress` allows, and returns the caller's next action.
    pub fn step(&mut self, now: Mono, progress: &Progress) -> Step {
        let elapsed = now.since(self.phase_started_at);
        let wait = |timeout: Duration| Step::Wait(now.after(timeout.saturating_sub(elapsed)));
        let next = match self.phase {
            Phase::RecordingReason if !progress.explained && elapsed < REASON_ENTRY_TIMEOUT => {
                return wait(REASON_ENTRY_TIMEOUT);
            }
            Phase::RecordingReason if self.should_test_disks => {
                (self.phase, self.phase_started_at) = (Phase::TestingDisks, now);
                return Step::SyncLogs;
            }
            Phase::TestingDisks if self.can_elect_next_leader(progress) => {
                self.slow_disk_allowance = elapsed * 2;
                Phase::Committing
            }
            Phase::TestingDisks
                if elapsed < TEST_WRITE_TIMEOUT
                    && progress.synced.len() + progress.unreachable.len() < self.voter_count =>
            {
                return wait(TEST_WRITE_TIMEOUT);
            }
            Phase::TestingDisks => return Step::Refuse(self.refusal(progress)),
            Phase::Committing if !progress.explained && elapsed < self.slow_disk_allowance => {
                return wait(self.slow_disk_allowance);
            }
            Phase::RecordingReason | Phase::Committing => Phase::CatchingUp(progress.commit),
            Phase::CatchingUp(target_index)
                if progress.log_failed
                    || progress.matched.get(&self.next_leader) >= Some(&target_index) =>
            {
                Phase::Done
            }
            Phase::CatchingUp(_) if elapsed < CATCH_UP_TIMEOUT + self.slow_disk_allowance => {
                return wait(CATCH_UP_TIMEOUT + self.slow_disk_allowance);
            }
            Phase::CatchingUp(target_index) => return Step::Refuse(Refusal::Behind(target_index)),
            Phase::Done => return Step::Abdicate(self.next_leader),
        };
        (self.phase, self.phase_started_at) = (next, now);
        self.step(now, progress)
    }

    /// Blames the disks only if the unreachable voters would not have made the difference.
    fn refusal(&self, progress: &Progress) -> Refusal {
        let mut at_best = progress.clone();
        at_best.synced.extend(progress.unreachable.iter().map(|id| (*id, true)));
        if self.can_elect_next_leader(&at_best) { Refusal::Unreachable } else { Refusal::Disks }
    }

    fn can_elect_next_leader(&self, Progress { synced, .. }: &Progress) -> bool {
        synced.get(&self.next_leader) == Some(&true)
            && synced.values().filter(|ok| **ok).count() > self.voter_count / 2
    }
}
