//! What operators did lately, beside changing the document: that is in the history of revisions.

use std::collections::VecDeque;

use crate::command::Act;

/// How many acts are remembered.
pub const ACTS: usize = 200;

/// The last acts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditLog(VecDeque<(u64, Act)>);

impl AuditLog {
    /// Remembers one, with the revision that was in force, and forgets the oldest if there are too many.
    pub(super) fn push(&mut self, revision: u64, act: Act) {
        if self.0.len() == ACTS {
            self.0.pop_front();
        }
        self.0.push_back((revision, act));
    }

    /// Each with the revision that was in force, oldest first.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = &(u64, Act)> + ExactSizeIterator {
        self.0.iter()
    }
}

impl FromIterator<(u64, Act)> for AuditLog {
    /// As they were written down, oldest first.
    fn from_iter<I: IntoIterator<Item = (u64, Act)>>(acts: I) -> Self {
        let mut kept = Self::default();
        acts.into_iter().for_each(|(revision, act)| kept.push(revision, act));
        kept
    }
}
