//! The nftables table that keeps local users from sending to the sync daemons of the copy, or to the agent in their
//! place. A forged record would give a client's connection to another server.

use lvsmesh_core::kernel_diff::ipvs_settings::COPY_GROUP;
use nix::unistd::geteuid;

use super::{apply_script, list_table_as_text, render_deletion};
use crate::error::KernelError;

pub const TABLE: &str = "lvsmesh_copy";

/// Keeps the table in place.
#[derive(Debug, Default)]
pub(crate) struct CopyGuard {
    /// The table's listing after it was last written.
    listing: Option<Vec<u8>>,
}

impl CopyGuard {
    /// Writes the table, unless it is as this agent left it.
    pub(crate) async fn install(&mut self) -> Result<(), KernelError> {
        if self.listing.is_some() && list_table_as_text(TABLE).await == self.listing {
            return Ok(());
        }
        apply_script("set nftables table", TABLE, &render_script(geteuid().as_raw())).await?;
        self.listing = list_table_as_text(TABLE).await;
        Ok(())
    }

    pub(crate) async fn remove(&mut self) -> Result<(), KernelError> {
        self.listing = None;
        apply_script("remove nftables table", TABLE, &render_deletion(TABLE)).await
    }
}

/// The kernel's own socket has no user, so the rule does not match its packets.
fn render_script(user: u32) -> String {
    let deletion = render_deletion(TABLE);
    format!(
        "{deletion}table inet {TABLE} {{
  chain output {{
    type filter hook output priority raw; policy accept;
    ip daddr {COPY_GROUP} meta skuid != {user} drop
  }}
}}
"
    )
}
