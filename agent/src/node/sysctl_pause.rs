//! Turns an IPVS sysctl off while the table changes in a way that must not affect open connections.
//!
//! If `sloppy_tcp` is on while a director that is also a real server builds its table, the packets of its own
//! connections are hashed over an incomplete list of real servers. With the sysctl off, they pass IPVS.
//!
//! If `expire_nodest_conn` is on when a real server or its service is removed, the kernel deletes all its connection entries
//! (`__ip_vs_del_dest` in `ip_vs_ctl.c`). Otherwise they stay, and work again once the real server is back. Connection
//! sync would not restore them, because it sends nothing for an idle connection. Any later removal with the sysctl on
//! deletes them too, even in another service (`ip_vs_expire_nodest_conn_flush` in `ip_vs_conn.c`).

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::kernel_diff::{Action, HostAction, Op, Sysctl, TableAction};
use lvsmesh_core::kernel_target::EXPIRE_NODEST_CONN;
use lvsmesh_core::model::Scheduler;
use lvsmesh_kernel::{Kernel, KernelError, Scope};

const SLOPPY_TCP: &str = "sloppy_tcp";

/// A period during which a sysctl is off. The default value has changed nothing.
#[derive(Debug, Default)]
#[must_use]
pub(crate) struct SysctlPause {
    /// The sysctl and its value before the pause, unless it was off.
    previous: Option<(Sysctl, i64)>,
}

impl SysctlPause {
    /// Turns `expire_nodest_conn` off if it is on.
    ///
    /// # Errors
    ///
    /// If the sysctl cannot be read or written.
    pub(crate) async fn of_expiry<K: Kernel>(kernel: &mut K) -> Result<Self, KernelError> {
        Self::begin(kernel, sysctl(EXPIRE_NODEST_CONN)).await
    }

    /// Pauses the expiry if `ops` remove a service or, on a standby, a real server.
    pub(crate) async fn for_removals<K: Kernel>(
        kernel: &mut K,
        ops: &[Op],
        is_standby: bool,
    ) -> Self {
        let removes = |action: &TableAction| {
            matches!(action, TableAction::RemoveService(_))
                || (is_standby && matches!(action, TableAction::RemoveDestination(..)))
        };
        Self::around(kernel, sysctl(EXPIRE_NODEST_CONN), ops, removes).await
    }

    /// Pauses `sloppy_tcp` if `ops` add a service that uses `mh`.
    pub(crate) async fn for_hashed_services<K: Kernel>(kernel: &mut K, ops: &[Op]) -> Self {
        let adds = |action: &TableAction| matches!(action, TableAction::AddService(_, spec) if spec.scheduler == Scheduler::Mh.name());
        Self::around(kernel, sysctl(SLOPPY_TCP), ops, adds).await
    }

    /// Begins a pause if one of `ops` needs it, and none writes the sysctl itself. A failure is ignored, because the
    /// operations matter more.
    async fn around<K: Kernel>(
        kernel: &mut K,
        sysctl: Sysctl,
        ops: &[Op],
        needs_pause: impl Fn(&TableAction) -> bool,
    ) -> Self {
        let is_needed =
            ops.iter().any(|op| matches!(&op.action, Action::Table(it) if needs_pause(it)));
        let writes_sysctl = ops.iter().any(|op| {
            matches!(&op.action, Action::Host(HostAction::SetSysctl { name, .. }) if *name == sysctl)
        });
        if is_needed && !writes_sysctl {
            Self::begin(kernel, sysctl).await.unwrap_or_default()
        } else {
            Self::default()
        }
    }

    async fn begin<K: Kernel>(kernel: &mut K, name: Sysctl) -> Result<Self, KernelError> {
        let scope = Scope { sysctls: [name.clone()].into(), ..Scope::default() };
        let observed = kernel.observe(&scope).await?;
        let previous = observed.sysctls.get(&name).copied().filter(|value| *value != 0);
        if previous.is_some() {
            kernel.perform(&HostAction::SetSysctl { name: name.clone(), value: 0 }.into()).await?;
        }
        Ok(Self { previous: previous.map(|value| (name, value)) })
    }

    /// Restores the sysctl. If that fails, the reconciler corrects it only if the plan sets it; otherwise it stays off.
    pub(crate) async fn end<K: Kernel>(self, kernel: &mut K) {
        let Some((name, value)) = self.previous else { return };
        let restore = HostAction::SetSysctl { name: name.clone(), value }.into();
        if let Err(error) = kernel.perform(&restore).await {
            tracing::warn!(error = %chain(&error), "cannot turn {} back on", name.0);
        }
    }
}

fn sysctl(name: &str) -> Sysctl {
    Sysctl(format!("net/ipv4/vs/{name}"))
}
