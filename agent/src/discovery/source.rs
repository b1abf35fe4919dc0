//! What every kind of source does.

use std::future::Future;

use lvsmesh_core::discovery::Targets;

/// Something that knows which real servers there are.
///
/// Always the full set, never a difference: a missed answer is made up for by the next one.
pub(super) trait Source: Send {
    /// Waits until it is time for another snapshot: an interval has passed, or the source has said that it changed. Cancel safe.
    fn due(&mut self) -> impl Future<Output = ()> + Send;

    /// The full set as of now, or why it cannot be had, in one line that is the same for the same trouble. Ends by itself within seconds.
    /// Cancel safe.
    fn snapshot(&mut self) -> impl Future<Output = Result<Targets, String>> + Send;
}
