//! Passes authenticated fitness reports from the lease thread to the failover controller.

use std::sync::{Mutex, PoisonError};

use prost::Message as _;
use tokio::sync::Notify;

/// Maximum number of datagrams queued between two controller ticks. Further ones are dropped. With many failover sets,
/// a report takes several, and each may arrive twice.
const MAX_QUEUED_REPORTS: usize = 512;

#[derive(Debug, Default)]
pub(crate) struct ReportInbox {
    reports: Mutex<Vec<Vec<u8>>>,
    urgent: Notify,
}

/// Decodes only `FitnessReport.is_urgent`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
struct Urgency {
    #[prost(bool, tag = "56")]
    is_urgent: bool,
}

pub(super) fn is_urgent(report: &[u8]) -> bool {
    Urgency::decode(report).is_ok_and(|it| it.is_urgent)
}

impl ReportInbox {
    /// Queues a report without blocking. If the inbox is locked or full, the report is dropped like a lost datagram.
    pub(super) fn push(&self, report: &[u8]) {
        if let Some(mut reports) =
            self.reports.try_lock().ok().filter(|reports| reports.len() < MAX_QUEUED_REPORTS)
        {
            reports.push(report.to_vec());
        }
        if is_urgent(report) {
            self.urgent.notify_one();
        }
    }

    /// Waits for a report that must not wait for the controller's next tick.
    pub(crate) async fn urgent_report(&self) {
        self.urgent.notified().await;
    }

    pub(crate) fn take(&self) -> Vec<Vec<u8>> {
        std::mem::take(&mut *self.reports.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
