//! The build's version and commit, and the gRPC metadata in which a client declares its feature level.

use std::sync::OnceLock;

use tonic::metadata::MetadataMap;

/// The commit and the version string that [`commit`] and [`build`] return.
static BUILD_INFO: OnceLock<(&str, String)> = OnceLock::new();

/// Sets the commit of this program; later calls have no effect. Libraries do not embed it, so that a new commit does
/// not recompile them.
pub fn set_commit(commit: &'static str) {
    BUILD_INFO.get_or_init(|| (commit, format!("{} ({commit})", env!("CARGO_PKG_VERSION"))));
}

/// Returns the commit that this binary was built from, such as `1a2b3c4`, or `unknown`.
#[must_use]
pub fn commit() -> &'static str {
    BUILD_INFO.get().map_or("unknown", |(commit, _)| commit)
}

/// Returns the version and commit, such as `1.2.0 (1a2b3c4)`.
#[must_use]
pub fn build() -> &'static str {
    BUILD_INFO.get().map_or(concat!(env!("CARGO_PKG_VERSION"), " (unknown)"), |(_, build)| build)
}

/// Metadata key for the client's feature level. It is metadata instead of a field so that every call has it.
const LEVEL_HEADER: &str = "lvsmesh-level";

/// Sets the feature level of the client on whose behalf a call is made.
pub fn set_client_level(metadata: &mut MetadataMap, level: u32) {
    metadata.insert(LEVEL_HEADER, level.into());
}

/// Returns the feature level that a call declares.
#[must_use]
pub fn client_level(metadata: &MetadataMap) -> Option<u32> {
    metadata.get(LEVEL_HEADER)?.to_str().ok()?.parse().ok()
}
