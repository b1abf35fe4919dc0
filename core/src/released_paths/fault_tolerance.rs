//! Compatibility wrapper that provides the 0.2.0 API on top of [`FleetView::outage`].

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::failover::{FleetView, Hold, NodeView};
pub use crate::failover::{Loss, Outage};
use crate::model::NodeId;
use crate::vrrp::no_quorum_fallback::Policy;

/// The state of a reachable node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Node {
    /// The VIP groups that this director would not serve, or `None` if the node cannot hold VIPs.
    pub unserved: Option<BTreeSet<String>>,
    /// Whether the node cannot write its Raft log, and so takes no part in elections.
    pub log_failed: bool,
}

/// The current state of the fleet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fleet {
    /// The reachable nodes.
    pub nodes: BTreeMap<NodeId, Node>,
    /// All voters, reachable or not.
    pub voters: BTreeSet<NodeId>,
    pub holder: Option<NodeId>,
    /// The `no_quorum` policy.
    pub policy: Policy,
    /// Pairs of voters between which lease datagrams are lost, in either direction.
    pub no_lease: BTreeSet<(NodeId, NodeId)>,
    /// Pairs of voters between which gRPC calls fail, in either direction.
    pub no_calls: BTreeSet<(NodeId, NodeId)>,
}

impl Fleet {
    /// Returns the outage that losing node `lost` would cause for the VIPs that are served now, if any.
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
