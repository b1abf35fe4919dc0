//! Maintains the nftables table that blocks the VIPs of a director that a mandatory tracked item excludes.
//!
//! Each update reads the table from the kernel, because a previous agent or a saved firewall may have left one.

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::kernel_target::BlockedVips;
use lvsmesh_kernel::KernelError;
use lvsmesh_kernel::{delete_exclusion_table, list_exclusion_table, replace_exclusion_table};

#[derive(Debug, Default, PartialEq, Eq)]
enum Contents {
    #[default]
    Absent,
    /// The table was found, or a call that timed out may have created it.
    Unknown,
    /// This agent has written the table, which then had this listing.
    Rules(BlockedVips, Option<Vec<u8>>),
}

#[derive(Debug, Default)]
pub(crate) struct ExclusionTable {
    contents: Contents,
}

impl ExclusionTable {
    pub(crate) fn may_exist(&self) -> bool {
        self.contents != Contents::Absent
    }

    pub(crate) fn is_known_to_exist(&self) -> bool {
        matches!(self.contents, Contents::Rules(..))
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
        if let Contents::Rules(rules, listing @ Some(_)) = &self.contents
            && rules == vips
            && list_exclusion_table().await == *listing
        {
            return Ok(());
        }
        let result = replace_exclusion_table(vips).await;
        match &result {
            Ok(()) => {
                tracing::info!(vips = vips.len(), "dropping clients' packets to the VIPs");
                self.contents = Contents::Rules(vips.clone(), list_exclusion_table().await);
            }
            Err(error) if error.is_uncertain() => self.contents = Contents::Unknown,
            Err(_) => {}
        }
        result
    }

    async fn delete_table(&mut self) -> Result<(), KernelError> {
        if !self.may_exist() && list_exclusion_table().await.is_some() {
            self.contents = Contents::Unknown;
        }
        if self.may_exist() {
            delete_exclusion_table().await?;
            tracing::info!("no longer dropping clients' packets to the VIPs");
            self.contents = Contents::Absent;
        }
        Ok(())
    }
}
