//! What Raft publishes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use lvsmesh_core::membership::{self, Configuration};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::state::State;

/// The replicated state after the newest entry that this node has applied.
#[derive(Clone, Debug, Default)]
pub struct Applied {
    pub state: Arc<State>,
    /// W3C trace context of the `raft.apply` span of the entry that last changed it; empty if there is none to join.
    pub traceparent: String,
    /// The same for the entry that created the current revision.
    pub revision_traceparent: String,
    /// Up to two earlier states, oldest first. Every node keeps those of the same log indexes, so they can be compared while the log grows.
    pub checkpoints: Vec<Arc<State>>,
}

impl Applied {
    /// The trace context for acting on what has changed since `before`; empty if nothing has. A new revision takes precedence over the entries
    /// after it, so that `lvsctl trace` also shows a node that handles them together.
    pub(crate) fn cause_since(&self, before: &Self) -> &str {
        if self.state.revision() != before.state.revision() {
            &self.revision_traceparent
        } else if self.traceparent != before.traceparent {
            &self.traceparent
        } else {
            ""
        }
    }
}

/// What Raft knows of itself; published whenever it changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftStatus {
    /// This node.
    pub id: NodeId,
    /// Current term.
    pub term: u64,
    /// Leader of that term, if known.
    pub leader: Option<NodeId>,
    /// Whether this node leads.
    pub leading: bool,
    /// Whether this node leads and has committed an entry of its own term.
    pub settled: bool,
    /// Whether this node leads and has lately heard from a majority of the voters, itself included. A leader without one commits nothing, but
    /// nothing here deposes it.
    pub backed: bool,
    /// Voters of the applied configuration.
    pub voters: BTreeSet<NodeId>,
    /// Learners of the applied configuration.
    pub learners: BTreeSet<NodeId>,
    /// Commit index.
    pub commit: u64,
    /// Applied index.
    pub applied: u64,
    /// Why the last write to the log failed, in one line. Until a retry succeeds the node neither votes nor acknowledges, and the other fields do not change.
    pub fault: Option<String>,
    /// On the leader: from which voters and learners it has heard lately, itself included.
    pub heard: BTreeSet<NodeId>,
    /// On the leader: how far each node's log is known to match.
    pub matched: BTreeMap<NodeId, u64>,
    /// On the leader: followers that have committed entries that it lacks.
    pub ahead: BTreeSet<NodeId>,
    /// Directors whose consent this sole voter needs before it campaigns.
    pub awaited: BTreeSet<NodeId>,
}

impl RaftStatus {
    /// Whether changes can be made, as far as this node knows: there is a leader, and if that is this node, it has a majority.
    #[must_use]
    pub fn is_led(&self) -> bool {
        self.leader.is_some() && (!self.leading || self.backed)
    }

    /// The voters as the lease counts them. A sole voter without consent is no majority, and `no_quorum` applies.
    #[must_use]
    pub fn lease_voters(&self) -> BTreeSet<NodeId> {
        &self.voters | &self.awaited
    }

    /// Whether this node votes.
    #[must_use]
    pub fn votes(&self) -> bool {
        self.voters.contains(&self.id)
    }

    /// Who votes. A node that has just joined knows the members but no configuration, until the leader sends it a snapshot: it takes those who ought to.
    #[must_use]
    pub fn voters_of(&self, state: &State) -> BTreeSet<NodeId> {
        match self.voters.is_empty() {
            true => membership::voters(state.members()),
            false => self.voters.clone(),
        }
    }

    /// Voters and learners, and how far each of them is, as this leader knows it.
    #[must_use]
    pub fn configuration(&self) -> Configuration<'_> {
        Configuration {
            voters: &self.voters,
            learners: &self.learners,
            leader: self.id,
            matched: &self.matched,
            heard: &self.heard,
            commit: self.commit,
        }
    }
}
