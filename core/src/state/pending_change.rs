//! A change that is taken back by itself unless somebody confirms it.

use std::sync::Arc;

use crate::model::Document;

/// The revision in force is on trial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trial {
    /// Who made the change.
    pub author: String,
    /// The revision that was confirmed last; 0: none was.
    pub back_to: u64,
    /// Its document.
    pub before: Arc<Document>,
    /// How long there is to confirm the change, in milliseconds.
    pub within_ms: u64,
    /// What was left of that when the log said it last.
    pub left_ms: u64,
    /// The entry that said it.
    pub index: u64,
    /// When, by the leader's wall clock, in milliseconds since 1970; for people, never for decisions.
    pub unix_ms: u64,
    /// What was well before the change, as in [`Try`](crate::command::Try).
    pub well: Vec<String>,
}

impl Trial {
    /// When the change is taken back, by the leader's wall clock.
    #[must_use]
    pub const fn end_ms(&self) -> u64 {
        self.unix_ms.saturating_add(self.left_ms)
    }
}
