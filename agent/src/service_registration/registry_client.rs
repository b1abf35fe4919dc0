//! The interface of a service registry client.

use std::collections::BTreeSet;
use std::future::Future;

use lvsmesh_core::service_registration::{Change, Entry};

/// Client for a service registry. An outer error reports a failed request in one line, identical for the same cause.
/// Each call times out within seconds per changed item.
pub(super) trait Registry: Send {
    /// Lists the entries of all fleets in the registry.
    fn list_entries(&mut self) -> impl Future<Output = Result<BTreeSet<Entry>, String>> + Send;

    /// Sends a heartbeat for the fleet's entries. Returns `false` if they may be incomplete and must be republished.
    fn renew(
        &mut self,
        own_entries: &BTreeSet<Entry>,
    ) -> impl Future<Output = Result<bool, String>> + Send;

    /// Updates one service without a gap for its clients. The inner error reports that the registry rejected this
    /// service, and does not affect other services.
    fn apply_change(
        &mut self,
        change: &Change,
    ) -> impl Future<Output = Result<Result<(), String>, String>> + Send;
}
