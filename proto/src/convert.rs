//! Conversions between protobuf messages and the types of `lvsmesh_core`, with one file per message family.
//!
//! Decoding errors name the invalid field. Only [`lvsmesh_core::document`] validates the desired state: a protobuf
//! document is converted to the same value tree as a YAML document, and decoded by the same code.

mod director_health;
mod doctor_finding;
mod document;
mod ipvs;
mod own_interface;
mod raft_log;
mod simulation;
mod status;

pub use document::Refused;
pub use ipvs::InvalidIpvsEntry;
pub use raft_log::{
    DecodeError, Entry, decode_entry, decode_snapshot, encode_entry, encode_entry_at,
    encode_snapshot, hash_state, uses_delta_history,
};
pub(crate) use raft_log::{encode_legacy_snapshot, encode_snapshot_for_level};

#[cfg(test)]
#[path = "../../core/src/document/arbitrary.rs"]
mod arbitrary;
#[cfg(test)]
use lvsmesh_core::model;
