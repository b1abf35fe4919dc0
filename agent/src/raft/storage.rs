//! Stable storage for the Raft log, hard state, applied index and configuration.
//!
//! Crash guarantees that `node` relies on:
//!
//! 1. If [`LogStore::write`] returns `Ok`, the whole batch survives a power cut. A crash during the write leaves all of
//!    the batch or none.
//! 2. If the write returns an error, the state of the batch is unknown. After a failed `fsync` the disk may have
//!    dropped pages that the next `fsync` would report as written, so a retry must follow [`LogStore::reopen`].
//! 3. `applied`, the configuration and the entries that led to it are updated atomically, so a node never replays a
//!    configuration change.
//! 4. A store that cannot be read completely is not opened, because a voter that has lost data could vote twice in one
//!    term.

mod grow_only_file;
mod log_index;
mod memory;
mod preallocation;
mod redb;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use lvsmesh_core::fleet::node_down::Declaration;
use lvsmesh_core::model::NodeId;
use raft::Storage;
use raft::eraftpb::{ConfState, Entry, Snapshot};

pub use self::memory::{Disk, Fault, MemoryStore};
pub use self::redb::RedbStore;
pub(crate) use log_index::LogMetadata;

/// Index of a new fleet's initial snapshot. Above 0, so that a node that joins with an empty log is always sent a
/// snapshot, which carries the configuration, rather than just entries.
pub const FIRST_INDEX: u64 = 1;

/// Term of a new fleet's initial snapshot.
pub const FIRST_TERM: u64 = 1;

/// The changes that one [`LogStore::write`] persists atomically.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Batch {
    /// Replaces the log, the configuration and the applied index.
    pub snapshot: Option<Snapshot>,
    /// Entries to append after the snapshot or the log. An entry with an existing index truncates the log at that
    /// index.
    pub entries: Vec<Entry>,
    /// Term, vote and commit index.
    pub hard_state: Option<raft::eraftpb::HardState>,
    /// The applied index, which must not exceed the commit index.
    pub applied: Option<u64>,
    /// The configuration as of `applied`.
    pub conf_state: Option<ConfState>,
    /// Stores or, with `Some(None)`, deletes the declaration that the partner is down.
    pub declaration: Option<Option<Declaration>>,
}

/// Stable storage for the Raft log and Raft's other persistent state.
///
/// Reads use [`raft::Storage`]. Its `snapshot` method never builds a snapshot: it returns the stored one, or records
/// the request for [`LogStore::take_wanted`].
pub trait LogStore: Storage {
    /// Returns the path to show in error messages.
    fn path(&self) -> &Path;

    /// Returns the ID of the node that owns this log, or `None` before [`LogStore::install`].
    fn id(&self) -> Option<NodeId>;

    /// Returns the stored applied index.
    fn applied(&self) -> u64;

    /// Returns the stored declaration that the partner is down.
    fn declaration(&self) -> Option<Declaration> {
        None
    }

    /// Initializes an empty store for node `id`. A fleet's first node starts from `initial_snapshot`. Any other node's
    /// log is empty until the leader sends a snapshot; its `initial_snapshot` has index 0, no configuration, and only
    /// lists the members.
    ///
    /// # Errors
    ///
    /// [`StoreError::Occupied`] if the store is already initialized, or [`StoreError::Io`].
    fn install(
        &mut self,
        id: NodeId,
        initial_snapshot: Option<&Snapshot>,
    ) -> Result<(), StoreError>;

    /// Makes a batch durable before it returns.
    ///
    /// # Errors
    ///
    /// Only if the device fails; the store is then unusable until [`LogStore::reopen`] succeeds.
    ///
    /// # Panics
    ///
    /// If the batch is inconsistent with the log: its entries leave a gap, or its applied index is beyond the log.
    fn write(&mut self, batch: &Batch) -> Result<(), StoreError>;

    /// Replaces the stored snapshot and deletes the entries that it covers. Keeps the last `keep` of them, so that
    /// slightly lagging followers need no snapshot.
    ///
    /// # Errors
    ///
    /// As [`LogStore::write`].
    ///
    /// # Panics
    ///
    /// If the snapshot is beyond the log.
    fn compact(&mut self, snapshot: &Snapshot, keep: u64) -> Result<(), StoreError>;

    /// Drops all cached data and reloads the store after a failed write. The store then has all of that write or none.
    ///
    /// # Errors
    ///
    /// If the device still fails, or has lost an earlier write.
    fn reopen(&mut self) -> Result<(), StoreError>;

    /// Returns whether the device has space for the writes of an election. A full device may accept one write and fail
    /// the next.
    fn has_room(&self) -> bool {
        true
    }

    /// Returns the stored snapshot with its data, if there is one.
    ///
    /// # Errors
    ///
    /// If the snapshot cannot be read.
    fn stored_snapshot(&self) -> Result<Option<Snapshot>, StoreError>;

    /// Returns and clears the set of nodes that need a newer snapshot than the stored one.
    fn take_wanted(&mut self) -> BTreeSet<u64>;
}

/// An error of a [`LogStore`].
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The device or the file system failed.
    #[error("cannot {action} the Raft log {path}", path = path.display())]
    Io {
        /// The failed operation, such as `open` or `write`.
        action: &'static str,
        path: PathBuf,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The log is inconsistent or incomplete.
    #[error("the Raft log {path} is corrupt: {fault}", path = path.display())]
    Damaged { path: PathBuf, fault: String },
    /// The log lacks entries that this node had acknowledged to the leader.
    #[error("the Raft log {path} has lost entries that this node had acknowledged, for example after a restore from an older disk image", path = path.display())]
    Regressed { path: PathBuf },
    #[error("the Raft log {path} is in use by another process", path = path.display())]
    InUse { path: PathBuf },
    /// The log has not been initialized for a node.
    #[error("the Raft log {path} is not initialized", path = path.display())]
    Vacant { path: PathBuf },
    /// The log is already initialized for a node.
    #[error("the Raft log {path} already belongs to node {id}", path = path.display())]
    Occupied { path: PathBuf, id: NodeId },
    /// An earlier write failed, so the state of the device is unknown.
    #[error("the Raft log {path} was closed after a failed write", path = path.display())]
    GivenUp { path: PathBuf },
}

impl StoreError {
    /// Returns advice for the operator, if there is any.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Damaged { .. } => Some(
                "this node must not vote with an incomplete log; run `lvs-agent join ADDRESS --replace` with the address of a healthy node to rejoin under the same name"
                    .to_owned(),
            ),
            Self::Regressed { .. } => Some(
                "this node could vote twice in one term; restart the agent (systemd does so automatically) to rejoin under a new ID".to_owned(),
            ),
            Self::InUse { .. } => {
                Some("another lvs-agent is using this data directory; stop it first".to_owned())
            }
            Self::Vacant { .. } => {
                Some("run `lvs-agent init` or `lvs-agent join ADDRESS` first".to_owned())
            }
            Self::Occupied { path, .. } => Some(format!(
                "to start over, remove the node with `lvsctl node remove` and move {} away",
                path.parent().unwrap_or(path).display()
            )),
            Self::Io { .. } | Self::GivenUp { .. } => {
                Some("check the disk and the kernel log, then start the agent again".to_owned())
            }
        }
    }
}
