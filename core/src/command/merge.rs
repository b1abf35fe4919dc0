//! The log entry for the commands that a holder applied locally while the log could not commit.

use super::Command;

/// The changes that a holder made locally without a quorum (its journal), to be committed in one log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Merge {
    /// The journal's ID, chosen randomly at each agent start.
    pub journal: u64,
    /// The uncommitted commands, oldest first.
    pub changes: Vec<LocalChange>,
}

/// A command that a holder applied locally without a quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalChange {
    /// Sequence number within the journal. Makes a repeated merge idempotent.
    pub number: u64,
    /// Index of the last log entry that the holder had applied. Later entries take precedence.
    pub base: u64,
    /// When the command took effect on the holder, in Unix milliseconds.
    pub unix_ms: u64,
    pub command: Command,
}
