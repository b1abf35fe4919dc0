//! What a node makes of the others' silence.
//!
//! *In*: looks at Raft and at the lease, one after another. *Out*: facts that hold long enough to be told. A leader that has just been elected has heard from
//! nobody yet, and a failover is no time without a quorum: short silences are none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::leader_observation::Fact;
use crate::model::NodeId;
use crate::time::Mono;

/// A node that the leader has not heard from for so long is lost.
const SILENCE: Duration = Duration::from_secs(3);
/// A node that has just joined has this long to start its agent.
const FIRST_START: Duration = Duration::from_secs(300);

/// VIPs that nobody has held for so long are lost.
const UNHELD: Duration = Duration::from_secs(5);

/// Who leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leads {
    /// This node, with a majority behind it.
    Own,
    /// Another one.
    Other,
    /// Nobody, as far as this node knows, or nobody with a majority.
    Nobody,
}

/// What is seen at one moment.
#[derive(Clone, Debug)]
pub struct Look<'a> {
    /// The moment.
    pub now: Mono,
    /// The same in milliseconds since 1970.
    pub unix_ms: u64,
    /// Who leads.
    pub leads: Leads,
    /// Whether this node holds the VIPs.
    pub holds: bool,
    /// Who is to answer.
    pub nodes: &'a BTreeSet<NodeId>,
    /// Who has answered lately.
    pub heard: &'a BTreeSet<NodeId>,
}

/// What is remembered from one look to the next.
#[derive(Clone, Debug)]
pub struct NodeMonitor {
    own: NodeId,
    /// What an election may take, and a few more of them.
    election: Duration,
    silent: BTreeMap<NodeId, Mono>,
    /// The nodes that were members when this one began to lead, or have answered since.
    started: Option<BTreeSet<NodeId>>,
    unheld: Option<Mono>,
    /// Since when nobody leads, by both clocks.
    leaderless: Option<(Mono, u64)>,
}

impl NodeMonitor {
    /// Of that node. Without a leader for less than `election` there was none needed.
    #[must_use]
    pub const fn new(own: NodeId, election: Duration) -> Self {
        Self {
            own,
            election,
            silent: BTreeMap::new(),
            started: None,
            unheld: None,
            leaderless: None,
        }
    }

    /// What can be said now. Why the VIPs are where they are, the caller finds out.
    #[must_use]
    pub fn look(&mut self, look: &Look<'_>) -> Vec<Fact> {
        match look.leads {
            Leads::Own => {}
            other @ (Leads::Other | Leads::Nobody) => {
                self.silent.clear();
                self.started = None;
                self.unheld = None;
                self.leaderless = match other {
                    Leads::Nobody => self.leaderless.or(Some((look.now, look.unix_ms))),
                    Leads::Other | Leads::Own => None,
                };
                return Vec::new();
            }
        }
        let mut facts = Vec::new();
        if let Some((since, since_ms)) = self.leaderless.take() {
            let span = look.now.since(since);
            if span >= self.election {
                let span_ms = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
                facts.push(Fact::Regained { since_ms, span_ms });
            }
        }
        if look.holds {
            self.unheld = None;
            facts.push(Fact::Holds { node: self.own, why: String::new() });
        } else if look.now.since(*self.unheld.get_or_insert(look.now)) >= UNHELD {
            facts.push(Fact::Unheld { why: String::new() });
        }
        self.silent.retain(|node, _| look.nodes.contains(node) && !look.heard.contains(node));
        let started = self.started.get_or_insert_with(|| look.nodes.clone());
        started.extend(look.heard);
        for &node in look.nodes {
            let patience = if started.contains(&node) { SILENCE } else { FIRST_START };
            if look.heard.contains(&node) {
                facts.push(Fact::Answers(node));
            } else if look.now.since(*self.silent.entry(node).or_insert(look.now)) >= patience {
                facts.push(Fact::Silent(node));
            }
        }
        facts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);

    #[test]
    fn short_silences_are_none() {
        let mut lookout = NodeMonitor::new(OWN, Duration::from_secs(6));
        let holds = || Fact::Holds { node: OWN, why: String::new() };
        let regained = |since_ms, span_ms| Fact::Regained { since_ms, span_ms };
        #[rustfmt::skip]
        let looks = [
            // s    leads           holds   other answers   facts
            (0,     Leads::Nobody,  false,  false,          vec![]),
            (2,     Leads::Own,     true,   false,          vec![holds(), Fact::Answers(OWN)]),
            (4,     Leads::Own,     true,   false,          vec![holds(), Fact::Answers(OWN)]),
            (5,     Leads::Own,     true,   false,          vec![holds(), Fact::Answers(OWN), Fact::Silent(OTHER)]),
            (6,     Leads::Own,     true,   true,           vec![holds(), Fact::Answers(OWN), Fact::Answers(OTHER)]),
            (7,     Leads::Own,     false,  true,           vec![Fact::Answers(OWN), Fact::Answers(OTHER)]),
            (12,    Leads::Own,     false,  true,           vec![Fact::Unheld { why: String::new() }, Fact::Answers(OWN), Fact::Answers(OTHER)]),
            (13,    Leads::Nobody,  false,  false,          vec![]),
            (20,    Leads::Nobody,  false,  false,          vec![]),
            (21,    Leads::Own,     false,  true,           vec![regained(13_000, 8000), Fact::Answers(OWN), Fact::Answers(OTHER)]),
            (22,    Leads::Nobody,  false,  false,          vec![]),
            // Whoever led meanwhile tells it.
            (29,    Leads::Other,   false,  false,          vec![]),
            (30,    Leads::Own,     true,   true,           vec![holds(), Fact::Answers(OWN), Fact::Answers(OTHER)]),
        ];
        for (second, leads, holds, answers, expected) in looks {
            let heard = if answers { vec![OWN, OTHER] } else { vec![OWN] };
            let look = Look {
                now: Mono(second * 1_000_000_000),
                unix_ms: second * 1000,
                leads,
                holds,
                nodes: &[OWN, OTHER].into(),
                heard: &heard.into_iter().collect(),
            };
            assert_eq!(lookout.look(&look), expected, "after {second} s");
        }
    }
}
