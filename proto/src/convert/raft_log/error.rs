//! Why bytes are no entry or snapshot, and which feature level reads them.

use lvsmesh_core::state::Inconsistent;
use lvsmesh_core::version::{LEVEL, OLDEST};

use crate::convert::document::Refused;

/// Bytes that are no entry, snapshot or message of this version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// Not the encoding at all.
    #[error("decode protobuf")]
    Protobuf(#[from] prost::DecodeError),
    /// A field is empty that never is, or it holds something that this version does not know.
    #[error("{field}: is missing, or of a kind that this version does not know")]
    Missing {
        /// `entry.command`.
        field: &'static str,
    },
    /// It was written for newer versions.
    #[error("it needs feature level {needed}, and this version has {LEVEL}")]
    TooNew {
        /// What it needs.
        needed: u32,
    },
    /// A field holds what it cannot hold.
    #[error("{field}: {value:?} is not {expected}")]
    Field {
        /// `candidate.grpc`.
        field: &'static str,
        /// What it holds.
        value: String,
        /// What it should hold.
        expected: &'static str,
    },
    /// A document cannot be read.
    #[error(transparent)]
    Document(#[from] Refused),
    /// The parts of a snapshot do not fit together.
    #[error(transparent)]
    Inconsistent(#[from] Inconsistent),
}

/// The oldest level goes without saying: bytes stay what older versions write.
pub(super) fn said(level: u32) -> u32 {
    if level > OLDEST { level } else { 0 }
}

/// A field that this version does not know would be overlooked, and this node disagree with those that know it.
pub(super) fn readable(needed: u32) -> Result<(), DecodeError> {
    if needed > LEVEL { Err(DecodeError::TooNew { needed }) } else { Ok(()) }
}
