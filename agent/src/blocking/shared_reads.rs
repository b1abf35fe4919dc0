//! Blocking reads that callers repeat after a timeout. A hung file system then costs one thread for each file, instead
//! of one for each attempt.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Instant;

use tokio::task::spawn_blocking;

/// The start and the result of the last read. It is locked during a read.
type LastRead<T> = tokio::sync::Mutex<Option<(Instant, T)>>;

/// Runs one read at a time for each key. Callers that wait for the same key share the next read.
#[derive(Debug)]
pub(crate) struct SharedReads<K, T>(Mutex<BTreeMap<K, Weak<LastRead<T>>>>);

impl<K: Ord, T: Clone + Send + 'static> SharedReads<K, T> {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Returns the result of a read that started after this call.
    pub(crate) async fn read(&self, key: K, read: impl FnOnce() -> T + Send + 'static) -> T {
        let asked_at = Instant::now();
        let mut last_read = self.last_read(key).lock_owned().await;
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

    fn last_read(&self, key: K) -> Arc<LastRead<T>> {
        let mut in_use = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        in_use.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            in_use.retain(|_, last_read| last_read.strong_count() > 0);
            let last_read = Arc::default();
            in_use.insert(key, Arc::downgrade(&last_read));
            last_read
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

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
}
