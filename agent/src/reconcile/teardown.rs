//! Removes all of lvsmesh's kernel objects from a machine that leaves its fleet.

use lvsmesh_core::kernel_diff::left_behind;
use lvsmesh_core::kernel_diff::{NodePlan, Plan, SyncDaemon, teardown as undo};
use lvsmesh_kernel::{Kernel, KernelError, Scope};

use super::execute::execute_ops;
use crate::node::owned_kernel_objects::{OwnedError, OwnerRecord};

/// Removes all owned kernel objects and restores the sysctls, for `lvs-agent leave`. Returns one line per failed
/// operation. Objects that could not be removed stay in the ownership record. Logs what it leaves to other programs.
///
/// # Errors
///
/// Fails if the ownership record cannot be read or written, or the kernel state cannot be read.
pub(crate) async fn teardown<K: Kernel>(
    kernel: &mut K,
    record: &OwnerRecord,
) -> Result<Vec<String>, TeardownError> {
    let mut owned = record.load()?;
    if !owned.found.taken.is_empty() && kernel.has_other_vrrp_daemon().await {
        tracing::warn!(
            "the services that the fleet took over keep its last weights: restart keepalived to reset them"
        );
        // The daemon had these services first, and would not create them again.
        owned.services.retain(|key| !owned.found.taken.contains(key));
        owned.found.services.append(&mut owned.found.taken);
    }
    let has_services = !owned.services.is_empty() || !owned.found.services.is_empty();
    let scope = Scope::for_plan(has_services, &NodePlan::default(), &owned);
    let observed = kernel.observe(&scope).await?;
    let Plan { ops, record: before, settled, .. } = undo(&observed, &owned);
    for line in left_behind(&observed, &owned) {
        tracing::warn!("{line}");
    }
    record.store(&before)?;
    let failures = execute_ops(kernel, &ops).await.failures;
    if failures.is_empty() && owned.daemons.iter().any(SyncDaemon::is_for_copy) {
        kernel.set_copy_guard(false).await?;
    }
    record.store(if failures.is_empty() { &settled } else { &before })?;
    Ok(failures.into_iter().map(|failure| failure.description).collect())
}

/// An error that prevented or interrupted [`teardown`].
#[derive(Debug, thiserror::Error)]
pub enum TeardownError {
    #[error(transparent)]
    Record(#[from] OwnedError),
    #[error(transparent)]
    Kernel(#[from] KernelError),
}
