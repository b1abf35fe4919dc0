//! Turns `expire_nodest_conn` off while real servers that are still healthy leave the IPVS table.
//!
//! If the sysctl is on when a real server or its service is removed, the kernel deletes all its connection entries
//! (`__ip_vs_del_dest` in `ip_vs_ctl.c`). Otherwise they stay, and work again once the real server is back. Connection
//! sync would not restore them, because it sends nothing for an idle connection. Any later removal with the sysctl on
//! deletes them too, even in another service (`ip_vs_expire_nodest_conn_flush` in `ip_vs_conn.c`).

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::kernel_diff::{Action, HostAction, Op, Sysctl, TableAction};
use lvsmesh_core::kernel_target::EXPIRE_NODEST_CONN;
use lvsmesh_kernel::{Kernel, KernelError, Scope};

/// A period during which removals keep their connection entries. The default value has changed nothing.
#[derive(Debug, Default)]
#[must_use]
pub(crate) struct ExpiryPause {
    /// The sysctl's value before the pause, unless it was off.
    previous: Option<i64>,
}

impl ExpiryPause {
    /// Turns the sysctl off if it is on.
    ///
    /// # Errors
    ///
    /// If the sysctl cannot be read or written.
    pub(crate) async fn begin<K: Kernel>(kernel: &mut K) -> Result<Self, KernelError> {
        let scope = Scope { sysctls: [sysctl()].into(), ..Scope::default() };
        let observed = kernel.observe(&scope).await?;
        let previous = observed.sysctls.get(&sysctl()).copied().filter(|value| *value != 0);
        if previous.is_some() {
            kernel.perform(&set_sysctl(0)).await?;
        }
        Ok(Self { previous })
    }

    /// Begins a pause if `ops` remove a service or, on a standby, a real server, and do not write the sysctl
    /// themselves. A failure is ignored, because the removal matters more than the entries.
    pub(crate) async fn for_removals<K: Kernel>(
        kernel: &mut K,
        ops: &[Op],
        is_standby: bool,
    ) -> Self {
        let needs_pause = ops.iter().any(|op| {
            matches!(op.action, Action::Table(TableAction::RemoveService(_)))
                || (is_standby
                    && matches!(op.action, Action::Table(TableAction::RemoveDestination(..))))
        });
        let writes_sysctl = ops.iter().any(|op| {
            matches!(&op.action, Action::Host(HostAction::SetSysctl { name, .. }) if *name == sysctl())
        });
        if needs_pause && !writes_sysctl {
            Self::begin(kernel).await.unwrap_or_default()
        } else {
            Self::default()
        }
    }

    /// Restores the sysctl. If that fails, the reconciler corrects it only if the plan sets it; otherwise it stays off.
    pub(crate) async fn end<K: Kernel>(self, kernel: &mut K) {
        let Some(value) = self.previous else { return };
        if let Err(error) = kernel.perform(&set_sysctl(value)).await {
            tracing::warn!(error = %chain(&error), "cannot turn {EXPIRE_NODEST_CONN} back on");
        }
    }
}

fn sysctl() -> Sysctl {
    Sysctl(format!("net/ipv4/vs/{EXPIRE_NODEST_CONN}"))
}

fn set_sysctl(value: i64) -> Action {
    HostAction::SetSysctl { name: sysctl(), value }.into()
}
