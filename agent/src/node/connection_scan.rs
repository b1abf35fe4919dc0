//! Reads the IPVS connection table within a budget. Every reader of the table uses [`scan`].
//!
//! The kernel walks the table from its start for each page of text, so the cost is quadratic. The walk takes no lock
//! that a change of the services needs (`ip_vs_conn_array`). A scan does occupy a thread of the blocking pool, which
//! the reconciler also uses, so each caller limits how many of its scans run at once.

use std::ops::ControlFlow;
use std::time::Duration;

use lvsmesh_kernel::KernelError;

/// Number of entries between checks of the time. One read of the file returns at least as many.
const TIME_CHECK_ENTRIES: usize = 16;

/// The limits of one scan.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    pub(crate) entries: usize,
    pub(crate) time: Duration,
}

impl Budget {
    pub(crate) const fn of_time(time: Duration) -> Self {
        Self { entries: usize::MAX, time }
    }
}

/// Whether a scan has reached the end of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Coverage {
    Complete,
    Partial,
}

/// Passes the entries of `table` to `visit`, until that breaks or the budget is spent. `spent` returns the time that
/// the scan has used. Blocks the thread.
pub(crate) fn scan<T>(
    table: impl Iterator<Item = Result<T, KernelError>>,
    budget: Budget,
    spent: impl Fn() -> Duration,
    mut visit: impl FnMut(T) -> ControlFlow<()>,
) -> Result<Coverage, KernelError> {
    for (count, entry) in table.enumerate() {
        let is_spent = count == budget.entries
            || (count.is_multiple_of(TIME_CHECK_ENTRIES) && spent() >= budget.time);
        if is_spent || visit(entry?).is_break() {
            return Ok(Coverage::Partial);
        }
    }
    Ok(Coverage::Complete)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn scan_is_partial_if_either_limit_leaves_entries_unread() {
        let run = |size: u32, entries, millis| {
            let visited = Cell::new(0);
            let budget = Budget { entries, time: Duration::from_millis(millis) };
            let spent = || Duration::from_millis(visited.get());
            let coverage = scan((0..size).map(Ok), budget, spent, |_| {
                visited.set(visited.get() + 1);
                ControlFlow::Continue(())
            });
            (visited.get(), coverage.unwrap())
        };
        assert_eq!(run(100, 100, 1000), (100, Coverage::Complete));
        assert_eq!(run(101, 100, 1000), (100, Coverage::Partial));
        assert_eq!(run(100, 100, 20), (32, Coverage::Partial));
    }
}
