//! Released functions that were superseded by one with more arguments.

use lvsmesh_core::state::State;
use lvsmesh_core::version::LEVEL;

use crate::backup::encode_for;
use crate::internal::v1::SnapshotHeader;

#[must_use]
pub fn encode(header: SnapshotHeader, state: &State) -> Vec<u8> {
    encode_for(LEVEL, header, state)
}
