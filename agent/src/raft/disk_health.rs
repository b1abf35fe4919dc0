//! What the rest of the agent sees of the log's disk: failed writes, writes that hang, and a log that went backwards.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use lvsmesh_core::model::NodeId;
use lvsmesh_core::time::Mono;
use lvsmesh_kernel::chain;
use lvsmesh_kernel::clock::raw_now;
use tokio::sync::watch;

use super::node::OnFailure;
use super::status::RaftStatus;
use super::storage::{LogStore, StoreError};
use crate::telemetry::peak_gauge::Peak;

/// A write that has not finished after this hangs.
const HANGS: Duration = Duration::from_secs(4);

/// Between two attempts at a failed write.
const RETRY: Duration = Duration::from_millis(500);

/// Shared between the raft thread and its handles.
#[derive(Debug, Default)]
pub(super) struct Writes {
    /// When the write in progress began; 0 if there is none.
    since: AtomicU64,
    longest: Peak,
    stopping: AtomicBool,
}

impl Writes {
    /// Runs something that may wait for the disk.
    pub(super) fn timed<T>(&self, write: impl FnOnce() -> T) -> T {
        self.since.store(raw_now().0, Ordering::Relaxed);
        let result = write();
        self.longest.note(raw_now().since(Mono(self.since.swap(0, Ordering::Relaxed))));
        result
    }

    /// The longest of the recent writes, and of the one in progress.
    pub(super) fn longest(&self) -> Duration {
        let since = Some(self.since.load(Ordering::Relaxed)).filter(|since| *since != 0);
        since.map_or(Duration::ZERO, |since| raw_now().since(Mono(since))).max(self.longest.get())
    }

    /// Says so if a write hangs.
    pub(super) fn fault(&self) -> Option<String> {
        let since = self.since.load(Ordering::Relaxed);
        (since != 0 && raw_now().since(Mono(since)) >= HANGS).then(|| {
            format!("a write to the Raft log has not finished within {} s", HANGS.as_secs())
        })
    }

    /// Ends the retries.
    pub(super) fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    /// Retries a failed write until the agent stops, and shows the failure in the status meanwhile.
    pub(super) fn retrying(self: Arc<Self>, status: watch::Sender<RaftStatus>) -> OnFailure {
        Box::new(move |error| {
            let Some(error) = error else {
                tracing::info!("the Raft log is writable again");
                status.send_modify(|status| status.fault = None);
                return true;
            };
            if status.borrow().fault.is_none() {
                let fault = chain(error);
                tracing::error!(
                    error = fault,
                    "cannot write the Raft log; this node neither votes nor acknowledges entries until a retry succeeds"
                );
                status.send_modify(|status| status.fault = Some(fault));
            }
            std::thread::sleep(RETRY);
            !self.stopping.load(Ordering::Relaxed)
        })
    }
}

/// The file beside a log that says that the log went backwards. It holds the node's id, so that it does not apply to the log of a later join.
fn marker(log: &Path) -> PathBuf {
    log.with_extension("regressed")
}

fn owner(id: Option<NodeId>) -> String {
    format!("{}\n", id.unwrap_or_default())
}

/// Keeps this log from voting again: another leader could not tell what it has lost.
pub(super) fn mark_regressed(store: &impl LogStore) {
    if let Err(error) = std::fs::write(marker(store.path()), owner(store.id())) {
        tracing::error!(%error, "cannot mark the Raft log as having lost entries; after a restart, this node could vote with an incomplete log");
    }
}

/// Whether that node's log was marked.
pub(crate) fn is_regressed(log: &Path, id: NodeId) -> bool {
    std::fs::read_to_string(marker(log)).is_ok_and(|marked| marked == owner(Some(id)))
}

/// Refuses a log that was marked.
pub(super) fn check_not_regressed(store: &impl LogStore) -> Result<(), StoreError> {
    if store.id().is_some_and(|id| is_regressed(store.path(), id)) {
        return Err(StoreError::Regressed { path: store.path().to_owned() });
    }
    Ok(())
}

/// For a log that starts a new fleet, in which nobody has its old acknowledgements.
pub fn clear_regressed(log: &Path) {
    // There is usually no marker.
    drop(std::fs::remove_file(marker(log)));
}
