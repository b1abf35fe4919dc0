//! The interface of a discovery source.

use std::future::Future;

use lvsmesh_core::discovery::Targets;

/// A provider of real servers. It always returns the full set, never a delta, so a missed result does no harm.
pub(super) trait Source: Send {
    type Error: std::error::Error + Send;

    /// Waits until the poll interval has passed or the source has signalled a change. Cancel safe.
    fn wait_until_due(&mut self) -> impl Future<Output = ()> + Send;

    /// Returns the current set of real servers, or a one-line error that is identical for the same cause. Waits only
    /// seconds for the source, and parses its response in [`crate::blocking::queue::DISCOVERY`]. Cancel safe.
    fn snapshot(&mut self) -> impl Future<Output = Result<Targets, Self::Error>> + Send;

    /// Whether the last snapshot proves that no server is left. Most sources may also be empty after a restart.
    fn is_certainly_empty(&self) -> bool {
        false
    }
}
