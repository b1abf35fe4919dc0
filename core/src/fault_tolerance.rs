//! The interface of 0.2.0 to [`FleetView::outage`].

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::failover::{FleetView, Hold, NodeView};
pub use crate::failover::{Loss, Outage};
use crate::model::NodeId;
use crate::vrrp::no_quorum_fallback::Policy;

/// A node that answers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Node {
    /// Of a director that could hold: the VIP groups that it would not serve. `None`: it cannot hold.
    pub unserved: Option<BTreeSet<String>>,
    /// Its log cannot be written, so that it takes no part in elections.
    pub log_failed: bool,
}

/// The fleet as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fleet {
    /// The nodes that answer.
    pub nodes: BTreeMap<NodeId, Node>,
    /// Whether they answer or not.
    pub voters: BTreeSet<NodeId>,
    /// Who holds the VIPs.
    pub holder: Option<NodeId>,
    /// What directors do without a quorum.
    pub policy: Policy,
    /// Pairs of voters between which lease datagrams are lost, in either direction.
    pub no_lease: BTreeSet<(NodeId, NodeId)>,
    /// The same for calls.
    pub no_calls: BTreeSet<(NodeId, NodeId)>,
}

impl Fleet {
    /// What the loss of that node would do to VIPs that are served now.
    #[must_use]
    pub fn outage(&self, lost: NodeId, loss: Loss) -> Option<Outage> {
        let (voters, groups) = (self.voters.clone(), vec![String::new()]);
        let mut view = FleetView { voters, groups, policy: self.policy, ..FleetView::default() };
        for (&id, Node { unserved, log_failed }) in &self.nodes {
            let peers = |pairs: &BTreeSet<(NodeId, NodeId)>| {
                pairs.iter().filter(|pair| pair.0 == id).map(|pair| pair.1).collect()
            };
            let node: &mut NodeView = view.nodes.entry(id).or_default();
            node.hold = if self.holder == Some(id) { Hold::Leased } else { Hold::No };
            (node.unreachable, node.unheard) = (peers(&self.no_calls), peers(&self.no_lease));
            node.fitness.log = log_failed.then(String::new);
            node.fitness.unclaimable =
                unserved.iter().flatten().map(|it| (it.clone(), String::new())).collect();
            view.groups.extend(unserved.iter().flatten().cloned());
            view.directors.extend((unserved.is_some() && self.voters.contains(&id)).then_some(id));
        }
        view.outage(lost, loss)
    }
}
