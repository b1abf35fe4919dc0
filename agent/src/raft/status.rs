//! The state and status that the Raft thread publishes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use lvsmesh_core::fleet::node_down::Survivor;
use lvsmesh_core::membership::{self, Configuration};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::state::State;

/// The replicated state as of the last entry that this node has applied.
#[derive(Clone, Debug, Default)]
pub struct Applied {
    pub state: Arc<State>,
    /// W3C trace context of the `raft.apply` span of the last applied entry. Empty if there is no trace.
    pub traceparent: String,
    /// W3C trace context of the entry that created the current revision.
    pub revision_traceparent: String,
    /// Up to two earlier states, oldest first. All nodes checkpoint at the same log indexes, so that their states can
    /// be compared while the log grows.
    pub checkpoints: Vec<Arc<State>>,
}

impl Applied {
    /// Returns the trace context of the changes since `before`, or an empty string if there are none. A new revision
    /// takes precedence over later entries, so that `lvsctl trace` also shows a node that handles them together.
    pub(crate) fn traceparent_since(&self, before: &Self) -> &str {
        if self.state.revision() != before.state.revision() {
            &self.revision_traceparent
        } else if self.traceparent != before.traceparent {
            &self.traceparent
        } else {
            ""
        }
    }
}

/// This node's Raft status, published whenever it changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftStatus {
    pub id: NodeId,
    pub term: u64,
    /// The leader of the current term, if known.
    pub leader: Option<NodeId>,
    pub leading: bool,
    /// Whether this node is the leader and has committed an entry of its own term.
    pub settled: bool,
    /// Whether this node is the leader and has applied every entry of earlier terms. It then has the newest document
    /// and voters, although it may not have committed anything yet.
    pub is_up_to_date: bool,
    /// Whether this node is the leader and a majority of the voters, itself included, is recently active. A leader
    /// without a quorum commits nothing, but does not step down by itself.
    pub backed: bool,
    /// Voters of the applied configuration.
    pub voters: BTreeSet<NodeId>,
    /// Learners of the applied configuration.
    pub learners: BTreeSet<NodeId>,
    pub commit: u64,
    pub applied: u64,
    /// One-line error of the last log write, if it failed. Until a retry succeeds, the node neither votes nor
    /// acknowledges entries, and the other fields do not change.
    pub fault: Option<String>,
    /// Leader only: the voters and learners that recently sent a message, including the leader.
    pub heard: BTreeSet<NodeId>,
    /// Leader only: each node's match index.
    pub matched: BTreeMap<NodeId, u64>,
    /// Leader only: followers that have committed entries that the leader lacks.
    pub ahead: BTreeSet<NodeId>,
    /// Directors whose consent this sole voter needs before it campaigns.
    pub awaited: BTreeSet<NodeId>,
    /// The partner that an admin has declared down, until it knows of its demotion.
    pub declared_down: Option<NodeId>,
    /// Whether that partner has led alone too, so that the two logs cannot be merged.
    pub is_forked: bool,
}

impl RaftStatus {
    /// Returns whether changes appear possible: a leader is known, and if it is this node, it has a quorum.
    #[must_use]
    pub(crate) fn has_working_leader(&self) -> bool {
        self.leader.is_some() && (!self.leading || self.backed)
    }

    /// Returns the voters that count for the lease quorum. Includes the directors whose consent a sole voter awaits, so
    /// that it has no quorum until then and `no_quorum` applies.
    #[must_use]
    pub fn lease_voters(&self) -> BTreeSet<NodeId> {
        &self.voters | &self.awaited
    }

    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.voters.contains(&self.id)
    }

    /// Returns the voters. A node that has just joined has no configuration until it receives a snapshot, and returns
    /// the desired voters for the members of `state` instead.
    #[must_use]
    pub(crate) fn voters_of(&self, state: &State) -> BTreeSet<NodeId> {
        match self.voters.is_empty() {
            true => membership::voters(state.members()),
            false => self.voters.clone(),
        }
    }

    pub(crate) const fn survivor(&self) -> Survivor<'_> {
        Survivor {
            id: self.id,
            voters: &self.voters,
            learners: &self.learners,
            awaited: &self.awaited,
            declared_down: self.declared_down,
        }
    }

    /// Returns the leader's view of the configuration and of each node's replication progress. While the partner is
    /// declared down, no learner counts as active, so that none is promoted.
    #[must_use]
    pub fn configuration(&self) -> Configuration<'_> {
        Configuration {
            voters: &self.voters,
            learners: &self.learners,
            leader: self.id,
            matched: &self.matched,
            heard: if self.declared_down.is_some() { &self.voters } else { &self.heard },
            commit: self.commit,
        }
    }
}
