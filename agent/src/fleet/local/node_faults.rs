//! Faults that this node's controllers have found, and that make `lvsctl status` fail.

use std::collections::BTreeMap;

use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::FaultKind;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::state::State;
use tokio::sync::watch;

#[derive(Clone, Debug)]
pub(crate) struct NodeFaults {
    /// Why this node, the only voter, still lacks the other directors' consent to campaign. One message per director.
    pub(crate) awaiting_consent: watch::Receiver<Vec<String>>,
    /// On the leader, by node name: how the node's replica differs from the leader's, and the remedy.
    pub(crate) diverged_nodes: watch::Receiver<BTreeMap<String, String>>,
    /// The unconfirmed revision whose routes and rules this director has reverted.
    pub(crate) reverted_revision: watch::Receiver<Option<u64>>,
    /// By key in `agent.toml`: why an optional listener is not bound. These are only warnings.
    pub(crate) listener_errors: watch::Receiver<BTreeMap<&'static str, String>>,
    /// Warning that `agent.toml` is invalid or not applied.
    pub(crate) config_warning: watch::Receiver<Option<String>>,
}

#[derive(Debug, Default)]
pub(crate) struct FaultSenders {
    pub(crate) awaiting_consent: watch::Sender<Vec<String>>,
    pub(crate) diverged_nodes: watch::Sender<BTreeMap<String, String>>,
    pub(crate) reverted_revision: watch::Sender<Option<u64>>,
    pub(crate) listener_errors: watch::Sender<BTreeMap<&'static str, String>>,
    pub(crate) config_warning: watch::Sender<Option<String>>,
}

impl FaultSenders {
    pub(super) fn subscribe(&self) -> NodeFaults {
        NodeFaults {
            awaiting_consent: self.awaiting_consent.subscribe(),
            diverged_nodes: self.diverged_nodes.subscribe(),
            reverted_revision: self.reverted_revision.subscribe(),
            listener_errors: self.listener_errors.subscribe(),
            config_warning: self.config_warning.subscribe(),
        }
    }
}

/// Returns the fault message for a `node` whose Raft log is older than `other`'s, probably after a disk restore.
pub(crate) fn restored_disk_message(node: &str, other: &str) -> String {
    format!(
        "the Raft log of {node} is older than that of {other}, so its disk was probably restored; if no leader is \
         elected, stop the agent on {node}, run `lvsctl node remove {node} --force` on {other}, and rejoin {node}"
    )
}

/// Returns the command with which an admin lets a sole voter lead without the consent of `partner`.
pub(crate) fn lead_alone_command(state: &State, partner: &str, is_declared_down: bool) -> String {
    let is_pair = state.members().filter(|it| it.is_director()).count() == 2;
    if is_pair || is_declared_down {
        format!("lvsctl node down {partner}")
    } else {
        format!("lvsctl node remove {partner} --force")
    }
}

/// Returns the warning that the other `directors` get no vote while `partner` is declared down.
pub(crate) fn cannot_take_over_message(directors: &str, partner: &str) -> String {
    format!(
        "{directors} cannot take over until {partner} returns, or until you run `lvsctl node remove {partner}`"
    )
}

impl NodeFaults {
    pub(crate) fn current(&self) -> Vec<NodeFault> {
        let mut faults = Vec::new();
        for reason in self.awaiting_consent.borrow().iter() {
            faults.push(NodeFault::from_error(FaultKind::AwaitingConsent, reason));
        }
        for (node, difference) in self.diverged_nodes.borrow().iter() {
            faults.push(node_fault!(Diverged(node), "node {node} has diverged: {difference}"));
        }
        if let Some(revision) = *self.reverted_revision.borrow() {
            faults.push(node_fault!(
                RevertedRevision(revision),
                "it reverted the routes and rules of unconfirmed revision {revision}; the rollback needs a quorum"
            ));
        }
        faults
    }
}
