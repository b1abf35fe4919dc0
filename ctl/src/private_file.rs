//! Files that only their owner may read.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// Creates or atomically replaces `file`, with mode 0600.
pub(crate) fn write_private(file: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut name = file.as_os_str().to_owned();
    name.push(".new");
    let temp_path = PathBuf::from(name);
    match fs::remove_file(&temp_path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let mut out =
        fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temp_path)?;
    let written = out.write_all(bytes).and_then(|()| out.sync_all());
    let result = written.and_then(|()| fs::rename(&temp_path, file));
    if result.is_err() {
        // Remove the partial file, so that it is not mistaken for a complete one. The original error takes precedence.
        drop(fs::remove_file(&temp_path));
    }
    result
}
