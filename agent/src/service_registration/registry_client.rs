//! The interface of a service registry client.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::future::Future;

use lvsmesh_core::service_registration::{Change, Entry};

#[derive(Debug)]
pub(super) enum ChangeOutcome<R> {
    Applied,
    Rejected(R),
}

/// Client for a service registry. Each call times out within seconds per changed item.
pub(super) trait Registry: Send {
    /// A failed request. Displays as one line, identical for the same cause.
    type Error: Display + Send;

    /// The reason why the registry rejected one service. Other services are not affected.
    type Rejection: Display + Send;

    /// Lists the entries of all fleets in the registry.
    fn list_entries(&mut self)
    -> impl Future<Output = Result<BTreeSet<Entry>, Self::Error>> + Send;

    /// Sends a heartbeat for the fleet's entries. Returns `false` if they may be incomplete and must be republished.
    fn renew(
        &mut self,
        own_entries: &BTreeSet<Entry>,
    ) -> impl Future<Output = Result<bool, Self::Error>> + Send;

    /// Updates one service without a gap for its clients.
    fn apply_change(
        &mut self,
        change: &Change,
    ) -> impl Future<Output = Result<ChangeOutcome<Self::Rejection>, Self::Error>> + Send;
}
