//! Owns the tasks of an HTTP/2 connection, so that the other end cannot keep them alive.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use hyper::rt::Executor;
use tokio::task::JoinSet;

/// Tasks that end when this is dropped.
#[derive(Debug, Default)]
pub struct Tasks(Arc<Mutex<JoinSet<()>>>);

/// Starts them. The tasks hold it themselves, so it must not keep the set.
#[derive(Clone, Debug)]
pub struct Starter(Weak<Mutex<JoinSet<()>>>);

impl Tasks {
    /// For hyper and tonic.
    #[must_use]
    pub fn executor(&self) -> Starter {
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
