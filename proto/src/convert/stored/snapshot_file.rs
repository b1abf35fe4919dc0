//! A stored form of the snapshot file, whose header has the complete state and whose body is only an excerpt.

use crate::internal::v1::SnapshotHeader;

/// Removes the complete state from the header, if the header has it.
pub(crate) fn take_complete_state(header: &mut SnapshotHeader) -> Option<Vec<u8>> {
    let fields = [&mut header.newer_state, &mut header.state].map(std::mem::take);
    fields.into_iter().find(|bytes| !bytes.is_empty())
}
