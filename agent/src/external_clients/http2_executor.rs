//! Owns the tasks of an HTTP/2 connection, so that the peer cannot keep them alive.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use hyper::rt::Executor;
use tokio::task::JoinSet;

/// A set of tasks that are aborted on drop.
#[derive(Debug, Default)]
pub(crate) struct Tasks(Arc<Mutex<JoinSet<()>>>);

/// Executor that spawns into [`Tasks`]. The reference is weak because the tasks themselves hold the executor.
#[derive(Clone, Debug)]
pub(crate) struct Starter(Weak<Mutex<JoinSet<()>>>);

impl Tasks {
    /// Returns an executor for hyper and tonic.
    #[must_use]
    pub(crate) fn executor(&self) -> Starter {
        Starter(Arc::downgrade(&self.0))
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Starter {
    fn execute(&self, task: F) {
        if let Some(tasks) = self.0.upgrade() {
            tasks.lock().unwrap_or_else(PoisonError::into_inner).spawn(task);
        }
    }
}
