//! What can go wrong with the log, with a proposal, and with a peer's batch.

use std::time::Duration;

use lvsmesh_core::model::NodeId;
use lvsmesh_proto::convert::DecodeError;

use super::storage::StoreError;

/// Why Raft cannot start, or why it ended.
#[derive(Debug, thiserror::Error)]
pub enum RaftError {
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A log entry that this version cannot decode.
    #[error("this version of lvs-agent cannot read entry {index} of the Raft log")]
    Entry {
        index: u64,
        #[source]
        source: DecodeError,
    },
    /// A snapshot that this version cannot decode.
    #[error("this version of lvs-agent cannot read the Raft snapshot at entry {index}")]
    Snapshot {
        index: u64,
        #[source]
        source: DecodeError,
    },
    /// The system has no thread or no random number for it.
    #[error("cannot start the Raft thread")]
    System(#[source] std::io::Error),
}

impl RaftError {
    /// What the operator can do about it, where we know.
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

/// Why a proposal has no outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Another node leads, or none does. Nothing happened.
    #[error("this node is not the leader")]
    NotLeader {
        /// Who does, if that is known.
        leader: Option<NodeId>,
    },
    /// Leadership is being handed over, or too much waits to be committed. Nothing happened.
    #[error("the leader is not accepting changes at the moment")]
    Busy,
    /// The configuration cannot be changed like this, or not yet. Nothing happened.
    #[error(
        "another Raft membership change is in progress, or this one is not valid for the current membership"
    )]
    Configuration,
    /// A member might not be able to read the entry. Nothing happened.
    #[error(
        "the Raft log entry requires cluster version {needed}, but the fleet is at cluster version {cluster_version}"
    )]
    NotFinalized {
        /// The entry's feature level.
        needed: u32,
        /// That of the fleet.
        cluster_version: u32,
    },
    /// Another leader has overwritten the entry. Almost certainly nothing happened.
    #[error("leadership changed before the change was committed")]
    Lost,
    /// Nobody knows yet whether it happened.
    #[error("no majority confirmed the change within {} s", after.as_secs())]
    TimedOut {
        /// How long was waited.
        after: Duration,
    },
    /// The log cannot be written at the moment. Nothing happened.
    #[error("this node's Raft log cannot be written")]
    Disk,
    /// The raft thread has ended. Nobody knows whether it happened.
    #[error("the agent is stopping")]
    Stopped,
}

/// A batch of messages that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadBatch {
    /// It cannot be decoded.
    #[error("messages: invalid Raft encoding")]
    Encoding(#[from] prost::DecodeError),
    /// A message in it names another sender.
    #[error(
        "messages: a Raft message names node {found} as its sender, but node {from} sent the batch"
    )]
    Sender {
        /// Who sent the batch.
        from: NodeId,
        /// Who the message says sent it.
        found: NodeId,
    },
}
