//! Reads the stored snapshot and log, to restore the state machine from them.

use raft::eraftpb::EntryType;
use raft::{GetEntriesContext, StorageError};

use super::inputs_and_effects::{Committed, NodeEffect};
use crate::raft::storage::{LogStore, StoreError};

const REPLAY_CHUNK_BYTES: u64 = 1 << 20;

/// Returns the effects that restore the state machine up to the entry `last`. Configuration changes are skipped,
/// because the store has the resulting configuration.
pub(crate) fn read_stored_log(
    store: &impl LogStore,
    last: u64,
) -> Result<Vec<NodeEffect>, StoreError> {
    let mut effects = Vec::new();
    let mut next = 1;
    if let Some(snapshot) = store.stored_snapshot()? {
        let index = snapshot.get_metadata().index;
        next = index + 1;
        effects.push(NodeEffect::Restore { index, data: snapshot.data });
    }
    let end = last + 1;
    while next < end {
        let entries = store
            .entries(next, end, REPLAY_CHUNK_BYTES, GetEntriesContext::empty(false))
            .map_err(into_store_error)?;
        for entry in entries {
            next = entry.index + 1;
            if entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty() {
                effects.push(NodeEffect::Apply(Committed {
                    index: entry.index,
                    term: entry.term,
                    data: entry.data,
                    request: None,
                }));
            }
        }
    }
    Ok(effects)
}

/// Recovers the [`StoreError`] inside a raft-rs error, or wraps the error as a read failure.
pub(crate) fn into_store_error(error: raft::Error) -> StoreError {
    if let raft::Error::Store(StorageError::Other(source)) = error {
        return match source.downcast::<StoreError>() {
            Ok(error) => *error,
            Err(source) => StoreError::Io { action: "read", path: "(log)".into(), source },
        };
    }
    StoreError::Io { action: "read", path: "(log)".into(), source: Box::new(error) }
}
