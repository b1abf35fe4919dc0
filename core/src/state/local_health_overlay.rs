//! Overlays a director's own health check results on the state, for routed VIP groups. The resulting view must never be
//! stored or replicated.

use std::net::SocketAddr;
use std::sync::Arc;

use super::State;
use crate::health::{LocalFailures, Unhealthy};

impl State {
    /// Marks this state as the local view of a director that is cut off from the log.
    pub fn detach(&mut self) {
        self.down_when_detached = Some(Arc::new(self.health_faults.keys().cloned().collect()));
    }

    /// Whether [`Self::detach`] was called.
    #[must_use]
    pub const fn is_detached(&self) -> bool {
        self.down_when_detached.is_some()
    }

    /// Adds this director's own health check failures, for the view from which it programs its kernel.
    pub fn set_local_failures(&mut self, failures: Arc<LocalFailures>) {
        self.local_failures = failures;
    }

    /// Returns why a real server fails this director's own health check. Affects only this director's routed VIP
    /// groups.
    pub(crate) fn local_failure(&self, pool: &str, address: SocketAddr) -> Option<&Unhealthy> {
        self.local_failures.get(pool)?.get(&address)
    }

    /// Whether both states are views of the same kind, with the same local failures.
    pub(crate) fn is_same_view(&self, other: &Self) -> bool {
        self.is_detached() == other.is_detached() && self.local_failures == other.local_failures
    }

    /// Whether a failure of the real server can only come from this director's own health checks.
    pub(crate) fn is_checked_locally(&self, pool: &str, address: SocketAddr) -> bool {
        self.fault(pool, address).is_none()
            || self
                .down_when_detached
                .as_ref()
                .is_some_and(|down| !down.contains(&(pool.to_owned(), address)))
    }
}
