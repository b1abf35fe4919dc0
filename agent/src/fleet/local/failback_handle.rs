//! Handle through which the rest of the agent communicates with the failback controller.

use std::collections::BTreeMap;

use lvsmesh_core::model::SetName;
use lvsmesh_core::time::Mono;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_proto::v1::FailbackStatus;
use tokio::sync::watch;

/// Reports manual failovers to the failback controller, and exposes the controller's status.
#[derive(Clone, Debug, Default)]
pub(crate) struct FailbackHandle {
    /// When an operator last moved each failover set to this node.
    manual_moves: watch::Sender<BTreeMap<SetName, Mono>>,
    statuses: watch::Sender<BTreeMap<SetName, FailbackStatus>>,
}

impl FailbackHandle {
    /// Records that an operator wants this node to hold `set`.
    pub(crate) fn record_manual_move(&self, set: &SetName) {
        self.manual_moves.send_modify(|moves| {
            moves.insert(set.clone(), raw_now());
        });
    }

    /// Returns the condition that the default set's next failback is waiting for. Always `None` on a node that is not
    /// the holder.
    #[must_use]
    pub(crate) fn status(&self) -> Option<FailbackStatus> {
        self.status_in(&SetName::DEFAULT)
    }

    /// Like [`Self::status`], for any set.
    pub(crate) fn status_in(&self, set: &SetName) -> Option<FailbackStatus> {
        self.statuses.borrow().get(set).cloned()
    }

    pub(crate) fn subscribe_manual_moves(&self) -> watch::Receiver<BTreeMap<SetName, Mono>> {
        self.manual_moves.subscribe()
    }

    pub(crate) fn set_status(&self, set: &SetName, status: Option<FailbackStatus>) {
        self.statuses.send_modify(|statuses| {
            statuses.remove(set);
            statuses.extend(status.map(|status| (set.clone(), status)));
        });
    }

    pub(crate) fn clear_statuses(&self) {
        self.statuses.send_modify(BTreeMap::clear);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manual_failover_notifies_subscriber() {
        let handle = FailbackHandle::default();
        let mut manual_moves = handle.subscribe_manual_moves();
        handle.clone().record_manual_move(&SetName::DEFAULT);
        assert!(manual_moves.has_changed().unwrap());
        assert!(manual_moves.borrow_and_update().keys().eq([&SetName::DEFAULT]));
    }

    #[test]
    fn each_set_has_its_own_status() {
        let (handle, db) = (FailbackHandle::default(), SetName::new("db"));
        let status = FailbackStatus { to: "lvs-2".into(), ..FailbackStatus::default() };
        handle.set_status(&db, Some(status.clone()));
        handle.set_status(&SetName::DEFAULT, None);
        assert_eq!((handle.status(), handle.status_in(&db)), (None, Some(status)));
        handle.set_status(&db, None);
        assert_eq!(handle.status_in(&db), None);
    }
}
