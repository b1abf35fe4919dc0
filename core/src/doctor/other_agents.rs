//! Doctor check for two agents in one network namespace. Both mark their kernel objects in the same way, so each takes
//! the other's for its own leftovers.

use std::fmt;

use super::finding::{Check, Finding};

/// What an agent sends to the other agents in its network namespace, as one line. Later versions may append words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentIntroduction {
    pub fleet: String,
    pub node: String,
    /// Whether the node's registered address is a loopback address.
    pub is_on_loopback: bool,
}

impl AgentIntroduction {
    /// Returns `None` unless `line` is complete.
    #[must_use]
    pub fn parse(line: &str) -> Option<Self> {
        let mut words = line.strip_suffix('\n')?.split(' ');
        Some(Self {
            fleet: words.next()?.to_owned(),
            node: words.next()?.to_owned(),
            is_on_loopback: words.next()?.parse().ok()?,
        })
    }

    /// Returns `None` if both agents are on loopback addresses, as in a fleet that is tried out on one machine.
    #[must_use]
    pub fn conflict_with(&self, other: &Self) -> Option<Finding> {
        let Self { fleet, node, is_on_loopback } = other;
        let problem = format!(
            "another lvs-agent ({node} of fleet {fleet}) runs in this network namespace; the two remove each other's routes, addresses and egress filters"
        );
        let remedy = "stop one of them, or give it a network namespace of its own; for VIPs that move independently, use failover sets in one fleet";
        (!(self.is_on_loopback && *is_on_loopback))
            .then(|| Finding::fault(Check::Drift, problem, remedy))
    }
}

impl fmt::Display for AgentIntroduction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.fleet, self.node, self.is_on_loopback)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agent(is_on_loopback: bool) -> AgentIntroduction {
        AgentIntroduction { fleet: "shop".into(), node: "lvs-1".into(), is_on_loopback }
    }

    #[test]
    fn agents_conflict_unless_both_are_on_loopback() {
        for (own, other) in [(false, false), (false, true), (true, false)] {
            let finding = agent(own).conflict_with(&agent(other)).unwrap();
            assert!(finding.what.contains("lvs-1 of fleet shop"));
        }
        assert_eq!(agent(true).conflict_with(&agent(true)), None);
    }

    #[test]
    fn introduction_may_have_more_words_but_must_be_complete() {
        let parse = |end: &str| AgentIntroduction::parse(&format!("{}{end}", agent(false)));
        assert_eq!(["\n", " 11\n", ""].map(parse), [Some(agent(false)), Some(agent(false)), None]);
        assert_eq!(AgentIntroduction::parse("shop lvs-1\n"), None);
    }
}
