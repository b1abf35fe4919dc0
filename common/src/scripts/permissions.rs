//! Checks that only root and the user that runs a script can modify it.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::writers::{self, check_component};

/// The `PATH` of started programs. They inherit nothing from the agent's environment, which contains systemd's sockets.
pub const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Why a script is not started.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// A file, user or group does not exist, or this process cannot look it up.
    #[error("{0}")]
    Missing(String),
    /// A file has the wrong owner or mode.
    #[error("{0}")]
    Permissions(String),
}

/// Resolves a program to its path. A name without a slash is looked up in `PATH`.
pub(super) fn locate_program(program: &str) -> Result<PathBuf, String> {
    if program.contains('/') {
        return Ok(program.into());
    }
    let mut candidates = PATH.split(':').map(|directory| Path::new(directory).join(program));
    candidates.find(|path| path.is_file()).ok_or_else(|| format!("`{program}` is not in {PATH}"))
}

/// Checks a file and every directory above it, also through symbolic links.
///
/// # Errors
///
/// Fails if a UID outside `trusted` could modify or replace it. An unsafe mode or owner fails even if no user can
/// exploit it now.
pub fn check_protected(file: &Path, trusted: &[u32]) -> Result<(), Refusal> {
    let unreadable =
        |error: std::io::Error| Refusal::Missing(format!("{}: {error}", file.display()));
    let canonical = fs::canonicalize(file).map_err(unreadable)?;
    for path in canonical.ancestors().chain(file.ancestors()) {
        let metadata = fs::symlink_metadata(path).map_err(unreadable)?;
        check_component(path, &metadata, trusted, || metadata.gid() != 0)
            .map_err(Refusal::Permissions)?;
    }
    writers::check_only_trusted_writers(file, trusted).map_err(Refusal::Permissions)
}
