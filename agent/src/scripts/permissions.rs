//! Whether a file can be changed only by those who may: root, and the user that it runs as.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::unistd::geteuid;

use super::program::PATH;
use super::writers::{self, is_sticky};

/// The path of a program, which may be a name in `PATH`.
pub(super) fn locate(program: &str) -> Result<PathBuf, String> {
    if program.contains('/') {
        return Ok(program.into());
    }
    let mut places = PATH.split(':').map(|directory| Path::new(directory).join(program));
    places.find(|path| path.is_file()).ok_or_else(|| format!("`{program}` is not in {PATH}"))
}

/// Refuses a file that others than root and `user` could change or replace, at its given path or behind symbolic links.
/// Stricter than [`writers::check`]: the mode and the owner count even if nobody can make use of them at the moment.
pub(super) fn protected(file: &Path, user: u32) -> Result<(), String> {
    let unreadable = |error: std::io::Error| format!("{}: {error}", file.display());
    let real = fs::canonicalize(file).map_err(unreadable)?;
    for path in real.ancestors().chain(file.ancestors()) {
        let status = fs::symlink_metadata(path).map_err(unreadable)?;
        let shown = path.display();
        if !trusted(user).contains(&status.uid()) {
            return Err(format!("{shown} belongs to another user; run `chown -h root {shown}`"));
        }
        let shared = status.mode() & if status.gid() == 0 { 0o002 } else { 0o022 } != 0;
        if shared && !status.is_symlink() && !is_sticky(&status) {
            return Err(format!("other users can write {shown}; run `chmod go-w {shown}`"));
        }
    }
    writers::check(file, &trusted(user))
}

/// Who may modify the files of a script that runs as `user`.
pub(super) fn trusted(user: u32) -> [u32; 3] {
    [0, user, geteuid().as_raw()]
}
