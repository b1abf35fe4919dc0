//! The cluster version in a snapshot. Versions 2 and 3 have no number there, and differ in `amended`.

use lvsmesh_core::state::{FIRST_VERSION, IMPLIED_VERSION, Rules};
use prost::Message as _;

use crate::internal::v1::Snapshot;

/// Returns the fields `amended` and `cluster_version`.
pub(crate) fn encode(version: u32) -> (bool, u32) {
    (Rules::at(version).stores_deltas, if version > IMPLIED_VERSION { version } else { 0 })
}

pub(crate) fn decode(snapshot: &Snapshot) -> u32 {
    let has_deltas = snapshot.amended || snapshot.history.iter().any(|it| it.change.is_some());
    snapshot.cluster_version.max(if has_deltas { IMPLIED_VERSION } else { FIRST_VERSION })
}

/// Returns the cluster version of an encoded snapshot, without decoding its state.
#[must_use]
pub fn snapshot_cluster_version(bytes: &[u8]) -> u32 {
    let VersionFields { amended, cluster_version } =
        VersionFields::decode(bytes).unwrap_or_default();
    decode(&Snapshot { amended, cluster_version, ..Snapshot::default() })
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct VersionFields {
    #[prost(bool, tag = "13")]
    amended: bool,
    #[prost(uint32, tag = "80")]
    cluster_version: u32,
}
