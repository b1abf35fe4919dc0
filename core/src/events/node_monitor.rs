//! Detects unreachable nodes, VIPs without a holder and quorum loss, from periodic samples of Raft and lease state.
//!
//! Short gaps are ignored, because a new leader has no responses yet, and a failover is not a quorum loss.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::leader_observation::Fact;
use crate::model::{NodeId, SetName};
use crate::time::Mono;
use crate::time::millis;

/// Time without a response after which the leader reports a node as unreachable.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(3);
/// Time that a newly joined node has to start its agent.
const FIRST_START_TIMEOUT: Duration = Duration::from_mins(5);

/// Time without a holder after which the VIPs are reported as lost.
pub(super) const NO_HOLDER_TIMEOUT: Duration = Duration::from_secs(5);

/// Which node is the Raft leader, from this node's view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leadership {
    /// This node is the leader and has a quorum.
    Own,
    /// Another node is the leader.
    Other,
    /// No leader is known, or the leader has no quorum.
    Nobody,
}

/// A sample of Raft and lease state.
#[derive(Clone, Debug)]
pub struct ClusterSample<'a> {
    /// Time of the sample on the monotonic clock.
    pub now: Mono,
    /// Time of the sample in Unix milliseconds.
    pub unix_ms: u64,
    /// Which node is the leader.
    pub leads: Leadership,
    /// Whether this node holds the VIPs.
    pub holds: bool,
    /// Nodes that are expected to respond.
    pub nodes: &'a BTreeSet<NodeId>,
    /// Nodes that have responded recently.
    pub heard: &'a BTreeSet<NodeId>,
}

/// Turns successive [`ClusterSample`]s into facts about conditions that have persisted.
#[derive(Clone, Debug)]
pub struct NodeMonitor {
    node_id: NodeId,
    /// Time allowed for several elections. A shorter time without a leader is not a quorum loss.
    election_grace: Duration,
    unresponsive_since: BTreeMap<NodeId, Mono>,
    /// Nodes that were members when this node became the leader, or have responded since.
    started_nodes: Option<BTreeSet<NodeId>>,
    no_holder_since: Option<Mono>,
    /// The named failover sets without a holder, each with the time since when.
    unheld_sets: BTreeMap<SetName, Mono>,
    /// Start of the time without a leader, on the monotonic clock and in Unix milliseconds.
    leaderless_since: Option<(Mono, u64)>,
}

impl NodeMonitor {
    /// Creates the monitor for `node_id`. A time without a leader shorter than `election_grace` is not reported.
    #[must_use]
    pub const fn new(node_id: NodeId, election_grace: Duration) -> Self {
        Self {
            node_id,
            election_grace,
            unresponsive_since: BTreeMap::new(),
            started_nodes: None,
            no_holder_since: None,
            unheld_sets: BTreeMap::new(),
            leaderless_since: None,
        }
    }

    /// Returns the facts that currently hold, or none if this node is not the leader. The caller fills in the reasons
    /// in facts about the VIPs.
    #[must_use]
    pub fn derive_facts(&mut self, sample: &ClusterSample<'_>) -> Vec<Fact> {
        if sample.leads != Leadership::Own {
            self.unresponsive_since.clear();
            self.started_nodes = None;
            self.no_holder_since = None;
            self.unheld_sets.clear();
            let since = self.leaderless_since.unwrap_or((sample.now, sample.unix_ms));
            self.leaderless_since = (sample.leads == Leadership::Nobody).then_some(since);
            return Vec::new();
        }
        let mut facts = Vec::new();
        if let Some((since, since_ms)) = self.leaderless_since.take() {
            let duration = sample.now.since(since);
            if duration >= self.election_grace {
                let span_ms = millis(duration);
                facts.push(Fact::Regained { since_ms, span_ms });
            }
        }
        if sample.holds {
            self.no_holder_since = None;
            facts.push(Fact::Holds { node: self.node_id, why: String::new() });
        } else if sample.now.since(*self.no_holder_since.get_or_insert(sample.now))
            >= NO_HOLDER_TIMEOUT
        {
            facts.push(Fact::Unheld { why: String::new() });
        }
        self.unresponsive_since
            .retain(|node, _| sample.nodes.contains(node) && !sample.heard.contains(node));
        let started = self.started_nodes.get_or_insert_with(|| sample.nodes.clone());
        started.extend(sample.heard);
        started.retain(|node| sample.nodes.contains(node));
        for &node in sample.nodes {
            let timeout =
                if started.contains(&node) { UNREACHABLE_TIMEOUT } else { FIRST_START_TIMEOUT };
            if sample.heard.contains(&node) {
                facts.push(Fact::Answers(node));
            } else if sample.now.since(*self.unresponsive_since.entry(node).or_insert(sample.now))
                >= timeout
            {
                facts.push(Fact::Silent(node));
            }
        }
        facts
    }

    /// Gives `nodes` no time for their first start. An ephemeral node may be gone before it was ever heard.
    pub fn expect_started(&mut self, nodes: BTreeSet<NodeId>) {
        if let Some(started) = &mut self.started_nodes {
            started.extend(nodes);
        }
    }

    /// On the leader: returns the facts about the named failover sets, without reasons. `holders` has each set's
    /// holder according to the directors' reports.
    #[must_use]
    pub fn derive_set_facts(
        &mut self,
        now: Mono,
        holders: BTreeMap<SetName, Option<NodeId>>,
    ) -> Vec<Fact> {
        self.unheld_sets.retain(|set, _| holders.get(set) == Some(&None));
        let mut facts = Vec::new();
        for (set, holder) in holders {
            if let Some(node) = holder {
                facts.push(Fact::HoldsSet { set, node, why: String::new() });
            } else if now.since(*self.unheld_sets.entry(set.clone()).or_insert(now))
                >= NO_HOLDER_TIMEOUT
            {
                facts.push(Fact::SetUnheld { set, why: String::new() });
            }
        }
        facts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THIS_NODE: NodeId = NodeId(1);
    const OTHER_NODE: NodeId = NodeId(2);

    #[test]
    fn named_set_is_reported_as_unheld_only_after_the_timeout() {
        let mut monitor = NodeMonitor::new(THIS_NODE, Duration::from_secs(6));
        let set = || SetName::new("db");
        let holds = Fact::HoldsSet { set: set(), node: OTHER_NODE, why: String::new() };
        let samples = [
            (0, None, vec![]),
            (4, Some(OTHER_NODE), vec![holds]),
            (6, None, vec![]),
            (11, None, vec![Fact::SetUnheld { set: set(), why: String::new() }]),
        ];
        for (second, holder, expected) in samples {
            let facts =
                monitor.derive_set_facts(Mono(second * 1_000_000_000), [(set(), holder)].into());
            assert_eq!(facts, expected, "after {second} s");
        }
    }

    #[test]
    fn outages_are_reported_only_after_their_timeouts() {
        let mut monitor = NodeMonitor::new(THIS_NODE, Duration::from_secs(6));
        let holds = || Fact::Holds { node: THIS_NODE, why: String::new() };
        let regained = |since_ms, span_ms| Fact::Regained { since_ms, span_ms };
        #[rustfmt::skip]
        let samples = [
            // s    leads           holds   other answers   facts
            (0,     Leadership::Nobody,  false,  false,          vec![]),
            (2,     Leadership::Own,     true,   false,          vec![holds(), Fact::Answers(THIS_NODE)]),
            (4,     Leadership::Own,     true,   false,          vec![holds(), Fact::Answers(THIS_NODE)]),
            (5,     Leadership::Own,     true,   false,          vec![holds(), Fact::Answers(THIS_NODE), Fact::Silent(OTHER_NODE)]),
            (6,     Leadership::Own,     true,   true,           vec![holds(), Fact::Answers(THIS_NODE), Fact::Answers(OTHER_NODE)]),
            (7,     Leadership::Own,     false,  true,           vec![Fact::Answers(THIS_NODE), Fact::Answers(OTHER_NODE)]),
            (12,    Leadership::Own,     false,  true,           vec![Fact::Unheld { why: String::new() }, Fact::Answers(THIS_NODE), Fact::Answers(OTHER_NODE)]),
            (13,    Leadership::Nobody,  false,  false,          vec![]),
            (20,    Leadership::Nobody,  false,  false,          vec![]),
            (21,    Leadership::Own,     false,  true,           vec![regained(13_000, 8000), Fact::Answers(THIS_NODE), Fact::Answers(OTHER_NODE)]),
            (22,    Leadership::Nobody,  false,  false,          vec![]),
            // The node that was leader in between reports that quorum loss.
            (29,    Leadership::Other,   false,  false,          vec![]),
            (30,    Leadership::Own,     true,   true,           vec![holds(), Fact::Answers(THIS_NODE), Fact::Answers(OTHER_NODE)]),
        ];
        for (second, leads, holds, other_responds, expected) in samples {
            let heard = if other_responds { vec![THIS_NODE, OTHER_NODE] } else { vec![THIS_NODE] };
            let sample = ClusterSample {
                now: Mono(second * 1_000_000_000),
                unix_ms: second * 1000,
                leads,
                holds,
                nodes: &[THIS_NODE, OTHER_NODE].into(),
                heard: &heard.into_iter().collect(),
            };
            assert_eq!(monitor.derive_facts(&sample), expected, "after {second} s");
        }
    }
}
