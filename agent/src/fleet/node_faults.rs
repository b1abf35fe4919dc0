//! Faults that this node's controllers have found, and that make `lvsctl status` fail.

use std::collections::BTreeMap;

#[derive(Clone, Debug, Default)]
pub(crate) struct NodeFaults {
    /// Why this sole voter does not campaign.
    pub(crate) awaiting_consent: Vec<String>,
    /// On the leader, by node name: how its replica contradicts the leader's, and the repair.
    pub(crate) diverged: BTreeMap<String, String>,
    /// The unconfirmed revision whose routes and rules this director has reverted.
    pub(crate) reverted: Option<u64>,
    /// By key in `agent.toml`: why an optional listener is not bound. These are only warnings.
    pub(crate) listeners: BTreeMap<&'static str, String>,
    /// The warning that `agent.toml` is invalid or not applied.
    pub(crate) config: Option<String>,
}

/// The fault of a pair whose only voter has lost entries that the other director has.
pub(crate) fn restored(node: &str, other: &str) -> String {
    format!(
        "the Raft log of {node} is older than that of {other}, so its disk was probably restored; if no leader is \
         elected, stop the agent on {node}, run `lvsctl node remove {node} --force` on {other}, and rejoin {node}"
    )
}

impl NodeFaults {
    pub(crate) fn lines(&self) -> Vec<String> {
        let diverged =
            self.diverged.iter().map(|(node, how)| format!("node {node} has diverged: {how}"));
        let reverted = self.reverted.map(|revision| {
            format!("it reverted the routes and rules of unconfirmed revision {revision}; the rollback needs a quorum")
        });
        self.awaiting_consent.iter().cloned().chain(diverged).chain(reverted).collect()
    }
}
