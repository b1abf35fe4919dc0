//! A blocking call that outlives a timeout, for a single caller that still wants a late result.

use tokio::task::{JoinHandle, spawn_blocking};

/// At most one blocking call in progress.
#[derive(Debug)]
pub(crate) struct Resumable<T>(Option<JoinHandle<T>>);

impl<T: Send + 'static> Resumable<T> {
    pub(crate) const fn idle() -> Self {
        Self(None)
    }

    pub(crate) const fn is_pending(&self) -> bool {
        self.0.is_some()
    }

    /// Returns the result of the pending call. Starts `call` only if there is none. Cancel safe.
    pub(crate) async fn resume_or_start(&mut self, call: impl FnOnce() -> T + Send + 'static) -> T {
        let result = super::join(self.0.get_or_insert_with(|| spawn_blocking(call))).await;
        self.0 = None;
        result
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn next_call_starts_only_after_the_late_result_was_taken() {
        let (answer, answered) = mpsc::channel();
        let mut call = Resumable::idle();
        assert_eq!(call.resume_or_start(move || answered.recv().unwrap()).now_or_never(), None);
        answer.send("late").unwrap();
        assert_eq!(call.resume_or_start(|| "second").await, "late");
        assert_eq!(call.resume_or_start(|| "third").await, "third");
    }
}
