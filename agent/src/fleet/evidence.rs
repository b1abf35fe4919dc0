//! The channels between the failover controller and the tasks that test for a holder's fault.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::failover::internal::{Inquiries, Inquiry, ItemRecord};
use lvsmesh_core::time::Mono;
use tokio::sync::watch;

/// Clones share the channels.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evidence {
    /// From the controller: the other directors' questions and answers.
    pub(crate) others: watch::Sender<Inquiries>,
    /// From the controller: when it last needed fresh results of the tracked items.
    pub(crate) items_asked_at: watch::Sender<Mono>,
    /// From the tracked items, by name. Notifies only of a result that raises or answers a question.
    pub(crate) items: watch::Sender<BTreeMap<String, ItemRecord>>,
    /// From the uplink probes.
    pub(crate) uplinks: watch::Sender<Inquiry>,
    /// From the uplink probes: the held VIP groups that clients reach although no member answers.
    pub(crate) groups_with_clients: watch::Sender<BTreeSet<String>>,
}
