//! The audit log of recent operator actions. Document changes are in the revision history instead.

use std::collections::VecDeque;

use crate::command::AuditRecord;

pub(crate) const MAX_AUDIT_RECORDS: usize = 200;

/// The most recent audit records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditLog(VecDeque<(u64, AuditRecord)>);

impl AuditLog {
    /// Appends a record with the current revision, evicting the oldest record if the log is full.
    pub(super) fn push(&mut self, revision: u64, record: AuditRecord) {
        if self.0.len() == MAX_AUDIT_RECORDS {
            self.0.pop_front();
        }
        self.0.push_back((revision, record));
    }

    /// Returns each record with the revision that was current at the time, oldest first.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = &(u64, AuditRecord)> + ExactSizeIterator {
        self.0.iter()
    }
}

impl FromIterator<(u64, AuditRecord)> for AuditLog {
    /// Expects the records oldest first.
    fn from_iter<I: IntoIterator<Item = (u64, AuditRecord)>>(records: I) -> Self {
        let mut log = Self::default();
        records.into_iter().for_each(|(revision, record)| log.push(revision, record));
        log
    }
}
