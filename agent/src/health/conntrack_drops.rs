//! Tells whether this machine's full connection tracking table may have caused a probe's timeout.

use std::cell::Cell;
use std::time::{Duration, Instant};

use lvsmesh_core::doctor::connection_tables::is_conntrack_full;
use lvsmesh_kernel::conntrack;

/// Probes that start within this time share one reading, because there may be thousands a second.
const MAX_READING_AGE: Duration = Duration::from_millis(50);

thread_local! {
    static LAST_READING: Cell<Option<DropCount>> = const { Cell::new(None) };
}

/// The kernel's count of drops before a probe's first packet.
#[derive(Clone, Copy, Debug)]
pub(super) struct DropCount {
    drops: Option<u64>,
    read_at: Instant,
}

impl DropCount {
    pub(super) fn read() -> Self {
        let recent = LAST_READING.get().filter(|it| it.read_at.elapsed() < MAX_READING_AGE);
        let reading =
            recent.unwrap_or_else(|| Self { drops: conntrack::drops(), read_at: Instant::now() });
        LAST_READING.set(Some(reading));
        reading
    }

    /// Returns a count that never rises.
    pub(super) fn ignored() -> Self {
        Self { drops: None, read_at: Instant::now() }
    }

    /// Whether a full table has dropped packets since this reading.
    pub(super) fn has_risen(self) -> bool {
        self.drops.is_some()
            && conntrack::drops().is_some_and(|drops| Some(drops) != self.drops)
            && is_conntrack_full(conntrack::entries(), conntrack::capacity(), true)
    }
}
