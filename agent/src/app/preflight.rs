//! Checks and prepares this machine before the agent's components start.

use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use lvsmesh_core::doctor::disk::run_dir_on_disk;
use lvsmesh_core::error_chain::chain;
use lvsmesh_kernel::ipvs::Ipvs;
use lvsmesh_kernel::raw::raise_open_files;

use super::error::{AppError, system_error};
use crate::doctor::disk::is_in_memory;

/// Logs a warning if the kernel has no IPVS. The director still runs: it votes, it may hold VIPs while there is no
/// service, and the module may be loaded later.
pub(super) async fn warn_without_ipvs() {
    if let Err(error) = Ipvs::open().await {
        let hint = error.hint().unwrap_or_default();
        tracing::warn!(error = chain(&error), hint, "this director cannot forward traffic");
    }
}

/// Raises the open file limit to its maximum and returns it. Connections to other agents and clients, and every probe,
/// each need a file descriptor.
pub(super) fn raise_open_file_limit() -> u64 {
    const DEFAULT_SOFT_LIMIT: u64 = 1024;
    match raise_open_files() {
        Ok(files) => files,
        Err(error) => {
            tracing::warn!(%error, "cannot read the open file limit");
            DEFAULT_SOFT_LIMIT
        }
    }
}

/// Creates `run_dir`, and warns if it is on a disk.
pub(super) fn create_run_dir(run_dir: &Path) -> Result<(), AppError> {
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o755)
        .create(run_dir)
        .map_err(system_error(format!("create run_dir {}", run_dir.display())))?;
    if !is_in_memory(run_dir) {
        tracing::warn!("{}", run_dir_on_disk(&run_dir.display().to_string()));
    }
    Ok(())
}
