//! Handle through which the rest of the agent communicates with the failback controller.

use lvsmesh_proto::v1::FailbackStatus;
use tokio::sync::watch;

/// Reports manual failovers to the failback controller, and exposes the controller's status.
#[derive(Clone, Debug, Default)]
pub struct FailbackHandle {
    /// Number of times that an operator has moved the VIPs to this node.
    manual_failover_count: watch::Sender<u64>,
    status: watch::Sender<Option<FailbackStatus>>,
}

impl FailbackHandle {
    /// Records that an operator wants this node to hold the VIPs.
    pub fn record_manual_failover(&self) {
        self.manual_failover_count.send_modify(|count| *count += 1);
    }

    /// Returns the condition that the next failback is waiting for. Always `None` on a node that is not the holder.
    #[must_use]
    pub fn status(&self) -> Option<FailbackStatus> {
        self.status.borrow().clone()
    }

    pub(crate) fn subscribe_manual_failovers(&self) -> watch::Receiver<u64> {
        self.manual_failover_count.subscribe()
    }

    pub(crate) fn set_status(&self, status: Option<FailbackStatus>) {
        self.status.send_replace(status);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manual_failover_notifies_subscriber() {
        let handle = FailbackHandle::default();
        let mut manual_failovers = handle.subscribe_manual_failovers();
        handle.clone().record_manual_failover();
        assert!(manual_failovers.has_changed().unwrap());
        assert_eq!(*manual_failovers.borrow_and_update(), 1);
    }
}
