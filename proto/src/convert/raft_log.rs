//! Encoding and decoding of Raft log entries and snapshots.

mod adaptive_policy;
mod address_report;
mod change_confirmation;
mod common_types;
mod document_delta;
mod drain;
mod entry;
mod error;
mod events;
mod key_rotation;
mod operators;
mod overrides;
mod recent_changes;
mod removals;
mod route_reports;
pub(super) mod snapshot;
mod state_hash;
mod tokens;

pub use entry::{Entry, decode_entry, encode_entry, encode_entry_at};
pub use error::DecodeError;
pub use snapshot::{decode_snapshot, encode_snapshot};
pub use state_hash::hash_state;

#[cfg(test)]
mod tests;
