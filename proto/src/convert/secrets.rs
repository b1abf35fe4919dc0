//! Redacts the secrets in responses. Stored messages have the same types, and are never redacted.

use lvsmesh_core::document::secrets::{redact_change, redact_revision_message};

use crate::v1;

impl v1::HistoryResponse {
    /// Returns the history without secrets.
    #[must_use]
    pub fn redacted(mut self) -> Self {
        for revision in &mut self.revisions {
            revision.message = redact_revision_message(&revision.message);
            redact_changes(&mut revision.changes);
        }
        self
    }
}

impl v1::ApplyResponse {
    /// Returns the response without secrets.
    #[must_use]
    pub fn redacted(mut self) -> Self {
        redact_changes(&mut self.changes);
        self
    }
}

fn redact_changes(lines: &mut [String]) {
    for line in lines {
        *line = redact_change(line);
    }
}
