//! Runs slow work off the runtime's workers, so that it delays no health check, lease renewal or other call.
//!
//! A thread cannot be cancelled, so each of these helpers bounds the threads that callers can leave behind.

pub(crate) mod queue;
pub(crate) mod resumable;
pub(crate) mod shared_reads;

use tokio::task::JoinHandle;

/// Waits for a blocking task, and continues its panic in the caller.
async fn join<T>(task: &mut JoinHandle<T>) -> T {
    match task.await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(value) => value,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops the caller too.
        Err(Err(_)) => std::future::pending().await,
    }
}
