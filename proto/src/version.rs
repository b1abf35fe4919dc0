//! Which build this is, and how a caller declares its feature level.

use lvsmesh_core::version::UNDECLARED;
use tonic::metadata::MetadataMap;

/// The commit that this was built from: `1a2b3c4`, or `unknown`.
pub const COMMIT: &str = env!("LVSMESH_COMMIT");

/// Version and commit: `0.2.0 (1a2b3c4)`.
pub const BUILD: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("LVSMESH_COMMIT"), ")");

/// It is metadata and no field, so that every call has it. An older agent that forwards a call drops it, together with the keys that it does not know.
const LEVEL_HEADER: &str = "lvsmesh-level";

/// Declares the feature level of the client on whose behalf a call is made.
pub fn declare(metadata: &mut MetadataMap, level: u32) {
    metadata.insert(LEVEL_HEADER, level.into());
}

/// The feature level that a call declares, or [`UNDECLARED`].
#[must_use]
pub fn declared(metadata: &MetadataMap) -> u32 {
    let level = metadata.get(LEVEL_HEADER).and_then(|level| level.to_str().ok()?.parse().ok());
    level.unwrap_or(UNDECLARED).max(UNDECLARED)
}
