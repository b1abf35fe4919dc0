//! The commands that a holder acted on while the log could not commit, as one entry.

use super::Command;

/// A holder's journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Merge {
    /// Identifies the journal; random for each run of an agent.
    pub journal: u64,
    /// Oldest first.
    pub changes: Vec<LocalChange>,
}

/// One command of a journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalChange {
    /// Increases within a journal, so that a repeated merge changes nothing.
    pub number: u64,
    /// The last log entry that the holder had applied. Later entries take precedence.
    pub base: u64,
    /// When it took effect on the holder, in milliseconds since 1970.
    pub unix_ms: u64,
    /// The change.
    pub command: Command,
}
