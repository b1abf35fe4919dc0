//! Whether a node's replicated state equals that of the voters.

use super::finding::{Check, Finding};

/// The result of comparing this node's state with another node's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// Name of the other node.
    pub node: String,
    /// The log index at which both states were compared.
    pub index: u64,
    /// Names of the parts whose hashes differ; empty if the states are equal.
    pub differing: Vec<&'static str>,
}

/// Returns a fault if any comparison shows a difference.
#[must_use]
pub fn judge(comparisons: &[Comparison]) -> Option<Finding> {
    let (equal, different): (Vec<_>, Vec<_>) =
        comparisons.iter().partition(|comparison| comparison.differing.is_empty());
    let Comparison { index, differing, .. } = different.first()?;
    let names: Vec<&str> = different.iter().map(|comparison| comparison.node.as_str()).collect();
    let (names, parts) = (names.join(", "), differing.join(", "));
    let problem =
        format!("the replicated state differs from that of {names} at log entry {index}: {parts}");
    let outlier = match (equal.len() + 1).cmp(&different.len()) {
        std::cmp::Ordering::Less => "this node",
        std::cmp::Ordering::Equal => "the nodes whose state is wrong",
        std::cmp::Ordering::Greater => &names,
    };
    let remedy = format!(
        "run `lvsctl snapshot save --stale` on each of the differing nodes for a bug report, then remove and rejoin {outlier}: see docs/troubleshooting.md"
    );
    Some(Finding::fault(Check::State, problem, remedy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remedy_names_minority_node_when_states_differ() {
        let comparison = |node: &str, differing: &[&'static str]| Comparison {
            node: node.to_owned(),
            index: 7,
            differing: differing.to_vec(),
        };
        assert_eq!(judge(&[comparison("a", &[]), comparison("b", &[])]), None);
        let other_differs =
            judge(&[comparison("a", &[]), comparison("b", &["health", "events"])]).unwrap();
        assert!(
            other_differs.what.ends_with("that of b at log entry 7: health, events"),
            "{other_differs}"
        );
        assert!(other_differs.remedy.contains("remove and rejoin b"), "{other_differs}");
        let this_differs =
            judge(&[comparison("a", &["health"]), comparison("b", &["health"])]).unwrap();
        assert!(this_differs.remedy.contains("remove and rejoin this node"), "{this_differs}");
    }
}
