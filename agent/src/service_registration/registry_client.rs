//! What every kind of registry does.

use std::collections::BTreeSet;
use std::future::Future;

use lvsmesh_core::service_registration::{Change, Entry};

/// Somewhere that others ask for services. An error says in one line that it cannot be spoken to, the same for the same trouble. Each call ends by itself within
/// seconds for each thing that is changed.
pub(super) trait Registry: Send {
    /// All entries there, of whatever fleet.
    fn entries(&mut self) -> impl Future<Output = Result<BTreeSet<Entry>, String>> + Send;

    /// Says that the fleet lives, to whom these entries belong. False if they may be there in part only, and have to be put there again.
    fn renew(&mut self, own: &BTreeSet<Entry>)
    -> impl Future<Output = Result<bool, String>> + Send;

    /// Changes one service without a gap for its clients. The inner error says why the registry does not take it; it may take others.
    fn change(
        &mut self,
        change: &Change,
    ) -> impl Future<Output = Result<Result<(), String>, String>> + Send;
}
