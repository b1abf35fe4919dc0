//! Takes everything of ours out of a machine that leaves its fleet.

use lvsmesh_core::plan::{NodePlan, Plan, teardown as undo};
use lvsmesh_kernel::{Kernel, KernelError, Scope};

use super::execute::perform;
use crate::node::owned_kernel_objects::{OwnedError, OwnerRecord};

/// `lvs-agent leave`: removes everything of ours from the kernel and restores the sysctls. Returns what could not be undone, one line each; that stays in
/// the record.
///
/// # Errors
///
/// If the record cannot be read or written, or the kernel not be read.
pub async fn teardown<K: Kernel>(
    kernel: &mut K,
    record: &OwnerRecord,
) -> Result<Vec<String>, TeardownError> {
    let owned = record.load()?;
    let scope = Scope::of(!owned.services.is_empty(), &NodePlan::default(), &owned);
    let observed = kernel.observe(&scope).await?;
    let Plan { ops, record: before, settled, .. } = undo(&observed, &owned);
    record.store(&before)?;
    let failures = perform(kernel, &ops).await.failures;
    record.store(if failures.is_empty() { &settled } else { &before })?;
    Ok(failures.into_iter().map(|failure| failure.text).collect())
}

/// Why [`teardown`] did nothing, or stopped half-way.
#[derive(Debug, thiserror::Error)]
pub enum TeardownError {
    #[error(transparent)]
    Record(#[from] OwnedError),
    #[error(transparent)]
    Kernel(#[from] KernelError),
}
