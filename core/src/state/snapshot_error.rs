//! What is wrong with a snapshot's parts.

use crate::model::NodeId;

/// A snapshot that no sequence of commands can have led to.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Inconsistent {
    /// Revisions are not consecutive, or more than are kept.
    #[error("history: found revision {found}, expected {expected}")]
    History {
        /// What the one before it, or the limit, asks for.
        expected: u64,
        /// What is there.
        found: u64,
    },
    /// A revision is kept as what it changes of a document that is not the next one.
    #[error("history: cannot reconstruct revision {revision} from the next one")]
    Document {
        /// Its number.
        revision: u64,
    },
    /// A node's id or name is there twice, or the id is one that was not given yet.
    #[error("members: node {id} (`{name}`) is listed twice or has not joined yet")]
    Member {
        /// Its id.
        id: NodeId,
        /// Its name.
        name: String,
    },
}
