//! Overlays a director's own health check results on the state, for routed VIP groups and failover sets. The resulting
//! view must never be stored or replicated.

use std::net::SocketAddr;
use std::sync::Arc;

use super::State;
use crate::health::{LocalFailures, Unhealthy};

impl State {
    /// Marks this state as the local copy of a director that has lost contact with the Raft log.
    pub fn detach(&mut self) {
        self.down_when_detached = Some(Arc::new(self.health_faults.keys().cloned().collect()));
    }

    /// Whether this state is the local copy of a director that has lost contact with the Raft log.
    #[must_use]
    pub const fn is_detached(&self) -> bool {
        self.down_when_detached.is_some()
    }

    /// Sets the failures of this director's own health checks, in the local copy that it programs its kernel from.
    pub fn set_local_failures(&mut self, failures: Arc<LocalFailures>) {
        self.local_failures = failures;
    }

    /// Returns why a real server fails this director's own health check. Affects only this director's table.
    pub(crate) fn local_failure(&self, pool: &str, address: SocketAddr) -> Option<&Unhealthy> {
        self.local_failures.get(pool)?.get(&address)
    }

    /// Whether both states have the same local health check failures, and both or neither are detached.
    pub(crate) fn has_same_local_overlay(&self, other: &Self) -> bool {
        self.is_detached() == other.is_detached() && self.local_failures == other.local_failures
    }

    /// Whether the real server has no failure in the Raft log, so that any failure is from this director's own checks.
    pub(crate) fn has_no_replicated_fault(&self, pool: &str, address: SocketAddr) -> bool {
        let down_when_detached = self.down_when_detached.as_ref();
        self.fault(pool, address).is_none()
            || down_when_detached.is_some_and(|down| !down.contains(&(pool.to_owned(), address)))
    }
}
