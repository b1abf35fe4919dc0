//! Passes authenticated fitness reports from the lease thread to the failover controller.

use std::sync::{Mutex, PoisonError};

/// Maximum number of datagrams queued between two controller ticks. Further ones are dropped. With many failover sets,
/// a report takes several.
const MAX_QUEUED_REPORTS: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct ReportInbox(Mutex<Vec<Vec<u8>>>);

impl ReportInbox {
    /// Queues a report without blocking. If the inbox is locked or full, the report is dropped like a lost datagram.
    pub(super) fn push(&self, report: &[u8]) {
        if let Some(mut reports) =
            self.0.try_lock().ok().filter(|reports| reports.len() < MAX_QUEUED_REPORTS)
        {
            reports.push(report.to_vec());
        }
    }

    pub(crate) fn take(&self) -> Vec<Vec<u8>> {
        std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
