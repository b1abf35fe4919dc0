//! Files that only their owner may read.

use std::fs::File;
use std::io;
use std::path::Path;

use lvsmesh_common::atomic_file;

/// Creates or atomically replaces `file`, with mode 0600.
pub(crate) fn write_private(file: &Path, bytes: &[u8]) -> io::Result<()> {
    atomic_file::replace(file, bytes, 0o600, File::sync_all)
}
