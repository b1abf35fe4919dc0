//! Whether the VIPs would stay up if one node failed or were stopped.
//!
//! *In*: what each node can do, and which links between voters work. *Out*: the [`Outage`] that would follow.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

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

/// How a node goes away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// Without warning.
    Crash,
    /// Its agent is stopped, hands over, and in a pair gives up its vote.
    Stop,
}

/// Why VIPs would go down.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outage {
    /// No other director can hold.
    NoSuccessor,
    /// Those that could take over cannot serve this VIP group.
    Unserved(String),
    /// No director has a majority of voters that it reaches and that can vote.
    NoMajority,
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoSuccessor => f.write_str("no other director can hold the VIPs"),
            Self::Unserved(group) => write!(f, "no other director can serve VIP group {group}"),
            Self::NoMajority => f.write_str("no director would reach a majority of the voters"),
        }
    }
}

impl Fleet {
    /// What the loss of that node would do to VIPs that are served now.
    #[must_use]
    pub fn outage(&self, lost: NodeId, loss: Loss) -> Option<Outage> {
        let holder = self.holder?;
        if !self.nodes.contains_key(&lost) || (lost != holder && !self.voters.contains(&lost)) {
            return None;
        }
        let resigns =
            loss == Loss::Stop && self.voters.len() == 2 && self.is_elected(holder, None, 2);
        let voters = self.voters.len() - usize::from(resigns);
        if lost != holder {
            // The lease needs neither a log nor calls.
            let promising =
                self.living(Some(lost)).filter(|(id, _)| !between(&self.no_lease, holder, *id));
            if promising.count() > voters / 2 || self.policy != Policy::Strict {
                return None;
            }
        }
        let directors =
            self.living(Some(lost)).filter_map(|(id, node)| Some((id, node.unserved.as_ref()?)));
        let mut directors = directors.peekable();
        if directors.peek().is_none() {
            return Some(Outage::NoSuccessor);
        }
        let already =
            self.nodes.get(&holder).and_then(|node| node.unserved.clone()).unwrap_or_default();
        let successors = directors.filter(|(id, _)| {
            self.policy == Policy::Vrrp || self.is_elected(*id, Some(lost), voters)
        });
        let best =
            successors.map(|(_, unserved)| unserved.difference(&already).next().cloned()).min();
        best.map_or(Some(Outage::NoMajority), |group| group.map(Outage::Unserved))
    }

    fn living(&self, lost: Option<NodeId>) -> impl Iterator<Item = (NodeId, &Node)> {
        let others = self.voters.iter().filter(move |id| Some(**id) != lost);
        others.filter_map(|id| Some((*id, self.nodes.get(id)?)))
    }

    /// Whether the candidate gets the votes and the promises of a majority of so many voters.
    fn is_elected(&self, candidate: NodeId, lost: Option<NodeId>, voters: usize) -> bool {
        let voting = self
            .living(lost)
            .filter(|(id, node)| !node.log_failed && !between(&self.no_calls, candidate, *id));
        let voting: Vec<NodeId> = voting.map(|(id, _)| id).collect();
        let promising =
            self.living(lost).filter(|(id, _)| !between(&self.no_lease, candidate, *id));
        voting.contains(&candidate) && voting.len().min(promising.count()) > voters / 2
    }
}

fn between(pairs: &BTreeSet<(NodeId, NodeId)>, one: NodeId, other: NodeId) -> bool {
    pairs.contains(&(one, other)) || pairs.contains(&(other, one))
}
