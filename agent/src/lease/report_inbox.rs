//! Passes authenticated fitness reports from the lease thread to the failover controller.

use std::sync::{Mutex, PoisonError};

/// More reports than this between two ticks are dropped.
const CAPACITY: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct ReportInbox(Mutex<Vec<Vec<u8>>>);

impl ReportInbox {
    /// Never waits: a dropped report is like a lost datagram.
    pub(super) fn push(&self, report: &[u8]) {
        if let Some(mut reports) = self.0.try_lock().ok().filter(|reports| reports.len() < CAPACITY)
        {
            reports.push(report.to_vec());
        }
    }

    pub(crate) fn take(&self) -> Vec<Vec<u8>> {
        std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
