//! Checks that only root and the user that runs a script can modify it.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::unistd::geteuid;

use super::program::PATH;
use super::writers::{self, is_sticky};

/// Resolves a program to its path. A name without a slash is looked up in `PATH`.
pub(super) fn locate_program(program: &str) -> Result<PathBuf, String> {
    if program.contains('/') {
        return Ok(program.into());
    }
    let mut candidates = PATH.split(':').map(|directory| Path::new(directory).join(program));
    candidates.find(|path| path.is_file()).ok_or_else(|| format!("`{program}` is not in {PATH}"))
}

/// Rejects a file that anyone except root and `user` could modify or replace, also through symbolic links. Stricter
/// than [`writers::check_only_trusted_writers`]: an unsafe mode or owner fails even if no user can exploit it now.
pub(super) fn check_protected(file: &Path, user: u32) -> Result<(), String> {
    let unreadable = |error: std::io::Error| format!("{}: {error}", file.display());
    let canonical = fs::canonicalize(file).map_err(unreadable)?;
    for path in canonical.ancestors().chain(file.ancestors()) {
        let metadata = fs::symlink_metadata(path).map_err(unreadable)?;
        let display_path = path.display();
        if !trusted_uids(user).contains(&metadata.uid()) {
            return Err(format!(
                "{display_path} belongs to another user; run `chown -h root {display_path}`"
            ));
        }
        let writable_by_others =
            metadata.mode() & if metadata.gid() == 0 { 0o002 } else { 0o022 } != 0;
        if writable_by_others && !metadata.is_symlink() && !is_sticky(&metadata) {
            return Err(format!(
                "other users can write {display_path}; run `chmod go-w {display_path}`"
            ));
        }
    }
    writers::check_only_trusted_writers(file, &trusted_uids(user))
}

/// Returns the UIDs that may modify the files of a script that runs as `user`.
pub(super) fn trusted_uids(user: u32) -> [u32; 3] {
    [0, user, geteuid().as_raw()]
}
