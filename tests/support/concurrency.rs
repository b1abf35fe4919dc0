//! Limits how many CPU-intensive tests of one test program run at once.

use std::sync::{Condvar, Mutex, PoisonError};

/// A counting semaphore, to be shared by tests as a `static`.
#[derive(Debug)]
pub struct Limit {
    available: Mutex<usize>,
    released: Condvar,
}

/// Counts against its [`Limit`] until it is dropped, also by a panic.
#[derive(Debug)]
#[must_use]
pub struct Permit<'a>(&'a Limit);

impl Limit {
    #[must_use]
    pub const fn new(permits: usize) -> Self {
        Self { available: Mutex::new(permits), released: Condvar::new() }
    }

    /// Blocks until a permit is available.
    pub fn acquire(&self) -> Permit<'_> {
        let available = self.available.lock().unwrap_or_else(PoisonError::into_inner);
        let available = self.released.wait_while(available, |count| *count == 0);
        *available.unwrap_or_else(PoisonError::into_inner) -= 1;
        Permit(self)
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        *self.0.available.lock().unwrap_or_else(PoisonError::into_inner) += 1;
        self.0.released.notify_one();
    }
}
