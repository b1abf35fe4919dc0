//! Atomic writes of files that contain secrets and that only their owner may read.

use std::fs::File;
use std::io;
use std::path::Path;

use lvsmesh_common::atomic_file;

/// Atomically replaces the file at `path` with one of mode 0600, and syncs it to disk.
///
/// # Errors
///
/// If the file cannot be written. The previous content then remains.
pub(crate) fn write(path: &Path, text: &str) -> io::Result<()> {
    atomic_file::replace(path, text.as_bytes(), 0o600, File::sync_all)?;
    atomic_file::sync_directory_of(path)
}
