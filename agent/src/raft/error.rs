//! Errors of the Raft thread, of proposals, and of incoming message batches.

use std::time::Duration;

use lvsmesh_core::model::NodeId;
use lvsmesh_proto::convert::DecodeError;

use super::storage::StoreError;

/// A fatal error that prevents the Raft thread from starting or continuing.
#[derive(Debug, thiserror::Error)]
pub enum RaftError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("this version of lvs-agent cannot read entry {index} of the Raft log")]
    Entry {
        index: u64,
        #[source]
        source: DecodeError,
    },
    #[error("this version of lvs-agent cannot read the Raft snapshot at entry {index}")]
    Snapshot {
        index: u64,
        #[source]
        source: DecodeError,
    },
    /// Spawning the thread or obtaining a random number failed.
    #[error("cannot start the Raft thread")]
    System(#[source] std::io::Error),
}

impl RaftError {
    /// Returns advice for the operator, if there is any.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Store(error) => error.hint(),
            Self::Entry { .. } | Self::Snapshot { .. } => Some(
                "a newer version wrote it: upgrade this node; a fleet cannot be downgraded once its upgrade is finalized".to_owned(),
            ),
            Self::System(_) => None,
        }
    }
}

/// The reason why a proposal or membership change failed, or could not be confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This node is not the leader. The proposal had no effect.
    #[error("this node is not the leader")]
    NotLeader {
        /// The current leader, if known.
        leader: Option<NodeId>,
    },
    /// A leadership transfer is in progress, too much data is uncommitted, or the cluster version is yet to be raised.
    /// The proposal had no effect.
    #[error("the leader is not accepting changes at the moment")]
    Busy,
    /// The membership change is invalid, or another one is pending. The proposal had no effect.
    #[error(
        "another Raft membership change is in progress, or this one is not valid for the current membership"
    )]
    Configuration,
    /// Another leader has overwritten the entry. The proposal almost certainly had no effect.
    #[error("leadership changed before the change was committed")]
    Lost,
    /// The entry was not committed in time, but may still be.
    #[error("no majority confirmed the change within {} s", after.as_secs())]
    TimedOut { after: Duration },
    /// The log is currently not writable. The proposal had no effect.
    #[error("this node's Raft log cannot be written")]
    Disk,
    /// The Raft thread has exited. The entry may or may not have been committed.
    #[error("the agent is stopping")]
    Stopped,
}

/// An invalid batch of Raft messages from a peer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadBatch {
    #[error("messages: invalid Raft encoding")]
    Encoding(#[from] prost::DecodeError),
    /// A message's `from` field differs from the batch's sender.
    #[error(
        "messages: a Raft message names node {found} as its sender, but node {from} sent the batch"
    )]
    Sender {
        /// The node that sent the batch.
        from: NodeId,
        /// The sender named in the message.
        found: NodeId,
    },
}
