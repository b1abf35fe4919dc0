//! What becomes of a change that is taken back by itself unless somebody confirms it.

/// What becomes of a change on trial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Nothing yet: so many milliseconds are left. A leader that knows no more than the log goes on from there.
    Left(u64),
    /// It stays.
    Confirmed {
        /// Who says so, as in [`super::Apply`].
        author: String,
    },
    /// The document before it is put into force again.
    TakenBack {
        /// As in [`super::Apply`].
        author: String,
        /// In one line.
        why: String,
        /// As in [`super::Apply`].
        unix_ms: u64,
    },
}
