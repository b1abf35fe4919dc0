//! A planned move. The holder gives up its lease only after checking that the successor can be elected at once.

use std::collections::BTreeMap;
use std::time::Duration;

use super::view::Route;
use crate::model::NodeId;
use crate::time::Mono;

/// How long to wait for the log entry that gives the reason.
const EXPLAIN_TIMEOUT: Duration = Duration::from_millis(500);
/// How long voters may take for a test write.
const SYNC_TIMEOUT: Duration = Duration::from_secs(4);
/// How long the successor may take to catch up, beyond what slow disks need.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// What the leader knows so far.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// The entry that gives the reason, which the caller proposes first, is no longer pending.
    pub explained: bool,
    /// By voter: whether its test write succeeded.
    pub synced: BTreeMap<NodeId, bool>,
    /// The leader's commit index.
    pub commit: u64,
    /// How far each log matches the leader's.
    pub matched: BTreeMap<NodeId, u64>,
    /// The leader cannot write its log, so it replicates nothing.
    pub log_failed: bool,
}

/// Why the holder keeps the VIPs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Test writes failed or timed out.
    #[error(
        "it cannot win an election: it and a majority of the voters must be able to write their Raft logs; check \
         their disks with `lvsctl doctor`"
    )]
    Disks,
    /// The successor lacks that entry.
    #[error("its Raft log has not caught up to entry {0}")]
    Behind(u64),
}

/// What the caller does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Step again after any progress, or at this time.
    Wait(Mono),
    /// Ask every voter for a test write. A frozen or full disk shows no fault before it is used.
    SyncLogs,
    /// Give up the lease in favour of this voter. The handover is complete.
    Abdicate(NodeId),
    /// Nothing was changed.
    Refuse(Refusal),
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Explaining,
    Syncing,
    /// Raft does not transfer leadership while an entry is on its way to a slow disk.
    Committing,
    CatchingUp(u64),
    Done,
}

/// The state machine of one move.
#[derive(Clone, Debug)]
pub struct Handover {
    next_leader: NodeId,
    voters: usize,
    tests_disks: bool,
    phase: Phase,
    since: Mono,
    /// Extra time for slow disks.
    allowance: Duration,
}

impl Handover {
    /// A move to `to` in a fleet with that many voters.
    #[must_use]
    pub const fn new(now: Mono, to: NodeId, route: Route, voters: usize) -> Self {
        let (next_leader, phase) = match route {
            Route::Direct => (to, Phase::Explaining),
            Route::Via(relay) => (relay, Phase::Explaining),
            Route::Election => (to, Phase::Done),
        };
        Self {
            next_leader,
            voters,
            tests_disks: true,
            phase,
            since: now,
            allowance: Duration::ZERO,
        }
    }

    /// For a leader with nothing to lose: it holds nothing, or is stopping anyway.
    #[must_use]
    pub const fn without_disk_test(self) -> Self {
        Self { tests_disks: false, allowance: CATCH_UP_TIMEOUT, ..self }
    }

    /// Advances as far as `progress` allows.
    pub fn step(&mut self, now: Mono, progress: &Progress) -> Step {
        let elapsed = now.since(self.since);
        let wait = |timeout: Duration| Step::Wait(now.after(timeout.saturating_sub(elapsed)));
        let next = match self.phase {
            Phase::Explaining if !progress.explained && elapsed < EXPLAIN_TIMEOUT => {
                return wait(EXPLAIN_TIMEOUT);
            }
            Phase::Explaining if self.tests_disks => {
                (self.phase, self.since) = (Phase::Syncing, now);
                return Step::SyncLogs;
            }
            Phase::Syncing if self.can_elect(progress) => {
                self.allowance = elapsed * 2;
                Phase::Committing
            }
            Phase::Syncing if elapsed < SYNC_TIMEOUT && progress.synced.len() < self.voters => {
                return wait(SYNC_TIMEOUT);
            }
            Phase::Syncing => return Step::Refuse(Refusal::Disks),
            Phase::Committing if !progress.explained && elapsed < self.allowance => {
                return wait(self.allowance);
            }
            Phase::Explaining | Phase::Committing => Phase::CatchingUp(progress.commit),
            Phase::CatchingUp(goal)
                if progress.log_failed
                    || progress.matched.get(&self.next_leader) >= Some(&goal) =>
            {
                Phase::Done
            }
            Phase::CatchingUp(_) if elapsed < CATCH_UP_TIMEOUT + self.allowance => {
                return wait(CATCH_UP_TIMEOUT + self.allowance);
            }
            Phase::CatchingUp(goal) => return Step::Refuse(Refusal::Behind(goal)),
            Phase::Done => return Step::Abdicate(self.next_leader),
        };
        (self.phase, self.since) = (next, now);
        self.step(now, progress)
    }

    fn can_elect(&self, Progress { synced, .. }: &Progress) -> bool {
        synced.get(&self.next_leader) == Some(&true)
            && synced.values().filter(|ok| **ok).count() > self.voters / 2
    }
}
