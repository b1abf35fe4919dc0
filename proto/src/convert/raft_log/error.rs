//! Decoding errors and feature level checks for log entries and snapshots.

use lvsmesh_core::state::Inconsistent;
use lvsmesh_core::version::LEVEL;

use crate::convert::document::Refused;

/// Error from decoding a log entry, a snapshot or a peer message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are not valid protobuf.
    #[error("decode protobuf")]
    Protobuf(#[from] prost::DecodeError),
    /// A required field is absent, or has a variant that this version does not support.
    #[error("{field}: is missing, or of a kind that this version does not know")]
    Missing {
        /// Path of the field, such as `entry.command`.
        field: &'static str,
    },
    /// The data requires a higher feature level than this version has.
    #[error("it needs feature level {needed}, and this version has {LEVEL}")]
    TooNew { needed: u32 },
    /// A field has an invalid value.
    #[error("{field}: {value:?} is not {expected}")]
    Field {
        /// Path of the field, such as `candidate.grpc`.
        field: &'static str,
        value: String,
        expected: &'static str,
    },
    #[error(transparent)]
    Document(#[from] Refused),
    /// The parts of a snapshot contradict each other.
    #[error(transparent)]
    Inconsistent(#[from] Inconsistent),
}

/// Rejects data of a newer feature level. Protobuf would skip its unknown fields, and this node would diverge from the
/// nodes that decode them.
pub(super) fn check_feature_level(needed: u32) -> Result<(), DecodeError> {
    if needed > LEVEL { Err(DecodeError::TooNew { needed }) } else { Ok(()) }
}
