//! Maintains the nftables table that blocks the VIPs of a director that a mandatory tracked item excludes.
//!
//! A marker file records that the table exists, so that it is removed after a crash, and so that a machine that never
//! had it never runs `nft`. The file is in the data directory, because a container loses its run directory.

use std::path::{Path, PathBuf};
use std::time::Duration;

use lvsmesh_core::kernel_planner::internal::BlockedVips;
use lvsmesh_kernel::internal::{
    delete_exclusion_table, has_exclusion_rules, replace_exclusion_table,
};
use lvsmesh_kernel::{KernelError, chain};
use tokio::time::timeout;

const MARKER_FILE: &str = "exclusion-table";

/// Maximum wait for the disk, which must not delay the table's next change.
const MARKER_TIMEOUT: Duration = Duration::from_millis(250);

#[derive(Debug, PartialEq, Eq)]
enum Contents {
    Absent,
    /// A previous agent, or a call that timed out, may have created the table.
    Unknown,
    Rules(BlockedVips),
}

#[derive(Debug)]
pub(crate) struct ExclusionTable {
    marker: PathBuf,
    contents: Contents,
}

impl ExclusionTable {
    pub(crate) fn in_data_dir(data_dir: &Path) -> Self {
        let marker = data_dir.join(MARKER_FILE);
        let contents = if marker.exists() { Contents::Unknown } else { Contents::Absent };
        Self { marker, contents }
    }

    pub(crate) fn may_exist(&self) -> bool {
        self.contents != Contents::Absent
    }

    pub(crate) fn is_known_to_exist(&self) -> bool {
        matches!(self.contents, Contents::Rules(_))
    }

    /// Makes the table block `vips`, or removes it if there are none. Returns a warning if that fails.
    pub(crate) async fn block_vips(&mut self, vips: &BlockedVips) -> Option<String> {
        let (result, consequence) = if vips.is_empty() {
            (self.delete_table().await, "packets to the VIPs may still be dropped")
        } else {
            (
                self.replace_table(vips).await,
                "clients that have its MAC address can still reach the VIPs",
            )
        };
        result.err().map(|error| format!("{consequence}: {}", chain(&error)))
    }

    async fn replace_table(&mut self, vips: &BlockedVips) -> Result<(), KernelError> {
        let is_current = matches!(&self.contents, Contents::Rules(rules) if rules == vips);
        if is_current && has_exclusion_rules().await {
            return Ok(());
        }
        // Record the table first, so that it is removed even after a crash.
        if let Ok(Err(error)) = timeout(MARKER_TIMEOUT, tokio::fs::write(&self.marker, "")).await {
            tracing::warn!(%error, path = %self.marker.display(), "cannot record the nftables table");
        }
        let result = replace_exclusion_table(vips).await;
        match &result {
            Ok(()) => {
                tracing::info!(vips = vips.len(), "dropping clients' packets to the VIPs");
                self.contents = Contents::Rules(vips.clone());
            }
            Err(error) if error.is_uncertain() => self.contents = Contents::Unknown,
            Err(_) => {}
        }
        if !self.may_exist() {
            self.remove_marker().await;
        }
        result
    }

    async fn delete_table(&mut self) -> Result<(), KernelError> {
        if self.may_exist() {
            delete_exclusion_table().await?;
            tracing::info!("no longer dropping clients' packets to the VIPs");
            self.contents = Contents::Absent;
            self.remove_marker().await;
        }
        Ok(())
    }

    /// A marker that remains costs only one more deletion.
    async fn remove_marker(&self) {
        drop(timeout(MARKER_TIMEOUT, tokio::fs::remove_file(&self.marker)).await);
    }
}
