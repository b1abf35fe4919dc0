//! The failback controller as the rest of the agent sees it.

use lvsmesh_proto::v1::FailbackStatus;
use tokio::sync::watch;

/// What the rest of the agent sees of the failback.
#[derive(Clone, Debug, Default)]
pub struct FailbackHandle {
    /// How often operators asked for this node.
    wishes: watch::Sender<u64>,
    shown: watch::Sender<Option<FailbackStatus>>,
}

impl FailbackHandle {
    /// An operator wants this node to hold.
    pub fn announce(&self) {
        self.wishes.send_modify(|wishes| *wishes += 1);
    }

    /// What is waited for; nothing on a node that does not hold.
    #[must_use]
    pub fn shown(&self) -> Option<FailbackStatus> {
        self.shown.borrow().clone()
    }

    /// How often operators have asked for this node, as it grows.
    pub(crate) fn wishes(&self) -> watch::Receiver<u64> {
        self.wishes.subscribe()
    }

    pub(crate) fn show(&self, shown: Option<FailbackStatus>) {
        self.shown.send_replace(shown);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operators_wish_reaches_the_task() {
        let handle = FailbackHandle::default();
        let mut wishes = handle.wishes();
        handle.clone().announce();
        assert!(wishes.has_changed().unwrap());
        assert_eq!(*wishes.borrow_and_update(), 1);
    }
}
