//! The history in a snapshot of cluster version 2, which has the whole document of every revision.
//!
//! A follower still writes it if it compacts its log before a leader has raised the cluster version.

use lvsmesh_core::state::History;

use crate::convert::DecodeError;
use crate::convert::raft_log::snapshot::{decode_revision, encode_full_revision};
use crate::internal::v1::StoredRevision;

/// Returns the revisions, newest first.
pub(crate) fn encode(history: &History) -> impl Iterator<Item = StoredRevision> {
    history.revisions().map(|revision| encode_full_revision(&revision.summary, &revision.document))
}

pub(crate) fn decode(oldest_first: Vec<StoredRevision>) -> Result<History, DecodeError> {
    let revisions = oldest_first.into_iter().map(decode_revision).collect::<Result<_, _>>()?;
    Ok(History::from_revisions(revisions)?)
}
