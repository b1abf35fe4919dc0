//! The channels between the failover controller and the tasks that test for a holder's fault.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::failover::{Inquiries, Inquiry, ItemRecord, SenderId};
use lvsmesh_core::model::{Document, SetName};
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
    /// From the uplink probes: all senders of this machine, the likeliest first.
    pub(crate) own_senders: watch::Sender<Vec<SenderId>>,
    /// From the uplink probes: the held VIP groups that clients reach although no member answers.
    pub(crate) groups_with_clients: watch::Sender<BTreeSet<String>>,
    /// From `failover --force`: the groups for which an operator says so. The probes remove one when a member answers.
    pub(crate) forced_groups: watch::Sender<BTreeSet<String>>,
}

impl Evidence {
    /// Lets this director keep `set` during the current silence of the members.
    pub(crate) fn overrule_silence(&self, document: &Document, set: &SetName) {
        let groups = document.groups_in(set).map(|vip| vip.name.clone());
        self.forced_groups.send_modify(|forced| forced.extend(groups));
    }

    /// Returns the VIP groups for which the silence of the members does not count.
    pub(crate) fn excused_groups(&self) -> BTreeSet<String> {
        &*self.groups_with_clients.borrow() | &*self.forced_groups.borrow()
    }
}
