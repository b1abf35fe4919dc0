//! What the other directors have reported about their interfaces.

use std::collections::{BTreeMap, BTreeSet};

use crate::failover::{PeerSenders, SenderId};
use crate::model::NodeId;

#[derive(Clone, Debug, Default)]
pub(super) struct Peers {
    /// The directors whose reports arrive.
    reporting: PeerSenders,
    /// The directors that have reported since this agent started, including removed ones.
    known: BTreeSet<NodeId>,
    /// Everything that they have reported.
    owners: BTreeMap<SenderId, NodeId>,
}

impl Peers {
    pub(super) fn update(&mut self, reporting: PeerSenders) {
        for (node, senders) in &reporting {
            self.known.insert(*node);
            self.owners.extend(senders.iter().map(|sender| (*sender, *node)));
        }
        self.reporting = reporting;
    }

    /// Returns the member or former member that has used `sender`.
    pub(super) fn owner(&self, sender: SenderId) -> Option<NodeId> {
        self.owners.get(&sender).copied()
    }

    pub(super) fn is_known(&self, node: NodeId) -> bool {
        self.known.contains(&node)
    }

    pub(super) fn is_reporting(&self, node: NodeId) -> bool {
        self.reporting.contains_key(&node)
    }

    /// Whether a current report has `sender`.
    pub(super) fn is_in_use(&self, sender: SenderId) -> bool {
        self.reporting.values().any(|senders| senders.contains(&sender))
    }
}
