//! Detection of Raft log disk faults: failed writes, hung writes, and a log that has lost acknowledged entries.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::time::Mono;
use lvsmesh_kernel::clock::raw_now;
use tokio::sync::watch;

use super::node::OnFailure;
use super::status::RaftStatus;
use super::storage::{LogStore, StoreError};
use crate::telemetry::peak_gauge::Peak;

/// Time after which an unfinished write is reported as hung.
pub(crate) const HUNG_WRITE_TIMEOUT: Duration = Duration::from_secs(4);

const WRITE_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Tracks log write latency and controls retries. Shared between the Raft thread and its handles.
#[derive(Debug, Default)]
pub(super) struct WriteMonitor {
    /// Monotonic start time of the current write, or 0 if there is none.
    write_started_at: AtomicU64,
    peak_latency: Peak,
    stopping: AtomicBool,
}

impl WriteMonitor {
    /// Runs `write` and records its latency.
    pub(super) fn time_write<T>(&self, write: impl FnOnce() -> T) -> T {
        self.write_started_at.store(raw_now().0, Ordering::Relaxed);
        let result = write();
        self.peak_latency
            .record(raw_now().since(Mono(self.write_started_at.swap(0, Ordering::Relaxed))));
        result
    }

    /// Returns the highest latency among recent writes and the write in progress.
    pub(super) fn max_latency(&self) -> Duration {
        let started_at = Some(self.write_started_at.load(Ordering::Relaxed))
            .filter(|started_at| *started_at != 0);
        started_at
            .map_or(Duration::ZERO, |started_at| raw_now().since(Mono(started_at)))
            .max(self.peak_latency.get())
    }

    /// Returns a fault message if the current write has hung.
    pub(super) fn hung_write_fault(&self) -> Option<String> {
        let started_at = self.write_started_at.load(Ordering::Relaxed);
        (started_at != 0 && raw_now().since(Mono(started_at)) >= HUNG_WRITE_TIMEOUT).then(|| {
            format!(
                "a write to the Raft log has not finished within {} s",
                HUNG_WRITE_TIMEOUT.as_secs()
            )
        })
    }

    pub(super) fn stop_retries(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    /// Returns a handler that retries a failed write until the agent stops, and reports the failure in `status`.
    pub(super) fn retry_handler(self: Arc<Self>, status: watch::Sender<RaftStatus>) -> OnFailure {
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
            std::thread::sleep(WRITE_RETRY_DELAY);
            !self.stopping.load(Ordering::Relaxed)
        })
    }
}

/// Returns the path of the file that marks `log` as having lost acknowledged entries. The file contains the node ID, so
/// that it does not apply to the log of a later join.
fn regression_marker_path(log: &Path) -> PathBuf {
    log.with_extension("regressed")
}

fn regression_marker_contents(id: Option<NodeId>) -> String {
    format!("{}\n", id.unwrap_or_default())
}

/// Marks the log as having lost acknowledged entries, so that it never votes again: a later leader cannot detect that.
pub(super) fn mark_regressed(store: &impl LogStore) {
    if let Err(error) =
        std::fs::write(regression_marker_path(store.path()), regression_marker_contents(store.id()))
    {
        tracing::error!(%error, "cannot mark the Raft log as having lost entries; after a restart, this node could vote with an incomplete log");
    }
}

/// Returns whether the log of node `id` is marked as having lost acknowledged entries.
pub(crate) fn is_regressed(log: &Path, id: NodeId) -> bool {
    std::fs::read_to_string(regression_marker_path(log))
        .is_ok_and(|marked| marked == regression_marker_contents(Some(id)))
}

pub(super) fn check_not_regressed(store: &impl LogStore) -> Result<(), StoreError> {
    if store.id().is_some_and(|id| is_regressed(store.path(), id)) {
        return Err(StoreError::Regressed { path: store.path().to_owned() });
    }
    Ok(())
}

/// Removes the file that marks `log` as having lost acknowledged entries. Safe for a new log, because no node relies on
/// its old acknowledgements.
pub(crate) fn clear_regressed(log: &Path) {
    // There is usually no marker.
    drop(std::fs::remove_file(regression_marker_path(log)));
}
