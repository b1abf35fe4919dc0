//! Log entries, snapshots, and what they are made of.

mod amendment;
mod authorities;
mod drain;
mod entry;
mod error;
mod events;
mod excerpt;
mod hash;
mod operators;
mod overrule;
mod parts;
mod snapshot;
mod tokens;
mod trial;

pub use entry::{Entry, decode_entry, encode_entry, encode_entry_at};
pub use error::DecodeError;
pub(crate) use excerpt::encode_excerpt;
pub use hash::hash_state;
pub use snapshot::{decode_snapshot, encode_snapshot, is_amended};

#[cfg(test)]
mod tests;
