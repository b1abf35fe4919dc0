//! Errors from restoring a snapshot.

use crate::model::NodeId;

/// A snapshot that no sequence of commands could have produced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Inconsistent {
    /// Revisions are not consecutive, or there are too many.
    #[error("history: found revision {found}, expected {expected}")]
    History { expected: u64, found: u64 },
    /// A revision's delta does not apply to the next revision's document.
    #[error("history: cannot reconstruct revision {revision} from the next one")]
    Document { revision: u64 },
    /// A node's ID or name is duplicated, or the ID has not been assigned yet.
    #[error("members: node {id} (`{name}`) is listed twice or has not joined yet")]
    Member { id: NodeId, name: String },
}
