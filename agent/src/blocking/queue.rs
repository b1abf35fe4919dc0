//! Queues for parsing and validating input. They limit the CPU and the memory that this work takes at one time.

use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

/// For the responses of registries, and for discovery files.
pub(crate) static DISCOVERY: JobQueue = JobQueue::new(1);

/// For the documents in API calls.
pub(crate) static API: JobQueue = JobQueue::new(2);

/// Input of up to this many bytes never waits for larger input.
pub(crate) const MAX_SMALL_LEN: usize = 64 << 10;

const MAX_SMALL_JOBS: usize = 2;

/// Runs a few jobs at a time on blocking threads. The others wait in the order of their arrival.
#[derive(Debug)]
pub(crate) struct JobQueue {
    small_jobs: Semaphore,
    large_jobs: Semaphore,
}

impl JobQueue {
    const fn new(max_large_jobs: usize) -> Self {
        Self {
            small_jobs: Semaphore::const_new(MAX_SMALL_JOBS),
            large_jobs: Semaphore::const_new(max_large_jobs),
        }
    }

    /// Runs `job`, whose input has about `input_len` bytes. If the future is dropped, a waiting job never starts, and a
    /// running job keeps its place until it ends.
    pub(crate) async fn run<T: Send + 'static>(
        &'static self,
        input_len: usize,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let places = if input_len <= MAX_SMALL_LEN { &self.small_jobs } else { &self.large_jobs };
        let place = places.acquire().await.expect("the semaphore is never closed");
        let mut task = spawn_blocking(move || {
            let _place = place;
            job()
        });
        super::join(&mut task).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::sync::mpsc;
    use std::time::Duration;

    use futures_util::FutureExt as _;
    use tokio::time::timeout;

    use super::*;

    const LARGE: usize = MAX_SMALL_LEN + 1;

    #[tokio::test]
    async fn abandoned_job_keeps_its_place_if_it_runs_and_never_starts_if_it_waits() {
        static QUEUE: JobQueue = JobQueue::new(1);
        static HAS_RUN: AtomicBool = AtomicBool::new(false);
        let (release, released) = mpsc::channel::<()>();
        assert_eq!(QUEUE.run(LARGE, move || released.recv()).now_or_never(), None);
        let waiting = QUEUE.run(LARGE, || HAS_RUN.store(true, Ordering::Relaxed));
        assert!(timeout(Duration::from_millis(200), waiting).await.is_err());
        drop(release);
        assert!(!QUEUE.run(LARGE, || HAS_RUN.load(Ordering::Relaxed)).await);
    }

    #[tokio::test]
    async fn small_input_does_not_wait_for_large_input() {
        static QUEUE: JobQueue = JobQueue::new(1);
        let (_release, released) = mpsc::channel::<()>();
        assert_eq!(QUEUE.run(LARGE, move || released.recv()).now_or_never(), None);
        assert_eq!(timeout(Duration::from_secs(20), QUEUE.run(MAX_SMALL_LEN, || 7)).await, Ok(7));
    }
}
