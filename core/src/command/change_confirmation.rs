//! Updates to a change that is rolled back automatically unless it is confirmed.

/// An update to the change that awaits confirmation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfirmationUpdate {
    /// The change is still pending, with this many milliseconds left. A new leader resumes the countdown from this
    /// value.
    Left(u64),
    /// The change is confirmed.
    Confirmed {
        /// Who confirmed the change; see [`super::Apply::author`].
        author: String,
    },
    /// The change is rolled back to the last confirmed document.
    TakenBack {
        /// Who rolled the change back; see [`super::Apply::author`].
        author: String,
        /// One-line reason for the rollback.
        why: String,
        /// Time of the rollback in Unix milliseconds.
        unix_ms: u64,
        drain: super::RemovalDrain,
    },
}
