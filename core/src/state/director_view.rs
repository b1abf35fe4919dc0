//! The view of a director of routed VIP groups that has lost the log, and goes by its own health checks.

use std::net::SocketAddr;
use std::sync::Arc;

use super::State;

impl State {
    /// Makes this the view of a director that has lost the log, which must never be stored or replicated.
    pub fn detach(&mut self) {
        self.detached = Some(Arc::new(self.health.keys().cloned().collect()));
    }

    /// Whether [`Self::detach`] was called.
    #[must_use]
    pub const fn is_detached(&self) -> bool {
        self.detached.is_some()
    }

    /// Whether a failure of that real server can only have been found by this director, since it lost the log.
    pub(crate) fn is_checked_locally(&self, pool: &str, at: SocketAddr) -> bool {
        self.detached.as_ref().is_some_and(|down| !down.contains(&(pool.to_owned(), at)))
    }
}
