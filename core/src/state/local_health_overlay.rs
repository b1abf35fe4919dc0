//! What a director of routed VIP groups adds to the state from its own health checks. Such a view must never be stored or replicated.

use std::net::SocketAddr;
use std::sync::Arc;

use super::State;
use crate::health::{LocalFailures, Unhealthy};

impl State {
    /// Makes this the view of a director that has lost the log.
    pub fn detach(&mut self) {
        self.detached = Some(Arc::new(self.health.keys().cloned().collect()));
    }

    /// Whether [`Self::detach`] was called.
    #[must_use]
    pub const fn is_detached(&self) -> bool {
        self.detached.is_some()
    }

    /// Makes this the view that a director programs its own kernel from.
    pub fn set_local_failures(&mut self, failures: Arc<LocalFailures>) {
        self.local_failures = failures;
    }

    /// Why this director alone sends that real server no new connections of routed groups.
    pub(crate) fn local_failure(&self, pool: &str, at: SocketAddr) -> Option<&Unhealthy> {
        self.local_failures.get(pool)?.get(&at)
    }

    /// Whether both states are views of the same kind, with the same local failures.
    pub(crate) fn is_same_view(&self, other: &Self) -> bool {
        self.is_detached() == other.is_detached() && self.local_failures == other.local_failures
    }

    /// Whether a failure of that real server can only have been found by this director.
    pub(crate) fn is_checked_locally(&self, pool: &str, at: SocketAddr) -> bool {
        self.fault(pool, at).is_none()
            || self.detached.as_ref().is_some_and(|down| !down.contains(&(pool.to_owned(), at)))
    }
}
