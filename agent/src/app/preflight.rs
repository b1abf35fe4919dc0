//! What this machine should have, before the agent's parts start.

use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use lvsmesh_core::doctor::disk::run_dir_on_disk;
use lvsmesh_kernel::chain;
use lvsmesh_kernel::ipvs::Ipvs;
use lvsmesh_kernel::raw::raise_open_files;

use super::error::{AppError, system};
use crate::doctor::disk::is_in_memory;

/// A director whose kernel has no IPVS runs all the same: it votes, it may hold VIPs while there is no service, and a module may be loaded later.
pub(super) async fn warn_without_ipvs() {
    if let Err(error) = Ipvs::open().await {
        let hint = error.hint().unwrap_or_default();
        tracing::warn!(error = chain(&error), hint, "this director cannot forward traffic");
    }
}

/// Lets the agent open as many files as it may, and says how many: it keeps connections to other agents and to clients, and every probe needs one.
pub(super) fn open_files() -> u64 {
    /// The usual soft limit.
    const USUAL: u64 = 1024;
    match raise_open_files() {
        Ok(files) => files,
        Err(error) => {
            tracing::warn!(%error, "cannot read the open file limit");
            USUAL
        }
    }
}

/// Makes `run_dir`, and warns if it is on a disk.
pub(super) fn make_run_dir(run_dir: &Path) -> Result<(), AppError> {
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o755)
        .create(run_dir)
        .map_err(system(format!("create run_dir {}", run_dir.display())))?;
    if !is_in_memory(run_dir) {
        tracing::warn!("{}", run_dir_on_disk(&run_dir.display().to_string()));
    }
    Ok(())
}
