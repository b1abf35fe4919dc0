//! A change that is rolled back automatically unless it is confirmed.

use std::sync::Arc;

use crate::model::Document;

/// Rollback state of the current revision while it awaits confirmation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingChange {
    pub author: String,
    /// The rollback target, which is the last confirmed revision; 0 if there is none.
    pub back_to: u64,
    /// The document of revision `back_to`.
    pub before: Arc<Document>,
    /// The confirmation timeout, in milliseconds.
    pub within_ms: u64,
    /// The remaining time as last recorded in the log, in milliseconds.
    pub left_ms: u64,
    /// Index of the entry that recorded `left_ms`.
    pub index: u64,
    /// When `left_ms` was recorded, in Unix milliseconds by the leader's wall clock. For display only.
    pub unix_ms: u64,
    /// Services and VIP groups that were healthy before the change; see
    /// [`UnconfirmedChange`](crate::command::UnconfirmedChange).
    pub healthy_before: Vec<String>,
}

impl PendingChange {
    /// Returns the rollback deadline, in Unix milliseconds by the leader's wall clock.
    #[must_use]
    pub const fn end_ms(&self) -> u64 {
        self.unix_ms.saturating_add(self.left_ms)
    }
}
