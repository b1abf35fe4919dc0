//! Blocking reads that callers repeat after a timeout. A hung file system then costs a few threads for each file,
//! instead of one for each attempt.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use tokio::task::spawn_blocking;

/// The start and the result of the last read. It is locked during a read.
type LastRead<T> = tokio::sync::Mutex<Option<(Instant, T)>>;

/// Time after which a read that hangs is left alone, because the file may have been replaced or mounted again. It
/// doubles while the new reads hang too.
const FIRST_PATIENCE: Duration = Duration::from_secs(10);
const MAX_PATIENCE: Duration = Duration::from_hours(1);

/// The reads of one key, while any runs or is awaited.
#[derive(Debug)]
struct Queue<T> {
    last_read: Weak<LastRead<T>>,
    created_at: Instant,
    patience: Duration,
}

/// Runs one read at a time for each key. Callers that wait for the same key share the next read.
#[derive(Debug)]
pub(crate) struct SharedReads<K, T>(Mutex<BTreeMap<K, Queue<T>>>);

impl<K: Ord, T: Clone + Send + 'static> SharedReads<K, T> {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Returns the result of a read that started after this call.
    pub(crate) async fn read(&self, key: K, read: impl FnOnce() -> T + Send + 'static) -> T {
        let asked_at = Instant::now();
        let mut last_read = self.last_read(key, asked_at).lock_owned().await;
        if let Some((started_at, result)) = &*last_read
            && *started_at > asked_at
        {
            return result.clone();
        }
        let mut task = spawn_blocking(move || {
            let started_at = Instant::now();
            let result = read();
            *last_read = Some((started_at, result.clone()));
            result
        });
        super::join(&mut task).await
    }

    fn last_read(&self, key: K, now: Instant) -> Arc<LastRead<T>> {
        let mut in_use = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut patience = FIRST_PATIENCE;
        if let Some(queue) = in_use.get(&key)
            && let Some(last_read) = queue.last_read.upgrade()
        {
            if now < queue.created_at + queue.patience {
                return last_read;
            }
            patience = (queue.patience * 2).min(MAX_PATIENCE);
        }
        in_use.retain(|_, queue| queue.last_read.strong_count() > 0);
        let last_read = Arc::default();
        in_use.insert(
            key,
            Queue { last_read: Arc::downgrade(&last_read), created_at: now, patience },
        );
        last_read
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn blocked_read_delays_only_its_key_and_the_waiting_callers_share_a_new_one() {
        let reads = SharedReads::new();
        let patience = Duration::from_millis(100);
        let (answer, answered) = mpsc::channel();
        assert!(
            timeout(patience, reads.read("hung", move || answered.recv().unwrap())).await.is_err()
        );
        assert!(timeout(patience, reads.read("hung", || "retry")).await.is_err());
        assert_eq!(reads.read("other", || "other").await, "other");

        let unblock = async { answer.send("outdated").unwrap() };
        let results = tokio::join!(biased; reads.read("hung", || "first"), reads.read("hung", || "second"), unblock);
        assert_eq!(results, ("first", "first", ()));
        assert_eq!(reads.read("hung", || "later").await, "later");
    }

    #[test]
    fn read_that_hangs_is_replaced_at_growing_intervals() {
        let reads = SharedReads::<(), ()>::new();
        let start = Instant::now();
        let mut hung: Vec<Arc<LastRead<()>>> = Vec::new();
        let mut started_after = Vec::new();
        for seconds in 0..100 {
            let read = reads.last_read((), start + Duration::from_secs(seconds));
            if !hung.iter().any(|it| Arc::ptr_eq(it, &read)) {
                hung.push(read);
                started_after.push(seconds);
            }
        }
        assert_eq!(started_after, [0, 10, 30, 70]);
    }
}
