//! Files that only their owner may read.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// Writes the file whole or not at all, in place of one that is there.
pub(crate) fn write_private(file: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut name = file.as_os_str().to_owned();
    name.push(".new");
    let unfinished = PathBuf::from(name);
    match fs::remove_file(&unfinished) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let mut out =
        fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&unfinished)?;
    let written = out.write_all(bytes).and_then(|()| out.sync_all());
    let moved = written.and_then(|()| fs::rename(&unfinished, file));
    if moved.is_err() {
        // What is left would be taken for the whole; that it cannot be removed is the smaller fault.
        drop(fs::remove_file(&unfinished));
    }
    moved
}
