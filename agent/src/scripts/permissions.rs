//! Whether a file can be changed only by those who may: root, and the user that it runs as.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::unistd::geteuid;

use super::program::PATH;

const STICKY: u32 = 0o1000;

/// The path of a program, which may be a name in `PATH`.
pub(super) fn locate(program: &str) -> Result<PathBuf, String> {
    if program.contains('/') {
        return Ok(program.into());
    }
    let mut places = PATH.split(':').map(|directory| Path::new(directory).join(program));
    places.find(|path| path.is_file()).ok_or_else(|| format!("`{program}` is not in {PATH}"))
}

/// Refuses a file that others than root and `user` could change or replace, at its given path or behind symbolic links.
pub(super) fn protected(file: &Path, user: u32) -> Result<(), String> {
    let unreadable = |error: std::io::Error| format!("{}: {error}", file.display());
    let real = fs::canonicalize(file).map_err(unreadable)?;
    for path in real.ancestors().chain(file.ancestors()) {
        let status = fs::symlink_metadata(path).map_err(unreadable)?;
        let shown = path.display();
        if ![0, user, geteuid().as_raw()].contains(&status.uid()) {
            return Err(format!("{shown} belongs to another user; run `chown -h root {shown}`"));
        }
        let shared = status.mode() & if status.gid() == 0 { 0o002 } else { 0o022 } != 0;
        // In a sticky directory only an entry's owner can replace it.
        if shared && !status.is_symlink() && !(status.is_dir() && status.mode() & STICKY != 0) {
            return Err(format!("other users can write {shown}; run `chmod go-w {shown}`"));
        }
    }
    Ok(())
}
