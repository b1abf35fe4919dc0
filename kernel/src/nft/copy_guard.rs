//! The nftables table that keeps local users from sending to the sync daemons of the copy, or to the agent in their
//! place. A forged record would give a client's connection to another server.

use lvsmesh_core::kernel_diff::ipvs_settings::COPY_GROUP;
use nix::unistd::geteuid;

use super::{apply_script, run_nft};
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
        if self.listing.is_some() && list().await == self.listing {
            return Ok(());
        }
        apply_script("set nftables table", TABLE, &render_script(geteuid().as_raw())).await?;
        self.listing = list().await;
        Ok(())
    }

    pub(crate) async fn remove(&mut self) -> Result<(), KernelError> {
        self.listing = None;
        apply_script("remove nftables table", TABLE, &render_deletion()).await
    }
}

async fn list() -> Option<Vec<u8>> {
    let output = run_nft("read nftables table", TABLE, &["list", "table", "inet", TABLE], "").await;
    output.ok().flatten().filter(|it| it.status.success()).map(|it| it.stdout)
}

fn render_deletion() -> String {
    format!("add table inet {TABLE}\ndelete table inet {TABLE}\n")
}

/// The kernel's own socket has no user, so the rule does not match its packets.
fn render_script(user: u32) -> String {
    let deletion = render_deletion();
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
