//! Conversions between protobuf messages and the types of `lvsmesh_core`, with one file per message family.
//!
//! Decoding errors name the invalid field. Only [`lvsmesh_core::document`] validates the desired state: a protobuf
//! document is converted to the same value tree as a YAML document, and decoded by the same code.

mod director_health;
mod doctor_finding;
mod document;
mod ipvs;
mod notify_target;
mod own_interface;
mod raft_log;
mod secrets;
mod simulation;
mod status;
pub(crate) mod stored;

pub use document::Refused;
pub use ipvs::InvalidIpvsEntry;
pub use raft_log::{
    DecodeError, Entry, decode_entry, decode_snapshot, encode_entry, encode_entry_at,
    encode_snapshot, hash_state,
};
pub use stored::cluster_version::snapshot_cluster_version;

fn saturating_u32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

#[cfg(test)]
#[path = "../../core/src/document/arbitrary.rs"]
mod arbitrary;
#[cfg(test)]
use lvsmesh_core::model;
