//! Which build this is, and how a caller declares its feature level.

use std::sync::OnceLock;

use lvsmesh_core::version::UNDECLARED;
use tonic::metadata::MetadataMap;

// Constants of earlier releases. They have the commit only if `LVSMESH_COMMIT` was set for the build.
#[doc(hidden)]
pub const COMMIT: &str = env!("LVSMESH_COMMIT");
#[doc(hidden)]
pub const BUILD: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("LVSMESH_COMMIT"), ")");

/// The results of [`commit`] and [`build`].
static PROGRAM: OnceLock<(&str, String)> = OnceLock::new();

/// Sets the commit of this program; later calls have no effect. Libraries do not embed it, so that a new commit does
/// not recompile them.
pub fn set_commit(commit: &'static str) {
    PROGRAM.get_or_init(|| (commit, format!("{} ({commit})", env!("CARGO_PKG_VERSION"))));
}

/// The commit that this program was built from: `1a2b3c4`, or `unknown`.
#[must_use]
pub fn commit() -> &'static str {
    PROGRAM.get().map_or(COMMIT, |(commit, _)| commit)
}

/// Version and commit: `0.3.0 (1a2b3c4)`.
#[must_use]
pub fn build() -> &'static str {
    PROGRAM.get().map_or(BUILD, |(_, build)| build)
}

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
