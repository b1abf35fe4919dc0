//! The steps in which `no_quorum: adaptive` becomes `strict`.

/// One step. `since` is the index of the entry that brought `strict` into force.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdaptiveStep {
    /// Enough nodes vote for `strict` to survive a failure.
    Commit,
    /// Marks a place in the log. A node that has stored it has also stored that `since` is committed.
    Barrier { since: u64 },
    /// Every director has applied `since`, and has stored the barrier.
    Confirm { since: u64 },
}
